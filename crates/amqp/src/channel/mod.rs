//! The rules of one channel.
//!
//! A driver reports what it begins and what has ended. The channel says which messages a client's
//! acknowledgement means, what to confirm, and when a reply may go out.

mod confirms;
mod prefetch;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::mem;

use tidelog_types::{Mutant, mutant};

use self::confirms::Confirms;
pub use self::prefetch::{AckMode, ConsumerId, Prefetch};
use crate::error::{Error, ReplyCode};
use crate::limits::MAX_TRANSACTION_BYTES;
use crate::message::Publication;
use crate::method::{Method, MethodKind};

/// A client's decision on a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Accept,
    Requeue,
    Reject,
}

impl Verdict {
    pub const fn of_refusal(requeue: bool) -> Self {
        if requeue { Self::Requeue } else { Self::Reject }
    }
}

/// A verdict that the driver must pass to its queue. Each is a [`Duty::Settlement`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settlement<T> {
    pub item: T,
    /// `None` after `basic.get`.
    pub consumer: Option<ConsumerId>,
    pub verdict: Verdict,
}

/// Work that a channel waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duty {
    /// Follows from a client's method. Synchronous methods and closing wait for it.
    Settlement,
    /// Arises without the client, such as the accept of a `no-ack` delivery. Only closing waits for
    /// it, because there may always be more.
    Chore,
}

/// A publish that is under way. It has its number if it is to be confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublishId(pub Option<u64>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Plain,
    Confirm,
    Transaction,
}

/// A channel whose driver knows each unacknowledged message by a `T`.
#[derive(Debug)]
pub struct Channel<T> {
    pub prefetch: Prefetch,
    mode: Mode,
    last_tag: u64,
    /// Their verdict is the one that applies if the channel ends.
    unacked: BTreeMap<u64, Settlement<T>>,
    confirms: Confirms,
    open_publishes: usize,
    duties: [usize; 2],
    staged_verdicts: Vec<(u64, Settlement<T>)>,
    staged_publishes: Vec<Publication>,
    staged_bytes: usize,
}

impl<T> Default for Channel<T> {
    fn default() -> Self {
        Self {
            prefetch: Prefetch::default(),
            mode: Mode::Plain,
            last_tag: 0,
            unacked: BTreeMap::new(),
            confirms: Confirms::default(),
            open_publishes: 0,
            duties: [0; 2],
            staged_verdicts: Vec::new(),
            staged_publishes: Vec::new(),
            staged_bytes: 0,
        }
    }
}

impl<T> Channel<T> {
    pub const fn mode(&self) -> Mode {
        self.mode
    }

    /// Begins confirms or transactions, which exclude each other.
    pub fn select(&mut self, mode: Mode) -> Result<(), Error> {
        let text = match self.mode {
            Mode::Confirm if mode != Mode::Confirm => "cannot switch from confirm to tx mode",
            Mode::Transaction if mode != Mode::Transaction => "cannot switch from tx to confirm mode",
            _ => {
                self.mode = mode;
                return Ok(());
            }
        };
        Err(ReplyCode::PreconditionFailed.because(text))
    }

    pub fn begin_publish(&mut self) -> PublishId {
        self.open_publishes += 1;
        PublishId((self.mode == Mode::Confirm).then(|| self.confirms.begin()))
    }

    /// Call it once for each publish, in any order.
    pub fn end_publish(&mut self, id: PublishId, is_taken: bool) {
        self.open_publishes = self.open_publishes.saturating_sub(1);
        if let PublishId(Some(tag)) = id {
            self.confirms.end(tag, is_taken);
        }
    }

    /// Returns the `basic.ack` and `basic.nack` that are due.
    pub fn take_confirms(&mut self) -> Vec<Method> {
        self.confirms.take()
    }

    /// Returns the tag of a new delivery, for which a consumer must have credit. `item` is `None`
    /// if the delivery needs no acknowledgement.
    pub fn deliver(&mut self, consumer: Option<ConsumerId>, item: Option<T>) -> u64 {
        self.last_tag += 1;
        if let Some(item) = item {
            if let Some(consumer) = consumer {
                self.prefetch.take(consumer);
            }
            let verdict = Verdict::Requeue;
            self.unacked.insert(
                self.last_tag,
                Settlement {
                    item,
                    consumer,
                    verdict,
                },
            );
        }
        self.last_tag
    }

    /// Takes an ack, a nack or a reject. With `multiple`, tag 0 means all deliveries. In a
    /// transaction the result is empty.
    pub fn settle(
        &mut self,
        tag: u64,
        multiple: bool,
        verdict: Verdict,
    ) -> Result<Vec<Settlement<T>>, Error> {
        let tags = match (tag, multiple) {
            (0, true) => 0..=u64::MAX,
            _ if !self.unacked.contains_key(&tag) => {
                return Err(ReplyCode::PreconditionFailed.because(format!("unknown delivery tag {tag}")));
            }
            (_, true) => 0..=tag,
            (_, false) => tag..=tag,
        };
        let decided = self.unacked.extract_if(tags, |_, _| true);
        let decided = decided.map(|(tag, one)| (tag, Settlement { verdict, ..one }));
        if self.mode == Mode::Transaction {
            self.staged_verdicts.extend(decided);
            return Ok(Vec::new());
        }
        let decided = decided.map(|(_, one)| one).collect();
        Ok(self.hand_over(decided))
    }

    /// Requeues all deliveries without a verdict, also within a transaction.
    pub fn recover(&mut self) -> Vec<Settlement<T>> {
        let all = mem::take(&mut self.unacked).into_values().collect();
        self.hand_over(all)
    }

    /// Returns the messages whose locks must be kept.
    pub fn held(&self) -> impl Iterator<Item = &T> {
        let staged = self.staged_verdicts.iter().map(|(_, one)| one);
        staged.chain(self.unacked.values()).map(|one| &one.item)
    }

    /// Keeps a publish until the commit.
    pub fn stage(&mut self, mut publication: Publication) -> Result<(), Error> {
        let size_bytes = self.staged_bytes + publication.size_bytes();
        if size_bytes > MAX_TRANSACTION_BYTES {
            let text = "the messages of this transaction exceed 64 MiB; commit more often, or use confirms";
            return Err(ReplyCode::PreconditionFailed.because(text));
        }
        publication.message.content = publication.message.content.detached();
        self.staged_bytes = size_bytes;
        self.staged_publishes.push(publication);
        Ok(())
    }

    /// Begins a commit, and returns what to publish.
    pub fn commit_publishes(&mut self) -> Result<Vec<Publication>, Error> {
        self.check_transaction()?;
        self.staged_bytes = 0;
        Ok(mem::take(&mut self.staged_publishes))
    }

    /// Ends a commit. Call it once the publishes are stored: a crash in between then repeats a
    /// message, and loses none.
    pub fn commit_verdicts(&mut self) -> Vec<Settlement<T>> {
        let staged = mem::take(&mut self.staged_verdicts);
        self.hand_over(staged.into_iter().map(|(_, one)| one).collect())
    }

    /// Forgets a transaction. Its deliveries stay with the client.
    pub fn rollback(&mut self) -> Result<(), Error> {
        self.check_transaction()?;
        self.unstage();
        Ok(())
    }

    /// Rolls back, and requeues all deliveries. Then wait for [`Self::may_close`].
    pub fn close(&mut self) -> Vec<Settlement<T>> {
        self.unstage();
        self.recover()
    }

    pub const fn owe(&mut self, duty: Duty, count: usize) {
        self.duties[duty as usize] += count;
    }

    /// Reports that duties are replicated, or have finally failed.
    pub const fn discharge(&mut self, duty: Duty, count: usize) {
        self.duties[duty as usize] = self.duties[duty as usize].saturating_sub(count);
    }

    /// True if all the client's publishes and verdicts have taken effect.
    pub const fn is_flushed(&self) -> bool {
        self.open_publishes == 0 && !self.is_settling()
    }

    pub fn unacked_count(&self) -> usize {
        self.unacked.len()
    }

    /// True while a verdict of the client is on its way to a queue.
    pub const fn is_settling(&self) -> bool {
        self.duties[Duty::Settlement as usize] > 0
    }

    /// False if a method must wait, so that it sees the effect of earlier ones.
    pub const fn may_begin(&self, method: MethodKind) -> bool {
        use MethodKind::{BasicAck, BasicNack, BasicPublish, BasicReject, ChannelClose};
        matches!(
            method,
            BasicPublish | BasicAck | BasicNack | BasicReject | ChannelClose
        ) || self.is_flushed()
    }

    /// True if `close-ok` may be sent (A4).
    pub fn may_close(&self) -> bool {
        (self.is_flushed() && self.duties[Duty::Chore as usize] == 0)
            || mutant::is_on(Mutant::CloseBeforeFlush)
    }

    /// Returns the memory that grows with the client's use. A tree's nodes may be half empty.
    pub fn size_bytes(&self) -> usize {
        let deliveries = (self.unacked.len() + self.staged_verdicts.len()) * size_of::<Settlement<T>>();
        2 * (deliveries + self.confirms.delayed() * size_of::<u64>()) + self.staged_bytes
    }

    fn hand_over(&mut self, all: Vec<Settlement<T>>) -> Vec<Settlement<T>> {
        for consumer in all.iter().filter_map(|one| one.consumer) {
            self.prefetch.give_back(consumer);
        }
        self.owe(Duty::Settlement, all.len());
        all
    }

    fn unstage(&mut self) {
        (self.staged_publishes, self.staged_bytes) = (Vec::new(), 0);
        for (tag, mut one) in mem::take(&mut self.staged_verdicts) {
            one.verdict = Verdict::Requeue;
            self.unacked.insert(tag, one);
        }
    }

    fn check_transaction(&self) -> Result<(), Error> {
        if self.mode == Mode::Transaction {
            return Ok(());
        }
        Err(ReplyCode::PreconditionFailed.because("channel is not transactional"))
    }
}
