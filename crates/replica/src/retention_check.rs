//! One check of a leader's local log. A driver reads the log's intervals between its two steps.

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{LogIntervals, Offset};

use crate::retention::{Moment, NextCheck, Plan, Policy, pause_ms, plan};
use crate::{Progress, Replica};

#[derive(Debug, Clone, Copy)]
pub struct Check {
    bounds: Progress,
    policy: Policy,
    moment: Moment,
}

/// The starts of a log, after its intervals were read.
#[derive(Debug, Clone, Copy)]
pub struct Starts {
    local: Offset,
    /// True if the bucket has undeleted records below the local start.
    has_evicted: bool,
}

impl Starts {
    pub fn of(replica: &Replica) -> Self {
        let (log, local) = (replica.log(), replica.log().local_start());
        Self {
            local,
            has_evicted: log
                .archive()
                .is_some_and(|archive| log.log_start() < local.min(archive.end)),
        }
    }
}

impl Check {
    /// Notes the log's offsets, so that the intervals will cover all committed records. If they are
    /// not needed, the error is the next check.
    pub fn begin(replica: &Replica, policy: Policy, moment: Moment) -> Result<Self, Option<NextCheck>> {
        let bounds = replica.expires().ok_or(None)?;
        if policy == Policy::default() {
            return Err(Some(NextCheck::NEVER));
        }
        if bounds.offsets.log_start == bounds.offsets.high_watermark {
            return Err(None);
        }
        if replica.raised_start() > Some(bounds.offsets.log_start) {
            // The store keeps the last check's records until the metadata has that start.
            return Err(Some(NextCheck::after(moment)));
        }
        Ok(Self {
            bounds,
            policy,
            moment,
        })
    }

    /// Has `expire` delete what may go. A deletion takes all evicted records with it (R33).
    pub fn finish<E>(
        self,
        starts: Starts,
        log: &LogIntervals,
        expire: impl FnOnce(Progress, (Policy, Moment)) -> Result<Plan, E>,
    ) -> Result<Plan, E> {
        let Self {
            bounds,
            policy,
            moment,
        } = self;
        if starts.local != bounds.offsets.log_start {
            if mutant::is_on(Mutant::ExpireAcrossEviction) {
                return expire(bounds, (policy, moment));
            }
            // The intervals lack the records that were evicted meanwhile.
            return Ok(Plan {
                expired: None,
                next: Some(NextCheck::after(moment)),
            });
        }
        let is_due = |ms| {
            plan(log, bounds.offsets, Policy { ms, bytes: None }, moment)
                .expired
                .is_some()
        };
        let Some(ms) = policy.ms.filter(|ms| starts.has_evicted && is_due(Some(*ms))) else {
            return expire(bounds, (policy, moment));
        };
        // If a clock was behind, the evicted records are younger than these. They expire first.
        let mut plan = expire(bounds, (Policy { ms: None, ..policy }, moment))?;
        let next = plan.next.get_or_insert(NextCheck::NEVER);
        next.at_ms = next.at_ms.min(moment.now_ms.saturating_add(pause_ms(ms)));
        Ok(plan)
    }
}
