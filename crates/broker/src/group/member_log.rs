//! Logs who joins and leaves groups.

use tidelog_group::{Departure, MembershipChange};

pub(super) fn log(change: &MembershipChange) {
    let MembershipChange {
        group,
        member,
        client_id,
        client_host,
        departure,
    } = change;
    let why = match departure {
        None => return tracing::info!(%group, %member, client_id, client_host, "a member joined a group"),
        Some(Departure::Requested) => {
            return tracing::info!(%group, %member, client_id, client_host, "a member left a group");
        }
        Some(Departure::Silent) => "it lost its connection, or sent no heartbeat within the session timeout",
        Some(Departure::Slow) => "it did not take part in a rebalance within max.poll.interval",
        Some(Departure::Replaced) => "another member has joined with its instance id",
        Some(Departure::Fenced) => "it sent an outdated epoch",
    };
    tracing::info!(%group, %member, client_id, client_host, why, "removed a member from a group");
}
