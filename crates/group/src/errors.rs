//! Error messages. Each states what happened, which group or member is affected, and what the user
//! should do.

use tidelog_types::{ErrorCode, GroupId, Refusal, TopicIdPartition, TopicName, plural};

use crate::ids::{InstanceId, MemberEpoch, MemberId};

pub(crate) fn unknown_member(group: &GroupId, member: &MemberId) -> Refusal {
    let message = format!("group {group} has no member {member}: it left, or its session timed out");
    Refusal::new(ErrorCode::UnknownMemberId, message).with_advice("rejoin the group")
}

pub(crate) fn unknown_instance(group: &GroupId, instance: &InstanceId) -> Refusal {
    let message = format!("group {group} has no member with instance id {instance}");
    Refusal::new(ErrorCode::UnknownMemberId, message)
}

pub(crate) fn rebalancing(group: &GroupId) -> Refusal {
    let message = format!("group {group} is rebalancing");
    Refusal::new(ErrorCode::RebalanceInProgress, message)
        .with_advice("rejoin the group to get a new assignment")
}

pub(crate) fn classic_members(group: &GroupId) -> Refusal {
    let message = format!(
        "cannot join group {group}: its members use Kafka's classic protocol, and this consumer does not"
    );
    Refusal::new(ErrorCode::GroupIdNotFound, message).with_advice("stop them first, or use another group")
}

pub(crate) fn fenced_epoch(member: &MemberId, sent: MemberEpoch, held: MemberEpoch) -> Refusal {
    let message = format!("member {member} sent epoch {sent}, but its current epoch is {held}");
    Refusal::new(ErrorCode::FencedMemberEpoch, message)
        .with_advice("release all partitions and rejoin the group")
}

pub(crate) fn stale_epoch(member: &MemberId, sent: MemberEpoch, held: MemberEpoch) -> Refusal {
    let message = format!("member {member} sent stale epoch {sent}");
    Refusal::new(ErrorCode::StaleMemberEpoch, message).with_advice(format!(
        "retry with epoch {held} for the partitions that the member still owns"
    ))
}

pub(crate) fn replaced_stream(member: &MemberId) -> Refusal {
    let message = format!("this heartbeat stream was closed because member {member} opened a newer stream");
    Refusal::new(ErrorCode::FencedMemberEpoch, message)
}

/// Returns an error whose code makes the client send a full heartbeat next.
pub(crate) fn unknown_stream(member: &MemberId) -> Refusal {
    let message = format!("the group coordinator has no session for member {member}");
    Refusal::new(ErrorCode::CoordinatorNotAvailable, message)
        .with_advice("the client must resend its heartbeat with all fields, including its subscription")
}

pub(crate) fn not_owner(member: &MemberId, owner: &MemberId) -> Refusal {
    let message =
        format!("member {member} cannot commit this partition, which is now assigned to member {owner}");
    Refusal::new(ErrorCode::FencedMemberEpoch, message).with_advice("discard the offset")
}

pub(crate) fn unowned_partition(member: &MemberId) -> Refusal {
    let message = format!("this partition is not assigned to member {member}");
    Refusal::new(ErrorCode::FencedMemberEpoch, message)
        .with_advice("discard the offset, or commit it again with the topic id")
}

pub(crate) fn unreleased_instance(instance: &InstanceId, holder: &MemberId) -> Refusal {
    let message = format!("instance id {instance} is in use by member {holder}");
    Refusal::new(ErrorCode::UnreleasedInstanceId, message).with_advice("stop that member first")
}

pub(crate) fn fenced_instance(instance: &InstanceId) -> Refusal {
    let message = format!("another member took over instance id {instance}");
    Refusal::new(ErrorCode::FencedInstanceId, message)
        .with_advice("stop this consumer, or use a different instance id")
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
    let message = format!("group {group} has reached its limit of {}", plural(max, "member"));
    Refusal::new(ErrorCode::GroupMaxSizeReached, message).with_advice("use fewer members, or another group")
}

pub(crate) fn coordinator_full(max: usize) -> Refusal {
    let message = format!(
        "this group coordinator has reached its limit of {}",
        plural(max, "group")
    );
    Refusal::new(ErrorCode::GroupMaxSizeReached, message).with_advice("delete unused groups")
}

pub(crate) fn group_not_found(group: &GroupId) -> Refusal {
    Refusal::new(
        ErrorCode::GroupIdNotFound,
        format!("group {group} does not exist"),
    )
}

pub(crate) fn non_empty_group(group: &GroupId, member_count: usize) -> Refusal {
    let message = format!("group {group} has {}", plural(member_count, "active member"));
    Refusal::new(ErrorCode::NonEmptyGroup, message)
        .with_advice("stop its consumers first, or wait until their sessions expire")
}

pub(crate) fn subscribed(group: &GroupId, topic: &TopicName) -> Refusal {
    let message = format!("members of group {group} are subscribed to {topic}");
    Refusal::new(ErrorCode::GroupSubscribedToTopic, message)
        .with_advice("stop them first, or wait until their sessions expire")
}

pub(crate) fn members_present(group: &GroupId, member_count: usize) -> Refusal {
    let message = format!(
        "group {group} has {}, so only members may commit",
        plural(member_count, "active member")
    );
    Refusal::new(ErrorCode::UnknownMemberId, message)
        .with_advice("stop the group's consumers before you set offsets manually")
}

pub(crate) fn in_transaction(group: &GroupId) -> Refusal {
    let message = format!("group {group} has offsets in an open transaction");
    Refusal::new(ErrorCode::NonEmptyGroup, message).with_advice("wait until it has ended")
}

pub(crate) fn transaction_over() -> Refusal {
    let message = "the transaction has already ended, so its offsets were refused";
    Refusal::new(ErrorCode::TransactionAbortable, message).with_advice("abort it, and begin another")
}

pub(crate) fn reloaded() -> Refusal {
    let message = "the group coordinator has reloaded its state during the request";
    Refusal::new(ErrorCode::CoordinatorLoadInProgress, message).with_advice("retry")
}

pub(crate) fn invalid_request(message: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, message)
}

pub(crate) fn replaced_topic(topic: &TopicName) -> Refusal {
    let message = format!("topic {topic} was deleted and created again after these records were read");
    Refusal::new(ErrorCode::IllegalGeneration, message).with_advice("abort the transaction")
}

#[cfg(test)]
mod tests {
    use tidelog_types::advice::HasAdvice;

    use super::*;

    #[test]
    fn unknown_member_error_names_whole_group_without_advice() {
        let refusal = unknown_member(&"a; b".parse().unwrap(), &"m".parse().unwrap());
        assert_eq!(
            refusal.explanation().fact(),
            "group a; b has no member m: it left, or its session timed out"
        );
    }
}
