//! Error messages. Each states what happened, which group or member is affected, and what the user
//! should do.

use tidelog_types::{ErrorCode, GroupId, Refusal, TopicIdPartition, TopicName};

use crate::ids::{InstanceId, MemberEpoch, MemberId};

pub(crate) fn unknown_member(group: &GroupId, member: &MemberId) -> Refusal {
    let message =
        format!("group {group} has no member {member}: it left or was removed for silence; join again");
    Refusal::new(ErrorCode::UnknownMemberId, message)
}

pub(crate) fn unknown_instance(group: &GroupId, instance: &InstanceId) -> Refusal {
    let message = format!("group {group} has no member of instance id {instance}");
    Refusal::new(ErrorCode::UnknownMemberId, message)
}

pub(crate) fn rebalancing(group: &GroupId) -> Refusal {
    let message = format!("members of group {group} came or went: join again, to be assigned anew");
    Refusal::new(ErrorCode::RebalanceInProgress, message)
}

pub(crate) fn classic_members(group: &GroupId) -> Refusal {
    let message = format!(
        "group {group} has members of Kafka's classic protocol: stop them first, or use another group"
    );
    Refusal::new(ErrorCode::GroupIdNotFound, message)
}

pub(crate) fn fenced_epoch(member: &MemberId, sent: MemberEpoch, held: MemberEpoch) -> Refusal {
    let message = format!(
        "member {member} came with epoch {sent} and is at epoch {held}: give up every partition and join again"
    );
    Refusal::new(ErrorCode::FencedMemberEpoch, message)
}

pub(crate) fn stale_epoch(member: &MemberId, sent: MemberEpoch, held: MemberEpoch) -> Refusal {
    let message = format!(
        "member {member} came with epoch {sent} and is at epoch {held}: ask again with the new one, for what it still owns"
    );
    Refusal::new(ErrorCode::StaleMemberEpoch, message)
}

pub(crate) fn replaced_stream(member: &MemberId) -> Refusal {
    let message = format!("a newer stream took over member {member}: this one is at its end");
    Refusal::new(ErrorCode::FencedMemberEpoch, message)
}

/// Returns an error whose code makes the client send a full heartbeat next.
pub(crate) fn unknown_stream(member: &MemberId) -> Refusal {
    let message = format!("the coordinator has no session state of member {member}: send a full heartbeat");
    Refusal::new(ErrorCode::CoordinatorNotAvailable, message)
}

pub(crate) fn not_owner(member: &MemberId, owner: &MemberId) -> Refusal {
    let message =
        format!("member {member} may not commit this partition: member {owner} owns it now; forget it");
    Refusal::new(ErrorCode::FencedMemberEpoch, message)
}

pub(crate) fn unowned_partition(member: &MemberId) -> Refusal {
    let message = format!(
        "member {member} may not commit this partition without the topic's id: nobody owns it; forget it, or name the id"
    );
    Refusal::new(ErrorCode::FencedMemberEpoch, message)
}

pub(crate) fn unreleased_instance(instance: &InstanceId, holder: &MemberId) -> Refusal {
    let message =
        format!("instance id {instance} is held by member {holder}, which is connected: stop that one first");
    Refusal::new(ErrorCode::UnreleasedInstanceId, message)
}

pub(crate) fn fenced_instance(instance: &InstanceId) -> Refusal {
    let message = format!("another member took over instance id {instance}: stop, or use another one");
    Refusal::new(ErrorCode::FencedInstanceId, message)
}

pub(crate) fn deleted_topic(partition: &TopicIdPartition) -> Refusal {
    let message = format!("the topic of partition {partition} was deleted; ask again once it is restored");
    Refusal::new(ErrorCode::UnknownTopicId, message)
}

pub(crate) fn group_full(group: &GroupId, max: usize) -> Refusal {
    let message = format!("group {group} has {max} members, which is the most: use fewer, or another group");
    Refusal::new(ErrorCode::GroupMaxSizeReached, message)
}

pub(crate) fn coordinator_full(max: usize) -> Refusal {
    let message =
        format!("this coordinator has {max} groups, which is the most: delete groups that are done");
    Refusal::new(ErrorCode::GroupMaxSizeReached, message)
}

pub(crate) fn group_not_found(group: &GroupId) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, format!("there is no group {group}"))
}

pub(crate) fn non_empty_group(group: &GroupId, member_count: usize) -> Refusal {
    let message = format!(
        "group {group} has {member_count} members: stop them first, or wait until their sessions end"
    );
    Refusal::new(ErrorCode::NonEmptyGroup, message)
}

pub(crate) fn subscribed(group: &GroupId, topic: &TopicName) -> Refusal {
    let message =
        format!("members of group {group} read {topic}: stop them first, or wait until their sessions end");
    Refusal::new(ErrorCode::GroupSubscribedToTopic, message)
}

pub(crate) fn members_present(group: &GroupId, member_count: usize) -> Refusal {
    let message = format!(
        "group {group} has {member_count} members: only they may commit; stop them first to set offsets by hand"
    );
    Refusal::new(ErrorCode::UnknownMemberId, message)
}

pub(crate) fn invalid_request(message: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, message)
}
