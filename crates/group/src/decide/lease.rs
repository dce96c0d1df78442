//! Grants leases (G45). [`tidelog_types::lease`] has the member's half of the rule.
//!
//! 1. No member is removed or replaced while its lease runs, unless it leaves by itself.
//! 2. A lease does not reach beyond the time by which its member must release partitions.
//! 3. A coordinator that is cut off may not know that it has a successor. But it can no longer
//!    replicate a record, and each response waits for all earlier records. So it grants a lease
//!    only behind a recent record, and writes one if there is none. Its successor thus knows when
//!    the last of those leases ends.
//! 4. A join always writes a record. A member that has been at the successor therefore cannot
//!    return to an outdated assignment.

use tidelog_types::mutant::{self, Mutant};

use super::Context;
use crate::command::{Decision, Effect};
use crate::ids::MemberId;
use crate::record::Record;
use crate::sessions::SessionChange;

/// Adds a lease to the response in `decision`, which has accepted a join or a heartbeat.
pub(super) fn grant(context: Context<'_>, member: &MemberId, decision: &mut Decision) {
    let (Some(group), now) = (&decision.group, context.now.monotonic) else {
        return;
    };
    let session = context.sessions.get(group, member);
    let mut revoke_by = session.and_then(|session| session.revoke_by);
    for change in &decision.sessions {
        if let SessionChange::RevokeBy(of, at) = change
            && of == member
        {
            revoke_by = *at;
        }
    }
    let full = context.config.lease_term();
    let term = revoke_by.map_or(full, |at| at.saturating_sub(now).min(full));
    // The member goes by its earlier lease until this response arrives. That ends within a term.
    let earlier = session.and_then(|session| session.lease_end).unwrap_or_default();
    let end = earlier.clamp(now + term, now + full);
    decision
        .sessions
        .push(SessionChange::Lease(member.clone(), Some(end)));

    let interval = context.config.confirmation_interval();
    let mut must_write = context.last_write.is_none_or(|at| at + interval <= now);
    for effect in &mut decision.effects {
        must_write |= matches!(effect, Effect::Joined { .. });
        if let Effect::Joined { lease, .. } | Effect::HeartbeatResponse { lease, .. } = effect {
            *lease = Some(term);
        }
    }
    if must_write && decision.records.is_empty() && !mutant::is_on(Mutant::RenewUnconfirmed) {
        let unchanged = context.state.group(group).map(|known| Record::Group {
            group: group.clone(),
            value: Some(known.value()),
        });
        decision.records.extend(unchanged);
    }
}
