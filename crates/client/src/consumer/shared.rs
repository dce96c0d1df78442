//! The state that a consumer's tasks and handles share: the partition states behind a lock, and the
//! notifiers that wake the tasks.
//!
//! The lock is held briefly and never across an await. A record is taken from its buffer only under
//! the lock, so a pending `recv` call never returns a record of a partition that was just revoked.

use std::mem::DropGuard;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
pub(super) use tidelog_member::membership::Identity;
use tidelog_types::{Isolation, Offset, TopicPartition};
use tokio::sync::{Notify, futures::Notified, watch};
use tokio::time::Instant;

use super::Ends;
use super::broker_stream::sleep_until;
use super::options::{FetchOptions, StartAt};
use super::slot::{ReadState, Slot, Start};
use super::slots::{NextRecord, SlotId, Slots};
use super::throttled_error::ThrottledError;
use crate::error::{Error, Result};
use crate::record::ConsumedRecord;
use crate::wire::session::AssignedPartition;

/// Interval at which a runner compares its lease with the wall clock too.
const LEASE_CHECK: Duration = Duration::from_micros(100);

/// Shared state of a consumer.
#[derive(Debug)]
pub(super) struct Shared {
    state: Mutex<State>,
    /// Signals that a record may be available, or that the consumer has ended. A call that
    /// stops waiting passes the signal on.
    pub(super) ready: Notify,
    /// Signals that there may be something to fetch.
    pub(super) work: Notify,
    /// Wakes tasks that wait in [`Shared::progress`]. It is notified when the application polls, or
    /// marks a record of a partition that is being revoked.
    progress: Notify,
    /// Signals that a partition's start may need a commit.
    pub(super) started: Notify,
    /// Time after which a call that waits for a record polls again. A member thereby notices a
    /// future that the application keeps, but no longer awaits. `None` without a group.
    repoll_after: Option<Duration>,
    identity: watch::Sender<Identity>,
    /// Serializes commits, so that an earlier commit cannot overwrite a later one.
    pub(super) commits: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
struct State {
    slots: Slots,
    /// The incarnation for which the partitions' grants are valid.
    incarnation: u64,
    /// The error that every call gets once the consumer has ended.
    end: Option<ThrottledError>,
    is_closed: bool,
    /// The error of the last attempt to join or resume, if it failed.
    join_error: Option<Error>,
    /// The number of calls that wait for a record.
    waiting: usize,
    last_poll: Instant,
    polls: u64,
    /// True if [`Shared::progress`] was called since the last poll.
    is_watched: bool,
    /// True if a static member releases its instance id when it leaves.
    leaves_permanently: bool,
    /// The end of a member's lease; `None` without a group. The wall clock counts too, because the
    /// monotonic clock stands still while the machine sleeps.
    lease_end: Option<(Instant, SystemTime)>,
    /// The lease is known to hold before this time.
    checked_until: Instant,
}

impl State {
    fn may_deliver(&self, now: Instant) -> bool {
        self.lease_end
            .is_none_or(|(end, wall_end)| now < end && SystemTime::now() < wall_end)
    }
}

impl Shared {
    pub(super) fn new(options: FetchOptions, member_id: String) -> Self {
        let identity = Identity {
            member_id,
            epoch: 0,
            incarnation: 1,
        };
        Self {
            state: Mutex::new(State {
                slots: Slots::new(options),
                incarnation: identity.incarnation,
                end: None,
                is_closed: false,
                join_error: None,
                waiting: 0,
                last_poll: Instant::now(),
                polls: 0,
                is_watched: false,
                leaves_permanently: false,
                lease_end: None,
                checked_until: Instant::now(),
            }),
            ready: Notify::new(),
            work: Notify::new(),
            progress: Notify::new(),
            started: Notify::new(),
            repoll_after: None,
            identity: watch::Sender::new(identity),
            commits: Arc::default(),
        }
    }

    pub(super) fn with_poll_interval(self, interval: Duration) -> Self {
        let repoll_after = Some((interval / 4).clamp(Duration::from_millis(1), Duration::from_secs(1)));
        Self { repoll_after, ..self }
    }

    /// Applies `change` to the partition states, then wakes the fetcher and any call that is
    /// waiting for a record.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Slots) -> T) -> T {
        let value = change(&mut self.state.lock().slots);
        self.ready.notify_one();
        self.work.notify_one();
        value
    }

    /// Accesses the partition states without waking any task. Use this for reads, and for changes
    /// that no other task needs to react to.
    pub(super) fn with_slots<T>(&self, with_slots: impl FnOnce(&mut Slots) -> T) -> T {
        with_slots(&mut self.state.lock().slots)
    }

    /// Applies `change` to the partition states, then wakes only the call that is waiting for a
    /// record. Used by the fetcher.
    pub(super) fn change_and_wake_reader<T>(&self, change: impl FnOnce(&mut Slots) -> T) -> T {
        let value = change(&mut self.state.lock().slots);
        self.ready.notify_one();
        value
    }

    /// Lets a member hand out records until `end`, or none for now.
    pub(super) fn deliver_until(&self, end: Option<Instant>) {
        let (wall, now) = (SystemTime::now(), Instant::now());
        let end = end.unwrap_or(now);
        let mut state = self.state.lock();
        state.lease_end = Some((end, wall + end.saturating_duration_since(now)));
        state.checked_until = state.checked_until.min(end);
        drop(state);
        self.ready.notify_one();
        self.work.notify_one();
    }

    /// False while a member has no lease.
    pub(super) fn may_deliver(&self) -> bool {
        self.state.lock().may_deliver(Instant::now())
    }

    pub(super) fn has_open_fetch(&self) -> bool {
        self.state.lock().slots.reserved_bytes > 0
    }

    /// Ends the consumer: every later poll gets this error. If called again, the first error is
    /// kept.
    pub(super) fn end(&self, error: Error) {
        self.state
            .lock()
            .end
            .get_or_insert_with(|| ThrottledError::new(error));
        self.ready.notify_one();
        // Also wake any task that is waiting for the member to join, so that it sees the error.
        self.identity.send_modify(|_| ());
    }

    /// Ends the consumer at the application's wish.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.end(super::errors::closed());
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    /// Makes a static member release its instance id when it leaves.
    pub(super) fn leave_permanently(&self) {
        self.state.lock().leaves_permanently = true;
    }

    /// Returns true if a static member releases its instance id when it leaves.
    pub(super) fn leaves_permanently(&self) -> bool {
        self.state.lock().leaves_permanently
    }

    /// Returns the consumer's fatal error if it has ended.
    pub(super) fn check(&self) -> Result<()> {
        let state = self.state.lock();
        state.end.as_ref().map_or(Ok(()), |end| Err(end.error().clone()))
    }

    /// Records the error of a join or resume attempt that will be retried. Pass `None` after a
    /// success.
    pub(super) fn set_join_error(&self, error: Option<Error>) {
        self.state.lock().join_error = error;
    }

    /// Returns the error of the last attempt to join or resume, if it failed.
    pub(super) fn join_error(&self) -> Option<Error> {
        self.state.lock().join_error.clone()
    }

    pub(super) fn isolation(&self) -> Isolation {
        self.state.lock().slots.options.isolation
    }

    /// Wakes the tasks that wait in [`Shared::progress`].
    pub(super) fn report_progress(&self) {
        self.progress.notify_waiters();
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state.lock().end.is_some()
    }

    /// Waits for the next record. If `ends` is given, returns `None` once every partition has
    /// reached its end offset. Cancel-safe: a record leaves its buffer only when it is returned.
    /// `is_alone` is false for a stream or a batch.
    pub(super) async fn next(&self, ends: Option<&Ends>, is_alone: bool) -> Result<Option<ConsumedRecord>> {
        // Yield to the runtime now and then. Otherwise a consumer that always has a record ready
        // would starve the other tasks on its thread.
        tokio::task::coop::consume_budget().await;
        if let PollResult::Now(taken) = self.poll(ends, is_alone) {
            return taken;
        }
        self.state.lock().waiting += 1;
        let _waiting = DropGuard::new(&self.state, |state| {
            let mut state = state.lock();
            state.waiting -= 1;
            if state.waiting > 0 {
                self.ready.notify_one();
            }
            if state.end.is_none() {
                state.last_poll = Instant::now();
            }
        });
        loop {
            let ready = self.ready.notified();
            match self.poll(ends, is_alone) {
                PollResult::Now(taken) => return taken,
                PollResult::Later(repeats_at) => {
                    let repoll_at = self.repoll_after.map(|after| Instant::now() + after);
                    tokio::select! {
                        () = ready => {}
                        () = sleep_until(repeats_at.into_iter().chain(repoll_at).min()) => {}
                    }
                }
            }
        }
    }

    /// Waits for the next record, without end offsets.
    pub(super) async fn recv(&self, is_alone: bool) -> Result<ConsumedRecord> {
        self.next(None, is_alone).await?.ok_or_else(super::errors::closed)
    }

    fn poll(&self, ends: Option<&Ends>, is_alone: bool) -> PollResult {
        let mut state = self.state.lock();
        let now = Instant::now();
        if let Some(end) = &mut state.end {
            return match end.report(now) {
                Some(error) => PollResult::Now(Err(error)),
                None => PollResult::Later(end.waits_until(now)),
            };
        }
        state.polls += 1;
        state.slots.inputs.polled();
        let taken = if state.may_deliver(now) {
            state.slots.hand_out(ends, now)
        } else {
            NextRecord::default()
        };
        if taken.should_fetch {
            self.work.notify_one();
        }
        let polled = match (taken.record, ends) {
            (Some(record), _) => {
                state.slots.inputs.delivered(is_alone);
                PollResult::Now(record.map(Some))
            }
            (None, Some(ends)) if state.slots.have_reached(ends) => PollResult::Now(Ok(None)),
            _ => PollResult::Later(taken.repeats_at),
        };
        state.last_poll = now;
        if std::mem::take(&mut state.is_watched) {
            drop(state);
            self.progress.notify_waiters();
        }
        polled
    }

    /// Returns `first` and the records that follow without a wait, up to `limit` in all.
    pub(super) fn with_more(
        &self,
        first: ConsumedRecord,
        ends: Option<&Ends>,
        limit: usize,
    ) -> Vec<ConsumedRecord> {
        let mut records = vec![first];
        let mut state = self.state.lock();
        let now = Instant::now();
        if state.end.is_none()
            && state.may_deliver(now)
            && state.slots.hand_out_more(&mut records, limit, ends, now)
        {
            self.work.notify_one();
        }
        records
    }

    /// Returns the time of the application's last poll. Polls do not count once the consumer has
    /// ended, so that its partitions move.
    pub(super) fn idle_since(&self) -> Instant {
        self.state.lock().last_poll
    }

    /// Restarts the poll interval, as a poll would.
    pub(super) fn reset_poll_timer(&self) {
        self.state.lock().last_poll = Instant::now();
    }

    /// Counts a poll that takes no record. A member that has left for want of one then rejoins.
    pub(super) fn count_poll(&self) {
        self.reset_poll_timer();
        self.state.lock().polls += 1;
        self.progress.notify_waiters();
    }

    /// Returns the number of polls so far, and whether the application is waiting for a record now.
    pub(super) fn polls(&self) -> (u64, bool) {
        let state = self.state.lock();
        (state.polls, state.waiting > 0)
    }

    /// Returns a future that resolves when the application next polls, or marks a record of a
    /// partition that is being revoked.
    pub(super) fn progress(&self) -> Notified<'_> {
        let progress = self.progress.notified();
        self.state.lock().is_watched = true;
        progress
    }

    /// Marks a record. If transactions commit the offsets, only a skip counts.
    pub(super) fn mark(&self, record: &ConsumedRecord, is_skip: bool) {
        let mut state = self.state.lock();
        if state.slots.is_transactional == is_skip {
            let id = state.slots.id_of(&record.topic_partition(), record.topic_id);
            if let Some(id) = id.filter(|_| !is_skip || record.is_current()) {
                self.mark_in(&mut state.slots, id, Offset(record.offset));
            }
            record.ticket.release();
        }
    }

    pub(super) fn mark_in(&self, slots: &mut Slots, id: SlotId, offset: Offset) {
        let Some(slot) = slots.by_id.get_mut(&id) else {
            return;
        };
        if !slot.marks.any() {
            self.started.notify_one();
        }
        let was_full = slot.marks.is_full();
        slot.marks.mark(offset);
        if slot.read_state == ReadState::Leaving {
            self.progress.notify_waiters();
        }
        if was_full {
            slots.with(id, |_| ());
            self.ready.notify_one();
        }
    }

    /// Accesses the partition states, with true if records may be handed out `now`.
    pub(super) fn with_lease<T>(&self, now: Instant, access: impl FnOnce(&mut Slots, bool) -> T) -> T {
        let mut state = self.state.lock();
        if now >= state.checked_until && state.may_deliver(now) {
            let next_check = now + LEASE_CHECK;
            state.checked_until = state.lease_end.map_or(next_check, |(end, _)| end.min(next_check));
        }
        let has_lease = state.end.is_none() && now < state.checked_until;
        access(&mut state.slots, has_lease)
    }

    pub(super) fn seek(&self, partition: &TopicPartition, to: StartAt) -> Result<()> {
        let sought = self.change(|slots| {
            let id = slots.id(partition)?;
            let has_marker = slots.has_marker;
            slots.with(id, |slot| slot.seek_with_marks(to, has_marker))
        });
        sought.ok_or_else(|| super::errors::not_assigned(partition))
    }

    /// Changes those that are assigned, even if it fails for another.
    pub(super) fn pause(&self, partitions: &[TopicPartition], paused: bool) -> Result<()> {
        self.change(|slots| {
            let ids: Vec<_> = partitions.iter().filter_map(|one| slots.id(one)).collect();
            if paused {
                slots.pause(&ids);
            } else {
                for id in ids {
                    slots.with(id, |slot| slot.paused = false);
                }
            }
            let foreign = partitions.iter().find(|one| slots.id(one).is_none());
            foreign.map_or(Ok(()), |one| Err(super::errors::not_assigned(one)))
        })
    }

    pub(super) fn position(&self, partition: &TopicPartition) -> Option<u64> {
        let state = self.state.lock();
        let slot = state.slots.get(partition)?;
        (slot.start == Start::Known).then_some(slot.position.0)
    }

    pub(super) fn lag(&self, partition: &TopicPartition) -> Option<u64> {
        let state = self.state.lock();
        let slot = state.slots.get(partition)?;
        let end = slot.high_watermark?;
        (slot.start == Start::Known && !slot.may_be_beyond(end)).then(|| end.distance_from(slot.position))
    }

    pub(super) fn assignment(&self) -> Vec<TopicPartition> {
        self.read().into_iter().map(|read| read.partition).collect()
    }

    /// Returns the assigned partitions, sorted.
    pub(super) fn read(&self) -> Vec<AssignedPartition> {
        let state = self.state.lock();
        let mut all: Vec<_> = state.slots.by_id.values().map(Slot::as_assigned).collect();
        all.sort_unstable();
        all
    }

    pub(super) fn identity(&self) -> Identity {
        self.identity.borrow().clone()
    }

    pub(super) fn identities(&self) -> watch::Receiver<Identity> {
        self.identity.subscribe()
    }

    pub(super) fn set_identity(&self, change: impl FnOnce(&mut Identity)) {
        self.identity.send_modify(change);
        let incarnation = self.identity.borrow().incarnation;
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.incarnation, incarnation) != incarnation {
            state.slots.departures += 1;
            state
                .slots
                .by_id
                .values()
                .for_each(|slot| slot.grant.ended.cancel());
            self.ready.notify_one();
        }
    }
}

/// The result of one poll for a record.
enum PollResult {
    Now(Result<Option<ConsumedRecord>>),
    /// Nothing yet. Poll again after a wake-up, or at the given time.
    Later(Option<Instant>),
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tidelog_types::ErrorCode;

    use super::*;
    use crate::error::ErrorKind;
    use crate::fake::{assigned, batch, partition};

    /// Returns the errors that a polling loop receives in ninety seconds.
    async fn collect_errors(shared: &Shared) -> Vec<Error> {
        let end = Instant::now() + Duration::from_secs(90);
        let mut lines = Vec::new();
        while let Ok(answer) = tokio::time::timeout_at(end, shared.next(None, true)).await {
            lines.extend(answer.err());
        }
        lines
    }

    fn shared() -> Shared {
        let shared = Shared::new(FetchOptions::default(), String::new());
        shared.change(|slots| {
            let id = slots.add(assigned("t", 0), None);
            slots.begin(id, Some(StartAt::Offset(0)));
        });
        shared
    }

    fn fail(shared: &Shared, kind: ErrorKind) {
        shared.change(|slots| {
            let id = slots.id(&partition("t", 0)).unwrap();
            slots.with(id, |slot| slot.fail(Error::new(kind, "because")));
        });
    }

    #[tokio::test(start_paused = true)]
    async fn polling_loop_gets_errors_at_limited_rate() {
        let unknown = ErrorKind::Refused(ErrorCode::UnknownTopicOrPartition);
        for kind in [ErrorKind::Corrupt, unknown] {
            let shared = shared();
            fail(&shared, kind);
            let lines = collect_errors(&shared).await;
            assert!(
                (90..=100).contains(&lines.len()),
                "{kind:?}: {} lines",
                lines.len()
            );
            assert!(lines.iter().all(|line| line.kind() == kind));
        }
        let shared = shared();
        shared.end(Error::new(ErrorKind::Closed, "over"));
        shared.end(Error::new(ErrorKind::Corrupt, "the first reason counts"));
        let lines = collect_errors(&shared).await;
        assert!((90..=100).contains(&lines.len()), "{} lines", lines.len());
        assert!(lines.iter().all(|line| line.kind() == ErrorKind::Closed));
    }

    #[tokio::test(start_paused = true)]
    async fn throttled_error_does_not_delay_records() {
        let shared = shared();
        shared.change(|slots| {
            let id = slots.add(assigned("t", 1), None);
            slots.begin(id, Some(StartAt::Offset(0)));
        });
        fail(&shared, ErrorKind::Corrupt);
        for _ in 0..20 {
            shared.next(None, true).await.unwrap_err();
        }
        let began = Instant::now();
        let arriving = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            shared.change(|slots| {
                let id = slots.id(&partition("t", 1)).unwrap();
                slots.with(id, |slot| slot.append(vec![batch(0, 1)]));
            });
        };
        let (record, ()) = tokio::join!(shared.next(None, true), arriving);
        assert_eq!(record.unwrap().unwrap().partition, 1);
        assert_eq!(began.elapsed(), Duration::from_millis(10));
    }
}
