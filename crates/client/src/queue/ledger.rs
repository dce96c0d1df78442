//! The messages that a worker holds, from their arrival until their outcome is stored. This module
//! does no I/O and reads no clock.
//!
//! 1. Credit covers the prefetch and the callers that wait. It is topped up once more than half of
//!    the prefetch is missing, because each hand-out costs the cluster a write. Open credit
//!    stays within the link's [`Pace`], so that locks do not end while their messages travel.
//! 2. A lock is renewed after a third of its time.
//! 3. Outcomes go out at once. Those that arise while a request is being sent share the next.
//! 4. A message stays here until its outcome is answered. A resumed stream must name its receipt,
//!    or the broker would give the record to another worker.
//! 5. A prefetched message is withheld while another worker may have it: after the end of its lock,
//!    a broken stream, or a silence in which the stream may have broken. A renewal settles that.
//!    So is a message that may have waited in the socket while this process was frozen.
//! 6. A message may also have waited in the network. So its lock counts from the last request that
//!    the broker must have had before it sent the message.
//! 7. While a slow link is busy, the broker hears from the worker each second, and renews the locks
//!    of messages under way. Responses wait behind them, so renewals are repeated without one.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tidelog_types::ErrorCode;
use tidelog_types::lease::usable;
use tidelog_types::limits::RESUME_WINDOW;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::{Error, ErrorKind, Result};
use crate::pace::Pace;
use crate::queue_types::{Acknowledgement, MAX_ACKNOWLEDGEMENTS, Outcome, QueueMessage};
use crate::wire::queue_messages::Failures;
use crate::wire::work::WorkRequest;

/// Maximum number of messages and unused credit together. A stream cannot resume with more.
const MAX_HELD: usize = 4000;
/// Maximum credit before the size of the messages is known.
const FIRST_CREDIT: usize = 8;
/// Maximum number of unanswered requests with acknowledgements.
const MAX_IN_FLIGHT: usize = 16;
/// Time after which a message's lock is no longer renewed.
const MAX_HOLD: Duration = Duration::from_hours(12);
/// Shortest lock that a renewal asks for.
const MIN_RENEWED_LOCK: Duration = Duration::from_secs(1);
/// Pause before an acknowledgement is repeated after a retriable error.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Longest interval between two calls of `awake`. A gap of twice that counts as a freeze.
pub(super) const PULSE: Duration = Duration::from_secs(1);

/// The number of a message within its worker. Numbers rise in the order of arrival.
pub(super) type MessageId = u64;
pub(super) type Reply = oneshot::Sender<Result<()>>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    pub(super) prefetch: usize,
    pub(super) lock: Option<Duration>,
    /// Time for which an outcome is repeated.
    pub(super) timeout: Duration,
}

#[derive(Debug)]
pub(super) struct Ledger {
    settings: Settings,
    entries: BTreeMap<MessageId, Entry>,
    next_id: MessageId,
    /// Messages that the application has not seen.
    buffer: VecDeque<(MessageId, QueueMessage)>,
    /// Number of calls of `take` that got nothing because a message was withheld.
    withheld: usize,
    /// The time of the last message or response.
    last_contact: Option<Instant>,
    /// Each message that arrives from now on was sent after this time.
    earliest_send: Option<Instant>,
    /// The last time at which this process was seen to run.
    awake_at: Option<Instant>,
    /// The end of its last freeze.
    thawed_at: Option<Instant>,
    /// Number of callers that wait for a message.
    pub(super) waiting: usize,
    /// Credit that the present stream has not used.
    credit: usize,
    /// Number of messages that the present stream has brought.
    received: u64,
    /// True if the broker must hear of that number even without another cause.
    is_report_due: bool,
    pace: Pace,
    /// Mean size of the values that arrived last.
    message_bytes: Option<usize>,
    unsent: VecDeque<Item>,
    /// The send time and the items of each unanswered request.
    in_flight: HashMap<u64, (Instant, Vec<Item>)>,
    next_request_id: u64,
    /// No entry needs attention before this time.
    next_sweep: Option<Instant>,
    /// The time since which acknowledgements have waited without any being stored or refused.
    stalled_since: Option<Instant>,
    /// The reason why the worker takes no further messages.
    stop: Option<Error>,
    /// True if no outcome can be sent either.
    has_failed: bool,
}

#[derive(Debug)]
struct Entry {
    receipt: String,
    lock: Duration,
    arrived: Instant,
    /// Time from which another worker may have the record.
    locked_until: Instant,
    /// Time of the next renewal, or of the outcome's repetition. `None` while either is under way.
    due: Option<Instant>,
    /// True if the lock is no longer renewed.
    is_lost: bool,
    verdict: Option<Verdict>,
}

#[derive(Debug)]
struct Verdict {
    outcome: Outcome,
    reply: Option<Reply>,
    deadline: Instant,
    sends: u32,
}

#[derive(Debug, Clone, Copy)]
enum Item {
    Renewal(MessageId),
    Verdict(MessageId),
}

impl Ledger {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            entries: BTreeMap::new(),
            next_id: 0,
            buffer: VecDeque::new(),
            withheld: 0,
            last_contact: None,
            earliest_send: None,
            awake_at: None,
            thawed_at: None,
            waiting: 0,
            credit: 0,
            received: 0,
            is_report_due: false,
            pace: Pace::default(),
            message_bytes: None,
            unsent: VecDeque::new(),
            in_flight: HashMap::new(),
            next_request_id: 0,
            next_sweep: None,
            stalled_since: None,
            stop: None,
            has_failed: false,
        }
    }

    pub(super) fn stop_reason(&self) -> Option<&Error> {
        self.stop.as_ref()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn is_lost(&self, id: MessageId, now: Instant) -> bool {
        self.entries
            .get(&id)
            .is_none_or(|entry| entry.is_lost || entry.locked_until <= now)
    }

    pub(super) fn receipts(&self) -> Vec<String> {
        self.entries.values().map(|entry| entry.receipt.clone()).collect()
    }

    pub(super) fn next_sweep(&self) -> Option<Instant> {
        self.next_sweep
    }

    pub(super) fn stalled_since(&self) -> Option<Instant> {
        self.stalled_since
    }

    /// Notes that this process runs.
    pub(super) fn awake(&mut self, now: Instant) {
        if self
            .awake_at
            .replace(now)
            .is_some_and(|last| last + 2 * PULSE <= now)
        {
            self.thawed_at = Some(now);
        }
    }

    /// Notes that events may be on their way, on a slow link.
    pub(super) fn still_receiving(&mut self, now: Instant) {
        self.is_report_due = true;
        self.stalled_since = self.stalled_since.map(|_| now);
        let mut earliest = None;
        for entry in self.entries.values_mut() {
            if let Some(verdict) = &mut entry.verdict {
                verdict.deadline = now + self.settings.timeout;
            } else if entry.due.is_none() && !entry.is_lost {
                entry.due = Some(now + entry.lock / 3);
                earliest = earliest.into_iter().chain(entry.due).min();
            }
        }
        if let Some(due) = earliest {
            self.sweep_by(due);
        }
    }

    /// Buffers messages, and returns their number. A worker that has stopped ignores them, so that
    /// the end of its stream gives them back.
    pub(super) fn arrived(&mut self, messages: Vec<QueueMessage>, now: Instant) -> usize {
        self.received += messages.len() as u64;
        if self.stop.is_some() {
            return 0;
        }
        self.last_contact = Some(now);
        let count = messages.len();
        self.credit = self.credit.saturating_sub(count);
        let may_be_old = self.thawed_at.is_some_and(|at| now < at + PULSE);
        let max_age = now - self.earliest_send.unwrap_or(now);
        let values = messages.iter().flat_map(|message| &message.record.value);
        let bytes: usize = values.map(Bytes::len).sum();
        self.message_bytes = bytes.checked_div(count);
        self.pace.note(bytes, max_age, Duration::MAX);
        for message in messages {
            // Such a lock could end before each renewal, and its message would die without a run.
            let is_brief = message.lock < MIN_RENEWED_LOCK;
            let left = if is_brief {
                message.lock
            } else if may_be_old || max_age > message.lock / 2 {
                Duration::ZERO
            } else {
                message.lock.saturating_sub(max_age).min(MAX_HOLD)
            };
            let due = now + left / 3;
            let entry = Entry {
                receipt: message.receipt.clone(),
                lock: (self.settings.lock.unwrap_or(message.lock)).clamp(MIN_RENEWED_LOCK, MAX_HOLD),
                arrived: now,
                locked_until: now + usable(if is_brief { MIN_RENEWED_LOCK } else { left }),
                due: Some(due),
                is_lost: false,
                verdict: None,
            };
            self.sweep_by(due);
            self.entries.insert(self.next_id, entry);
            self.buffer.push_back((self.next_id, message));
            self.next_id += 1;
        }
        count
    }

    /// Returns the next message. If that is in doubt, renews its lock instead.
    pub(super) fn take(&mut self, now: Instant) -> Option<(MessageId, QueueMessage)> {
        let Some(id) = self.next_in_doubt(now) else {
            return self.buffer.pop_front();
        };
        self.withheld += 1;
        if self.entries.get_mut(&id)?.due.take().is_some() {
            self.unsent.push_back(Item::Renewal(id));
        }
        None
    }

    fn next_in_doubt(&self, now: Instant) -> Option<MessageId> {
        let (id, _) = self.buffer.front()?;
        let is_silent = self
            .last_contact
            .is_none_or(|at| at + usable(RESUME_WINDOW) <= now);
        (is_silent || self.is_lost(*id, now)).then_some(*id)
    }

    /// Returns the number of calls of `take` to repeat, because the doubt has ended.
    pub(super) fn release_withheld(&mut self, now: Instant) -> usize {
        match self.next_in_doubt(now) {
            Some(_) => 0,
            None => std::mem::take(&mut self.withheld),
        }
    }

    /// Queues a message's outcome. `reply` gets the result.
    pub(super) fn settle(&mut self, id: MessageId, outcome: Outcome, reply: Option<Reply>, now: Instant) {
        let deadline = now + self.settings.timeout;
        let Some(entry) = self.entries.get_mut(&id) else {
            if let (Some(reply), Some(error)) = (reply, &self.stop) {
                let _ = reply.send(Err(error.clone()));
            }
            return;
        };
        entry.due = None;
        entry.verdict = Some(Verdict {
            outcome,
            reply,
            deadline,
            sends: 0,
        });
        self.unsent.push_back(Item::Verdict(id));
        self.sweep_by(deadline);
    }

    /// Returns the credit that is due to the broker.
    pub(super) fn missing_credit(&self) -> usize {
        let wanted = (self.settings.prefetch + self.waiting).saturating_sub(self.buffer.len() + self.credit);
        if self.stop.is_some() || wanted <= self.settings.prefetch / 2 {
            return 0;
        }
        let within_pace = |bytes: usize| (self.pace.max_bytes() as usize).div_ceil(bytes.max(1));
        let limit = self.message_bytes.map_or(FIRST_CREDIT, within_pace);
        let limit = limit.min(MAX_HELD.saturating_sub(self.entries.len()));
        wanted.min(limit.saturating_sub(self.credit))
    }

    /// Returns the acknowledgements and the credit to send now, if there are any.
    pub(super) fn next_request(&mut self, now: Instant) -> Option<WorkRequest> {
        let (mut items, mut all) = (Vec::new(), Vec::new());
        while self.in_flight.len() < MAX_IN_FLIGHT
            && items.len() < MAX_ACKNOWLEDGEMENTS
            && let Some(item) = self.unsent.pop_front()
        {
            if let Some(acknowledgement) = self.acknowledgement(item) {
                items.push(item);
                all.push(acknowledgement);
            }
        }
        let acknowledge = (!items.is_empty()).then(|| {
            self.next_request_id += 1;
            self.in_flight.insert(self.next_request_id, (now, items));
            self.stalled_since.get_or_insert(now);
            (self.next_request_id, all)
        });
        let credit = self.missing_credit();
        if self.credit == 0 && credit > 0 {
            self.earliest_send = Some(now);
        }
        self.credit += credit;
        let is_report_due = std::mem::take(&mut self.is_report_due);
        (acknowledge.is_some() || credit > 0 || is_report_due).then_some(WorkRequest {
            acknowledge,
            credit: credit as u32,
            close: None,
            received: Some(self.received),
        })
    }

    fn acknowledgement(&mut self, item: Item) -> Option<Acknowledgement> {
        let (Item::Renewal(id) | Item::Verdict(id)) = item;
        let entry = self.entries.get_mut(&id)?;
        let outcome = match (item, &mut entry.verdict) {
            (Item::Renewal(_), None) => Outcome::Renew {
                lock: Some(entry.lock),
            },
            (Item::Verdict(_), Some(verdict)) => {
                verdict.sends += 1;
                verdict.outcome.clone()
            }
            _ => return None,
        };
        let receipt = entry.receipt.clone();
        Some(Acknowledgement { receipt, outcome })
    }

    /// Handles the response to a request. Returns the failures that no caller waits for.
    pub(super) fn answered(&mut self, request_id: u64, failures: Failures, now: Instant) -> Vec<Error> {
        self.last_contact = Some(now);
        let Some((sent_at, items)) = self.in_flight.remove(&request_id) else {
            return Vec::new();
        };
        self.earliest_send = self.earliest_send.max(Some(sent_at));
        let retriable = failures.iter().filter(|(_, error)| error.is_retriable());
        if retriable.count() < items.len() {
            self.stalled_since = (!self.in_flight.is_empty()).then_some(now);
        }
        let mut failures: HashMap<usize, Error> = failures.into_iter().collect();
        let results = items.into_iter().enumerate();
        results
            .filter_map(|(index, item)| self.conclude(item, failures.remove(&index), now))
            .collect()
    }

    fn conclude(&mut self, item: Item, failure: Option<Error>, now: Instant) -> Option<Error> {
        let (Item::Renewal(id) | Item::Verdict(id)) = item;
        let entry = self.entries.get_mut(&id)?;
        let due = match (item, failure) {
            (Item::Renewal(_), _) if entry.verdict.is_some() => return None,
            (_, Some(error)) if error.is_retriable() => now + RETRY_PAUSE,
            (Item::Renewal(_), None) => {
                entry.locked_until = now + usable(entry.lock);
                now + entry.lock / 3
            }
            (Item::Renewal(_), Some(error)) => {
                entry.is_lost = true;
                if self.unbuffer(id) {
                    self.entries.remove(&id);
                }
                return Some(error);
            }
            (Item::Verdict(_), failure) => return self.entries.remove(&id)?.verdict?.report(failure),
        };
        entry.due = Some(due);
        self.sweep_by(due);
        None
    }

    /// Takes a message out of the buffer. Returns false if the application has it.
    fn unbuffer(&mut self, id: MessageId) -> bool {
        let found = self.buffer.binary_search_by_key(&id, |(id, _)| *id);
        found.is_ok_and(|at| self.buffer.remove(at).is_some())
    }

    fn sweep_by(&mut self, time: Instant) {
        self.next_sweep = Some(self.next_sweep.map_or(time, |next| next.min(time)));
    }

    /// Queues the renewals and repetitions that are due, and gives up outcomes that have timed out.
    /// Returns the failures that no caller waits for.
    pub(super) fn sweep(&mut self, now: Instant) -> Vec<Error> {
        if self.next_sweep.is_none_or(|next| next > now) {
            return Vec::new();
        }
        self.next_sweep = None;
        let ids: Vec<MessageId> = self.entries.keys().copied().collect();
        let unreported = ids.into_iter().filter_map(|id| self.attend(id, now)).collect();
        if self.entries.is_empty() {
            self.stalled_since = None;
        }
        unreported
    }

    fn attend(&mut self, id: MessageId, now: Instant) -> Option<Error> {
        let entry = self.entries.get_mut(&id)?;
        let deadline = entry.verdict.as_ref().map(|verdict| verdict.deadline);
        if deadline.is_some_and(|deadline| deadline <= now) {
            let text = format!(
                "no broker confirmed the acknowledgement within {:?}, so the record may be delivered \
                 again; check the cluster's health",
                self.settings.timeout
            );
            let error = Error::new(ErrorKind::TimedOut, text);
            return self.entries.remove(&id)?.verdict?.report(Some(error));
        }
        // Renewals that are almost due come along, so that sweeps and requests stay few.
        let soon = now + entry.lock / 12;
        let is_due = entry.due.take_if(|due| *due <= soon).is_some();
        let next = entry.due.into_iter().chain(deadline).min();
        if is_due && deadline.is_some() {
            self.unsent.push_back(Item::Verdict(id));
        } else if is_due && now < entry.arrived + MAX_HOLD {
            self.unsent.push_back(Item::Renewal(id));
        } else if is_due {
            entry.is_lost = true;
            if self.unbuffer(id) {
                self.settle(id, Outcome::Unused, None, now);
            }
        }
        self.sweep_by(next?);
        None
    }

    /// Forgets the stream. The next one repeats every unanswered outcome. It also renews every
    /// lock, which shows whether a prefetched message went to another worker meanwhile.
    pub(super) fn stream_ended(&mut self, now: Instant) {
        (self.credit, self.stalled_since, self.pace) = (0, None, Pace::default());
        self.received = 0;
        self.in_flight.clear();
        self.unsent.clear();
        for entry in self.entries.values_mut() {
            entry.due = (entry.verdict.is_some() || !entry.is_lost).then_some(now);
            entry.locked_until = entry.locked_until.min(now + usable(RESUME_WINDOW));
        }
        // The broker may have seen the stream's end earlier.
        for (id, _) in &self.buffer {
            self.entries
                .entry(*id)
                .and_modify(|entry| entry.locked_until = now);
        }
        self.sweep_by(now);
    }

    /// Takes no further messages, and forgets those that the application has not seen.
    pub(super) fn stop(&mut self, reason: Error) {
        self.stop.get_or_insert(reason);
        for (id, _) in self.buffer.drain(..) {
            self.entries.remove(&id);
        }
    }

    /// True if the worker has stopped, and every outcome so far is answered.
    pub(super) fn is_ready_to_close(&self) -> bool {
        self.stop.is_some() && self.entries.values().all(|entry| entry.verdict.is_none())
    }

    /// Ends everything with an error that no retry cures.
    pub(super) fn fail(&mut self, error: &Error) {
        if std::mem::replace(&mut self.has_failed, true) {
            return;
        }
        self.stop = Some(error.clone());
        self.buffer.clear();
        let entries = std::mem::take(&mut self.entries).into_values();
        for verdict in entries.filter_map(|entry| entry.verdict) {
            verdict.report(Some(error.clone()));
        }
    }
}

impl Verdict {
    /// Passes the result to the caller. Returns a failure if no caller waits for it.
    fn report(self, failure: Option<Error>) -> Option<Error> {
        let failure = failure.and_then(|error| {
            let may_be_own_doing = self.sends > 1 && error.code() == Some(ErrorCode::InvalidRecordState);
            match self.outcome {
                // An earlier attempt, or the end of the lock, has given the record back.
                Outcome::Release { .. } | Outcome::Unused if may_be_own_doing => None,
                Outcome::Reject { .. } if may_be_own_doing => Some(error.with_advice(
                    "this request was retried, so its first attempt may already have rejected the record",
                )),
                _ => Some(error),
            }
        });
        match self.reply {
            Some(reply) => reply.send(failure.map_or(Ok(()), Err)).err()?.err(),
            None => failure,
        }
    }
}
