//! Drives a follower's stream to one leader.

use std::sync::Arc;

use tidelog_history::EventKind;
use tidelog_replica::feed::PartitionResponse;
use tidelog_replica::link::{FetchOutcome, Link, LinkQuery, LinkWork, Request, Step};
use tidelog_replica::retention::copied_ms;
use tidelog_replica::{FetchResult, FetchedFromLeader, InvalidFetch, Progress};
use tidelog_types::{BrokerId, LeaderEpoch, TopicIdPartition};

use super::{ConnectionUse, Process, Timer};
use crate::context::Context;
use crate::disk::{Batch, Write};
use crate::message::{Lane, Message};
use crate::network::Handle;

/// The stream to a leader.
#[derive(Debug)]
pub(super) struct LeaderStream {
    link: Link,
    handle: Option<Handle>,
    is_flushing: bool,
}

impl LeaderStream {
    /// True if the stream is open or will be opened.
    pub(super) fn is_needed(&self) -> bool {
        self.link.next_wake().is_some()
    }
}

impl Process {
    /// Queues a fetch or a durability report for a partition that this broker follows. It is sent
    /// on the replication stream (link) to the partition's leader.
    pub(super) fn notify_leader(&mut self, id: TopicIdPartition, work: LinkWork, context: &mut Context) {
        let partition = self.replicas.get(&id);
        let Some(leader) = partition.and_then(|partition| partition.replica.follows()) else {
            return;
        };
        let message_partitions = context.config.link_message_partitions;
        let stream = self.links.entry(leader).or_insert_with(|| LeaderStream {
            link: Link::new(leader, message_partitions),
            handle: None,
            is_flushing: false,
        });
        stream.link.queue(id, work);
        self.advance_link(leader, context);
    }

    /// Queues the fetches of the copies whose turn has come.
    pub(super) fn resume_copies(&mut self, context: &mut Context) {
        while let Some(id) = self.copier.advance(context.now) {
            self.notify_leader(id, LinkWork::Fetch, context);
        }
    }

    /// Advances each replication stream (link) to a leader: opens or closes it, and sends its
    /// heartbeats when due.
    pub(super) fn advance_links(&mut self, context: &mut Context) {
        let leaders: Vec<_> = self.links.keys().copied().collect();
        for leader in leaders {
            self.advance_link(leader, context);
        }
    }

    fn advance_link(&mut self, leader: BrokerId, context: &mut Context) {
        let registration = self.broker_epoch();
        while let Some(stream) = self.links.get_mut(&leader)
            && let Some(step) = stream.link.advance(context.now, registration)
        {
            match (step, stream.handle) {
                (Step::CheckMembers(partitions), _) => {
                    let follows = |id: &_| self.replicas.get(id)?.replica.follows();
                    let gone: Vec<_> = partitions
                        .into_iter()
                        .filter(|id| follows(id) != Some(leader))
                        .collect();
                    stream.link.gone(&gone);
                }
                (Step::Open(epoch), _) => {
                    let handle = context.open(self.address, leader, Lane::Replication(epoch));
                    self.uses.insert(handle, ConnectionUse::Link(leader));
                    stream.handle = Some(handle);
                }
                (Step::Heartbeat, Some(handle)) => {
                    context.send_on(handle, Message::ReplicaFetch(Request::default()));
                }
                (Step::Close(_), Some(handle)) => {
                    self.uses.remove(&handle);
                    context.close(handle);
                    self.link_closed(leader, context);
                }
                (Step::Heartbeat | Step::Close(_), None) => unreachable!("there is no stream"),
            }
        }
        self.flush_link_soon(leader, context);
    }

    fn flush_link_soon(&mut self, leader: BrokerId, context: &mut Context) {
        if let Some(stream) = self.links.get_mut(&leader)
            && stream.link.has_pending()
            && !std::mem::replace(&mut stream.is_flushing, true)
        {
            let after = context.random.micros(5, 200);
            self.schedule(after, Timer::FlushLink(leader), context);
        }
    }

    /// Sends all pending fetches and reports for this leader in one message.
    pub(super) fn flush_link(&mut self, leader: BrokerId, context: &mut Context) {
        let Some(stream) = self.links.get_mut(&leader) else {
            return;
        };
        stream.is_flushing = false;
        let (replicas, copier) = (&self.replicas, &mut self.copier);
        let reply = |query: LinkQuery| {
            let partition = replicas.get(&query.partition);
            let link_reply = partition.map(|partition| partition.replica.link_reply(query));
            let mut link_reply = link_reply.unwrap_or_default();
            // The link to a former leader must not use up a copy's turn.
            let would_fetch = link_reply.fetch.is_some() && link_reply.follows == Some(leader);
            if would_fetch && !copier.may_fetch(query.partition, context.now) {
                link_reply.fetch = None;
                context.history.stats.held_copies += 1;
            }
            (query.partition, link_reply)
        };
        let replies = stream.link.take_queries().into_iter().map(reply).collect();
        let request = stream.link.request(replies);
        if let Some(handle) = stream.handle
            && !request.is_empty()
        {
            context.send_on(handle, Message::ReplicaFetch(request));
        }
        self.flush_link_soon(leader, context);
    }

    pub(super) fn link_opened(&mut self, leader: BrokerId, context: &mut Context) {
        if let Some(stream) = self.links.get_mut(&leader) {
            stream.link.opened(context.now);
        }
        self.advance_link(leader, context);
    }

    pub(super) fn link_closed(&mut self, leader: BrokerId, context: &mut Context) {
        if let Some(stream) = self.links.get_mut(&leader) {
            stream.handle = None;
            self.reach.missed(leader);
            let jitter_per_mille = context.random.below(1000) as u32;
            stream.link.closed(context.now, jitter_per_mille);
        }
    }

    /// Handles a leader's fetch responses and progress reports.
    pub(super) fn take_responses(
        &mut self,
        leader: BrokerId,
        responses: Vec<PartitionResponse<Vec<Batch>>>,
        progress: Vec<(TopicIdPartition, Progress)>,
        context: &mut Context,
    ) {
        for response in responses {
            let id = response.partition;
            if !self.follows_on(leader, id) {
                continue;
            }
            let taken = match response.result {
                Ok(fetched) => {
                    let taken = self.take_fetched(id, response.leader_epoch, fetched, context);
                    FetchOutcome::from(taken.as_ref().copied())
                }
                Err(_) => FetchOutcome::Refused,
            };
            if let Some(stream) = self.links.get_mut(&leader) {
                stream.link.fetch_outcome(id, taken, context.now);
            }
        }
        for (id, progress) in progress {
            // A progress report is not a response to the follower's fetch, which keeps waiting at
            // the leader. So no fetch outcome is reported to the link.
            if self.follows_on(leader, id) {
                let _ = self.take_fetched(id, progress.leader_epoch, progress.into(), context);
            }
        }
        self.flush_link_soon(leader, context);
    }

    /// True if the partition is still fetched over the link to this leader.
    fn follows_on(&self, leader: BrokerId, id: TopicIdPartition) -> bool {
        let stream = self.links.get(&leader);
        stream.is_some_and(|stream| stream.link.has(id))
    }

    fn take_fetched(
        &mut self,
        id: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        fetched: FetchResult<Vec<Batch>>,
        context: &mut Context,
    ) -> Result<bool, InvalidFetch> {
        let now = self.local(context);
        let Some(partition) = self.replicas.get_mut(&id) else {
            return Ok(false);
        };
        let batches = fetched.batches().into_iter().flatten();
        let headers: Vec<_> = batches.map(|batch| batch.info).collect();
        let taken = partition.replica.fetched(FetchedFromLeader {
            leader_epoch,
            response: fetched.as_ref().map(|_| headers.as_slice()),
            now,
        })?;
        if let FetchResult::Batches { progress, .. } = &fetched {
            let bytes = headers.iter().map(|batch| u64::from(batch.size_bytes)).sum();
            let lag = partition.replica.log().lag_behind(*progress);
            self.copier.fetched(id, bytes, lag, context.now);
        }
        let batches = fetched.into_batches().unwrap_or_default();
        for batch in &batches {
            context.record(EventKind::Appended {
                broker: self.broker,
                partition: id,
                entry: Arc::clone(&batch.entry),
                leading: false,
            });
        }
        if let Some(last) = batches.last() {
            let (epochs, producers) = (taken.epochs, taken.producers);
            let append_ms = copied_ms(Some(last.append_ms), self.append_ms(context));
            let write = Write::Append {
                batches,
                epochs,
                producers,
                append_ms,
                aborts: taken.aborts,
            };
            self.disk.enqueue(id, write);
        }
        self.perform(id, taken.effects, context);
        Ok(taken.may_fetch_on)
    }
}
