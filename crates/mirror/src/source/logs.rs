//! Reads the records and the offsets of a source's partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_types::{PartitionIndex, TopicId, TopicPartition};
use tokio::time::{Instant, sleep_until};

use super::client::Source;
use super::connection::{Result, SourceError, accepted};
use super::views::Leader;
use super::wire::{Api, Reader, Writer};

/// Version 13 names topics by their ids, so it never reads a new topic of the same name.
const FETCH: [Api; 2] = [Api::flexible("Fetch", 1, 13), Api::flexible("Fetch", 1, 12)];
const LIST_OFFSETS: Api = Api::classic("ListOffsets", 2, 5);
/// With this replica id, Kafka gives the end of the leader's log. Records that were confirmed with
/// `acks=1` may lie beyond the high watermark.
const DEBUGGING_REPLICA: i32 = -2;
const MAX_WAIT_MS: i32 = 250;
/// Maximum time for which a throttled client waits before it asks again.
const MAX_THROTTLE: Duration = Duration::from_mins(5);
/// Maximum offset. It limits the batches that fill a gap.
const MAX_OFFSET: u64 = 1 << 48;

/// A partition of the source.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: TopicId,
    pub(crate) leader: Leader,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Edge {
    Start,
    /// The first offset of the oldest open transaction, or else the end.
    Stable,
    End,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct FetchResult {
    pub(crate) end: u64,
    /// The first offset of the oldest open transaction, or else the end.
    pub(crate) stable: u64,
    /// The producer and the first offset of each aborted transaction.
    pub(crate) aborted: Vec<(i64, i64)>,
    /// The last batch may be cut off.
    pub(crate) batches: Bytes,
}

fn offset(api: Api, number: i64) -> Result<u64> {
    let valid = u64::try_from(number).ok().filter(|offset| *offset <= MAX_OFFSET);
    valid.ok_or(SourceError::Malformed(api.name))
}

impl Source {
    /// Reads committed records at one broker, from these offsets on. Returns one result for each,
    /// or none if the source has throttled the fetch (KIP-219). The next one then waits.
    /// Only the first partition with records may exceed `max_bytes`.
    pub(crate) async fn fetch(
        &mut self,
        address: &str,
        wanted: &[(Place, u64)],
        max_bytes: usize,
    ) -> Result<Vec<Result<FetchResult>>> {
        if let Some(until) = self.muted_until.take() {
            sleep_until(until).await;
        }
        let lacks_id = wanted.iter().any(|(place, _)| place.topic_id.0.is_nil());
        let api = if lacks_id {
            FETCH[1]
        } else {
            self.best(address, FETCH).await?
        };
        let name = |place: &Place| match api.version {
            12 => place.partition.topic.as_str().as_bytes().to_vec(),
            _ => place.topic_id.as_bytes().to_vec(),
        };
        let (mut request, each_bytes) = (Writer::new(api), (max_bytes / wanted.len().clamp(1, 4)) as i32);
        request
            .i32(-1)
            .i32(MAX_WAIT_MS)
            .i32(1)
            .i32(max_bytes as i32)
            .i8(1)
            .i32(0)
            .i32(-1);
        let topics: Vec<_> = wanted
            .chunk_by(|(one, _), (other, _)| one.partition.topic == other.partition.topic)
            .collect();
        request.count(topics.len());
        for topic in topics {
            let name = name(&topic[0].0);
            if api.version == 12 {
                request.count(name.len());
            }
            request.raw(&name).count(topic.len());
            for (place, offset) in topic {
                request
                    .i32(place.partition.partition.0.cast_signed())
                    .i32(place.leader.epoch);
                request
                    .i64(offset.cast_signed())
                    .i32(-1)
                    .i64(-1)
                    .i32(each_bytes)
                    .end();
            }
            request.end();
        }
        request.count(0).text("");
        let read = |response: &mut Reader| {
            let (throttle_ms, code, mut all) = (response.i32(), response.i16(), BTreeMap::new());
            response.skip(4).list(|topic| {
                let name = match api.version {
                    12 => topic.text().into_bytes(),
                    _ => topic.id().as_bytes().to_vec(),
                };
                all.extend(
                    topic.list(|one| ((name.clone(), one.i32().cast_unsigned()), read_fetched(api, one))),
                );
            });
            accepted(api, code).map(|()| (throttle_ms, all))
        };
        let (throttle_ms, mut all) = self.call(address, request, read).await??;
        if let Ok(ms @ 1..) = u64::try_from(throttle_ms) {
            self.muted_until = Some(Instant::now() + Duration::from_millis(ms).min(MAX_THROTTLE));
            *self.throttled_until.lock() = self.muted_until;
            if all.is_empty() {
                return Ok(Vec::new());
            }
        }
        let own = |(place, _): &(Place, u64)| all.remove(&(name(place), place.partition.partition.0));
        Ok(wanted
            .iter()
            .map(own)
            .map(|found| found.unwrap_or(Err(SourceError::Absent)))
            .collect())
    }

    /// Returns a result for each partition.
    pub(crate) async fn offsets(
        &mut self,
        places: &[Place],
        edge: Edge,
    ) -> BTreeMap<TopicPartition, Result<u64>> {
        let (mut brokers, mut all) = (BTreeMap::<Arc<str>, Vec<&Place>>::new(), BTreeMap::new());
        for place in places {
            brokers
                .entry(Arc::clone(&place.leader.address))
                .or_default()
                .push(place);
        }
        for (address, own) in brokers {
            let mut request = Writer::new(LIST_OFFSETS);
            let topics: Vec<_> = own
                .chunk_by(|one, other| one.partition.topic == other.partition.topic)
                .collect();
            request
                .i32(if edge == Edge::End { DEBUGGING_REPLICA } else { -1 })
                .i8((edge == Edge::Stable).into())
                .count(topics.len());
            for topic in topics {
                request.text(topic[0].partition.topic.as_str()).count(topic.len());
                for place in topic {
                    request
                        .i32(place.partition.partition.0.cast_signed())
                        .i32(place.leader.epoch);
                    request.i64(if edge == Edge::Start { -2 } else { -1 });
                }
            }
            let found = self.call(&address, request, read_offsets).await;
            for Place { partition, .. } in own {
                let result = found.as_ref().map_err(Clone::clone).and_then(|found| {
                    found
                        .get(partition)
                        .cloned()
                        .unwrap_or(Err(SourceError::Malformed(LIST_OFFSETS.name)))
                });
                all.insert(partition.clone(), result);
            }
        }
        all
    }
}

fn read_fetched(api: Api, one: &mut Reader) -> Result<FetchResult> {
    let (code, end, stable) = (one.i16(), one.i64(), one.i64());
    let aborted = one
        .skip(8)
        .list(|transaction| (transaction.i64(), transaction.i64()));
    let batches = one.skip(4).bytes();
    accepted(api, code)?;
    Ok(FetchResult {
        end: offset(api, end)?,
        stable: offset(api, stable).or_else(|_| offset(api, end))?,
        aborted,
        batches,
    })
}

fn read_offsets(response: &mut Reader) -> BTreeMap<TopicPartition, Result<u64>> {
    let all = by_partition(response.skip(4), |one| {
        let (code, number) = (one.i16(), one.skip(8).i64());
        one.skip(4);
        accepted(LIST_OFFSETS, code).and_then(|()| offset(LIST_OFFSETS, number))
    });
    all.into_iter().collect()
}

/// Reads an array of topics by name, whose partitions begin with their index.
pub(super) fn by_partition<T>(
    response: &mut Reader,
    mut read: impl FnMut(&mut Reader) -> T,
) -> Vec<(TopicPartition, T)> {
    let mut all = Vec::new();
    response.list(|topic| {
        let name = topic.text().parse().ok();
        topic.list(|one| {
            let (partition, value) = (PartitionIndex(one.i32().cast_unsigned()), read(one));
            all.extend(
                name.clone()
                    .map(|topic| (TopicPartition { topic, partition }, value)),
            );
        });
    });
    all
}
