//! Classic groups: Kafka's protocol from before KIP-848, in which one member assigns the
//! partitions.
//!
//! The coordinator relays the members' metadata without interpreting it, so Connect, Streams and
//! schema registries can use the protocol too. It has three steps:
//!
//! 1. A *rebalance* starts when a member joins, leaves, times out or changes its metadata. Every
//!    member rejoins. The requests are parked until all members have joined or the deadline passes.
//! 2. This completes a *generation*: a number, a protocol that all members support, and a leader.
//!    The leader receives the metadata of all members.
//! 3. The leader sends the assignment. The coordinator persists it and responds to every waiting
//!    member. The group is then stable.
//!
//! A generation number is replicated before any member receives it, and so is the leader's
//! assignment ([`ClassicValue`](crate::ClassicValue)). When the coordinator moves, waiting members
//! get an error and join at the new coordinator. The other members continue in the last generation
//! that has an assignment. No generation number is reused.
//!
//! - `change`: the working copy used by all decisions
//! - [`join`], [`sync`], [`member`]: request handlers
//! - `due`: timeouts

mod change;
pub(super) mod due;
mod join;
pub(super) mod member;
mod sync;

use std::sync::Arc;

use tidelog_types::GroupId;
use tidelog_types::mutant::{self, Mutant};

use self::change::Change;
use super::Context;
use crate::classic::Phase;
use crate::command::{ClassicRequest, Decision, Effect, Reply};
use crate::ids::RequestId;

/// Decides a member's request. A refused request changes nothing.
pub(super) fn decide(
    context: Context<'_>,
    request: RequestId,
    id: &GroupId,
    body: &ClassicRequest,
) -> Decision {
    let mut change = Change::of(context, id);
    let decided = match body {
        ClassicRequest::Join(join) => join::enter(&mut change, request, join),
        ClassicRequest::Sync(sync) => sync::take(&mut change, request, sync),
        ClassicRequest::Heartbeat {
            member,
            generation,
            instance_id,
        } => member::heartbeat(&mut change, request, (member, *generation), instance_id.as_ref()),
        ClassicRequest::Leave(leavers) => {
            member::leave(&mut change, request, leavers);
            Ok(())
        }
    };
    match decided {
        Ok(()) => change.finish(),
        Err(refused) => Decision {
            effects: vec![Effect::Reply {
                request,
                reply: Reply::Classic(Err(refused)),
            }],
            ..Decision::default()
        },
    }
}

/// Makes the members join again. One that got no partitions of a deleted topic may not notice by
/// itself that the topic is back.
pub(super) fn rebalance(context: Context<'_>, id: &GroupId) -> Decision {
    if context.classic.with_members(id).is_none() {
        return Decision::default();
    }
    let mut change = Change::of(context, id);
    change.rebalance();
    change.finish()
}

/// Makes the members join again if an assigned name has passed to another topic, so that they give
/// up their positions in the old one. Returns `None` if there is nothing to do.
pub(super) fn follow_topics(context: Context<'_>, id: &GroupId) -> Option<Decision> {
    let group = context.classic.with_members(id)?;
    if group.phase != Phase::Stable || mutant::is_on(Mutant::KeepGenerationOfOldTopic) {
        return None;
    }
    let mut change = Change::of(context, id);
    if group.replaced_topics(context.topics).next().is_some() {
        change.rebalance();
        return Some(change.finish());
    }
    // The assignment may be older than feature level 7, or than this broker's view of a topic.
    let mut ids = change.assigned_ids();
    ids.extend(group.topic_ids.iter().map(|(name, id)| (name.clone(), *id)));
    (ids != *group.topic_ids).then(|| {
        change.group.topic_ids = Arc::new(ids);
        change.write();
        change.finish()
    })
}
