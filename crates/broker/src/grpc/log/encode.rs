//! Answers about records, as messages.

use prost::Message;
use tidelog_proto::v1;
use tidelog_record::Record;
use tidelog_types::Refusal;

use crate::grpc::page::{UNARY_ANSWER_BYTES, shorten};
use crate::partition::{DeletedRecords, PartitionData, Produced, QueriedOffset};

/// What a partition takes in an answer besides its topic's name and its batches, bytes.
const PARTITION_FRAME_BYTES: usize = 100;
/// What a record takes besides its fields, bytes: tag and length.
const RECORD_FRAME_BYTES: usize = 6;
/// What is left for each batch's tag and length, bytes: of small batches, a fifteenth of what they
/// are.
const BATCH_FRAMES_BYTES: usize = 512 * 1024;
/// Room for batches that is always given, bytes, however many partitions are named.
const LEAST_UNARY_BYTES: usize = 64 * 1024;

/// A partition as the request names it, to be repeated in the answer.
pub(super) struct Place {
    pub(super) topic: String,
    pub(super) partition: u32,
}

/// A partition that is fetched, and from where.
pub(super) struct FetchPlace {
    pub(super) place: Place,
    pub(super) fetch_offset: u64,
}

/// What a unary fetch that does not say is answered with at most, bytes: what gRPC clients take by
/// default, all told.
pub(super) fn unary_fetch_bytes(request: &v1::FetchRequest) -> u32 {
    let beside: usize = request
        .partitions
        .iter()
        .map(|fetch| fetch.topic.len() + PARTITION_FRAME_BYTES)
        .sum();
    let room = UNARY_ANSWER_BYTES.saturating_sub(BATCH_FRAMES_BYTES + beside);
    room.max(LEAST_UNARY_BYTES) as u32
}

pub(super) fn produced(
    places: Vec<Place>,
    results: Vec<Result<Produced, Refusal>>,
    refusal: impl Fn(Refusal) -> v1::Error,
) -> Vec<v1::PartitionProduced> {
    let answer = |(Place { topic, partition }, result)| {
        let place = v1::PartitionProduced {
            topic,
            partition,
            ..Default::default()
        };
        match result {
            Ok(Produced {
                base_offset,
                leader_epoch,
                log_start,
                duplicate,
            }) => v1::PartitionProduced {
                base_offset: base_offset.0,
                leader_epoch: leader_epoch.0,
                log_start_offset: log_start.0,
                duplicate,
                ..place
            },
            Err(error) => v1::PartitionProduced {
                error: Some(refusal(error)),
                ..place
            },
        }
    };
    places.into_iter().zip(results).map(answer).collect()
}

/// Only partitions that were read further or have an error, unless there is none: then all. One may
/// be read further without a record, where all of them were compacted away.
pub(super) fn fetched(
    places: Vec<FetchPlace>,
    results: Vec<Result<(PartitionData, Vec<v1::Record>), Refusal>>,
    refusal: impl Fn(Refusal) -> v1::Error,
) -> Vec<v1::PartitionFetched> {
    let is_worth_telling = |(place, result): &(FetchPlace, Result<(PartitionData, Vec<v1::Record>), _>)| {
        let next = result.as_ref().map(|(fetched, _)| fetched.next_offset.0);
        next.map_or(true, |next| next > place.fetch_offset)
    };
    let answers: Vec<_> = places.into_iter().zip(results).collect();
    let all = !answers.iter().any(is_worth_telling);
    let answer = |(place, result): (FetchPlace, Result<(PartitionData, Vec<v1::Record>), _>)| {
        let Place { topic, partition } = place.place;
        let empty = v1::PartitionFetched {
            topic,
            partition,
            next_offset: place.fetch_offset,
            ..Default::default()
        };
        match result {
            Ok((fetched, records)) => v1::PartitionFetched {
                high_watermark: fetched.high_watermark.0,
                log_start_offset: fetched.log_start.0,
                leader_epoch: fetched.leader_epoch.0,
                next_offset: fetched.next_offset.0,
                batches: fetched.batches,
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
        .filter(|answer| all || is_worth_telling(answer))
        .map(answer)
        .collect()
}

pub(super) fn offsets(
    places: Vec<Place>,
    results: Vec<Result<QueriedOffset, Refusal>>,
    refusal: impl Fn(Refusal) -> v1::Error,
) -> Vec<v1::PartitionOffset> {
    let answer = |(Place { topic, partition }, result): (_, Result<QueriedOffset, _>)| {
        let place = v1::PartitionOffset {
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
                ..place
            },
            Err(error) => v1::PartitionOffset {
                error: Some(refusal(error)),
                ..place
            },
        }
    };
    places.into_iter().zip(results).map(answer).collect()
}

pub(super) fn deleted(
    places: Vec<Place>,
    results: Vec<Result<DeletedRecords, Refusal>>,
    refusal: impl Fn(Refusal) -> v1::Error,
) -> Vec<v1::PartitionDeleted> {
    let answer = |(Place { topic, partition }, result): (_, Result<DeletedRecords, _>)| {
        let place = v1::PartitionDeleted {
            topic,
            partition,
            ..Default::default()
        };
        match result {
            Ok(deleted) => v1::PartitionDeleted {
                log_start_offset: deleted.log_start.0,
                leader_epoch: deleted.leader_epoch.0,
                ..place
            },
            Err(error) => v1::PartitionDeleted {
                error: Some(refusal(error)),
                ..place
            },
        }
    };
    places.into_iter().zip(results).map(answer).collect()
}

/// A record as it is answered, and what it takes in the answer, bytes.
pub(super) fn record(record: Record) -> (v1::Record, usize) {
    let headers = record.headers.iter().map(|header| v1::Header {
        key: header.key_text().into_owned(),
        value: record.headers.share(header),
    });
    let record = v1::Record {
        headers: headers.collect(),
        timestamp_ms: (record.timestamp_ms >= 0).then_some(record.timestamp_ms),
        offset: record.offset.0,
        key: record.key,
        value: record.value,
    };
    let bytes = record.encoded_len() + RECORD_FRAME_BYTES;
    (record, bytes)
}

/// An answer with one entry for each partition.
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

/// A unary answer whose refusals do not take it beyond what gRPC clients take by default.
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
    fn a_partition_that_was_read_further_is_told_also_without_records() {
        let partition = |partition, next, records| {
            let place = FetchPlace {
                place: Place {
                    topic: "t".to_owned(),
                    partition,
                },
                fetch_offset: 5,
            };
            let fetched = PartitionData {
                high_watermark: Offset(99),
                log_start: Offset(0),
                leader_epoch: LeaderEpoch(1),
                next_offset: Offset(next),
                batches: Vec::new(),
            };
            (place, Ok((fetched, records)))
        };
        let busy = partition(0, 6, vec![v1::Record::default()]);
        let (places, results) = [busy, partition(1, 50, Vec::new()), partition(2, 5, Vec::new())]
            .into_iter()
            .unzip();
        let told = fetched(places, results, |_| v1::Error::default());
        let told: Vec<_> = told
            .iter()
            .map(|told| (told.partition, told.next_offset))
            .collect();
        assert_eq!(told, [(0, 6), (1, 50)]);
    }
}
