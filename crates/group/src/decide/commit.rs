//! Committing offsets, fenced by member epoch (G13).

use std::collections::BTreeMap;

use tidelog_types::limits::{MAX_COMMIT_METADATA_BYTES, MAX_OFFSET_METADATA_BYTES};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ErrorCode, GroupId, Offset, Refusal, SkipReason, TopicIdPartition};

use super::uses::Uses;
use super::{Context, classic, transaction};
use crate::classic::ClassicGroups;
use crate::command::{CommitFailure, Decision, Effect, OffsetPermit, OffsetToCommit, Reply};
use crate::errors;
use crate::ids::{InstanceId, MemberEpoch, MemberId, RequestId};
use crate::limits::{MAX_OFFSETS_PER_COMMIT, max_groups};
use crate::record::{CommittedOffset, GroupValue, Record};
use crate::sessions::Sessions;
use crate::state::{Group, State};

pub(super) fn decide(
    context: Context<'_>,
    request: RequestId,
    group: &GroupId,
    (member, instance): (Option<&(MemberId, MemberEpoch)>, Option<&InstanceId>),
    (offsets, permit): (&[OffsetToCommit], Option<OffsetPermit>),
) -> Decision {
    let partitions = || {
        let resolve = |offset: &OffsetToCommit| {
            context
                .topics
                .resolve(&offset.topic, offset.topic_id, offset.partition)
        };
        // Skip partitions that do not exist. Each of them gets its own error below.
        offsets.iter().flat_map(resolve).collect()
    };
    let member =
        member.map(|member| effective_epoch(context.state, context.sessions, group, member, partitions));
    let member = member.as_ref();
    let may_commit = || match check_committer(context.state, context.classic, group, member, instance) {
        // As in Kafka: older transactional producers name no member, and the Java producer takes a
        // rebalance for a final error.
        Err(error)
            if permit.is_some() && (member.is_none() || error.code == ErrorCode::RebalanceInProgress) =>
        {
            Ok(())
        }
        checked => checked,
    };
    let checked = check_sizes(offsets)
        .and_then(|()| permit.map_or(Ok(()), |permit| transaction::check_permit(context, permit)))
        .and_then(|()| check_copies(context, group, offsets))
        .and_then(|()| may_commit())
        .and_then(|()| check_group_count(context, group, offsets))
        .and_then(|()| {
            // The transaction must abort, because its output would come again.
            let stale = permit.and_then(|_| offsets.iter().find(|one| is_stale(context, group, one)));
            stale.map_or(Ok(()), |stale| Err(errors::replaced_topic(&stale.topic)))
        });
    if let Err(error) = checked {
        return reply(request, Vec::new(), Err(error));
    }
    // In a classic group only the members know who owns which partition.
    let classic = context.classic.with_members(group);
    let owning = member.filter(|_| classic.is_none());
    let mut records = Vec::new();
    let mut failures = Vec::new();
    let owner = |partition| {
        context
            .state
            .group(group)
            .and_then(|group: &Group| group.owner(partition))
    };
    // A stale offset is acknowledged. Kafka's clients take any refusal for a reason to retry it, or
    // to give up the partitions of all topics.
    for wanted in offsets.iter().filter(|one| !is_stale(context, group, one)) {
        match check_offset(context, wanted, owning.map(|(member, _)| member), &owner) {
            Ok(partition) => {
                let value = wanted.offset.map(|offset| CommittedOffset {
                    offset,
                    is_beginning: wanted.is_beginning,
                    is_copy: wanted.is_copy,
                    leader_epoch: wanted.leader_epoch,
                    metadata: wanted.metadata.clone(),
                    committed_ms: context.now.wall_ms,
                    is_observed: false,
                    moved_ms: unchanged_since(context, (group, partition), offset),
                });
                transaction::commit(context.state, (group, partition), (value, permit), &mut records);
            }
            Err(error) => failures.push(CommitFailure {
                topic: wanted.topic.clone(),
                partition: wanted.partition,
                error,
            }),
        }
    }
    if !records.is_empty() && context.state.group(group).is_none() {
        // A group that is used only for commits counts as empty since its first commit.
        let value = GroupValue {
            epoch: crate::GroupEpoch(0),
            assignor: crate::AssignorName::default(),
            empty_since_ms: Some(context.now.wall_ms),
            is_assignment_due: false,
            created_ms: context.now.wall_ms,
        };
        records.insert(
            0,
            Record::Group {
                group: group.clone(),
                value: Some(value),
            },
        );
    }
    let renewed = member
        .zip(classic)
        .map(|((member, _), known)| known.with_renewed_session(member, context.now.monotonic));
    Decision {
        group: renewed.is_some().then(|| group.clone()),
        classic: renewed,
        ..reply(request, records, Ok(failures))
    }
}

/// Refuses a mirror's offsets for a group that a member or another commit has taken over.
fn check_copies(context: Context<'_>, group: &GroupId, offsets: &[OffsetToCommit]) -> Result<(), Refusal> {
    let Context { topics, state, .. } = context;
    if !offsets.iter().any(|one| one.is_copy) {
        return Ok(());
    }
    if !topics.has_positions {
        let text = "copying a group's offsets needs feature level 7";
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, text).with_advice("finish the upgrade"));
    }
    let had_members = state.group(group).is_some_and(|known| known.value().epoch.0 > 0);
    if had_members
        || state.pending().has_group(group)
        || state.offsets(group).any(|(_, offset)| !offset.is_copy)
    {
        let text = format!("group {group} is in use at this cluster, so no offsets are copied to it");
        return Err(Refusal::new(ErrorCode::PolicyViolation, text)
            .with_advice("delete it, if it should follow the source again"));
    }
    Ok(())
}

/// Commits a tool's offsets, and counts the records that they pass.
pub(super) fn reset(
    context: Context<'_>,
    request: RequestId,
    group: &GroupId,
    offsets: &[OffsetToCommit],
) -> Decision {
    let mut decision = decide(context, request, group, (None, None), (offsets, None));
    let positions = context.positions(group);
    let mut uses = Uses::new(context, &positions);
    // A commit may repeat a partition, and its last offset counts.
    let set = decision.records.iter().filter_map(|record| match record {
        Record::Offset { partition, value, .. } => Some((*partition, value.as_ref()?.offset)),
        _ => None,
    });
    for (partition, to) in set.collect::<BTreeMap<_, _>>() {
        let from = positions
            .of(partition)
            .offset()
            .filter(|from| *from < to && !mutant::is_on(Mutant::ForgetReset));
        let name = context.topics.name(partition.topic_id);
        if let Some((from, name)) = from.zip(name).filter(|_| context.topics.has_positions) {
            uses.skip(name, SkipReason::Reset, to.distance_from(from));
        }
    }
    decision.records.extend(uses.into_records());
    decision
}

/// True if an offset without a topic id comes from an earlier topic of its name.
fn is_stale(context: Context<'_>, group: &GroupId, wanted: &OffsetToCommit) -> bool {
    let Context { topics, state, .. } = context;
    let Some(topic_id) = topics.get(&wanted.topic).map(|topic| topic.id) else {
        return false;
    };
    let classic = context.classic.with_members(group);
    let classic = classic.filter(|_| !mutant::is_on(Mutant::TakeStaleCommit));
    let assigned = classic.and_then(|classic| classic.topic_ids.get(&wanted.topic));
    // Some clients send the epoch 0 for none, so an old epoch counts only just after the change.
    let has_old_epoch = || {
        let first = topics.first_epochs.get(&topic_id).copied();
        let partition = wanted.partition;
        wanted
            .leader_epoch
            .zip(first)
            .is_some_and(|(epoch, first)| epoch < first && !mutant::is_on(Mutant::TakeCommitOfOldEpoch))
            && topics.is_young(TopicIdPartition { topic_id, partition }, context.now.wall_ms)
            && state
                .topic_use(group, &wanted.topic)
                .is_some_and(|used| used.topic_id != topic_id)
    };
    wanted.topic_id.is_none() && (assigned.is_some_and(|id| *id != Some(topic_id)) || has_old_epoch())
}

/// Returns the time of the first commit of this offset, if it is stored already.
fn unchanged_since(
    context: Context<'_>,
    (group, partition): (&GroupId, TopicIdPartition),
    offset: Offset,
) -> Option<i64> {
    let old = context.state.offset(group, partition);
    let old = old.filter(|old| old.offset == offset && context.topics.has_positions)?;
    Some(old.moved_ms())
}

/// Returns the member id and the epoch to use when validating the member's request for
/// `partitions`. Normally this is the epoch in the request. If a polling member could not have
/// known its current epoch yet, the current epoch is used instead.
pub(crate) fn effective_epoch(
    state: &State,
    sessions: &Sessions,
    group: &GroupId,
    (member, epoch): &(MemberId, MemberEpoch),
    partitions: impl FnOnce() -> Vec<TopicIdPartition>,
) -> (MemberId, MemberEpoch) {
    let current = state
        .group(group)
        .map_or(MemberEpoch::NONE, |group| group.member_epoch(member));
    let poll = sessions
        .get(group, member)
        .and_then(|session| session.poll.as_ref());
    let is_excused = *epoch < current && poll.is_some_and(|poll| poll.accepts(*epoch, &partitions()));
    (member.clone(), if is_excused { current } else { *epoch })
}

/// Checks that the caller may commit for the group. A member may commit with its current epoch. A
/// non-member may commit only while the group has no members.
pub(crate) fn check_committer(
    state: &State,
    classic: &ClassicGroups,
    group: &GroupId,
    member: Option<&(MemberId, MemberEpoch)>,
    instance: Option<&InstanceId>,
) -> Result<(), Refusal> {
    let known = state.group(group);
    let known_classic = classic.with_members(group);
    if let (Some(known), Some((member, epoch))) = (known_classic, member) {
        return classic::member::check_committer(group, known, (member, epoch.0), instance);
    }
    let Some((member, epoch)) = member else {
        let joining = known_classic.map_or(0, |known| known.member_count());
        let member_count = known.map_or(0, Group::member_count).max(joining);
        return if member_count == 0 {
            Ok(())
        } else {
            Err(errors::members_present(group, member_count))
        };
    };
    let known = known
        .filter(|known| known.member(member).is_some())
        .ok_or_else(|| errors::unknown_member(group, member))?;
    let held = known.member_epoch(member);
    match epoch.cmp(&held) {
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Less if mutant::is_on(Mutant::AcceptOldMemberEpoch) => Ok(()),
        std::cmp::Ordering::Less => Err(errors::stale_epoch(member, *epoch, held)),
        std::cmp::Ordering::Greater => Err(errors::fenced_epoch(member, *epoch, held)),
    }
}

fn check_sizes(offsets: &[OffsetToCommit]) -> Result<(), Refusal> {
    if offsets.len() > MAX_OFFSETS_PER_COMMIT {
        let message = format!(
            "the commit has {} partitions, but at most {MAX_OFFSETS_PER_COMMIT} are allowed",
            offsets.len()
        );
        return Err(errors::invalid_request(message).with_advice("split it"));
    }
    let metadata: usize = offsets.iter().map(|offset| offset.metadata.len()).sum();
    if metadata > MAX_COMMIT_METADATA_BYTES && offsets.len() > 1 {
        let message = format!(
            "the commit has {metadata} bytes of metadata, but at most {MAX_COMMIT_METADATA_BYTES} are \
             allowed"
        );
        return Err(errors::invalid_request(message).with_advice("split it"));
    }
    Ok(())
}

fn check_group_count(
    context: Context<'_>,
    group: &GroupId,
    offsets: &[OffsetToCommit],
) -> Result<(), Refusal> {
    let is_new = !offsets.is_empty() && context.state.group(group).is_none();
    let capacity = max_groups(context.topics.has_shares);
    if is_new && context.state.group_count() >= capacity {
        return Err(errors::coordinator_full(capacity));
    }
    Ok(())
}

fn check_offset<'a>(
    context: Context<'_>,
    wanted: &OffsetToCommit,
    member: Option<&MemberId>,
    owner: &dyn Fn(TopicIdPartition) -> Option<&'a MemberId>,
) -> Result<TopicIdPartition, Refusal> {
    let partition = context
        .topics
        .resolve(&wanted.topic, wanted.topic_id, wanted.partition)?;
    if wanted.metadata.len() > MAX_OFFSET_METADATA_BYTES {
        let message = format!(
            "the offset metadata for {}-{} has {} bytes, but at most {MAX_OFFSET_METADATA_BYTES} are \
             allowed",
            wanted.topic,
            wanted.partition,
            wanted.metadata.len()
        );
        return Err(Refusal::new(ErrorCode::OffsetMetadataTooLarge, message));
    }
    if let Some(offset) = wanted.offset.filter(|offset| *offset > Offset::MAX) {
        let message = format!(
            "offset {offset} of {}-{} is too large",
            wanted.topic, wanted.partition
        );
        return Err(errors::invalid_request(message).with_advice("the maximum is 2^63 - 1"));
    }
    match (member, owner(partition)) {
        // Kafka lets a member commit any partition. This coordinator checks the owner, so that a
        // former owner cannot move the new owner's offset back (G12).
        (Some(member), Some(owner)) if owner != member => Err(errors::not_owner(member, owner)),
        // Refuse a commit without a topic id for a partition that has no owner. The topic may have
        // been deleted and recreated since the member read from it.
        (Some(member), None) if wanted.topic_id.is_none() => Err(errors::unowned_partition(member)),
        _ => Ok(partition),
    }
}

pub(super) fn reply(
    request: RequestId,
    records: Vec<Record>,
    result: Result<Vec<CommitFailure>, Refusal>,
) -> Decision {
    let effects = vec![Effect::Reply {
        request,
        reply: Reply::Committed(result),
    }];
    Decision {
        records,
        effects,
        ..Decision::default()
    }
}
