//! The actions' results.

use std::collections::BTreeMap;

use crate::message::{MessageAttributes, md5_of_attributes, md5_of_body};
use crate::request::{Entry, NewMessage, Tags};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// The result of an action that returns nothing.
    Empty,
    QueueUrl(String),
    /// `last` is the last queue's name, if another page follows.
    QueueUrls {
        urls: Vec<String>,
        last: Option<String>,
    },
    Attributes(BTreeMap<&'static str, String>),
    Tags(Tags),
    Send(SendResult),
    SendBatch(Vec<Entry<SendResult>>),
    Messages(Vec<Message>),
    /// The result of a batch of deletions or of visibility changes.
    Batch(Vec<Entry<()>>),
    TaskHandle(String),
    MoveTasks(Vec<MoveTask>),
    /// The number of messages that a cancelled task has moved.
    MovedCount(u64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendResult {
    pub message_id: String,
    pub checksums: Checksums,
    /// Only a FIFO queue has one.
    pub sequence_number: Option<u128>,
}

/// The MD5s by which an SDK verifies that its message arrived intact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checksums {
    pub body: String,
    pub attributes: Option<String>,
    pub system_attributes: Option<String>,
}

impl Checksums {
    pub fn of(message: &NewMessage) -> Self {
        Self {
            body: md5_of_body(&message.body),
            attributes: md5_of_attributes(&message.attributes),
            system_attributes: md5_of_attributes(&message.system_attributes),
        }
    }
}

/// A received message. Its texts must pass [`crate::message::is_text`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Message {
    pub message_id: String,
    pub receipt_handle: String,
    pub body: String,
    pub system_attributes: BTreeMap<&'static str, String>,
    pub attributes: MessageAttributes,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveTask {
    /// Only a running task has one.
    pub handle: Option<String>,
    /// RUNNING, COMPLETED, CANCELLING, CANCELLED or FAILED.
    pub status: &'static str,
    pub source_arn: String,
    pub destination_arn: Option<String>,
    pub max_per_second: Option<u32>,
    pub moved: u64,
    pub to_move: u64,
    pub failure: Option<String>,
    /// Milliseconds since 1970.
    pub started_ms: u64,
}
