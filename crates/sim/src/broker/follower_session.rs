//! Drives the leader's side of a follower's stream.

use std::time::Duration;

use tidelog_replica::compaction::emptied;
use tidelog_replica::feed::{DiskRead, Feed, FetchAttempt, Limits};
use tidelog_replica::link::Request;
use tidelog_replica::{FollowerDurable, FollowerFetch, LogRange};
use tidelog_types::{BrokerEpoch, BrokerId, ErrorCode, TopicIdPartition};

use super::{Process, Timer};
use crate::context::Context;
use crate::disk::Batch;
use crate::message::Message;
use crate::network::Handle;

/// The leader's state for one follower's stream.
#[derive(Debug)]
pub(super) struct FollowerSession {
    broker: BrokerId,
    epoch: BrokerEpoch,
    feed: Feed<Vec<Batch>>,
    /// Time of the earliest scheduled flush.
    planned: Option<Duration>,
}

/// A disk read in progress for a follower.
#[derive(Debug)]
pub(crate) struct LateRead {
    handle: Handle,
    read: DiskRead,
}

impl FollowerSession {
    pub(super) fn new(broker: BrokerId, epoch: BrokerEpoch, limits: Limits) -> Self {
        let size = |batches: &Vec<Batch>| batches.iter().map(|batch| batch.info.size_bytes as usize).sum();
        Self {
            broker,
            epoch,
            feed: Feed::new(limits, size),
            planned: None,
        }
    }
}

impl Process {
    /// Handles a follower's request.
    pub(super) fn replica_fetch(&mut self, handle: Handle, request: Request, context: &mut Context) {
        let Some(session) = self.followers.get_mut(&handle) else {
            return;
        };
        let (broker, broker_epoch) = (session.broker, session.epoch);
        for (id, position) in request.fetches {
            let fetch = FollowerFetch {
                broker,
                broker_epoch,
                leader_epoch: position.leader_epoch,
                fetch_offset: position.fetch_offset,
                last_fetched_epoch: position.last_fetched_epoch,
                durable_end: position.durable_end,
                log_start: Some(position.log_start),
                durable_start: Some(position.durable_start),
                clean_end: position.clean_end,
                is_prefix: position.is_prefix,
            };
            session.feed.fetch(id, fetch);
        }
        self.note_seen(broker, context);
        let now = self.local(context);
        for (id, position) in request.durable {
            let durable = FollowerDurable {
                broker,
                broker_epoch,
                leader_epoch: position.leader_epoch,
                durable_start: position.durable_start,
                durable_end: position.durable_end,
                clean_end: position.clean_end,
            };
            let Some(partition) = self.replicas.get_mut(&id) else {
                continue;
            };
            // A stale report is ignored without an error response.
            if let Ok(effects) = partition.replica.follower_durable(&durable, now) {
                self.perform(id, effects, context);
            }
        }
        self.flush_session_soon(handle, context);
    }

    /// Wakes the followers whose fetches are waiting for new data in this partition.
    pub(super) fn wake_followers(&mut self, id: TopicIdPartition, context: &mut Context) {
        let Some(partition) = self.replicas.get_mut(&id) else {
            return;
        };
        let woken: Vec<_> = partition.followers.take_waiting().copied().collect();
        for handle in woken {
            if let Some(session) = self.followers.get_mut(&handle) {
                session.feed.ready(id);
                self.flush_session_soon(handle, context);
            }
        }
    }

    /// Schedules a message that tells a follower about the partition's new high watermark.
    pub(super) fn progressed(&mut self, handle: Handle, id: TopicIdPartition, context: &mut Context) {
        if let Some(session) = self.followers.get_mut(&handle) {
            session.feed.progressed(id, context.now);
            self.flush_session_soon(handle, context);
        }
    }

    fn flush_session_soon(&mut self, handle: Handle, context: &mut Context) {
        let after = context.random.micros(5, 200);
        if let Some(session) = self.followers.get_mut(&handle)
            && let Some(at) = session.feed.next_wake()
        {
            let at = at.max(context.now + after);
            if session.planned.is_none_or(|planned| planned > at) {
                session.planned = Some(at);
                self.schedule(
                    at.saturating_sub(context.now),
                    Timer::FlushSession(handle),
                    context,
                );
            }
        }
    }

    /// Responds to all fetches that are ready.
    pub(super) fn flush_session(&mut self, handle: Handle, context: &mut Context) {
        while let Some(session) = self.followers.get_mut(&handle) {
            session.planned = None;
            let Some((id, fetch)) = session.feed.next_fetch() else {
                break;
            };
            self.try_fetch(handle, id, fetch, context);
        }
        let Some(session) = self.followers.get_mut(&handle) else {
            return;
        };
        if let Some(message) = session.feed.message(context.now) {
            let progress = |id| Some((id, self.replicas.get(&id)?.replica.progress()?));
            let progress: Vec<_> = message.progressed.into_iter().filter_map(progress).collect();
            let responses = message.responses;
            if !responses.is_empty() || !progress.is_empty() {
                context.send_on(handle, Message::ReplicaResponse { responses, progress });
            }
        }
        self.flush_session_soon(handle, context);
    }

    fn try_fetch(
        &mut self,
        handle: Handle,
        id: TopicIdPartition,
        fetch: FollowerFetch,
        context: &mut Context,
    ) {
        let found = self.find(handle, id, &fetch, context);
        let needs_disk = matches!(found, Ok(FetchAttempt::OnDisk { .. }));
        let Some(session) = self.followers.get_mut(&handle) else {
            return;
        };
        match session.feed.tried(id, fetch, found) {
            Some(read) => {
                let after = context.random.micros(50, 60_000);
                let late = LateRead { handle, read };
                self.schedule(after, Timer::FollowerRead(Box::new(late)), context);
            }
            None => context.history.stats.deferred_fetches += u64::from(needs_disk),
        }
    }

    fn find(
        &mut self,
        handle: Handle,
        id: TopicIdPartition,
        fetch: &FollowerFetch,
        context: &mut Context,
    ) -> Result<FetchAttempt<Vec<Batch>>, ErrorCode> {
        let now = self.local(context);
        let partition = self.replicas.get_mut(&id);
        let replica = &mut partition.ok_or(ErrorCode::UnknownTopicOrPartition)?.replica;
        let fetched = replica.follower_fetch(fetch, now);
        let (response, effects) = fetched.map_err(|error| error.code)?;
        let must_wait = fetch.must_wait(&response);
        if let Some(partition) = self.replicas.get_mut(&id)
            && response.batches().is_some()
        {
            let lasts = |handle: &Handle| self.followers.contains_key(handle);
            partition.followers.fetched(handle, must_wait, lasts);
        }
        self.perform(id, effects, context);
        let Some(&range) = response.batches() else {
            return Ok(FetchAttempt::PartitionResponse(response.map(|_| Vec::new())));
        };
        let is_withheld = self.withholds_records && context.config.partitions().contains(&id);
        Ok(if must_wait || is_withheld {
            FetchAttempt::Nothing
        } else if range.is_empty() {
            FetchAttempt::PartitionResponse(response.map(|_| Vec::new()))
        } else if context.random.per_mille(context.config.cold_per_mille) {
            FetchAttempt::OnDisk { range, response }
        } else {
            FetchAttempt::PartitionResponse(response.map(|range| self.read_for_follower(id, range, context)))
        })
    }

    fn read_for_follower(&self, id: TopicIdPartition, range: LogRange, context: &mut Context) -> Vec<Batch> {
        // No batch is smaller than a byte.
        let max = (context.random.between(1, 12) as usize).min(context.config.feed.partition_bytes);
        let mut batches = self.disk.read(id, range.from, range.until, max);
        if let Some(first) = batches.first_mut()
            && first.is_emptied()
            && let Some(rest) = emptied::rest(&first.info, range.from)
        {
            context.history.stats.cut_batches += 1;
            *first = first.emptied(rest);
        }
        let is_trimmed = batches
            .first()
            .is_some_and(|first| first.info.base_offset < range.from);
        context.history.stats.trimmed_batches += u64::from(is_trimmed);
        batches
    }

    /// Completes a disk read for a follower.
    pub(super) fn follower_read(&mut self, late: LateRead, context: &mut Context) {
        let LateRead { handle, read } = late;
        let batches = self.read_for_follower(read.partition, read.range, context);
        if let Some(session) = self.followers.get_mut(&handle) {
            session.feed.read(read, Ok(batches));
            self.flush_session_soon(handle, context);
        }
    }
}
