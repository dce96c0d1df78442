//! The results of SNS's actions, and their trees.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::action::Action;
use crate::encode::failure;
use crate::names::ACCOUNT;
use crate::output::{Members, Part};
use crate::request::{Entry, Tags};

/// A list has a token if another page follows. The next request brings it back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    Empty,
    TopicArn(String),
    SubscriptionArn(String),
    Topics(Vec<String>, Option<String>),
    Subscriptions(Vec<ListedSubscription>, Option<String>),
    Attributes(BTreeMap<String, String>),
    Tags(Tags),
    Publish(Receipt),
    PublishBatch(Vec<Entry<Receipt>>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    pub message_id: String,
    /// Only a FIFO topic has one.
    pub sequence_number: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedSubscription {
    pub arn: String,
    pub topic_arn: String,
    pub queue_arn: String,
}

impl ListedSubscription {
    /// Returns the members of a list's entry, which are attributes too.
    pub fn facts(&self) -> [(&'static str, &str); 5] {
        [
            ("SubscriptionArn", &self.arn),
            ("Owner", ACCOUNT),
            ("Protocol", "sqs"),
            ("Endpoint", &self.queue_arn),
            ("TopicArn", &self.topic_arn),
        ]
    }
}

/// Returns the members of a result, or `None` if the action returns nothing.
pub(crate) fn members(action: Action, response: &Response) -> Option<Members<'_>> {
    let token = |last: &Option<String>| {
        (
            "NextToken",
            Part::optional(last.as_ref().map(|last| STANDARD.encode(last))),
        )
    };
    Some(match response {
        // SDKs look for an empty result of these two.
        Response::Empty if matches!(action, Action::TagResource | Action::UntagResource) => Vec::new(),
        Response::Empty => return None,
        Response::TopicArn(arn) => vec![("TopicArn", Part::text(arn))],
        Response::SubscriptionArn(arn) => vec![("SubscriptionArn", Part::text(arn))],
        Response::Topics(arns, last) => {
            let topics = arns.iter().map(|arn| vec![("TopicArn", Part::text(arn))]);
            vec![("Topics", list("member", topics)), token(last)]
        }
        Response::Subscriptions(all, last) => {
            let all = all
                .iter()
                .map(|one| one.facts().map(|(name, text)| (name, Part::text(text))).into());
            vec![("Subscriptions", list("member", all)), token(last)]
        }
        Response::Attributes(all) => vec![("Attributes", list("entry", pairs(["key", "value"], all)))],
        Response::Tags(all) => vec![("Tags", list("member", pairs(["Key", "Value"], all)))],
        Response::Publish(one) => receipt(one),
        Response::PublishBatch(entries) => {
            let (mut successful, mut failed) = (Vec::new(), Vec::new());
            for entry in entries {
                let (side, mut members) = match &entry.content {
                    Ok(one) => (&mut successful, receipt(one)),
                    Err(error) => (&mut failed, failure(error.kind.at(action), &error.message)),
                };
                members.insert(0, ("Id", Part::text(&entry.id)));
                side.push(members);
            }
            vec![
                ("Successful", list("member", successful)),
                ("Failed", list("member", failed)),
            ]
        }
    })
}

/// Unlike SQS, SNS puts an element around a list.
fn list<'a>(item_name: &'static str, items: impl IntoIterator<Item = Members<'a>>) -> Part<'a> {
    let items = Part::List(item_name, items.into_iter().map(Part::Struct).collect());
    Part::Struct(vec![(item_name, items)])
}

fn pairs<'a>(
    [key, value]: [&'static str; 2],
    all: &'a BTreeMap<String, String>,
) -> impl Iterator<Item = Members<'a>> {
    all.iter()
        .map(move |(name, text)| vec![(key, Part::text(name)), (value, Part::text(text))])
}

fn receipt(receipt: &Receipt) -> Members<'_> {
    let number = receipt.sequence_number.map(|number| number.to_string());
    vec![
        ("MessageId", Part::text(&receipt.message_id)),
        ("SequenceNumber", Part::optional(number)),
    ]
}
