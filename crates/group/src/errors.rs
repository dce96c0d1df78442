//! Error messages. Each states what happened, which group or member is affected, and what the user
//! should do.

use tidelog_types::{ErrorCode, GroupId, Refusal, TopicIdPartition, TopicName, plural};

use crate::ids::{InstanceId, MemberEpoch, MemberId};

pub(crate) fn unknown_member(group: &GroupId, member: &MemberId) -> Refusal {
    let message =
        format!("group {group} has no member {member}: it left, or its session timed out; rejoin the group");
    Refusal::new(ErrorCode::UnknownMemberId, message)
}

pub(crate) fn unknown_instance(group: &GroupId, instance: &InstanceId) -> Refusal {
    let message = format!("group {group} has no member with instance id {instance}");
    Refusal::new(ErrorCode::UnknownMemberId, message)
}

pub(crate) fn rebalancing(group: &GroupId) -> Refusal {
    let message = format!("group {group} is rebalancing; rejoin the group to get a new assignment");
    Refusal::new(ErrorCode::RebalanceInProgress, message)
}

pub(crate) fn classic_members(group: &GroupId) -> Refusal {
    let message = format!(
        "cannot join group {group}: its members use Kafka's classic protocol, and this consumer does not; \
         stop them first, or use another group"
    );
    Refusal::new(ErrorCode::GroupIdNotFound, message)
}

pub(crate) fn fenced_epoch(member: &MemberId, sent: MemberEpoch, held: MemberEpoch) -> Refusal {
    let message = format!(
        "member {member} sent epoch {sent}, but its current epoch is {held}; release all partitions and \
         rejoin the group"
    );
    Refusal::new(ErrorCode::FencedMemberEpoch, message)
}

pub(crate) fn stale_epoch(member: &MemberId, sent: MemberEpoch, held: MemberEpoch) -> Refusal {
    let message = format!(
        "member {member} sent stale epoch {sent}; retry with epoch {held} for the partitions that the \
         member still owns"
    );
    Refusal::new(ErrorCode::StaleMemberEpoch, message)
}

pub(crate) fn replaced_stream(member: &MemberId) -> Refusal {
    let message = format!("this heartbeat stream was closed because member {member} opened a newer stream");
    Refusal::new(ErrorCode::FencedMemberEpoch, message)
}

/// Returns an error whose code makes the client send a full heartbeat next.
pub(crate) fn unknown_stream(member: &MemberId) -> Refusal {
    let message = format!(
        "the group coordinator has no session for member {member}; the client must resend its heartbeat \
         with all fields, including its subscription"
    );
    Refusal::new(ErrorCode::CoordinatorNotAvailable, message)
}

pub(crate) fn not_owner(member: &MemberId, owner: &MemberId) -> Refusal {
    let message = format!(
        "member {member} cannot commit this partition, which is now assigned to member {owner}; discard \
         the offset"
    );
    Refusal::new(ErrorCode::FencedMemberEpoch, message)
}

pub(crate) fn unowned_partition(member: &MemberId) -> Refusal {
    let message = format!(
        "this partition is not assigned to member {member}; discard the offset, or commit it again with \
         the topic id"
    );
    Refusal::new(ErrorCode::FencedMemberEpoch, message)
}

pub(crate) fn unreleased_instance(instance: &InstanceId, holder: &MemberId) -> Refusal {
    let message =
        format!("instance id {instance} is in use by connected member {holder}; stop that member first");
    Refusal::new(ErrorCode::UnreleasedInstanceId, message)
}

pub(crate) fn fenced_instance(instance: &InstanceId) -> Refusal {
    let message = format!(
        "another member took over instance id {instance}; stop this consumer, or use a different instance \
         id"
    );
    Refusal::new(ErrorCode::FencedInstanceId, message)
}

pub(crate) fn deleted_topic(partition: &TopicIdPartition) -> Refusal {
    let message = format!(
        "the topic with id {} was deleted, so the committed offset of its partition {} is unavailable \
         unless the topic is restored",
        partition.topic_id, partition.partition
    );
    Refusal::new(ErrorCode::UnknownTopicId, message)
}

pub(crate) fn group_full(group: &GroupId, max: usize) -> Refusal {
    let message = format!(
        "group {group} has reached its limit of {}; use fewer members, or another group",
        plural(max, "member")
    );
    Refusal::new(ErrorCode::GroupMaxSizeReached, message)
}

pub(crate) fn coordinator_full(max: usize) -> Refusal {
    let message = format!(
        "this group coordinator has reached its limit of {}; delete unused groups",
        plural(max, "group")
    );
    Refusal::new(ErrorCode::GroupMaxSizeReached, message)
}

pub(crate) fn group_not_found(group: &GroupId) -> Refusal {
    Refusal::new(
        ErrorCode::GroupIdNotFound,
        format!("group {group} does not exist"),
    )
}

pub(crate) fn non_empty_group(group: &GroupId, member_count: usize) -> Refusal {
    let message = format!(
        "group {group} has {}; stop its consumers first, or wait until their sessions expire",
        plural(member_count, "active member")
    );
    Refusal::new(ErrorCode::NonEmptyGroup, message)
}

pub(crate) fn subscribed(group: &GroupId, topic: &TopicName) -> Refusal {
    let message = format!(
        "members of group {group} are subscribed to {topic}; stop them first, or wait until their sessions \
         expire"
    );
    Refusal::new(ErrorCode::GroupSubscribedToTopic, message)
}

pub(crate) fn members_present(group: &GroupId, member_count: usize) -> Refusal {
    let message = format!(
        "group {group} has {}, so only members may commit; stop the group's consumers before you set \
         offsets manually",
        plural(member_count, "active member")
    );
    Refusal::new(ErrorCode::UnknownMemberId, message)
}

pub(crate) fn in_transaction(group: &GroupId) -> Refusal {
    let message = format!("group {group} has offsets in an open transaction; wait until it has ended");
    Refusal::new(ErrorCode::NonEmptyGroup, message)
}

pub(crate) fn transaction_over() -> Refusal {
    let message =
        "the transaction has already ended, so its offsets were refused; abort it, and begin another";
    Refusal::new(ErrorCode::TransactionAbortable, message)
}

pub(crate) fn reloaded() -> Refusal {
    let message = "the group coordinator has reloaded its state during the request; retry";
    Refusal::new(ErrorCode::CoordinatorLoadInProgress, message)
}

pub(crate) fn invalid_request(message: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, message)
}
