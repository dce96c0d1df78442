//! Fetching: a long poll over several partitions.

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::image::TopicImage;
use tidelog_fair::{Full, Party};
use tidelog_group::starts::Lookup;
use tidelog_record::Record;
use tidelog_types::limits::{MAX_FETCH_BYTES, MAX_FETCH_WAIT_MS};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ErrorCode, Offset, PartitionIndex, Refusal, TopicIdPartition};
use tokio::time::Instant;

use super::{LogService, plain, stale};
use crate::partition::{FetchPermit, FetchRequest, FetchResponse, Interrupt, PartitionData};
use crate::service::access::authorizer::Direction;
use crate::service::access::{Meter, Operation};
use crate::service::{Caller, TopicRef};

/// Upper limit of a fetch's `max_wait`.
pub const MAX_WAIT: Duration = Duration::from_millis(MAX_FETCH_WAIT_MS as u64);

/// Time after which a fetch of plain records decodes no further partition. Batches that do not fit
/// take time, but no room.
const MAX_DECODING: Duration = Duration::from_millis(200);

/// A partition as identified in a request: a topic reference and a partition index.
pub type PartitionRef = (TopicRef, PartitionIndex);

impl LogService {
    /// Authorizes the caller, applies its quota, caps the request's limits, and reads. Dropping the
    /// future ends the wait.
    pub async fn fetch(&self, caller: &Caller, request: FetchRequest<PartitionRef>) -> FetchResponse {
        self.fetch_until(caller, request, Box::pin(std::future::pending()))
            .await
    }

    pub(super) async fn fetch_until(
        &self,
        caller: &Caller,
        mut request: FetchRequest<PartitionRef>,
        interrupt: Interrupt<'_>,
    ) -> FetchResponse {
        let meter = caller.meter(Direction::Fetch);
        if let Some(meter) = &meter {
            meter.admit_fetch(&mut request).await;
        }
        let checks_again = caller.is_restricted() && !mutant::is_on(Mutant::JudgeFetchOnce);
        // Each run of one topic's partitions is authorized once. It counts those that were found.
        let mut runs: Vec<(TopicRef, Arc<TopicImage>, usize)> = Vec::new();
        let image = self.image();
        let mut failed = Vec::new();
        if let Some(next) = &caller.next_fetches {
            next.note_fetch();
        }
        let has_epochs = request
            .partitions
            .iter()
            .flatten()
            .any(|fetch| fetch.leader_epoch.is_some());
        let mut request = request.resolve(|(topic, index), offset| {
            if runs.last().is_none_or(|(last, ..)| *last != topic) {
                let found = topic.find_authorized(&image, caller, Operation::Read);
                let found = found.inspect_err(|_| {
                    failed.extend(stale::in_deleted(&image, caller, (&topic, index), offset));
                })?;
                runs.push((topic, found, 0));
            }
            let (topic, found, count) = runs.last_mut().expect("the topic has a run");
            let id = self.partition_of(found, index)?;
            if stale::may_confuse(topic) {
                self.check_position(caller, (found, index), (offset, has_epochs), &mut failed)?;
                caller.note_next_fetch((found, index), Offset::ZERO);
            }
            *count += 1;
            Ok(id)
        });
        drop(image);
        request.max_wait = request.max_wait.min(MAX_WAIT);
        request.max_bytes = limited(request.max_bytes);
        for fetch in request.partitions.iter_mut().flatten() {
            fetch.max_bytes = limited(fetch.max_bytes);
        }
        let ids: Vec<_> = request
            .partitions
            .iter()
            .map(|fetch| {
                fetch
                    .as_ref()
                    .ok()
                    .map(|fetch| (fetch.partition, fetch.fetch_offset))
            })
            .collect();
        self.shared
            .replicas
            .note_fetch((|| caller.reader(), caller.port), ids.iter().flatten().copied());
        let party = &caller.party();
        let mut response = match meter {
            Some(meter) => self.fetch_within(party, &meter, request, interrupt).await,
            None => self.shared.replicas.fetch_until(party, request, interrupt).await,
        };
        if response.partitions.iter().any(is_out_of_range) {
            Box::pin(self.confirm_ranges(&ids, &mut response)).await;
            let refused = ids
                .iter()
                .zip(&response.partitions)
                .filter(|(_, result)| is_out_of_range(result));
            let refused = refused.filter_map(|(id, _)| id.map(|(id, offset)| (id, Lookup::Refused(offset))));
            self.shared
                .replicas
                .expect_starts((caller.reader(), caller.port), refused);
        }
        let results = response.partitions.iter_mut().zip(ids);
        let mut results = results.filter_map(|(result, id)| Some((result, id?)));
        for (topic, found, count) in runs {
            // The right may have been taken away while the fetch waited.
            let allowed = checks_again.then(|| topic.authorize_again(&found, caller, Operation::Read));
            for (result, (id, offset)) in results.by_ref().take(count) {
                if let Some(Err(refused)) = &allowed {
                    *result = Err(refused.clone());
                } else if stale::may_confuse(&topic) {
                    match result {
                        Ok(data) => caller.note_next_fetch((&found, id.partition), data.next_offset),
                        Err(_) => failed.extend(stale::position(caller, (&found, id.partition), offset)),
                    }
                }
            }
            // The topic may have been deleted since its records were read.
            if let Some(next) = &caller.next_fetches
                && let image = self.image()
                && image.topic(found.id).is_none()
            {
                failed.extend(
                    next.take_deleted(&|id| image.topic(id).is_none())
                        .into_iter()
                        .flat_map(|(_, positions)| positions),
                );
            }
        }
        if !failed.is_empty() {
            Box::pin(self.report_stale(caller, failed)).await;
        }
        self.shared
            .metrics
            .fetched_bytes
            .inc_by(size_bytes(&response) as u64);
        response
    }

    /// Takes back OFFSET_OUT_OF_RANGE where a successor may have the offset, because the consumer
    /// would give up its position.
    async fn confirm_ranges(&self, ids: &[Option<(TopicIdPartition, Offset)>], response: &mut FetchResponse) {
        let mut refused = Vec::new();
        for (id, result) in ids.iter().zip(&mut response.partitions) {
            if let Some((id, _)) = id
                && is_out_of_range(result)
            {
                refused.push((*id, result));
            }
        }
        let (succession, asked) = (
            &self.shared.succession,
            refused.iter().map(|(id, _)| *id).collect(),
        );
        let led = succession.still_led(&self.image(), asked).await;
        for (id, result) in refused {
            if !led.contains(&id) {
                *result = Err(succession.refusal(ErrorCode::NotLeaderOrFollower));
            }
        }
    }

    /// Reads for a caller with a quota. The response has no records if the quota does not allow
    /// them in time.
    async fn fetch_within(
        &self,
        party: &Party,
        meter: &Meter<'_>,
        request: FetchRequest<TopicIdPartition>,
        interrupt: Interrupt<'_>,
    ) -> FetchResponse {
        let deadline = Instant::now() + request.max_wait;
        let offsets = request.partitions.iter();
        let offsets: Vec<_> = offsets
            .map(|fetch| fetch.as_ref().ok().map(|fetch| fetch.fetch_offset))
            .collect();
        let mut response = self.shared.replicas.fetch_until(party, request, interrupt).await;
        let (bytes, wait_left) = (
            size_bytes(&response),
            deadline.saturating_duration_since(Instant::now()),
        );
        if bytes > 0 && !meter.pay_fetch(bytes, wait_left).await {
            for (result, offset) in response.partitions.iter_mut().zip(offsets) {
                if let (Ok(data), Some(offset)) = (result, offset) {
                    (data.batches, data.next_offset) = (Vec::new(), offset);
                }
            }
            response.permit.shrink_to(0);
        }
        response
    }

    /// Makes `permit` cover a response of `bytes`. Returns false if that much memory is not free.
    pub fn hold(&self, caller: &Caller, permit: &mut FetchPermit, bytes: usize) -> bool {
        self.shared
            .replicas
            .fetch_budget()
            .resize(&caller.party(), permit, bytes)
    }

    /// Waits briefly for memory for a response of `bytes`. Returns `None` if it stays in use.
    pub async fn wait_for_memory(&self, caller: &Caller, bytes: usize) -> Option<FetchPermit> {
        let budget = self.shared.replicas.fetch_budget();
        budget.reserve_all(&caller.party(), bytes).await
    }

    /// Explains why a caller gets no memory for a response.
    pub fn memory_shortage(&self, caller: &Caller) -> Full {
        self.shared.replicas.fetch_budget().full(&caller.party())
    }

    /// Decodes fetched batches into individual records, starting at each partition's fetch offset.
    /// This is long work. Charge the result within the same step, so that the number of threads
    /// bounds its memory.
    ///
    /// `encode` converts a record and returns its size in the response. The total size of the
    /// records stays within `max_bytes`, except that the first record is always returned.
    pub fn open_batches<R>(
        partitions: Vec<(Offset, Result<PartitionData, Refusal>)>,
        max_bytes: usize,
        encode: fn(Record) -> (R, usize),
    ) -> Vec<Result<(PartitionData, Vec<R>), Refusal>> {
        let (mut began, mut total, mut items) = (None, 0, 0);
        let open = move |(from, data): (Offset, Result<PartitionData, Refusal>)| {
            let mut data = data?;
            if !data.batches.is_empty() && began.get_or_insert_with(Instant::now).elapsed() > MAX_DECODING {
                data.batches.clear();
            }
            let room = plain::Room {
                max_bytes: limited(max_bytes).saturating_sub(total),
                max_items: plain::MAX_ITEMS.saturating_sub(items),
                at_least_one: total == 0,
                encode,
            };
            let opened = plain::open(std::mem::take(&mut data.batches), from, &room)?;
            total += opened.size_bytes + opened.skipped_bytes;
            items += opened.items;
            data.next_offset = opened.next;
            Ok((data, opened.records))
        };
        partitions.into_iter().map(open).collect()
    }
}

fn is_out_of_range(result: &Result<PartitionData, Refusal>) -> bool {
    result
        .as_ref()
        .is_err_and(|error| error.code == ErrorCode::OffsetOutOfRange)
}

fn size_bytes(response: &FetchResponse) -> usize {
    let partitions = response.partitions.iter().flatten();
    partitions.map(PartitionData::size_bytes).sum()
}

fn limited(bytes: usize) -> usize {
    bytes.min(MAX_FETCH_BYTES as usize)
}
