//! Proposes a caller's change of the metadata.

use std::time::Duration;

use tidelog_cluster::Outcome;
use tidelog_cluster::command::AlterQueue;
use tidelog_cluster::proposal::{self, Proposal};
use tidelog_fair::Party;
use tidelog_metadata::{Authorize, Metadata, ProposeError};
use tidelog_types::advice::Explanation;
use tidelog_types::{ErrorCode, QueueId, Refusal};

use super::{Caller, audit};

/// Maximum time that a metadata change may take to commit.
pub const MAX_CHANGE_WAIT: Duration = Duration::from_secs(10);
/// Maximum wait for all live brokers to apply a committed change.
pub(super) const MAX_SPREAD_WAIT: Duration = Duration::from_secs(2);

/// Proposes a caller's change. `authorize` repeats the checks of its rights, because they may
/// have passed on old metadata.
pub(super) async fn change<A>(
    metadata: &Metadata,
    caller: &Caller,
    authorize: impl Fn() -> Result<(), Refusal> + Sync,
    proposal: Proposal<A>,
    within: Duration,
) -> Result<Outcome<A>, Refusal> {
    let again: Authorize<'_> = &|| caller.check_login().and_then(|()| authorize());
    let (again, within) = (
        caller.is_restricted().then_some(again),
        within.min(MAX_CHANGE_WAIT),
    );
    let (party, line) = (
        caller.party(),
        caller.audit(audit::of_command(&metadata.image(), proposal.command())),
    );
    let changed = metadata.propose_authorized(proposal, &party, again, within);
    audited(line, changed.await)
}

/// Stores a fact that brokers have seen about a queue. A caller repeats this while it is missing.
pub(super) async fn note(metadata: &Metadata, queue: QueueId, name: &str, value: String) {
    let mut command = AlterQueue::of(queue);
    command.extras.set_notes.insert(name.to_owned(), value);
    let proposal = proposal::alter_queue(command);
    let _ = (metadata.propose_authorized(proposal, &Party::Brokers, None, MAX_SPREAD_WAIT)).await;
}

/// Ends the audit line of a proposal.
pub(super) fn audited<A>(
    line: audit::Line,
    outcome: Result<Outcome<A>, ProposeError>,
) -> Result<Outcome<A>, Refusal> {
    let outcome = outcome.map_err(refused_proposal);
    line.end(refusal_in(&outcome));
    outcome
}

pub(super) fn refusal_in<A>(outcome: &Result<Outcome<A>, Refusal>) -> Option<&Refusal> {
    outcome
        .as_ref()
        .map_or_else(Some, |outcome| outcome.result.as_ref().err())
}

/// Converts a failed metadata proposal to a refusal: NOT_CONTROLLER if nothing changed,
/// REQUEST_TIMED_OUT if the outcome is unknown.
pub(super) fn refused_proposal(error: ProposeError) -> Refusal {
    let code = match error {
        ProposeError::NoLeader(_) => ErrorCode::NotController,
        ProposeError::Indeterminate(_) | ProposeError::Stopped(_) => ErrorCode::RequestTimedOut,
    };
    Refusal {
        is_outcome_unknown: matches!(error, ProposeError::Indeterminate(_)),
        ..Refusal::explained(code, Explanation::of(&error))
    }
}
