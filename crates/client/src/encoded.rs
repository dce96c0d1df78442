//! Records whose key or value may name a schema.

use tidelog_record::SchemaFrame;
use tidelog_types::{RecordPart, TopicName};

use crate::queue::Message;
use crate::queue_types::{QueueMessage, QueueRecord};
use crate::record::ConsumedRecord;

/// A record that was read from a topic or a queue.
pub trait EncodedRecord {
    /// Returns the topic from which the record was read.
    fn topic(&self) -> Option<&TopicName>;

    /// Returns the key or the value, unless it is null.
    fn part(&self, part: RecordPart) -> Option<&[u8]>;

    /// Returns the schema that the key or the value names, with its payload.
    fn frame(&self, part: RecordPart) -> Option<SchemaFrame<'_>>;
}

impl EncodedRecord for ConsumedRecord {
    fn topic(&self) -> Option<&TopicName> {
        Some(&self.topic)
    }

    fn part(&self, part: RecordPart) -> Option<&[u8]> {
        let bytes = if part == RecordPart::Key {
            &self.key
        } else {
            &self.value
        };
        bytes.as_deref()
    }

    fn frame(&self, part: RecordPart) -> Option<SchemaFrame<'_>> {
        SchemaFrame::read(
            part,
            self.part(part)?,
            self.headers.iter().map(|header| (header.key, header.value)),
        )
    }
}

impl EncodedRecord for QueueRecord {
    fn topic(&self) -> Option<&TopicName> {
        Some(&self.topic)
    }

    fn part(&self, part: RecordPart) -> Option<&[u8]> {
        let bytes = if part == RecordPart::Key {
            &self.key
        } else {
            &self.value
        };
        bytes.as_deref()
    }

    fn frame(&self, part: RecordPart) -> Option<SchemaFrame<'_>> {
        let headers = self.headers.iter().map(|header| (header.key, header.value));
        SchemaFrame::read(part, self.part(part)?, headers)
    }
}

impl EncodedRecord for Message {
    fn topic(&self) -> Option<&TopicName> {
        QueueRecord::topic(self)
    }

    fn part(&self, part: RecordPart) -> Option<&[u8]> {
        QueueRecord::part(self, part)
    }

    fn frame(&self, part: RecordPart) -> Option<SchemaFrame<'_>> {
        QueueRecord::frame(self, part)
    }
}

impl EncodedRecord for QueueMessage {
    fn topic(&self) -> Option<&TopicName> {
        self.record.topic()
    }

    fn part(&self, part: RecordPart) -> Option<&[u8]> {
        self.record.part(part)
    }

    fn frame(&self, part: RecordPart) -> Option<SchemaFrame<'_>> {
        self.record.frame(part)
    }
}
