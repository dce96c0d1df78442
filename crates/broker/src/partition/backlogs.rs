//! A leader's view of its readers, for the coordinators of groups: where they start, and how long
//! a record has waited for them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use tidelog_cluster::image::TopicImage;
use tidelog_fair::Party;
use tidelog_group::progress::FirstRecord;
use tidelog_group::stale::{StalePosition, StalePositions, Visit, may_have_stale};
use tidelog_group::starts::{Lookup, Reader, Start, TurnRequest};
use tidelog_record::BatchHeader;
use tidelog_types::{Isolation, Offset, PartitionIndex, SkipReason, TopicIdPartition, UNKNOWN_APPEND_MS};
use tokio::time::{Instant, timeout_at};

use super::manager::ReplicaManager;
use super::partition::Partition;

/// Maximum number of notes in one answer.
const MAX_STARTS: usize = 10_000;
/// Maximum number of markers and aborted batches that a lookup passes.
const MAX_PASSED: usize = 64;
/// Number of lookups at a time. Clients' reads need the other readers.
const MAX_LOOKUPS: usize = 2;
/// Time after which the remaining lookups of a call are left to the next round.
const LOOKUP_TIME: Duration = Duration::from_millis(500);

impl ReplicaManager {
    /// Notes that a reader may be about to start in these partitions, by a call from this port.
    pub(crate) fn expect_starts(
        &self,
        (reader, port): (Reader, u16),
        partitions: impl IntoIterator<Item = (TopicIdPartition, Lookup)>,
    ) {
        let (reader, now) = (Arc::new(reader), self.context.now());
        let mut starts = self.context.starts.lock();
        for partition in partitions {
            starts.expect((&reader, port), partition, now);
        }
    }

    /// Returns false if the group must wait for its turn. An empty log needs none, since all of its
    /// readers start at the same offset.
    pub(crate) fn take_turn(&self, mut request: TurnRequest) -> bool {
        request.partitions.retain(|(id, _)| {
            self.partition(*id)
                .is_some_and(|own| own.tiers().log_start < own.status().log_end)
        });
        self.context.starts.lock().take_turn(&request, self.context.now())
    }

    /// Notes the offsets of a fetch, which are a start if one is expected.
    pub(crate) fn note_fetch(
        &self,
        (reader, port): (impl FnOnce() -> Reader, u16),
        offsets: impl IntoIterator<Item = (TopicIdPartition, Offset)>,
    ) {
        let log = |id| {
            let partition = self.partition(id)?;
            Some((partition.log_start().ok()?, *partition.start_reason.lock()))
        };
        let mut starts = self.context.starts.lock();
        if !starts.is_empty() {
            starts.fetched((&reader(), port), offsets, self.context.now(), log);
        }
    }

    pub(crate) fn starts_in(&self, partitions: &BTreeSet<TopicIdPartition>) -> Vec<Start> {
        let starts = self.context.starts.lock();
        starts.collect(partitions, self.context.now(), MAX_STARTS)
    }

    pub(crate) fn expire_starts(&self) {
        self.context.starts.lock().expire(self.context.now());
        self.context.stale.lock().expire(self.context.now());
    }

    /// Returns the offset with which to answer a reader's lookup of a partition's `end`.
    pub(crate) fn end_for(&self, reader: &Reader, partition: TopicIdPartition, end: Offset) -> Offset {
        let starts = self.context.starts.lock();
        starts.end_for(reader, partition, end, self.context.now())
    }

    /// Notes a reader's positions in deleted topics, and keeps in the list those that were unknown.
    pub(crate) fn note_stale(&self, reader: &Arc<Reader>, positions: &mut Vec<StalePosition>) {
        self.context
            .stale
            .lock()
            .note(reader, positions, self.context.now());
    }

    /// Applies a rule to a reader's request, if that may carry a position in a deleted topic.
    pub(crate) fn with_stale<T>(
        &self,
        (reader, port): (impl FnOnce() -> Reader, u16),
        partition: (&TopicImage, PartitionIndex),
        rule: impl FnOnce(&mut StalePositions, Visit<'_>) -> T,
    ) -> Option<T> {
        let stale = may_have_stale(partition.0).then(|| self.context.stale.lock());
        let (mut stale, now_ms) = (stale.filter(|stale| !stale.is_empty())?, self.clock().stamp_ms());
        Some(rule(&mut stale, Visit::new((&reader(), port), partition, now_ms)))
    }

    /// Converts an instant to the clock of the stale positions.
    pub(crate) fn time_of(&self, instant: Instant) -> Duration {
        self.context.now().saturating_sub(instant.elapsed())
    }

    /// Returns for each position why its log start last rose, and the first record from there on.
    pub(crate) async fn backlogs(
        &self,
        positions: Vec<(TopicIdPartition, Offset)>,
    ) -> Vec<(SkipReason, Option<FirstRecord>)> {
        let deadline = Instant::now() + LOOKUP_TIME;
        let look_up = |(id, from)| async move {
            let Some(partition) = self.partition(id) else {
                return (SkipReason::Unknown, None);
            };
            let reason = *partition.start_reason.lock();
            if Instant::now() >= deadline {
                return (reason, None);
            }
            let waiting = timeout_at(deadline, partition.first_waiting(from)).await;
            (reason, waiting.ok().flatten())
        };
        futures::stream::iter(positions)
            .map(look_up)
            .buffered(MAX_LOOKUPS)
            .collect()
            .await
    }
}

impl Partition {
    /// Dates the first record from `from` on that a committed reader gets. The bucket is not read:
    /// an evicted record is at least as old as the first one on the disk.
    async fn first_waiting(&self, from: Offset) -> Option<FirstRecord> {
        let (local_start, until) = {
            let state = self.state.lock();
            self.check(&state).ok()?;
            let replica = state.replica();
            (
                replica.log().local_start(),
                replica.readable_end(Isolation::Committed),
            )
        };
        let (mut next, is_local) = (from.max(local_start), from >= local_start);
        for _ in 0..MAX_PASSED {
            if next >= until {
                return is_local.then_some(FirstRecord::Nothing);
            }
            let read = self.read_committed(&Party::Brokers, next, until, 1).await.ok()?;
            let Some(first) = read.batches.first() else {
                return is_local.then_some(FirstRecord::Nothing);
            };
            let header = BatchHeader::read(first).ok()?;
            if header.record_count > 0 && !header.attributes.is_control() {
                let timestamp_ms = Some(header.max_timestamp_ms).filter(|ms| *ms >= 0);
                // After a restart, the store knows no append time for its newest batches.
                let appended_ms = read
                    .append_ms
                    .filter(|ms| *ms < UNKNOWN_APPEND_MS)
                    .or(timestamp_ms);
                return Some(FirstRecord::Record {
                    appended_ms: appended_ms
                        .unwrap_or(i64::MAX)
                        .min(self.context.hooks.clock().stamp_ms()),
                    timestamp_ms: timestamp_ms.filter(|_| is_local),
                });
            }
            next = read.next;
        }
        None
    }
}
