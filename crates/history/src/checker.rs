//! Checks a history, and stops at the first event that violates an invariant.

use std::fmt;
use std::time::Duration;

use crate::event::{Event, EventKind};
use crate::invariant::Invariant;
use crate::invariants::{self, Check};
use crate::world::Moment;
use crate::world::World;

/// A violated invariant. A correct cluster never causes one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The violated invariant.
    pub invariant: Invariant,
    /// Index of the violating event in the history, counted from 0.
    pub position: usize,
    /// Time of that event, measured from the start of the run.
    pub at: Duration,
    /// Describes the violation and where it happened. An earlier event that conflicts with it is
    /// cited by its index, as in `#42`.
    pub message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} is broken by event #{} at {:?}: {} ({}: {})",
            self.invariant,
            self.position,
            self.at,
            self.message,
            self.invariant,
            self.invariant.statement()
        )
    }
}

impl std::error::Error for Violation {}

/// Checks one history, event by event. It must not be used after the first violation.
pub struct Checker {
    world: World,
    checks: Vec<(Invariant, Box<dyn Check>)>,
    /// The checks of queues, message ids, transactions, AMQP and the bucket. They join `checks`
    /// with the first event of any, and cost nothing before.
    dormant: Vec<(Invariant, Box<dyn Check>)>,
    taken: usize,
    last_at: Duration,
}

impl Default for Checker {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Checker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checker")
            .field("taken", &self.taken)
            .finish_non_exhaustive()
    }
}

impl Checker {
    /// Creates a checker for a new history.
    pub fn new() -> Self {
        let all = invariants::all().into_iter();
        let (checks, dormant) = all.partition(|(invariant, _)| *invariant < Invariant::Q1);
        Self {
            world: World::default(),
            checks,
            dormant,
            taken: 0,
            last_at: Duration::ZERO,
        }
    }

    /// Returns the number of events checked so far, which is the index of the next one.
    pub const fn taken(&self) -> usize {
        self.taken
    }

    /// Checks the next event.
    pub fn take(&mut self, event: &Event) -> Result<(), Violation> {
        let moment = Moment {
            position: self.taken,
            at: event.at,
            kind: &event.kind,
        };
        self.taken += 1;
        self.last_at = event.at;
        if matches!(
            event.kind,
            EventKind::Queue { .. }
                | EventKind::IdsSent { .. }
                | EventKind::Transaction(_)
                | EventKind::Accounted(_)
                | EventKind::Amqp(_)
                | EventKind::Bucket(_)
        ) {
            self.checks.append(&mut self.dormant);
        }
        for (invariant, check) in &mut self.checks {
            if let Err(message) = check.before(&moment, &self.world) {
                return Err(violation(*invariant, &moment, message));
            }
        }
        self.world.apply(&moment);
        for (invariant, check) in &mut self.checks {
            if let Err(message) = check.after(&moment, &self.world) {
                return Err(violation(*invariant, &moment, message));
            }
        }
        Ok(())
    }

    /// Runs the final checks at the end of the history. If the run stopped early, only requirements
    /// whose deadline had passed by its last event are checked. The requirements for a complete run
    /// are checked at the [`Ended`](EventKind::Ended) event instead.
    pub fn finish(&mut self) -> Result<(), Violation> {
        for (invariant, check) in &mut self.checks {
            if let Err(message) = check.finish(self.last_at) {
                return Err(Violation {
                    invariant: *invariant,
                    position: self.taken.saturating_sub(1),
                    at: self.last_at,
                    message,
                });
            }
        }
        Ok(())
    }
}

/// Checks a whole history.
pub fn check(history: &[Event]) -> Result<(), Violation> {
    let mut checker = Checker::new();
    for event in history {
        checker.take(event)?;
    }
    checker.finish()
}

fn violation(invariant: Invariant, moment: &Moment<'_>, message: String) -> Violation {
    Violation {
        invariant,
        position: moment.position,
        at: moment.at,
        message,
    }
}
