//! Encoding of the values in the `state`, `times` and `meta` column families: one version byte,
//! then protobuf.

use prost::Message;
use tidelog_log::StoreError;
use tidelog_proto::storage::v1 as pb;
use tidelog_types::advice::{Explanation, HasAdvice};
use tidelog_types::{
    Abort, BrokerId, ClusterId, DirectoryId, Offset, PartitionIndex, ProducerEpoch, ProducerId,
    ProducerState, RememberedBatch, Sequence, TopicId, TopicIdPartition, TransactionNumber, TransactionTrace,
};

use super::error_text::damage_remedy;
use super::log_files::Position;

/// The version that is written, and the newest that is read.
const VERSION: u8 = 1;

/// Error from decoding a stored value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("the database entry for the {what} is empty")]
    Empty { what: &'static str },
    #[error(
        "the database entry for the {what} has version {found}, but this build supports version {VERSION}; \
         {advice}",
        advice = self.advice()
    )]
    Version { what: &'static str, found: u8 },
    #[error("the database entry for the {what} is damaged ({detail})")]
    Malformed { what: &'static str, detail: String },
}

impl HasAdvice for DecodeError {
    fn advice(&self) -> &str {
        match self {
            Self::Version { .. } => "run the Tidelog version that wrote it",
            Self::Empty { .. } | Self::Malformed { .. } => "",
        }
    }
}

/// Returns the store's error for a value that belongs to no partition's log.
pub(crate) fn unreadable(error: DecodeError) -> StoreError {
    StoreError::Failed(Explanation::of(&error).or_advice(&damage_remedy()))
}

pub(crate) fn encode_partition(partition: TopicIdPartition) -> Vec<u8> {
    encode(&pb::PartitionRecord {
        topic_id: partition.topic_id.as_bytes().to_vec().into(),
        partition: partition.partition.0,
    })
}

pub(crate) fn decode_partition(value: &[u8]) -> Result<TopicIdPartition, DecodeError> {
    const WHAT: &str = "partition";
    let record: pb::PartitionRecord = decode(WHAT, value)?;
    let topic_id =
        TopicId::from_slice(&record.topic_id).ok_or_else(|| malformed(WHAT, "its topic id is not a UUID"))?;
    Ok(TopicIdPartition {
        topic_id,
        partition: PartitionIndex(record.partition),
    })
}

pub(crate) fn encode_offset(offset: Offset) -> Vec<u8> {
    encode(&pb::OffsetRecord { offset: offset.0 })
}

pub(crate) fn decode_offset(what: &'static str, value: &[u8]) -> Result<Offset, DecodeError> {
    let record: pb::OffsetRecord = decode(what, value)?;
    checked_offset(what, record.offset)
}

pub(crate) fn encode_epoch_start(start: Offset) -> Vec<u8> {
    encode(&pb::EpochRecord {
        start_offset: start.0,
    })
}

pub(crate) fn decode_epoch_start(value: &[u8]) -> Result<Offset, DecodeError> {
    const WHAT: &str = "leader epoch";
    let record: pb::EpochRecord = decode(WHAT, value)?;
    checked_offset(WHAT, record.start_offset)
}

pub(crate) fn encode_producer(state: &ProducerState) -> Vec<u8> {
    encode(&pb::ProducerRecord {
        epoch: state.epoch.0.into(),
        last_timestamp_ms: state.last_timestamp_ms,
        ended: state.transaction.ended.0,
        from: state.transaction.from.map(|offset| offset.0),
        marker: state.transaction.marker.map(|offset| offset.0),
        batches: state
            .batches
            .iter()
            .map(|batch| pb::RememberedBatchRecord {
                base_sequence: batch.base_sequence.to_wire(),
                base_offset: batch.base_offset.0,
                last_offset: batch.last_offset.0,
                timestamp_ms: batch.timestamp_ms,
            })
            .collect(),
    })
}

pub(crate) fn decode_producer(id: ProducerId, value: &[u8]) -> Result<ProducerState, DecodeError> {
    const WHAT: &str = "producer state";
    let record: pb::ProducerRecord = decode(WHAT, value)?;
    let epoch = u16::try_from(record.epoch).map_err(|_| malformed(WHAT, "its epoch is above 65535"))?;
    let batch = |batch: pb::RememberedBatchRecord| {
        Ok(RememberedBatch {
            base_sequence: Sequence::from_wire(batch.base_sequence)
                .ok_or_else(|| malformed(WHAT, "a sequence is negative"))?,
            base_offset: checked_offset(WHAT, batch.base_offset)?,
            last_offset: checked_offset(WHAT, batch.last_offset)?,
            timestamp_ms: batch.timestamp_ms,
        })
    };
    Ok(ProducerState {
        id,
        epoch: ProducerEpoch(epoch),
        batches: record.batches.into_iter().map(batch).collect::<Result<_, _>>()?,
        last_timestamp_ms: record.last_timestamp_ms,
        transaction: TransactionTrace {
            ended: TransactionNumber(record.ended),
            from: record.from.map(|from| checked_offset(WHAT, from)).transpose()?,
            marker: record.marker.map(|at| checked_offset(WHAT, at)).transpose()?,
        },
    })
}

pub(crate) fn encode_abort(note: &Abort) -> Vec<u8> {
    encode(&pb::AbortRecord {
        producer_id: note.producer.0,
        from: note.from.0,
        later_from: note.later_from.0,
    })
}

pub(crate) fn decode_abort(marker: Offset, value: &[u8]) -> Result<Abort, DecodeError> {
    const WHAT: &str = "aborted transaction";
    let record: pb::AbortRecord = decode(WHAT, value)?;
    Ok(Abort {
        producer: ProducerId(record.producer_id),
        from: checked_offset(WHAT, record.from)?,
        marker,
        later_from: checked_offset(WHAT, record.later_from)?,
    })
}

/// An entry of the timestamp index. It describes one interval of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeEntry {
    pub(crate) interval_bytes: u64,
    /// Append time of the interval's last batch, in milliseconds since 1970. `None` in entries
    /// written by Tidelog versions that did not store it.
    pub(crate) append_ms: Option<i64>,
}

pub(crate) fn encode_time_entry(entry: TimeEntry) -> Vec<u8> {
    encode(&pb::TimeEntryRecord {
        interval_bytes: entry.interval_bytes,
        append_ms: entry.append_ms,
    })
}

pub(crate) fn decode_time_entry(value: &[u8]) -> Result<TimeEntry, DecodeError> {
    let record: pb::TimeEntryRecord = decode("time entry", value)?;
    Ok(TimeEntry {
        interval_bytes: record.interval_bytes,
        append_ms: record.append_ms,
    })
}

/// The stored identity of a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DirectoryIdentity {
    pub(crate) directory: DirectoryId,
    pub(crate) broker: BrokerId,
    pub(crate) cluster: Option<ClusterId>,
}

pub(crate) fn encode_directory(identity: &DirectoryIdentity) -> Vec<u8> {
    encode(&pb::DirectoryRecord {
        directory_id: identity.directory.as_bytes().to_vec().into(),
        broker_id: identity.broker.get(),
        cluster_id: identity
            .cluster
            .map_or_default(|id| id.as_bytes().to_vec())
            .into(),
    })
}

pub(crate) fn decode_directory(value: &[u8]) -> Result<DirectoryIdentity, DecodeError> {
    const WHAT: &str = "data directory";
    let record: pb::DirectoryRecord = decode(WHAT, value)?;
    let cluster = match &record.cluster_id[..] {
        [] => None,
        id => Some(ClusterId::from_slice(id).ok_or_else(|| malformed(WHAT, "its cluster id is not a UUID"))?),
    };
    Ok(DirectoryIdentity {
        directory: DirectoryId::from_slice(&record.directory_id)
            .ok_or_else(|| malformed(WHAT, "its directory id is not a UUID"))?,
        broker: BrokerId::new(record.broker_id).ok_or_else(|| malformed(WHAT, "its broker id is 0"))?,
        cluster,
    })
}

pub(crate) fn encode_next_local(next: u32) -> Vec<u8> {
    encode(&pb::NextLocalPartitionRecord { next })
}

pub(crate) fn decode_next_local(value: &[u8]) -> Result<u32, DecodeError> {
    Ok(decode::<pb::NextLocalPartitionRecord>("next local partition", value)?.next)
}

pub(crate) fn encode_clean_shutdown(sequence: u64) -> Vec<u8> {
    encode(&pb::CleanShutdownRecord { sequence })
}

pub(crate) fn encode_position(at: Position) -> Vec<u8> {
    let Position { frame, file, offset } = at;
    encode(&pb::LogPositionRecord { frame, file, offset })
}

pub(crate) fn decode_position(value: &[u8]) -> Result<Position, DecodeError> {
    const WHAT: &str = "last write position";
    let pb::LogPositionRecord { frame, file, offset } = decode(WHAT, value)?;
    if frame == 0 {
        return Err(malformed(WHAT, "it counts zero writes"));
    }
    Ok(Position { frame, file, offset })
}

/// The offset range and total size of one partition's batches in one log file. Counts only batches
/// that the index stores by reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) offsets: std::ops::Range<Offset>,
    pub(crate) bytes: u64,
}

pub(crate) fn encode_span(span: &Span) -> Vec<u8> {
    encode(&pb::SpanRecord {
        first_offset: span.offsets.start.0,
        end_offset: span.offsets.end.0,
        bytes: span.bytes,
    })
}

pub(crate) fn decode_span(value: &[u8]) -> Result<Span, DecodeError> {
    const WHAT: &str = "log file's offsets";
    let record: pb::SpanRecord = decode(WHAT, value)?;
    Ok(Span {
        offsets: checked_offset(WHAT, record.first_offset)?..checked_offset(WHAT, record.end_offset)?,
        bytes: record.bytes,
    })
}

pub(crate) fn encode_replaced(bytes: u64) -> Vec<u8> {
    encode(&pb::ReplacedRecord { bytes })
}

pub(crate) fn decode_replaced(value: &[u8]) -> Result<u64, DecodeError> {
    Ok(decode::<pb::ReplacedRecord>("reclaimable space in a log file", value)?.bytes)
}

/// Encodes a file's length as the offset of its end.
pub(crate) fn encode_length(bytes: u32) -> Vec<u8> {
    encode_offset(Offset(bytes.into()))
}

pub(crate) fn decode_length(value: &[u8]) -> Result<u64, DecodeError> {
    Ok(decode_offset("length of a log file", value)?.0)
}

fn encode(message: &impl Message) -> Vec<u8> {
    let mut value = Vec::with_capacity(1 + message.encoded_len());
    value.push(VERSION);
    message.encode(&mut value).expect("writing to a Vec cannot fail");
    value
}

fn decode<M: Message + Default>(what: &'static str, value: &[u8]) -> Result<M, DecodeError> {
    match value.split_first() {
        None => Err(DecodeError::Empty { what }),
        Some((&VERSION, message)) => M::decode(message).map_err(|error| DecodeError::Malformed {
            what,
            detail: error.to_string(),
        }),
        Some((&found, _)) => Err(DecodeError::Version { what, found }),
    }
}

fn checked_offset(what: &'static str, offset: u64) -> Result<Offset, DecodeError> {
    let offset = Offset(offset);
    if offset > Offset::MAX {
        Err(malformed(what, "an offset exceeds the maximum"))
    } else {
        Ok(offset)
    }
}

fn malformed(what: &'static str, detail: &str) -> DecodeError {
    DecodeError::Malformed {
        what,
        detail: detail.to_owned(),
    }
}

#[cfg(test)]
mod tests;
