//! The parameters of SNS's actions.

use super::attributes::{SubscriptionChanges, TopicAttributes};
use crate::message::content_id;
use crate::request::{NewMessage, Tags};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    OnTopic(String, TopicAction),
    OnSubscription(SubscriptionName, SubscriptionAction),
    /// Has the token of the page before.
    ListTopics(Option<String>),
    ListSubscriptions {
        /// `None` means all topics.
        topic: Option<String>,
        after: Option<String>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicAction {
    Create(TopicAttributes, Tags),
    Delete,
    GetAttributes,
    SetAttributes(TopicAttributes),
    ListTags,
    Tag(Tags),
    Untag(Vec<String>),
    /// Subscribes this endpoint. As at AWS, it is checked after the topic is found.
    Subscribe(String, SubscriptionChanges),
    Publish(Box<Publication>),
    /// The entries with their ids. As at AWS, one that is invalid fails the whole request.
    PublishBatch(Vec<(String, Publication)>),
}

/// The last two parts of a subscription's ARN.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubscriptionName {
    pub topic: String,
    pub id: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SubscriptionAction {
    GetAttributes,
    SetAttributes(SubscriptionChanges),
    Unsubscribe,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publication {
    /// The ARN as the publisher has written it. Consumers compare it with their own copy.
    pub(super) topic_arn: String,
    /// The message as a queue gets it without an envelope.
    pub message: NewMessage,
    pub subject: Option<String>,
    /// With `MessageStructure=json`, the whole text from which the body was chosen.
    pub(super) structure: Option<String>,
}

impl Publication {
    /// Returns the size that counts against the topic's MaximumMessageSize, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.message.size_bytes() - self.message.body.len() + self.whole().len()
    }

    /// Returns the deduplication id that ContentBasedDeduplication gives it.
    pub fn content_id(&self) -> String {
        content_id(self.whole())
    }

    fn whole(&self) -> &str {
        self.structure.as_ref().unwrap_or(&self.message.body)
    }
}

impl Request {
    pub(crate) fn messages(&mut self) -> Vec<&mut NewMessage> {
        match self {
            Self::OnTopic(_, TopicAction::Publish(one)) => vec![&mut one.message],
            Self::OnTopic(_, TopicAction::PublishBatch(entries)) => {
                entries.iter_mut().map(|(_, one)| &mut one.message).collect()
            }
            _ => Vec::new(),
        }
    }
}
