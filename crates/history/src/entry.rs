//! A batch in a history.

use tidelog_types::{BatchKind, LeaderEpoch, Offset, ProducerStamp};

use crate::value::Value;

/// A batch in a replica's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The batch's first offset.
    pub base_offset: Offset,
    /// Epoch of the leader that appended the batch.
    pub leader_epoch: LeaderEpoch,
    /// One value per offset. [`Value::GONE`] marks a record that compaction removed.
    pub values: Vec<Value>,
    /// The producer stamp, if the producer is idempotent.
    pub producer: Option<ProducerStamp>,
    /// A marker has the one value [`Value::GONE`].
    pub kind: BatchKind,
}

impl Entry {
    /// Returns the offset after the last record.
    pub fn end_offset(&self) -> Offset {
        self.base_offset + self.values.len() as u64
    }

    /// Returns the records with their offsets, except those that compaction removed.
    pub fn records(&self) -> impl Iterator<Item = ReadRecord> {
        let offsets = (self.base_offset.0..).map(Offset);
        let records = offsets.zip(&self.values);
        let records = records.map(|(offset, value)| ReadRecord {
            offset,
            value: *value,
        });
        records.filter(|record| record.value != Value::GONE)
    }

    /// True if compaction removed all records and left only a header. Such a header may cover the
    /// offsets of several original batches.
    pub fn is_emptied(&self) -> bool {
        self.producer.is_none() && self.records().next().is_none()
    }

    /// True if both are the same batch, ignoring what compaction removed.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        if self.is_emptied() || other.is_emptied() {
            return self.leader_epoch == other.leader_epoch;
        }
        let mut values = self.values.iter().zip(&other.values);
        self.base_offset == other.base_offset
            && self.leader_epoch == other.leader_epoch
            && self.producer == other.producer
            && self.values.len() == other.values.len()
            && values.all(|(here, there)| here.agrees_with(*there))
    }
}

/// A record returned to a reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadRecord {
    pub offset: Offset,
    pub value: Value,
}
