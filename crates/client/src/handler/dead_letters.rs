//! A group's dead letters. Their headers are those of a queue's, without the mark for a redrive.

use tidelog_record::Compression;
use tidelog_types::{ErrorCode, MESSAGE_ID_HEADER};

use super::call::place;
use crate::admin_types::NewTopic;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::record::{ConsumedRecord, Record};

/// A copy must neither wait, expire nor count as a duplicate by these headers of its original.
const RENAMED: [&str; 3] = ["tidelog.deliver-at", "tidelog.expires-at", MESSAGE_ID_HEADER];
const PREFIX: &str = "__dlq.errors.";
const MAX_REASON_BYTES: usize = 1024;
/// Maximum size of a copy. The default of a topic would refuse that of the largest original.
pub(super) const MAX_BYTES: usize = 16 * 1024 * 1024;

/// Creates the topic if it is missing, and returns true then. It has the last copy of its records,
/// so they never expire.
pub(super) async fn prepare(client: &Client, topic: &str) -> Result<bool> {
    let admin = client.admin();
    let found = match admin.describe_topic(topic).await {
        Err(error) if error.is_unknown_topic() => {
            let new = NewTopic::new(topic).partitions(1).config("retention.ms", "-1");
            let new = new.config("max.message.bytes", MAX_BYTES.to_string());
            admin.create_topic(new).await.map(|_| true)
        }
        found => found.map(|_| false),
    };
    match found {
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(true),
        found => found.map_err(|error| error.context("cannot use the dead-letter topic")),
    }
}

pub(super) fn failed(record: &ConsumedRecord, error: &Error) -> String {
    format!("the dead letter of {} was not stored: {error}", place(record))
}

/// Returns the copy of a record that has failed `attempts` times in a group.
pub(super) fn copy(
    record: &ConsumedRecord,
    (topic, group): (&str, &str),
    attempts: u32,
    reason: &str,
) -> Record {
    let mut copy = record.to_record(topic);
    copy.headers.retain(|header| !header.key.starts_with(PREFIX));
    for header in &mut copy.headers {
        if RENAMED.contains(&header.key.as_str()) {
            header.key.insert_str(0, "__dlq.original.");
        }
    }
    let own = [
        ("topic", record.topic.to_string()),
        ("partition", record.partition.to_string()),
        ("offset", record.offset.to_string()),
        ("timestamp", record.timestamp_ms.to_string()),
        ("group", group.to_owned()),
        ("delivery.count", attempts.to_string()),
        (
            "message",
            reason[..reason.floor_char_boundary(MAX_REASON_BYTES)].to_owned(),
        ),
    ];
    own.into_iter().fold(copy, |copy, (name, value)| {
        copy.header(format!("{PREFIX}{name}"), value)
    })
}

/// The compression of dead letters. A record may have fitted into its own topic only with that.
pub(super) const COMPRESSION: Compression = if cfg!(feature = "zstd") {
    Compression::Zstd
} else {
    Compression::None
};
