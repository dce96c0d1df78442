//! Records as an application sends and reads them.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};
use tidelog_record::{HeaderView, Headers};
use tidelog_types::{MESSAGE_ID_HEADER, PartitionIndex, TopicId, TopicName, TopicPartition};

use crate::error::Result;
use crate::grant::Ticket;

/// A key, a value or a header's value. An owned buffer is moved, and a borrowed one is copied.
pub trait IntoBytes {
    /// Returns the bytes.
    fn into_bytes(self) -> Bytes;
}

impl<T: AsRef<[u8]> + ?Sized> IntoBytes for &T {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self.as_ref())
    }
}

impl<const N: usize> IntoBytes for [u8; N] {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(&self)
    }
}

impl IntoBytes for Cow<'_, str> {
    fn into_bytes(self) -> Bytes {
        self.into_owned().into()
    }
}

macro_rules! moved_into_bytes {
    ($($owned:ty),+) => {$(
        impl IntoBytes for $owned {
            fn into_bytes(self) -> Bytes {
                Bytes::from(self)
            }
        }
    )+};
}

moved_into_bytes!(Bytes, BytesMut, String, Vec<u8>, Box<[u8]>);

/// A record's header. Keys may repeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The key of the header.
    pub key: String,
    /// The value; `None` is null, which is not the same as empty.
    pub value: Option<Bytes>,
}

/// A record to send.
///
/// ```
/// use tidelog_client::Record;
///
/// let record = Record::to("orders").key("customer-7").value("{\"items\": 3}").header("type", "order");
/// assert_eq!(record.topic, "orders");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The topic's name.
    pub topic: String,
    /// The partition. If `None`, the partitioner chooses it: by the key's murmur2 hash as in Kafka,
    /// or the sticky partition if there is no key.
    pub partition: Option<u32>,
    /// The key; `None` is null.
    pub key: Option<Bytes>,
    /// The value. `None` is null, which differs from empty and is a tombstone in a compacted topic.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<Header>,
    /// The timestamp in milliseconds since 1970; must not be negative. If `None`, the time at which
    /// the record is enqueued is used.
    pub timestamp_ms: Option<i64>,
}

impl Record {
    /// Creates a record for `topic` with a null key and a null value. Setting only the key
    /// therefore makes a tombstone.
    ///
    /// ```
    /// use tidelog_client::Record;
    ///
    /// let forgotten = Record::to("profiles").key("ada");
    /// assert_eq!(forgotten.value, None);
    /// ```
    pub fn to(topic: impl Into<String>) -> Self {
        Self {
            topic: topic.into(),
            partition: None,
            key: None,
            value: None,
            headers: Vec::new(),
            timestamp_ms: None,
        }
    }

    /// Sets the key.
    #[must_use]
    pub fn key(mut self, key: impl IntoBytes) -> Self {
        self.key = Some(key.into_bytes());
        self
    }

    /// Sets the value.
    #[must_use]
    pub fn value(mut self, value: impl IntoBytes) -> Self {
        self.value = Some(value.into_bytes());
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, key: impl Into<String>, value: impl IntoBytes) -> Self {
        self.headers.push(Header {
            key: key.into(),
            value: Some(value.into_bytes()),
        });
        self
    }

    /// Adds a header whose value is null.
    #[must_use]
    pub fn null_header(mut self, key: impl Into<String>) -> Self {
        self.headers.push(Header {
            key: key.into(),
            value: None,
        });
        self
    }

    /// Sends the record to this partition, whatever its key.
    #[must_use]
    pub fn partition(mut self, partition: u32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the timestamp, in milliseconds since 1970. -1 means none, and a time before the year 1
    /// is refused when the record is sent.
    #[must_use]
    pub fn timestamp_ms(mut self, timestamp_ms: i64) -> Self {
        self.timestamp_ms = Some(timestamp_ms);
        self
    }

    /// Sets the id by which [`Producer::send_once`](crate::Producer::send_once) detects duplicates.
    /// It is the header `tidelog.message-id`.
    #[must_use]
    pub fn message_id(self, id: impl IntoBytes) -> Self {
        self.header(MESSAGE_ID_HEADER, id)
    }

    /// Returns the message id, if the record has one that is not empty.
    pub fn id(&self) -> Option<&[u8]> {
        let headers = self.headers.iter();
        tidelog_types::message_id(headers.map(|header| (header.key.as_bytes(), header.value.as_deref())))
    }

    /// Asks queues not to deliver the record before this time, in milliseconds since 1970.
    /// Consumers of the log see it at once.
    #[must_use]
    pub fn deliver_at_ms(self, time_ms: i64) -> Self {
        self.header("tidelog.deliver-at", time_ms.to_string())
    }

    /// Asks queues to make the record a dead letter if it still waits at this time, in milliseconds
    /// since 1970.
    #[must_use]
    pub fn expires_at_ms(self, time_ms: i64) -> Self {
        self.header("tidelog.expires-at", time_ms.to_string())
    }

    /// Asks queues that have `share.priority.max` to deliver the record before those of lower
    /// priorities. The default is 0.
    #[must_use]
    pub fn priority(self, priority: u8) -> Self {
        self.header("tidelog.priority", priority.to_string())
    }

    /// Creates a record with the content of one that was read.
    pub(crate) fn copy(topic: String, key: Option<Bytes>, value: Option<Bytes>, headers: &Headers) -> Self {
        let headers = headers.iter().map(|header| Header {
            key: header.key_text().into_owned(),
            value: headers.share(header),
        });
        Self {
            key,
            value,
            headers: headers.collect(),
            ..Self::to(topic)
        }
    }

    /// Returns the headers as a reader gets them.
    pub(crate) fn stored_headers(&self) -> Headers {
        let headers = self.headers.iter().map(|header| HeaderView {
            key: header.key.as_bytes(),
            value: header.value.as_deref(),
        });
        headers.collect()
    }

    /// Returns an upper bound for the record's size in a batch, in bytes. This amount of buffer
    /// memory is reserved for it.
    pub(crate) fn size_bytes(&self) -> usize {
        /// Maximum size of the record's length, attributes, timestamp and offset deltas, key and
        /// value lengths, and header count.
        const FRAMING: usize = 5 + 1 + 10 + 5 + 5 + 5 + 5;
        /// Two length varints per header.
        const HEADER_FRAMING: usize = 10;
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers: usize = self
            .headers
            .iter()
            .map(|h| HEADER_FRAMING + h.key.len() + length(&h.value))
            .sum();
        FRAMING + length(&self.key) + length(&self.value) + headers
    }
}

/// The location of a stored record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The topic of the record.
    pub topic: TopicName,
    /// The partition, from 0, that holds the record.
    pub partition: u32,
    /// The record's offset. With acks=none the broker reports no offset, and this is 0.
    pub offset: u64,
    /// The timestamp that was sent, in milliseconds since 1970. A topic with LogAppendTime stores
    /// its leader's time instead.
    pub timestamp_ms: i64,
}

/// The outcome of [`Producer::send_once`](crate::Producer::send_once).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OnceMetadata {
    /// The location of the first record with this id. The timestamp is that of the sent record.
    pub stored: RecordMetadata,
    /// True if the id was already stored, perhaps by an earlier attempt of the same call.
    pub is_duplicate: bool,
}

/// A consumed record. Its key, value and header values are slices of the fetched batch, so holding
/// any of them keeps the whole batch in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumedRecord {
    /// The topic of the record.
    pub topic: TopicName,
    /// The id of the topic. A topic that is created under the same name later has another id.
    pub topic_id: TopicId,
    /// The partition, from 0, that holds the record.
    pub partition: u32,
    /// The offset in the partition.
    pub offset: u64,
    /// The epoch of the leader that appended the record.
    pub leader_epoch: u32,
    /// The record's timestamp, in milliseconds since 1970.
    pub timestamp_ms: i64,
    /// The key; `None` is null.
    pub key: Option<Bytes>,
    /// The value; `None` is null.
    pub value: Option<Bytes>,
    /// The headers, in their stored order.
    pub headers: Headers,
    pub(crate) ticket: Ticket,
}

impl ConsumedRecord {
    /// Creates the record that a consumer would read at `offset`, for a unit test. Partition and
    /// timestamp are 0 unless `record` sets them. Fails if the topic's name is invalid.
    ///
    /// ```
    /// use tidelog_client::{ConsumedRecord, Record};
    ///
    /// let order = ConsumedRecord::new(Record::to("orders").key("ada").header("type", "order"), 7)?;
    /// assert_eq!(order.header("type"), Some(b"order".as_slice()));
    /// # Ok::<(), tidelog_client::Error>(())
    /// ```
    pub fn new(record: Record, offset: u64) -> Result<Self> {
        Ok(Self {
            topic: record.topic.parse()?,
            topic_id: TopicId::from_slice(&[1; 16]).expect("an id has 16 bytes"),
            partition: record.partition.unwrap_or_default(),
            offset,
            leader_epoch: 0,
            timestamp_ms: record.timestamp_ms.unwrap_or_default(),
            headers: record.stored_headers(),
            key: record.key,
            value: record.value,
            ticket: Ticket::default(),
        })
    }

    /// Returns false once its consumer has lost the partition, or a failed transaction has rewound
    /// it. The record is then delivered again, here or elsewhere, so drop it.
    pub fn is_current(&self) -> bool {
        self.ticket.is_current()
    }

    /// Returns the value of the last header with this key, unless that is missing or null.
    pub fn header(&self, key: &str) -> Option<&[u8]> {
        self.headers.last(key).flatten()
    }

    /// Returns a record for `topic` with the same key, value and headers. It gets a new timestamp.
    pub fn to_record(&self, topic: impl Into<String>) -> Record {
        Record::copy(topic.into(), self.key.clone(), self.value.clone(), &self.headers)
    }

    /// Returns the partition from which the record was read.
    pub fn topic_partition(&self) -> TopicPartition {
        TopicPartition {
            topic: self.topic.clone(),
            partition: PartitionIndex(self.partition),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue_types::QueueRecord;

    #[test]
    fn read_record_is_copied_with_null_and_repeated_headers() {
        let borrowed = String::from("ada");
        let to = |topic| {
            let record = Record::to(topic).key(borrowed.as_str()).header("a", "1");
            record.null_header("b").header("a", &borrowed).header("c", "")
        };
        let consumed = ConsumedRecord::new(to("in").partition(3).timestamp_ms(5), 7).unwrap();
        let queued = QueueRecord::new(to("in").partition(3).timestamp_ms(5), 7).unwrap();
        assert_eq!(consumed.headers, queued.headers);
        assert_eq!(consumed.header("a"), Some(b"ada".as_slice()));
        assert_eq!((queued.header("b"), queued.header("c")), (None, Some(&[][..])));
        assert_eq!(consumed.to_record("out"), to("out"));
        assert_eq!(queued.to_record("out"), to("out"));
    }
}
