//! The fetcher task, which keeps the prefetch buffers filled. It sends the fetches chosen by
//! [plan](super::plan) to the partition leaders, and looks up start offsets.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_record::Batch;
use tidelog_types::advice::HasAdvice;
use tidelog_types::limits::MAX_PARTITIONS_PER_REQUEST;
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, TopicPartition};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::broker_stream::{BrokerStream, StreamEvent, sleep_until};
use super::lookups::{LookupResult, LookupTarget, look_up_committed, look_up_log};
use super::plan::{FetchKind, Links, PlannedFetch};
use super::shared::Shared;
use super::slot::{Lookup, Slot};
use super::slots::{SlotId, VerifiedFetch};
use crate::client::Client;
use crate::error::Error;
use crate::metadata::{Snapshot, topic_deleted};
use crate::wire::RefusalWithHint;
use crate::wire::fetch::{FetchResponse, FetchedBatches};
use crate::wire::session::AssignedPartition;

/// Maximum number of unprocessed responses, across all brokers.
const MAX_QUEUED_RESPONSES: usize = 4;

/// A fetch that may wait longer than this is overdue too late to reveal a frozen leader.
const LONG_WAIT: Duration = Duration::from_secs(1);

/// State of the fetcher task.
pub(super) struct Fetcher {
    client: Client,
    shared: Arc<Shared>,
    /// The consumer group, whose committed offsets give the start positions. `None` with manual
    /// assignment.
    group: Option<Arc<str>>,
    streams: HashMap<String, BrokerStream>,
    in_flight: BTreeMap<u64, InFlightFetch>,
    next_fetch_id: u64,
    next_stream: u64,
    /// The time at which records last arrived.
    active_at: Instant,
    events: mpsc::Sender<StreamEvent>,
    /// The streams' tasks, which are aborted when this is dropped.
    stream_tasks: JoinSet<()>,
    lookups: JoinSet<Vec<LookupResult>>,
}

/// A fetch that awaits its response.
struct InFlightFetch {
    address: String,
    kind: FetchKind,
    stream: u64,
    slots: Vec<SlotId>,
    reserved_bytes: usize,
    sent_at: Instant,
    max_wait: Duration,
}

impl Fetcher {
    /// Runs until the future is dropped.
    pub(super) async fn run(client: Client, shared: Arc<Shared>, group: Option<Arc<str>>) {
        let (events, mut event_rx) = mpsc::channel(MAX_QUEUED_RESPONSES);
        let mut fetcher = Self {
            client,
            shared,
            group,
            streams: HashMap::new(),
            in_flight: BTreeMap::new(),
            next_fetch_id: 0,
            next_stream: 0,
            active_at: Instant::now(),
            events,
            stream_tasks: JoinSet::new(),
            lookups: JoinSet::new(),
        };
        let shared = Arc::clone(&fetcher.shared);
        let mut metadata = fetcher.client.inner.metadata.subscribe();
        loop {
            let wake = fetcher.request();
            tokio::select! {
                Some(event) = event_rx.recv() => fetcher.on_event(event),
                Some(found) = fetcher.lookups.join_next(), if !fetcher.lookups.is_empty() => {
                    fetcher.found(found.unwrap_or_default());
                }
                Some(_) = fetcher.stream_tasks.join_next(), if !fetcher.stream_tasks.is_empty() => {}
                () = shared.work.notified() => {}
                Ok(()) = metadata.changed() => fetcher.follow_metadata(),
                () = sleep_until(wake) => {}
            }
        }
    }

    /// Sends all fetches and lookups that are due. Returns the time of the next timed wake-up.
    fn request(&mut self) -> Option<Instant> {
        // On a narrow link, more records would keep the lease's renewal waiting.
        if !self.shared.may_deliver() {
            return self.refresh_if_late();
        }
        let snapshot = self.client.inner.metadata.snapshot();
        let leader_of = |slot: &Slot| leader(&snapshot, slot);
        let mut out = Links::default();
        for pending in self.in_flight.values() {
            *out.in_flight
                .entry((pending.address.clone(), pending.kind))
                .or_default() += 1;
        }
        let slow = self.streams.iter().filter(|(_, stream)| stream.is_slow);
        out.slow.extend(slow.map(|(address, _)| address.clone()));
        let sessions = self.streams.iter().filter(|(_, stream)| stream.has_session);
        out.sessions
            .extend(sessions.map(|(address, stream)| (address.clone(), stream.kept.last_fetch())));
        let next = &mut self.next_fetch_id;
        let plan = self
            .shared
            .with_slots(|slots| slots.plan(Instant::now(), &leader_of, &out, next));
        if plan.leaderless {
            self.client.inner.metadata.request_refresh();
        }
        self.look_up(plan.lookups);
        for request in plan.requests {
            self.send(request);
        }
        [plan.wake, self.refresh_if_late()].into_iter().flatten().min()
    }

    /// Requests a metadata refresh if a fetch response is late. Returns when to check again.
    fn refresh_if_late(&self) -> Option<Instant> {
        let (metadata, now) = (&self.client.inner.metadata, Instant::now());
        let due = self
            .in_flight
            .values()
            .map(|one| one.sent_at + one.max_wait)
            .min()?;
        let late = metadata.look_if_late(due, now);
        let long = self.in_flight.values().filter(|one| one.max_wait > LONG_WAIT);
        // A poll that only replaces an empty one is no activity.
        let quiet = long.filter_map(|one| metadata.look_if_quiet(one.sent_at.min(self.active_at), now));
        quiet.chain([late]).min()
    }

    fn send(&mut self, request: PlannedFetch) {
        let PlannedFetch {
            address,
            kind,
            fetch,
            slots,
        } = request;
        let pending = InFlightFetch {
            address: address.clone(),
            kind,
            stream: self.next_stream,
            slots,
            reserved_bytes: fetch.max_bytes as usize,
            sent_at: Instant::now(),
            max_wait: fetch.max_wait,
        };
        let id = fetch.id;
        self.in_flight.insert(id, pending);
        let stream = match self.streams.entry(address.clone()) {
            std::collections::hash_map::Entry::Occupied(known) => known.into_mut(),
            std::collections::hash_map::Entry::Vacant(vacant) => {
                match self.client.inner.connections.to(&address) {
                    Ok(channel) => {
                        let number = self.next_stream;
                        self.next_stream += 1;
                        let events = self.events.clone();
                        vacant.insert(BrokerStream::open(
                            number,
                            channel,
                            events,
                            &mut self.stream_tasks,
                        ))
                    }
                    Err(error) => {
                        self.fail_fetch(id, &error);
                        return;
                    }
                }
            }
        };
        if let Some(pending) = self.in_flight.get_mut(&id) {
            pending.stream = stream.number;
            if kind == FetchKind::Session {
                stream.kept.add(id, std::mem::take(&mut pending.slots));
            }
        }
        stream.request(fetch);
    }

    fn on_event(&mut self, event: StreamEvent) {
        match event {
            StreamEvent::Response {
                stream,
                answer,
                is_slow,
            } => {
                let removed = self.in_flight.remove(&answer.id);
                if let Some(pending) = removed.filter(|pending| pending.stream == stream) {
                    self.on_response(answer, pending, is_slow);
                }
            }
            StreamEvent::Broken { stream, error } => {
                tracing::debug!(%error, "fetch stream failed");
                for (address, mut broken) in self.streams.extract_if(|_, known| known.number == stream) {
                    let error = error.clone().context(&address);
                    self.shared
                        .change_and_wake_reader(|slots| broken.kept.release(slots, Some(&error)));
                }
                self.client.inner.metadata.request_refresh();
                let unanswered: Vec<u64> = self
                    .in_flight
                    .iter()
                    .filter(|(_, pending)| pending.stream == stream)
                    .map(|(id, _)| *id)
                    .collect();
                for id in unanswered {
                    self.fail_fetch(id, &error);
                }
            }
        }
    }

    /// Fails a fetch that will never get a response.
    fn fail_fetch(&mut self, id: u64, error: &Error) {
        let Some(pending) = self.in_flight.remove(&id) else {
            return;
        };
        let error = error.clone().context(&pending.address);
        self.shared.change_and_wake_reader(|slots| {
            slots.reserved_bytes -= pending.reserved_bytes;
            for slot in pending.slots {
                slots.refused(slot, id, error.clone(), Instant::now(), false);
            }
        });
    }

    fn on_response(&mut self, answer: FetchResponse, pending: InFlightFetch, is_slow: bool) {
        let (id, in_session) = (answer.id, pending.kind == FetchKind::Session);
        let is_crowded = 2 * answer.batch_bytes() >= pending.reserved_bytes;
        if answer.batch_bytes() > 0 {
            self.active_at = Instant::now();
        }
        // Checksums are computed before the lock is taken.
        let partitions: Vec<_> = answer
            .partitions
            .into_iter()
            .map(|(partition, outcome)| {
                let outcome = outcome
                    .map(check)
                    .map_err(|refusal| self.on_refusal(&partition, (id, &pending), refusal));
                (partition, outcome)
            })
            .collect();
        self.shared.change_and_wake_reader(|slots| {
            slots.reserved_bytes -= pending.reserved_bytes;
            // A stream's fetches end with it.
            let Some(stream) = self.streams.get_mut(&pending.address) else {
                return;
            };
            let (now, kept) = (Instant::now(), &mut stream.kept);
            if in_session && partitions.is_empty() {
                kept.prune(slots);
            }
            for (partition, outcome) in partitions {
                let named = |slot| {
                    Some((
                        slot,
                        if in_session {
                            kept.naming_fetch(slot, id)?
                        } else {
                            id
                        },
                    ))
                };
                let Some((slot, id)) = slots.id(&partition).and_then(named) else {
                    continue;
                };
                match outcome {
                    Ok(verified) if in_session => kept.fetched(slots, (slot, id), verified, is_crowded),
                    Ok(verified) => _ = slots.fetched(slot, id, verified),
                    Err((error, is_new_leader)) => {
                        if in_session {
                            kept.remove(slot);
                        }
                        slots.refused(slot, id, error, now, is_new_leader);
                    }
                }
            }
            (stream.is_slow, stream.has_session) = (is_slow, answer.has_session && !is_slow);
            if !stream.has_session {
                kept.release(slots, None);
            }
            for slot in pending.slots {
                slots.release_fetch(slot, id, true);
            }
        });
    }

    fn on_refusal(
        &self,
        partition: &TopicPartition,
        (fetch_id, pending): (u64, &InFlightFetch),
        refusal: RefusalWithHint,
    ) -> (Error, bool) {
        let is_named = |slot: &SlotId| match self.streams.get(&pending.address) {
            Some(stream) if pending.kind == FetchKind::Session => {
                stream.kept.naming_fetch(*slot, fetch_id).is_some()
            }
            _ => pending.slots.contains(slot),
        };
        let id = self.shared.with_slots(|slots| {
            let slot = slots.id(partition).filter(is_named)?;
            Some(slots.by_id.get(&slot)?.topic_id)
        });
        let is_new_leader = self.client.inner.apply_leader_hint(partition, id, &refusal);
        // Either the broker's metadata is lagging, or this client saw the leader epoch in a
        // response before its own metadata cache had it.
        if refusal.error.code() == Some(ErrorCode::UnknownLeaderEpoch) {
            self.client.inner.metadata.request_refresh();
        }
        tracing::debug!(%partition, error = %refusal.error, is_new_leader, "fetch was rejected");
        (refusal.error, is_new_leader)
    }

    /// Handles a metadata change. Abandons fetches that were sent to former leaders, so that they
    /// are resent to the new leaders. Also detects deleted topics, and brokers that belong to a
    /// different cluster.
    fn follow_metadata(&mut self) {
        let snapshot = self.client.inner.metadata.snapshot();
        if let Some(final_error) = &snapshot.final_error {
            self.shared.end(final_error.clone());
        }
        let gone = |slot: &Slot| {
            let gone = snapshot.is_deleted(slot.topic_id);
            gone.then(|| {
                topic_deleted(&slot.partition.topic, slot.topic_id, &snapshot).context(&slot.partition)
            })
        };
        let leader_of = |slot: &Slot| leader(&snapshot, slot);
        self.shared
            .change_and_wake_reader(|slots| slots.fail_deleted_topics(gone));
        self.shared.with_slots(|slots| {
            for (address, stream) in &mut self.streams {
                stream.kept.prune(slots);
                stream.kept.abandon_moved(slots, address, &leader_of);
            }
            self.in_flight.retain(|id, pending| {
                let is_void = match self.streams.get(&pending.address) {
                    Some(stream) if pending.kind == FetchKind::Session => stream.kept.last_fetch().is_none(),
                    _ => slots.abandon_moved(*id, &pending.slots, &pending.address, &leader_of),
                };
                // The fetches at the new leaders may need this memory.
                if is_void {
                    slots.reserved_bytes -= pending.reserved_bytes;
                }
                !is_void
            });
        });
    }

    fn look_up(&mut self, lookups: Vec<(SlotId, AssignedPartition, Lookup, Option<LeaderEpoch>)>) {
        let mut committed = Vec::new();
        let mut in_log = Vec::new();
        for (slot, read, lookup, leader_epoch) in lookups {
            self.client.inner.metadata.want(&read.partition.topic);
            let target = LookupTarget {
                slot,
                read,
                lookup,
                leader_epoch,
            };
            match lookup {
                Lookup::Committed => committed.push(target),
                Lookup::Log(_) => in_log.push(target),
            }
        }
        let client = Arc::clone(&self.client.inner);
        if !in_log.is_empty() {
            let isolation = self.shared.isolation();
            self.lookups
                .spawn(look_up_log(Arc::clone(&client), in_log, isolation));
        }
        let Some(group) = &self.group else { return };
        for part in committed.chunks(MAX_PARTITIONS_PER_REQUEST) {
            let (client, group, identity) = (Arc::clone(&client), Arc::clone(group), self.shared.identity());
            self.lookups
                .spawn(look_up_committed(client, group, identity, part.to_vec()));
        }
    }

    fn found(&mut self, found: Vec<LookupResult>) {
        let group = self.group.clone();
        self.shared.change_and_wake_reader(|slots| {
            for found in found {
                found.apply(slots, group.as_deref(), Instant::now());
            }
        });
        self.shared.started.notify_one();
    }
}

fn leader(snapshot: &Snapshot, slot: &Slot) -> Option<(String, LeaderEpoch)> {
    let TopicPartition { topic, partition } = &slot.partition;
    let (_, epoch, address) = snapshot.leader(topic, slot.topic_id, *partition)?;
    Some((address.to_owned(), epoch))
}

/// Verifies the framing, checksum and order of fetched batches. Batches after a corrupt one are
/// dropped.
fn check(fetched: FetchedBatches) -> VerifiedFetch {
    let mut verified = VerifiedFetch {
        leader_epoch: fetched.leader_epoch,
        epoch_start: fetched.epoch_start,
        high_watermark: fetched.high_watermark,
        batches: Vec::with_capacity(fetched.batches.len()),
        damaged: None,
    };
    let mut next: Option<Offset> = None;
    for bytes in fetched.batches {
        match check_batch(bytes, next) {
            Ok(batch) => {
                next = Some(batch.header().last_offset().next());
                verified.batches.push(batch);
            }
            Err((at, cause)) => {
                verified.damaged = Some((at.or(next).unwrap_or_default(), cause));
                break;
            }
        }
    }
    verified
}

fn check_batch(bytes: Bytes, next: Option<Offset>) -> Result<Batch, (Option<Offset>, String)> {
    let base = tidelog_record::BatchHeader::read(&bytes)
        .ok()
        .map(|header| header.base_offset);
    let batch = Batch::from_log(bytes).map_err(|error| (base, error.fact()))?;
    match next {
        Some(next) if batch.header().base_offset < next => Err((
            base,
            format!("two record batches overlap (expected offset {next} or later)"),
        )),
        _ => Ok(batch),
    }
}
