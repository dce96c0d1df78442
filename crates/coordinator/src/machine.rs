//! The trait that each kind of coordinator implements.

use std::fmt::Debug;
use std::time::Duration;

use tidelog_types::advice::Explanation;
use tidelog_types::{Offset, Refusal};

/// A state machine on a replicated log. It turns each command into a *decision*, which consists of
/// records and effects. Its state is the result of replaying its records.
///
/// A decision is based on all appended records, whether replicated or not. Its effects (responses,
/// events, reads) are therefore held back until the high watermark has passed those records,
/// because an unreplicated record may be lost if the leader fails.
pub trait Machine {
    /// Input to the machine.
    type Command: Debug;
    /// One record of the machine's log.
    type Record: Debug;
    /// The records and effects that result from a command. A decision is only a proposal: dropping
    /// it changes nothing.
    type Decision: Debug;
    /// Output of the machine, such as a response or an event.
    type Effect: Debug;
    /// Key of an entry in the state. Keys are ordered.
    type Key: Debug;

    /// Replays one log record. Called in offset order, before [`Self::start`].
    fn replay(&mut self, record: &Self::Record);

    /// Starts serving. Everything below `end` has been replayed and is replicated.
    fn start(&mut self, end: Offset, now: Now);

    /// Computes the records and effects of a command, without changing the state.
    fn decide(&self, command: &Self::Command, now: Now) -> Self::Decision;

    /// Returns the records of a decision, in log order.
    fn records(decision: &Self::Decision) -> &[Self::Record];

    /// True if the decision's records may be split over several batches, in which case a crash may
    /// lose the later batches. Otherwise its records are appended as one batch.
    fn is_splittable(decision: &Self::Decision) -> bool;

    /// Reduces a splittable decision to its first `count` records and drops its effects. Used when
    /// the log refused the remaining records.
    fn first_records(decision: Self::Decision, count: usize) -> Self::Decision;

    /// Applies a decision whose records have been appended up to `end`. `end` is `None` for a
    /// decision without records.
    fn apply(&mut self, decision: Self::Decision, end: Option<Offset>, now: Now);

    /// Advances the high watermark. Returns the effects that may now be sent, in order.
    fn advance(&mut self, high_watermark: Offset) -> Vec<Self::Effect>;

    /// Builds the next part of a snapshot: a copy of the newest record of each key after `after`.
    /// The part holds about `bytes` in total, and at least one record if any key is left. Returns
    /// the records as a splittable decision without effects, together with the last key copied, or
    /// `None` if no key is left.
    ///
    /// A key's newest record is the last one appended, whether replicated or not. Replaying the
    /// newest records of all keys, in any order, restores the state.
    fn copy(&self, after: Option<&Self::Key>, bytes: usize) -> (Self::Decision, Option<Self::Key>);

    /// Returns the approximate size of a record in the log, in bytes.
    fn size_bytes(record: &Self::Record) -> usize;

    /// Returns the log size below which the log is not trimmed, in bytes.
    fn min_log_bytes(&self) -> usize;

    /// Returns the number of decisions that are waiting for the high watermark.
    fn pending_count(&self) -> usize;

    /// Returns the next command that the machine itself needs to run, because a deadline has passed
    /// or the cluster metadata has changed. Each returned command is applied or postponed before
    /// the next call.
    fn due(&mut self, now: Now) -> Option<Self::Command>;

    /// Reports how long the executor step that last called [`Self::due`] took, as measured by the
    /// driver.
    fn took(&mut self, elapsed: Duration, now: Now);

    /// Reschedules a command from `due` whose records could not be appended. `due` returns it again
    /// after a short delay.
    fn postpone(&mut self, command: &Self::Command, now: Now);

    /// Returns the monotonic time by which [`Self::due`] must be called again.
    fn next_deadline(&self) -> Duration;

    /// Handles a submitted command whose append failed with `error`.
    fn refused(command: &Self::Command, error: Refusal) -> RefusalOutcome<Self>
    where
        Self: Sized;

    /// Handles an effect whose recipient is gone. Returns a command that records the loss of the
    /// recipient, if one is needed.
    fn undelivered(effect: &Self::Effect) -> Option<Self::Command>;

    /// Converts `why` into the error that this kind of coordinator returns.
    fn refusal(why: NotServed) -> Refusal;
}

/// The consequences of a command that could not be appended.
#[derive(Debug)]
pub struct RefusalOutcome<M: Machine> {
    /// Effects to send immediately.
    pub effects: Vec<M::Effect>,
    /// A command to run next.
    pub then: Option<M::Command>,
}

/// The reason why a coordinator does not serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotServed {
    /// The broker does not lead the partition, or no longer does.
    NotHere,
    /// The broker leads the partition, and has not replayed it yet (G12).
    Loading,
    /// An append, a read or a leadership check failed with this error from the log.
    Log(Refusal),
    /// The records of one decision are too large for a batch.
    TooLarge(Explanation),
}

/// The current time on both clocks that a coordinator uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Time since an arbitrary start. It never goes backwards, and is used for deadlines.
    pub monotonic: Duration,
    /// Milliseconds since 1970 on the coordinator's clock. Used for persisted timestamps.
    pub wall_ms: i64,
}
