//! The actions' parameters. Their values are within AWS's limits. A `queue` is a queue's name.

use std::collections::BTreeMap;

use crate::attributes::{Attribute, Attributes};
use crate::error::Error;
use crate::message::MessageAttributes;

pub type Tags = BTreeMap<String, String>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// An action on the queue that QueueUrl names, with the foreign account in that URL.
    OnQueue(String, Option<String>, QueueAction),
    CreateQueue {
        queue: String,
        attributes: Attributes,
        tags: Tags,
    },
    GetQueueUrl(String, Option<String>),
    ListQueues {
        prefix: String,
        page: Page,
    },
    StartMessageMoveTask {
        source: String,
        /// `None` means the queue from which each message came.
        destination: Option<String>,
        max_per_second: Option<u32>,
    },
    ListMessageMoveTasks {
        source: String,
        max_results: u32,
    },
    CancelMessageMoveTask {
        handle: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueAction {
    SendMessage(NewMessage),
    SendMessageBatch(Vec<Entry<NewMessage>>),
    ReceiveMessage(Receive),
    /// Deletes the message with this receipt handle.
    DeleteMessage(String),
    DeleteMessageBatch(Vec<Entry<String>>),
    ChangeMessageVisibility(Visibility),
    ChangeMessageVisibilityBatch(Vec<Entry<Visibility>>),
    GetQueueAttributes(Vec<Attribute>),
    SetQueueAttributes(Attributes),
    ListQueueTags,
    TagQueue(Tags),
    UntagQueue(Vec<String>),
    ListDeadLetterSourceQueues(Page),
    PurgeQueue,
    DeleteQueue,
}

/// One entry of a batch's request or response. It fails by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry<T> {
    pub id: String,
    pub content: Result<T, Error>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewMessage {
    pub body: String,
    pub delay_seconds: Option<u32>,
    pub attributes: MessageAttributes,
    /// Empty, or only [`crate::message::TRACE_HEADER`].
    pub system_attributes: MessageAttributes,
    /// The request's trace. It counts unless the message has its own, and is in no checksum.
    pub request_trace: Option<String>,
    pub group_id: Option<String>,
    pub deduplication_id: Option<String>,
}

impl Request {
    pub(crate) fn messages(&mut self) -> Vec<&mut NewMessage> {
        match self {
            Self::OnQueue(_, _, QueueAction::SendMessage(message)) => vec![message],
            Self::OnQueue(_, _, QueueAction::SendMessageBatch(entries)) => {
                entries.iter_mut().flat_map(|entry| &mut entry.content).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl NewMessage {
    /// Returns the size that counts against MaximumMessageSize, in bytes.
    pub fn size_bytes(&self) -> usize {
        let attributes = self.attributes.iter();
        let attributes = attributes.map(|(name, one)| name.len() + one.data_type.len() + one.value.len());
        self.body.len() + attributes.sum::<usize>()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Receive {
    pub max_messages: u32,
    pub visibility_seconds: Option<u32>,
    pub wait_seconds: Option<u32>,
    pub system_attributes: Selection,
    pub message_attributes: Selection,
}

/// The attributes that a receive asks for: names, prefixes such as `order.*`, or `All`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Selection(pub Vec<String>);

impl Selection {
    pub fn includes(&self, name: &str) -> bool {
        self.0
            .iter()
            .any(|all| matches!(all.as_str(), "All" | ".*" | "*"))
            || self.names(name)
    }

    /// True if the attribute is asked for by its name or a prefix.
    pub fn names(&self, name: &str) -> bool {
        self.0.iter().any(|wanted| match wanted.strip_suffix(".*") {
            Some(prefix) => !prefix.is_empty() && name.starts_with(prefix),
            None => wanted == name,
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Visibility {
    pub receipt_handle: String,
    pub seconds: u32,
}

/// A part of a list of queues.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Page {
    /// The last queue of the page before.
    pub after: Option<String>,
    /// Without it, the list ends after 1,000 queues and has no token.
    pub max_results: Option<u32>,
}
