//! The messages of all of a broker's clients on their way to one partition.
//!
//! 1. Messages are stored once, in the order in which they were pushed (A2). They gather into
//!    batches only while earlier ones are under way.
//! 2. A message fails after [`PATIENCE`] without progress. A full disk suspends that time.
//! 3. A message that the topic refuses fails alone. Its batch is split. If an earlier attempt may
//!    have stored the batch, its other messages fail too, but with an error that invites a retry.
//! 4. A message for a queue that limits its length waits until all earlier ones are stored and the
//!    queue is counted. It is refused only by a count that began after its arrival.
//! 5. The leader may leave out a message whose id it checks, so those have no sequence. Their id
//!    makes a repetition safe, and their batches go one at a time to keep the order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ErrorCode, ProducerStamp, QueueId, Refusal};

use crate::copies::Verdict;
use crate::send_queue::{
    AttemptOutcome, BatchId, Effect, FailureReason, Identity, NewBatch, Part, SendQueue, SendQueueSettings,
};

#[cfg(test)]
mod tests;

pub const PATIENCE: Duration = Duration::from_secs(30);
/// A leader recognises the repetitions of this many batches (R9).
const MAX_IN_FLIGHT: u64 = 5;
/// Number of outstanding batches from which on only full ones are sent.
const MAX_PARTIAL_BATCHES: usize = 2;

/// A message, and the facts that decide its batch.
#[derive(Debug)]
pub struct NewMessage<M> {
    pub message: M,
    pub size_bytes: usize,
    /// Size of a full batch. A larger message goes alone.
    pub batch_bytes: usize,
    /// The queue that must have room for the message.
    pub limit: Option<QueueId>,
    /// The size that counts for that queue's maximum of bytes.
    pub body_bytes: usize,
    /// True if the leader checks its id. All messages of a batch agree in that.
    pub has_id: bool,
}

/// The messages that a queue still takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vacancy {
    pub messages: u64,
    /// So many go straight to consumers, whatever their size.
    pub unweighed: u64,
    /// The size of the further ones' bodies.
    pub bytes: u64,
    /// True if the last one may exceed `bytes`, as in a quorum queue.
    pub takes_excess: bool,
}

impl Vacancy {
    /// Returns the vacancy of a queue without a maximum of bytes.
    pub const fn of(messages: u64) -> Self {
        Self {
            messages,
            unweighed: messages,
            bytes: 0,
            takes_excess: false,
        }
    }

    /// Returns false, and changes nothing, if a message does not fit.
    const fn take(&mut self, body_bytes: usize) -> bool {
        let fits = self.unweighed > 0 || body_bytes as u64 <= self.bytes;
        if self.messages == 0 || !(fits || self.takes_excess) {
            return false;
        }
        self.messages = if fits { self.messages - 1 } else { 0 };
        match self.unweighed {
            0 => self.bytes = self.bytes.saturating_sub(body_bytes as u64),
            _ => self.unweighed -= 1,
        }
        true
    }
}

/// An action that the driver must perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step<M> {
    /// Send these messages as one batch, then call [`Outbox::attempt_ended`].
    Send {
        batch: BatchId,
        stamp: Option<ProducerStamp>,
        messages: Vec<M>,
    },
    /// Each message is reported once.
    Report(Vec<M>, Verdict),
    /// Call [`Outbox::set_identity`] with a new producer id, or an epoch above all earlier ones.
    Identify,
    /// Find how many more messages this queue takes, then call [`Outbox::counted`].
    Count(QueueId),
}

#[derive(Debug)]
struct OpenBatch<M> {
    messages: Vec<M>,
    was_sent: bool,
}

/// After any other call, and at [`Self::next_wake`], the driver performs [`Self::steps`].
#[derive(Debug)]
pub struct Outbox<M> {
    queue: SendQueue<Refusal>,
    /// True while `queue` is the one for messages with ids. The other one is empty.
    sends_ids: bool,
    other_queue: SendQueue<Refusal>,
    /// The messages without a batch, each with its deadline.
    waiting: VecDeque<(NewMessage<M>, Duration)>,
    waiting_bytes: usize,
    batches: BTreeMap<BatchId, OpenBatch<M>>,
    next_batch: BatchId,
    /// No message times out before this.
    reprieve: Duration,
    is_disk_full: bool,
    /// The queue that is being counted, and the number of waiting messages that are older.
    count: Option<(QueueId, usize)>,
    steps: Vec<Step<M>>,
}

impl<M> Default for Outbox<M> {
    fn default() -> Self {
        let settings = SendQueueSettings {
            idempotent: true,
            max_in_flight: MAX_IN_FLIGHT,
        };
        Self {
            queue: SendQueue::new(settings, None),
            sends_ids: false,
            other_queue: SendQueue::new(
                SendQueueSettings {
                    idempotent: false,
                    max_in_flight: 1,
                },
                None,
            ),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            batches: BTreeMap::new(),
            next_batch: 0,
            reprieve: Duration::ZERO,
            is_disk_full: false,
            count: None,
            steps: vec![Step::Identify],
        }
    }
}

impl<M: Clone> Outbox<M> {
    pub fn push(&mut self, new: NewMessage<M>, now: Duration) {
        self.is_disk_full = self.is_blocked();
        self.waiting_bytes += new.size_bytes;
        self.waiting.push_back((new, now + PATIENCE));
    }

    /// True if the outbox may be dropped.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.queue.is_empty()
    }

    /// True while messages wait for a full disk.
    pub fn is_blocked(&self) -> bool {
        self.is_disk_full && !self.is_idle()
    }

    pub fn next_wake(&self, now: Duration) -> Option<Duration> {
        let deadline = self.waiting.front().map(|(_, at)| self.reprieve.max(*at));
        deadline.into_iter().chain(self.queue.next_wake(now)).min()
    }

    /// Answers [`Step::Identify`]. After an error, the step is repeated at once.
    pub fn set_identity(&mut self, identity: Result<Identity, Refusal>) {
        match identity {
            Ok(identity) if self.sends_ids => self.other_queue.set_identity(identity),
            Ok(identity) => self.queue.set_identity(identity),
            Err(error) => {
                self.queue.note_error(&error);
                self.steps.push(Step::Identify);
            }
        }
    }

    /// Answers [`Step::Count`]. After an error, the step is repeated at once.
    pub fn counted(&mut self, room: Result<Vacancy, Refusal>) {
        let Some((queue, older)) = self.count.take() else {
            return;
        };
        let mut room = match room {
            Ok(room) => room,
            Err(error) => return self.queue.note_error(&error),
        };
        let is_own = |new: &NewMessage<M>| new.limit == Some(queue);
        let refused = self.waiting.iter().take(older);
        let count = refused
            .take_while(|(new, _)| is_own(new) && !{ room }.take(new.body_bytes))
            .count();
        if count > 0 {
            return self.refuse(count, Verdict::Full);
        }
        // The others get another count, because consumers may take these at once.
        let taken = self
            .waiting
            .iter_mut()
            .take_while(|(new, _)| is_own(new) && room.take(new.body_bytes));
        taken.for_each(|(new, _)| new.limit = None);
    }

    /// Answers [`Step::Send`]. An error without a response must have an unknown outcome.
    pub fn attempt_ended(&mut self, batch: BatchId, result: Result<(), Refusal>, now: Duration) {
        let code = result.as_ref().err().map(|error| error.code);
        if matches!(code, None | Some(ErrorCode::DiskFull)) {
            (self.is_disk_full, self.reprieve) = (code.is_some(), now + PATIENCE);
            self.queue.postpone(self.reprieve);
        }
        let outcome = match result {
            Ok(()) => AttemptOutcome::Stored { base_offset: 0 },
            Err(error) if error.is_outcome_unknown => AttemptOutcome::Lost { error },
            Err(error) if blames_messages(&error) => {
                let messages = self.batches.get(&batch).map(|open| open.messages.clone());
                let (parts, _) = split(messages.unwrap_or_default(), &error);
                let into = parts.iter().zip(self.next_batch..).map(|(part, id)| Part {
                    id,
                    record_count: part.len() as u32,
                });
                AttemptOutcome::Split {
                    error,
                    into: into.collect(),
                }
            }
            Err(error) => AttemptOutcome::Refused {
                error,
                at_once: false,
            },
        };
        let effects = self.queue.attempt_ended(batch, outcome, now);
        self.apply(effects);
    }

    pub fn steps(&mut self, now: Duration) -> Vec<Step<M>> {
        let expired = self.queue.expire(now);
        self.apply(expired);
        let late = self
            .waiting
            .partition_point(|(_, at)| self.reprieve.max(*at) <= now);
        if late > 0 {
            self.refuse(late, timed_out(self.queue.last_error().cloned()));
        }
        let repetitions = self.queue.resend(now);
        self.apply(repetitions);
        while self.count.is_none() && self.queue.takes_more(now) && self.send_next() {}
        std::mem::take(&mut self.steps)
    }

    /// Returns false if no new batch can go now.
    fn send_next(&mut self) -> bool {
        let Some((first, deadline)) = self.waiting.front() else {
            return false;
        };
        let (batch_bytes, deadline) = (first.batch_bytes, self.reprieve.max(*deadline));
        if let Some(queue) = first.limit {
            if self.queue.is_empty() {
                self.count = Some((queue, self.waiting.len()));
                self.steps.push(Step::Count(queue));
            }
            return false;
        }
        if first.has_id != self.sends_ids {
            if self.queue.is_empty() {
                std::mem::swap(&mut self.queue, &mut self.other_queue);
                self.sends_ids = first.has_id;
            }
            return first.has_id == self.sends_ids;
        }
        if self.batches.len() >= MAX_PARTIAL_BATCHES && self.waiting_bytes < batch_bytes {
            return false;
        }
        let mut bytes = 0;
        let fitting = self.waiting.iter().take_while(|(new, _)| {
            bytes += new.size_bytes;
            bytes <= batch_bytes && new.limit.is_none() && new.has_id == self.sends_ids
        });
        let count = fitting.count().max(1);
        let messages = self.take(count);
        let id = self.open(messages);
        let effect = self.queue.send(NewBatch {
            id,
            record_count: count as u32,
            deadline,
        });
        self.apply([effect]);
        true
    }

    fn take(&mut self, count: usize) -> Vec<M> {
        if let Some((_, older)) = &mut self.count {
            *older = older.saturating_sub(count);
        }
        let taken = self.waiting.drain(..count).map(|(new, _)| {
            self.waiting_bytes -= new.size_bytes;
            new.message
        });
        taken.collect()
    }

    fn refuse(&mut self, count: usize, verdict: Verdict) {
        let messages = self.take(count);
        self.report(messages, verdict);
    }

    fn report(&mut self, messages: Vec<M>, verdict: Verdict) {
        if !messages.is_empty() {
            self.steps.push(Step::Report(messages, verdict));
        }
    }

    fn open(&mut self, messages: Vec<M>) -> BatchId {
        let id = self.next_batch;
        self.next_batch += 1;
        self.batches.insert(
            id,
            OpenBatch {
                messages,
                was_sent: false,
            },
        );
        id
    }

    fn close(&mut self, batch: BatchId) -> Vec<M> {
        self.batches.remove(&batch).map_or_default(|open| open.messages)
    }

    fn apply(&mut self, effects: impl IntoIterator<Item = Effect<Refusal>>) {
        for effect in effects {
            match effect {
                Effect::Send { batch, stamp } => {
                    let Some(open) = self.batches.get_mut(&batch) else {
                        continue;
                    };
                    let is_retry = std::mem::replace(&mut open.was_sent, true);
                    self.steps.push(Step::Send {
                        batch,
                        stamp: stamp.filter(|_| !(is_retry && mutant::is_on(Mutant::RetryWithoutSequence))),
                        messages: open.messages.clone(),
                    });
                }
                Effect::Complete { batch, .. } => {
                    let messages = self.close(batch);
                    self.report(messages, Verdict::Taken);
                }
                Effect::Fail {
                    batch,
                    why: FailureReason::Refused(error),
                    ..
                } if blames_messages(&error) => {
                    let (parts, culprits) = split(self.close(batch), &error);
                    let text = "the message may or may not be in its queue: its batch had an invalid message, and was \
                                refused after a lost attempt";
                    let unclear = Refusal::new(ErrorCode::RequestTimedOut, text).with_advice("retry");
                    self.report(parts.concat(), Verdict::Failed(unclear.with_unknown_outcome()));
                    self.report(culprits, Verdict::Failed(error.with_records(Vec::new())));
                }
                Effect::Fail { batch, why, .. } => {
                    let verdict = match why {
                        FailureReason::Refused(error) => Verdict::Failed(error),
                        FailureReason::TimedOut { last } => timed_out(last),
                    };
                    let messages = self.close(batch);
                    self.report(messages, verdict);
                }
                Effect::Split { batch, error } => {
                    let (parts, culprits) = split(self.close(batch), &error);
                    // They get the ids that `attempt_ended` has announced.
                    for part in parts {
                        self.open(part);
                    }
                    self.report(culprits, Verdict::Failed(error.with_records(Vec::new())));
                }
                Effect::RaiseEpoch(_) => self.steps.push(Step::Identify),
            }
        }
    }
}

const fn blames_messages(error: &Refusal) -> bool {
    matches!(error.code, ErrorCode::InvalidRecord | ErrorCode::MessageTooLarge)
}

/// Returns the batches to try in place of a refused one, and the messages that are to blame. If
/// the error names none, halving finds them.
fn split<M>(messages: Vec<M>, error: &Refusal) -> (Vec<Vec<M>>, Vec<M>) {
    let named: BTreeSet<u32> = error.records.iter().copied().collect();
    let is_alone = messages.len() == 1;
    let (mut rest, mut culprits) = (Vec::new(), Vec::new());
    for (index, message) in (0..).zip(messages) {
        if is_alone || named.contains(&index) {
            culprits.push(message);
        } else {
            rest.push(message);
        }
    }
    let middle = if culprits.is_empty() {
        rest.len() / 2
    } else {
        rest.len()
    };
    let second = rest.split_off(middle);
    let parts = [rest, second].into_iter().filter(|part| !part.is_empty());
    (parts.collect(), culprits)
}

/// Returns the verdict on a message whose time is up. `last` is the most recent error.
pub fn timed_out(last: Option<Refusal>) -> Verdict {
    let text = format!(
        "the message was not confirmed within {} s, and may or may not be in its queue",
        PATIENCE.as_secs()
    );
    let error = match last {
        Some(last) => Refusal::explained(ErrorCode::RequestTimedOut, last.explanation().context(text)),
        None => Refusal::new(ErrorCode::RequestTimedOut, text).with_advice("check the cluster's health"),
    };
    Verdict::Failed(error.with_unknown_outcome())
}
