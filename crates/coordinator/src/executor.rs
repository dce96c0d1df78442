//! Processes commands: turns each into records and effects, appends the records, and sends the
//! effects.
//!
//! A command goes through these steps:
//!
//! ```text
//! 1. The machine decides the command, which yields records and effects.
//! 2. The records are appended, in one or more batches.
//! 3. The decision is applied to the machine's state.
//! 4. Once the high watermark has passed the records, the effects are sent.
//! ```
//!
//! Only one command at a time is in steps 1 to 3. Later commands proceed while it waits in step 4.
//!
//! If the log refuses the append and a caller submitted the command, that caller gets the error. If
//! the machine itself scheduled the command, it is retried later.
//!
//! When idle, the executor keeps the log short: see `snapshot.rs`.

use std::collections::VecDeque;
use std::time::Duration;

use tidelog_types::advice::Explanation;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{Offset, Refusal};

use crate::machine::{Machine, NotServed, Now};
use crate::snapshot::Snapshots;

/// Runs a state machine for as long as the broker leads its partition.
///
/// The driver submits commands with [`Self::take`] while no append is in progress, and reports a
/// new high watermark with [`Self::advance`]. It performs the steps from [`Self::next`] until that
/// method returns `None`.
#[derive(Debug)]
pub struct Executor<M: Machine> {
    machine: M,
    high_watermark: Offset,
    log_end: Offset,
    effects: VecDeque<M::Effect>,
    in_progress: Option<PendingAppend<M>>,
    follow_ups: VecDeque<M::Command>,
    snapshots: Snapshots<M::Key>,
}

/// The next action for the driver.
#[derive(Debug, PartialEq, Eq)]
pub enum Step<'a, R, E> {
    /// Append these records, then call [`Executor::appended`] or [`Executor::refused`].
    Append {
        /// The records, in log order.
        records: &'a [R],
        /// True if all records must go into one batch. Otherwise the driver may append any
        /// non-empty prefix.
        single_batch: bool,
    },
    /// Send this effect. Call [`Executor::undelivered`] if its recipient is gone.
    Send(E),
    /// Move the log start to this offset, which is a batch boundary. The records below it are no
    /// longer needed. If the trim fails, no data is lost, and the driver need not report the
    /// failure.
    Trim(Offset),
}

/// A decision whose records are being appended.
#[derive(Debug)]
struct PendingAppend<M: Machine> {
    origin: Origin<M>,
    decision: M::Decision,
    appended: usize,
    end: Option<Offset>,
    now: Now,
}

/// The source of a decision.
#[derive(Debug)]
enum Origin<M: Machine> {
    /// A caller submitted this command.
    Submitted(M::Command),
    /// The machine issued this command in response to a failed append or an undeliverable effect.
    FollowUp(M::Command),
    /// The machine scheduled this command itself, because a deadline passed or the cluster metadata
    /// changed.
    Due(M::Command),
    /// A part of a snapshot. Holds the part's last key, or `None` if no key is left.
    Snapshot(Option<M::Key>),
}

impl<M: Machine> Origin<M> {
    const fn command(&self) -> Option<&M::Command> {
        match self {
            Self::Submitted(command) | Self::FollowUp(command) | Self::Due(command) => Some(command),
            Self::Snapshot(_) => None,
        }
    }
}

impl<M: Machine> Executor<M> {
    /// Starts a machine that has replayed all records below `end`. Those records must already be
    /// replicated.
    ///
    /// `replayed_bytes` is the size of the replayed records, measured by [`Machine::size_bytes`].
    /// It is `None` if the replay skipped records that only newer Tidelog versions understand. The
    /// log is then never trimmed, because those records would be lost.
    pub fn new(mut machine: M, end: Offset, replayed_bytes: Option<usize>, now: Now) -> Self {
        machine.start(end, now);
        let state_bytes = state_bytes(&machine);
        let min_log_bytes = replayed_bytes.map_or(usize::MAX, |_| machine.min_log_bytes());
        Self {
            snapshots: Snapshots::new(min_log_bytes, replayed_bytes.unwrap_or(0), state_bytes),
            machine,
            high_watermark: end,
            log_end: end,
            effects: VecDeque::new(),
            in_progress: None,
            follow_ups: VecDeque::new(),
        }
    }

    /// Returns the machine for reading.
    pub const fn machine(&self) -> &M {
        &self.machine
    }

    /// Returns the machine mutably, so that the driver can pass it updated cluster metadata.
    pub const fn machine_mut(&mut self) -> &mut M {
        &mut self.machine
    }

    /// Returns the offset up to which the log is known to be replicated.
    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the end offset of the last append.
    pub const fn log_end(&self) -> Offset {
        self.log_end
    }

    /// True if any decision is waiting for the high watermark to advance.
    pub fn awaits_replication(&self) -> bool {
        self.machine.pending_count() > 0
    }

    /// True while a decision's records are being appended. No command may be submitted during that
    /// time.
    pub fn is_appending(&self) -> bool {
        self.in_progress.is_some()
    }

    /// The command whose records are being appended.
    pub fn in_progress(&self) -> Option<&M::Command> {
        self.in_progress.as_ref()?.origin.command()
    }

    /// True if the append in progress is for a command that the machine scheduled itself, or for a
    /// snapshot. If such an append fails, no caller receives the error.
    pub fn is_due(&self) -> bool {
        let origin = self.in_progress.as_ref().map(|in_progress| &in_progress.origin);
        matches!(origin, Some(Origin::Due(_) | Origin::Snapshot(_)))
    }

    /// True if the append in progress is part of a snapshot.
    pub fn is_copying(&self) -> bool {
        let origin = self.in_progress.as_ref().map(|in_progress| &in_progress.origin);
        matches!(origin, Some(Origin::Snapshot(_)))
    }

    /// True if the current decision is partly appended.
    pub fn has_appended_some(&self) -> bool {
        self.in_progress
            .as_ref()
            .is_some_and(|in_progress| in_progress.end.is_some())
    }

    /// Returns the monotonic time by which [`Self::next`] must be called again.
    pub fn next_deadline(&self) -> Duration {
        let snapshot = self.snapshots.next_deadline(self.high_watermark);
        let machine = self.machine.next_deadline();
        snapshot.map_or(machine, |snapshot| machine.min(snapshot))
    }

    /// Accepts a command from a caller. Immediately before this call, the driver must check that
    /// the broker still leads the partition.
    pub fn take(&mut self, command: M::Command, now: Now) {
        self.begin(Origin::Submitted(command), now);
    }

    /// Advances the high watermark, and queues the effects of the decisions whose records are now
    /// replicated.
    pub fn advance(&mut self, high_watermark: Offset) {
        self.high_watermark = self.high_watermark.max(high_watermark);
        let covered = if mutant::is_on(Mutant::TellBeforeReplicated) {
            self.log_end
        } else {
            self.high_watermark
        };
        self.effects.extend(self.machine.advance(covered));
    }

    /// Returns the next step, or `None` until a command arrives, the high watermark advances or
    /// time passes.
    pub fn next(&mut self, now: Now) -> Option<Step<'_, M::Record, M::Effect>> {
        self.step(now, true)
    }

    /// Like `next`, but does not start timer-driven commands or snapshots. The driver calls this
    /// while more commands are queued, so that any follow-up work they cause is done once for all
    /// of them.
    pub fn next_submitted(&mut self, now: Now) -> Option<Step<'_, M::Record, M::Effect>> {
        self.step(now, false)
    }

    /// Reports the duration of the last step, as measured by the driver.
    pub fn took(&mut self, elapsed: Duration, now: Now) {
        self.machine.took(elapsed, now);
    }

    fn step(&mut self, now: Now, with_due: bool) -> Option<Step<'_, M::Record, M::Effect>> {
        if let Some(effect) = self.effects.pop_front() {
            return Some(Step::Send(effect));
        }
        while self.in_progress.is_none() {
            if let Some(command) = self.follow_ups.pop_front() {
                self.begin(Origin::FollowUp(command), now);
            } else if !with_due {
                return None;
            } else if let Some(command) = self.machine.due(now) {
                self.begin(Origin::Due(command), now);
            } else if let Some(log_start) = self.snapshots.new_log_start(self.high_watermark) {
                return Some(Step::Trim(log_start));
            } else if !self.copy(now) {
                return None;
            }
            if let Some(effect) = self.effects.pop_front() {
                return Some(Step::Send(effect));
            }
        }
        let in_progress = self.in_progress.as_ref()?;
        let is_splittable = M::is_splittable(&in_progress.decision);
        Some(Step::Append {
            records: &M::records(&in_progress.decision)[in_progress.appended..],
            single_batch: !is_splittable,
        })
    }

    /// Reports that the first `count` of the pending records were appended, up to `end`.
    pub fn appended(&mut self, count: usize, end: Offset) {
        assert!(
            count > 0 && end > self.log_end,
            "{count} records were appended with end offset {end}, but the log previously ended at {}",
            self.log_end
        );
        self.log_end = end;
        let Some(mut in_progress) = self.in_progress.take() else {
            unreachable!("records were appended without a pending decision");
        };
        let records = &M::records(&in_progress.decision)[in_progress.appended..][..count];
        self.snapshots.appended(records.iter().map(M::size_bytes).sum());
        in_progress.appended += count;
        in_progress.end = Some(end);
        let wanted = M::records(&in_progress.decision).len();
        assert!(
            in_progress.appended == wanted || M::is_splittable(&in_progress.decision),
            "only {} of {wanted} records of an atomic write were appended",
            in_progress.appended
        );
        if in_progress.appended == wanted {
            if let Origin::Snapshot(last) = in_progress.origin {
                let bytes = M::records(&in_progress.decision).iter().map(M::size_bytes).sum();
                self.snapshots.copied(bytes, last, end);
            }
            self.apply(in_progress.decision, in_progress.end, in_progress.now);
        } else {
            self.in_progress = Some(in_progress);
        }
    }

    /// Reports that the log refused the pending records. Any records of the same decision that were
    /// appended in earlier batches are still applied. The decision's effects are dropped.
    pub fn refused(&mut self, error: Refusal) {
        self.not_appended(M::refusal(NotServed::Log(error)));
    }

    /// Reports that the pending records do not fit in a batch, for the reason `why`.
    pub fn too_large(&mut self, why: Explanation) {
        self.not_appended(M::refusal(NotServed::TooLarge(why)));
    }

    /// Reports that the recipient of an effect is gone.
    pub fn undelivered(&mut self, effect: &M::Effect) {
        self.follow_ups.extend(M::undelivered(effect));
    }

    fn begin(&mut self, origin: Origin<M>, now: Now) {
        assert!(
            self.in_progress.is_none(),
            "a command was started while the records of another command were being appended"
        );
        let Some(command) = origin.command() else {
            unreachable!("a snapshot cannot be handled as a command");
        };
        let decision = self.machine.decide(command, now);
        if M::records(&decision).is_empty() {
            self.apply(decision, None, now);
            return;
        }
        self.append(origin, decision, now);
    }

    /// Starts the next part of a snapshot if one is due. Returns false otherwise.
    fn copy(&mut self, now: Now) -> bool {
        let part_bytes = self.snapshots.part_bytes();
        let next = self
            .snapshots
            .next_part(self.log_end, self.high_watermark, now.monotonic);
        let Some(after) = next else {
            return false;
        };
        let (decision, last) = self.machine.copy(after.as_ref(), part_bytes);
        if M::records(&decision).is_empty() {
            self.snapshots.copied(0, last, self.log_end);
        } else {
            self.append(Origin::Snapshot(last), decision, now);
        }
        true
    }

    fn append(&mut self, origin: Origin<M>, decision: M::Decision, now: Now) {
        self.in_progress = Some(PendingAppend {
            origin,
            decision,
            appended: 0,
            end: None,
            now,
        });
    }

    fn apply(&mut self, decision: M::Decision, end: Option<Offset>, now: Now) {
        self.machine.apply(decision, end, now);
        // Release effects right away if possible. A decision without records has to wait only for
        // earlier records, which may be replicated already.
        self.advance(self.high_watermark);
    }

    fn not_appended(&mut self, error: Refusal) {
        let Some(in_progress) = self.in_progress.take() else {
            unreachable!("an append was rejected without a pending decision");
        };
        let PendingAppend {
            origin,
            decision,
            appended,
            end,
            now,
        } = in_progress;
        if end.is_some() {
            let kept = if mutant::is_on(Mutant::ApplyWhatWasRefused) {
                decision
            } else {
                M::first_records(decision, appended)
            };
            self.apply(kept, end, now);
        }
        match origin {
            Origin::Submitted(command) => {
                let refused = M::refused(&command, error);
                self.effects.extend(refused.effects);
                self.follow_ups.extend(refused.then);
            }
            Origin::Due(command) => self.machine.postpone(&command, now),
            Origin::FollowUp(_) => {}
            Origin::Snapshot(_) => self.snapshots.refused(now.monotonic),
        }
    }
}

/// Returns the size of the machine's state, measured as the newest record of every key, in bytes.
fn state_bytes<M: Machine>(machine: &M) -> usize {
    /// Bytes to copy at a time, which bounds the memory used.
    const PART_BYTES: usize = 1024 * 1024;
    let (mut bytes, mut after) = (0, None);
    loop {
        let (decision, last) = machine.copy(after.as_ref(), PART_BYTES);
        bytes += M::records(&decision).iter().map(M::size_bytes).sum::<usize>();
        if last.is_none() {
            return bytes;
        }
        after = last;
    }
}

#[cfg(test)]
mod tests;
