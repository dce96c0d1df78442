//! Encodes Log service responses.

use bytes::Bytes;
use prost::Message;
use tidelog_broker::service::log::{AppendInfo, DeletedRecords, PartitionData, QueriedOffset};
use tidelog_proto::v1;
use tidelog_record::Record;
use tidelog_record::{Batch, BatchView};
use tidelog_types::Refusal;

use crate::page::{MAX_UNARY_RESPONSE_BYTES, shorten};

/// Size of one partition's entry in a fetch response, in bytes, not counting the topic name and the
/// batches.
const PARTITION_FRAME_BYTES: usize = 100;
/// Size of the protobuf tag and length prefix of a record, in bytes.
const RECORD_FRAME_BYTES: usize = 6;
/// Space reserved in a response for the protobuf tags and length prefixes of all batches, in bytes.
/// With small batches, this overhead is one fifteenth of the batch size.
const BATCH_FRAMES_BYTES: usize = 512 * 1024;
/// Minimum space for batches, in bytes, however many partitions the request names.
const MIN_UNARY_BYTES: usize = 64 * 1024;

/// A partition as the request names it, to be echoed in the response.
#[derive(Clone)]
pub(super) struct PartitionKey {
    pub(super) topic: String,
    pub(super) partition: u32,
}

/// A fetched partition and its fetch offset.
#[derive(Clone)]
pub(super) struct FetchKey {
    pub(super) key: PartitionKey,
    pub(super) fetch_offset: u64,
}

/// Returns the default `max_bytes` of a unary fetch. It keeps the whole response within the default
/// message limit of gRPC clients.
pub(super) fn unary_fetch_bytes(request: &v1::FetchRequest) -> u32 {
    let beside: usize = request
        .partitions
        .iter()
        .map(|fetch| fetch.topic.len() + PARTITION_FRAME_BYTES)
        .sum();
    let room = MAX_UNARY_RESPONSE_BYTES.saturating_sub(BATCH_FRAMES_BYTES + beside);
    room.max(MIN_UNARY_BYTES) as u32
}

pub(super) fn produced(
    keys: Vec<PartitionKey>,
    results: Vec<Result<AppendInfo, Refusal>>,
    refusal: impl Fn(Refusal) -> v1::Error,
) -> Vec<v1::PartitionProduced> {
    let answer = |(PartitionKey { topic, partition }, result)| {
        let key = v1::PartitionProduced {
            topic,
            partition,
            ..Default::default()
        };
        match result {
            Ok(AppendInfo {
                base_offset,
                leader_epoch,
                log_start,
                duplicate,
                records,
                append_time_ms,
            }) => v1::PartitionProduced {
                append_time_ms,
                base_offset: base_offset.0,
                leader_epoch: leader_epoch.0,
                log_start_offset: log_start.0,
                duplicate,
                offsets: records.iter().map(|record| record.offset.0).collect(),
                duplicates: (0..)
                    .zip(&records)
                    .filter_map(|(index, record)| record.is_duplicate.then_some(index))
                    .collect(),
                ..key
            },
            Err(error) => v1::PartitionProduced {
                error: Some(refusal(error)),
                ..key
            },
        }
    };
    keys.into_iter().zip(results).map(answer).collect()
}

/// Replaces a marker by its bare header, which every released client passes over.
fn without_marker(bytes: Bytes) -> Bytes {
    let view = BatchView::new(&bytes);
    if !view.is_ok_and(|view| view.header().attributes.is_control()) {
        return bytes;
    }
    Batch::framed(bytes.clone()).map_or(bytes, |marker| marker.emptied().into_bytes())
}

/// Encodes the results of a fetch. Includes only the partitions whose next offset advanced or that
/// have an error. If there are none, includes all partitions. The next offset can advance without
/// any record being returned, if compaction removed the records.
pub(super) fn fetched(
    keys: Vec<FetchKey>,
    results: Vec<Result<(PartitionData, Vec<v1::Record>), Refusal>>,
    in_session: bool,
    refusal: impl Fn(Refusal) -> v1::Error,
) -> Vec<v1::PartitionFetched> {
    let has_update = |(key, result): &(FetchKey, Result<(PartitionData, Vec<v1::Record>), _>)| {
        let next = result.as_ref().map(|(fetched, _)| fetched.next_offset.0);
        next.map_or(true, |next| next > key.fetch_offset)
    };
    let answers: Vec<_> = keys.into_iter().zip(results).collect();
    let all = in_session || !answers.iter().any(has_update);
    let answer = |(key, result): (FetchKey, Result<(PartitionData, Vec<v1::Record>), _>)| {
        let PartitionKey { topic, partition } = key.key;
        let empty = v1::PartitionFetched {
            topic,
            partition,
            next_offset: key.fetch_offset,
            ..Default::default()
        };
        match result {
            Ok((fetched, records)) => v1::PartitionFetched {
                high_watermark: fetched.high_watermark.0,
                log_start_offset: fetched.log_start.0,
                leader_epoch: fetched.leader_epoch.0,
                epoch_start_offset: Some(fetched.epoch_start.0),
                next_offset: fetched.next_offset.0,
                stable_offset: (fetched.readable_end < fetched.high_watermark)
                    .then_some(fetched.readable_end.0),
                batches: fetched.batches.into_iter().map(without_marker).collect(),
                records,
                ..empty
            },
            Err(error) => v1::PartitionFetched {
                error: Some(refusal(error)),
                ..empty
            },
        }
    };
    answers
        .into_iter()
        .filter(|answer| all || has_update(answer))
        .map(answer)
        .collect()
}

pub(super) fn offsets(
    keys: Vec<PartitionKey>,
    results: Vec<Result<QueriedOffset, Refusal>>,
    refusal: impl Fn(Refusal) -> v1::Error,
) -> Vec<v1::PartitionOffset> {
    let answer = |(PartitionKey { topic, partition }, result): (_, Result<QueriedOffset, _>)| {
        let key = v1::PartitionOffset {
            topic,
            partition,
            ..Default::default()
        };
        match result {
            Ok(found) => v1::PartitionOffset {
                offset: found.offset.0,
                timestamp_ms: found.timestamp_ms,
                leader_epoch: found.leader_epoch.0,
                size_bytes: found.size_bytes,
                tiers: found.tiers.map(Into::into),
                ..key
            },
            Err(error) => v1::PartitionOffset {
                error: Some(refusal(error)),
                ..key
            },
        }
    };
    keys.into_iter().zip(results).map(answer).collect()
}

pub(super) fn deleted(
    keys: Vec<PartitionKey>,
    results: Vec<Result<DeletedRecords, Refusal>>,
    refusal: impl Fn(Refusal) -> v1::Error,
) -> Vec<v1::PartitionDeleted> {
    let answer = |(PartitionKey { topic, partition }, result): (_, Result<DeletedRecords, _>)| {
        let key = v1::PartitionDeleted {
            topic,
            partition,
            ..Default::default()
        };
        match result {
            Ok(deleted) => v1::PartitionDeleted {
                log_start_offset: deleted.log_start.0,
                leader_epoch: deleted.leader_epoch.0,
                ..key
            },
            Err(error) => v1::PartitionDeleted {
                error: Some(refusal(error)),
                ..key
            },
        }
    };
    keys.into_iter().zip(results).map(answer).collect()
}

/// Encodes a record. Also returns its size in the response, in bytes.
pub(super) fn record(record: Record) -> (v1::Record, usize) {
    let headers = record.headers.iter().map(|header| v1::Header {
        key: header.key_text().into_owned(),
        value: record.headers.share(header),
    });
    let record = v1::Record {
        headers: headers.collect(),
        timestamp_ms: (record.timestamp_ms != -1).then_some(record.timestamp_ms),
        offset: record.offset.0,
        key: record.key,
        value: record.value,
    };
    let bytes = record.encoded_len() + RECORD_FRAME_BYTES;
    (record, bytes)
}

/// A response with one entry per partition.
pub(super) trait ByPartition: Message {
    fn errors(&mut self) -> impl DoubleEndedIterator<Item = &mut v1::Error>;
}

impl ByPartition for v1::ProduceResponse {
    fn errors(&mut self) -> impl DoubleEndedIterator<Item = &mut v1::Error> {
        self.partitions
            .iter_mut()
            .filter_map(|answer| answer.error.as_mut())
    }
}

impl ByPartition for v1::FetchResponse {
    fn errors(&mut self) -> impl DoubleEndedIterator<Item = &mut v1::Error> {
        self.partitions
            .iter_mut()
            .filter_map(|answer| answer.error.as_mut())
    }
}

impl ByPartition for v1::ListOffsetsResponse {
    fn errors(&mut self) -> impl DoubleEndedIterator<Item = &mut v1::Error> {
        self.partitions
            .iter_mut()
            .filter_map(|answer| answer.error.as_mut())
    }
}

impl ByPartition for v1::DeleteRecordsResponse {
    fn errors(&mut self) -> impl DoubleEndedIterator<Item = &mut v1::Error> {
        self.partitions
            .iter_mut()
            .filter_map(|answer| answer.error.as_mut())
    }
}

/// Shortens the errors of a unary response so that it fits the default message limit of gRPC
/// clients.
pub(super) fn shortened<A: ByPartition>(mut answer: A) -> A {
    let size_bytes = answer.encoded_len();
    shorten(size_bytes, answer.errors());
    answer
}

#[cfg(test)]
mod tests {
    use tidelog_types::{LeaderEpoch, Offset};

    use super::*;

    #[test]
    fn advanced_partition_without_records_is_returned() {
        let partition = |partition, next, records| {
            let key = FetchKey {
                key: PartitionKey {
                    topic: "t".to_owned(),
                    partition,
                },
                fetch_offset: 5,
            };
            let fetched = PartitionData {
                appended: tidelog_types::AppendTimes::UNKNOWN,
                epoch_start: Offset::ZERO,
                high_watermark: Offset(99),
                log_start: Offset(0),
                leader_epoch: LeaderEpoch(1),
                next_offset: Offset(next),
                batches: Vec::new(),
                readable_end: Offset(99),
                stable_offset: Offset(99),
            };
            (key, Ok((fetched, records)))
        };
        let busy = partition(0, 6, vec![v1::Record::default()]);
        let (keys, results) = [busy, partition(1, 50, Vec::new()), partition(2, 5, Vec::new())]
            .into_iter()
            .unzip();
        let included = fetched(keys, results, false, |_| v1::Error::default());
        let included: Vec<_> = included
            .iter()
            .map(|included| (included.partition, included.next_offset))
            .collect();
        assert_eq!(included, [(0, 6), (1, 50)]);
    }
}
