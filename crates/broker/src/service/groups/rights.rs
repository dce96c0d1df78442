//! Removes the topics that a caller has no right to from group requests and responses.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_group::{CommitFailure, GroupDescription, MemberValue, Topics};
use tidelog_types::{PartitionIndex, Refusal, TopicIdPartition, TopicName};

use crate::service::access::Operation;
use crate::service::{Caller, TopicRef};

/// Removes the entries of topics that the caller may not read, and returns them as failures.
pub(super) fn take_unreadable<T>(
    caller: &Caller,
    entries: &mut Vec<T>,
    place: impl Fn(&T) -> (&TopicName, PartitionIndex),
) -> Vec<CommitFailure> {
    let mut failures = Vec::new();
    entries.retain(|entry| {
        let (topic, partition) = place(entry);
        let refused = caller.authorize_offsets(Operation::Read, topic).err();
        let is_readable = refused.is_none();
        failures.extend(refused.map(|error| CommitFailure {
            topic: topic.clone(),
            partition,
            error,
        }));
        is_readable
    });
    failures
}

/// Returns the topics that a request names and the caller may not describe.
pub(super) fn undescribable<'a>(
    caller: &Caller,
    topics: impl Iterator<Item = &'a TopicRef>,
) -> Vec<(TopicName, Refusal)> {
    let refused = topics.filter_map(|topic| {
        let TopicRef::Named { name, .. } = topic else {
            return None;
        };
        let name = name.parse().ok()?;
        let refusal = caller.authorize_offsets(Operation::Describe, &name).err()?;
        Some((name, refusal))
    });
    refused.collect()
}

/// Returns the partitions of those topics that the caller may describe.
pub fn known_partitions(
    caller: &Caller,
    topics: &Topics,
    partitions: &BTreeSet<TopicIdPartition>,
) -> BTreeSet<TopicIdPartition> {
    let is_known = |partition: &&TopicIdPartition| {
        let name = topics.name(partition.topic_id);
        name.is_none_or(|name| caller.may_know(name))
    };
    partitions.iter().filter(is_known).copied().collect()
}

/// Removes the topics that the caller may not describe from a group's description.
pub(super) fn hide_topics(caller: &Caller, topics: &Topics, group: &mut GroupDescription) {
    if !caller.is_restricted() {
        return;
    }
    group
        .offsets
        .retain(|found| caller.may_know(&found.partition.topic));
    group.uncommitted = known_partitions(caller, topics, &group.uncommitted);
    for member in &mut group.members {
        member.owned = Arc::new(known_partitions(caller, topics, &member.owned));
        member.target = Arc::new(known_partitions(caller, topics, &member.target));
        let subscription = &member.value.subscription;
        member.value = Arc::new(MemberValue {
            subscription: subscription.with_topics_where(|topic| caller.may_know(topic)),
            ..MemberValue::clone(&member.value)
        });
    }
}
