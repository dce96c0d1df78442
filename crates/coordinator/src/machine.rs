//! The trait that each kind of coordinator implements.

use std::fmt::Debug;
use std::time::Duration;

use tidelog_types::{Offset, Refusal};

/// A state machine on a replicated log. It decides commands, and its state is the replay of its
/// records.
///
/// A decision builds on all appended records. Its effects (responses, events, reads) are held back
/// until the high watermark covers those records, because an unreplicated record may be lost with
/// its leader.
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

    /// Decides a command without changing the state.
    fn decide(&self, command: &Self::Command, now: Now) -> Self::Decision;

    /// Returns the records of a decision, in log order.
    fn records(decision: &Self::Decision) -> &[Self::Record];

    /// True if the decision may be split into several batches, so that a crash may lose the later
    /// ones. Otherwise its records are appended as one batch.
    fn is_splittable(decision: &Self::Decision) -> bool;

    /// Reduces a splittable decision to its first `count` records and drops its effects. Used when
    /// the log refused the remaining records.
    fn first_records(decision: Self::Decision, count: usize) -> Self::Decision;

    /// Applies a decision whose records have been appended up to `end`. `end` is `None` for a
    /// decision without records.
    fn apply(&mut self, decision: Self::Decision, end: Option<Offset>, now: Now);

    /// Advances the high watermark. Returns the effects that may now be sent, in order.
    fn advance(&mut self, high_watermark: Offset) -> Vec<Self::Effect>;

    /// Copies the newest records of the keys that follow `after`: about `bytes` in total, and at
    /// least one record if any is left. Returns them as a splittable decision without effects,
    /// together with the last key copied, or `None` if no key is left.
    ///
    /// The newest record is the last one appended, whether replicated or not. Replaying the records
    /// of all keys, in any order, restores the state.
    fn copy(&self, after: Option<&Self::Key>, bytes: usize) -> (Self::Decision, Option<Self::Key>);

    /// Returns the approximate size of a record in the log, in bytes.
    fn size_bytes(record: &Self::Record) -> usize;

    /// Returns the log size below which the log is not trimmed, in bytes.
    fn min_log_bytes(&self) -> usize;

    /// Returns the number of decisions that are waiting for the high watermark.
    fn pending_count(&self) -> usize;

    /// Returns the next command that has become due through time or a changed view. Each command is
    /// applied or postponed before the next call.
    fn due(&mut self, now: Now) -> Option<Self::Command>;

    /// Reports the duration of the step that last called [`Self::due`], as measured by the driver.
    fn took(&mut self, elapsed: Duration, now: Now);

    /// Reschedules a due command that could not be appended. It becomes due again shortly.
    fn postpone(&mut self, command: &Self::Command, now: Now);

    /// Returns the monotonic time by which [`Self::due`] must be called again.
    fn next_deadline(&self) -> Duration;

    /// Handles a submitted command whose append failed with `error`.
    fn refused(command: &Self::Command, error: Refusal) -> RefusalOutcome<Self>
    where
        Self: Sized;

    /// Handles an effect whose recipient is gone. Returns the command that records this, if any.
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
    /// The log refused an append, a read, or the leadership.
    Log(Refusal),
    /// The records of one decision are too large for a batch.
    TooLarge(String),
}

/// The current time on both clocks that a coordinator uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Time since an arbitrary start. It never goes backwards, and is used for deadlines.
    pub monotonic: Duration,
    /// Milliseconds since 1970 on the coordinator's clock. Used for persisted timestamps.
    pub wall_ms: i64,
}
