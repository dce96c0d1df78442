//! Reads from the coordinators' logs how far groups and queues have come, without a broker.

use std::collections::BTreeMap;

use bytes::Bytes;
use tidelog_record::{Batch, DEFAULT_OPENED_BYTES};
use tidelog_share::record::Change;
use tidelog_types::{GroupId, Offset, ProducerId, QueueId, TopicIdPartition, TopicName};

use crate::{group, share};

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reader {
    Group(GroupId),
    /// A group's offset in a transaction, which may still commit.
    Transaction(GroupId, ProducerId),
    Queue(QueueId),
    /// The offset from which a queue's present filter applies.
    Filter(QueueId),
}

/// The next offset of each group and queue.
#[derive(Debug, Default)]
pub(super) struct Positions(BTreeMap<(TopicIdPartition, Reader), Offset>);

impl Positions {
    /// Replays the next batch of a partition of the internal topic `topic`.
    pub(super) fn replay(&mut self, topic: &TopicName, batch: Bytes) -> Result<(), String> {
        let batch = Batch::framed(batch).map_err(|error| error.to_string())?;
        let records = batch
            .open(DEFAULT_OPENED_BYTES)
            .map_err(|error| error.to_string())?;
        for record in &records {
            let record = record.map_err(|error| error.to_string())?;
            let Some(key) = record.key else { continue };
            match position(topic, key, record.value)? {
                Some((partition, reader, Some(offset))) => self.0.insert((partition, reader), offset),
                Some((partition, reader, None)) => self.0.remove(&(partition, reader)),
                None => None,
            };
        }
        Ok(())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (TopicIdPartition, Offset)> {
        self.0
            .iter()
            .map(|((partition, _), offset)| (*partition, *offset))
    }
}

fn position(
    topic: &TopicName,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<Option<(TopicIdPartition, Reader, Option<Offset>)>, String> {
    Ok(match topic.as_str() {
        TopicName::CONSUMER_OFFSETS => {
            match group::codec::decode(key, value).map_err(|error| error.to_string())? {
                Some(tidelog_group::Record::Offset {
                    group,
                    partition,
                    value,
                }) => Some((partition, Reader::Group(group), value.map(|value| value.offset))),
                Some(tidelog_group::Record::Pending {
                    group,
                    partition,
                    producer,
                    value,
                }) => Some((
                    partition,
                    Reader::Transaction(group, producer),
                    value.map(|value| value.offset.offset),
                )),
                _ => None,
            }
        }
        TopicName::SHARE_GROUP_STATE => {
            match share::codec::decode(key, value).map_err(|error| error.to_string())? {
                Some(tidelog_share::Record {
                    place,
                    change: Change::Bounds(bounds),
                }) => Some((
                    place.partition,
                    Reader::Queue(place.queue),
                    bounds.map(|bounds| bounds.end),
                )),
                Some(tidelog_share::Record {
                    place,
                    change: Change::Filters(filters),
                }) => Some((
                    place.partition,
                    Reader::Filter(place.queue),
                    filters.and_then(|filters| Some(filters.earlier.last()?.1)),
                )),
                _ => None,
            }
        }
        _ => None,
    })
}
