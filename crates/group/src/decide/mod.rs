//! Decision logic, with one file per kind of command. Each handler reads the state and proposes a
//! [`Decision`]. No handler modifies the state.

mod admin;
mod classic;
mod commit;
mod draft;
mod expiry;
mod join;
mod lease;
mod observe;
mod poll;
mod stream;
mod transaction;
mod upkeep;
mod uses;

pub(crate) use commit::{check_committer, effective_epoch};
pub(crate) use expiry::{expired_since, is_crowded};

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_coordinator::Now;
use tidelog_types::{GroupId, ProducerId, TransactionNumber};

use crate::classic::ClassicGroups;
use crate::command::{Command, Decision};
use crate::config::GroupConfig;
use crate::positions::Positions;
use crate::sessions::Sessions;
use crate::state::State;
use crate::topics::Topics;

/// The number of each producer's last marker, and the time at which it came. It is not stored.
pub(crate) type Markers = BTreeMap<ProducerId, (TransactionNumber, Duration)>;

/// The read-only inputs of a decision.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) config: &'a GroupConfig,
    pub(crate) topics: &'a Topics,
    pub(crate) state: &'a State,
    pub(crate) sessions: &'a Sessions,
    pub(crate) classic: &'a ClassicGroups,
    pub(crate) markers: &'a Markers,
    pub(crate) run: u64,
    /// The time of the last decision that had records.
    pub(crate) last_write: Option<Duration>,
    pub(crate) now: Now,
}

impl<'a> Context<'a> {
    pub(crate) fn positions(self, group: &'a GroupId) -> Positions<'a> {
        Positions::new(self.state, self.topics, group, self.now.wall_ms)
    }
}

/// Decides one command.
pub(crate) fn decide(context: Context<'_>, command: &Command) -> Decision {
    match command {
        Command::By { command, .. } => decide(context, command),
        Command::Join { stream, join } => join::decide(context, *stream, join),
        Command::Heartbeat { stream, epoch } => stream::heartbeat(context, *stream, *epoch),
        Command::Revoked {
            stream,
            version,
            owned,
        } => stream::revoked(context, *stream, *version, owned),
        Command::Subscribe { stream, subscription } => stream::subscribe(context, *stream, subscription),
        Command::Leave {
            stream,
            keep_instance,
        } => stream::leave(context, *stream, *keep_instance),
        Command::Disconnected { stream } => stream::disconnected(context, *stream),
        Command::Broken { stream } => stream::broken(context, *stream),
        Command::Renew { group, member } => stream::renew(context, group, member),
        Command::PollJoin {
            request,
            stream,
            join,
        } => poll::join(context, *request, *stream, join),
        Command::Poll {
            request,
            stream,
            poll,
        } => poll::heartbeat(context, *request, *stream, poll),
        Command::Remove {
            request,
            group,
            member,
            stream,
            keep_instance,
        } => poll::remove(context, *request, (group, member), *stream, *keep_instance),
        Command::Classic { request, group, body } => classic::decide(context, *request, group, body),
        Command::ClassicDue { group } => classic::due::decide(context, group),
        Command::Commit {
            request,
            group,
            member,
            instance_id,
            offsets,
        } => {
            let member = (member.as_ref(), instance_id.as_ref());
            commit::decide(context, *request, group, member, (offsets, None))
        }
        Command::Reset {
            request,
            group,
            offsets,
        } => commit::reset(context, *request, group, offsets),
        Command::Observe {
            request,
            group,
            observations,
        } => observe::decide(context, *request, group, observations),
        Command::CommitPending {
            request,
            group,
            member,
            instance_id,
            offsets,
            permit,
        } => {
            let member = (member.as_ref(), instance_id.as_ref());
            commit::decide(context, *request, group, member, (offsets, Some(*permit)))
        }
        Command::EndTransaction { request, marker } => transaction::end(context, *request, *marker),
        Command::DeleteOffsets {
            request,
            group,
            partitions,
        } => admin::delete_offsets(context, *request, group, partitions),
        Command::Delete { request, group } => admin::delete(context, *request, group),
        Command::Expire { group, members } => upkeep::expire_members(context, group, members),
        Command::Assign { group } => upkeep::assign(context, group),
        Command::TopicsChanged { group } => upkeep::topics_changed(context, group),
        Command::TopicsUsed { group } => uses::renew(context, group),
        Command::TopicRestored { group } => classic::rebalance(context, group),
        Command::ExpireOffsets { group } => expiry::decide(context, group),
    }
}
