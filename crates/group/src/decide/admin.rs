//! Admin requests: deleting groups and offsets.

use std::collections::BTreeSet;

use tidelog_types::{GroupId, PartitionIndex, TopicId, TopicName};

use super::uses::tombstones_of_positions;
use super::{Context, commit};
use crate::command::{CommitFailure, Decision, Effect, Reply};
use crate::errors;
use crate::ids::RequestId;
use crate::record::Record;
use crate::state::{Group, State};

pub(super) fn delete(context: Context<'_>, request: RequestId, group: &GroupId) -> Decision {
    let result = match context.state.group(group) {
        None => Err(errors::group_not_found(group)),
        Some(known) => {
            let joining = context
                .classic
                .get(group)
                .map_or(0, |classic| classic.member_count());
            match known.member_count().max(joining) {
                0 if context.state.pending().has_group(group) => Err(errors::in_transaction(group)),
                0 => Ok(()),
                members => Err(errors::non_empty_group(group, members)),
            }
        }
    };
    let records = if result.is_ok() {
        tombstones(context.state, group)
    } else {
        Vec::new()
    };
    let effects = vec![Effect::Reply {
        request,
        reply: Reply::Deleted(result),
    }];
    Decision {
        records,
        effects,
        is_splittable: true,
        ..Decision::default()
    }
}

pub(super) fn delete_offsets(
    context: Context<'_>,
    request: RequestId,
    group: &GroupId,
    partitions: &[(TopicName, PartitionIndex)],
) -> Decision {
    let Some(known) = context.state.group(group) else {
        return commit::reply(request, Vec::new(), Err(errors::group_not_found(group)));
    };
    // Offsets of subscribed topics may not be deleted, because the members would lose their
    // positions.
    let read = read_topics(context, group, known);
    let (mut records, mut failures) = (Vec::new(), Vec::new());
    for (topic, partition) in partitions {
        let found = context.topics.resolve(topic, None, *partition);
        let unread = found.and_then(|found| match &read {
            Some(read) if !read.contains(&found.topic_id) => Ok(found),
            _ => Err(errors::subscribed(group, topic)),
        });
        match unread {
            Ok(found) if context.state.offset(group, found).is_some() => records.push(Record::Offset {
                group: group.clone(),
                partition: found,
                value: None,
            }),
            Ok(_) => {}
            Err(error) => failures.push(CommitFailure {
                topic: topic.clone(),
                partition: *partition,
                error,
            }),
        }
    }
    records.extend(given_up(context, group, partitions, (&records, &failures)));
    Decision {
        is_splittable: true,
        ..commit::reply(request, records, Ok(failures))
    }
}

/// Returns the tombstones of the named topics in which the group has no offset left. Kafka Connect
/// resets a sink in this way, and expects it to begin like a new one.
fn given_up(
    context: Context<'_>,
    group: &GroupId,
    named: &[(TopicName, PartitionIndex)],
    (deletions, failures): (&[Record], &[CommitFailure]),
) -> Vec<Record> {
    let mut left: BTreeSet<_> = context.state.offsets(group).map(|(id, _)| *id).collect();
    for record in deletions {
        if let Record::Offset { partition, .. } = record {
            left.remove(partition);
        }
    }
    let kept: BTreeSet<_> = left
        .iter()
        .filter_map(|id| context.topics.name(id.topic_id))
        .collect();
    let refused: BTreeSet<_> = failures.iter().map(|failure| &failure.topic).collect();
    let names: BTreeSet<_> = named.iter().map(|(name, _)| name).collect();
    let is_given_up = |name: &&TopicName| {
        !kept.contains(name) && !refused.contains(name) && context.state.topic_use(group, name).is_some()
    };
    let tombstone = |topic: &TopicName| Record::Topic {
        group: group.clone(),
        topic: topic.clone(),
        value: None,
    };
    names.into_iter().filter(is_given_up).map(tombstone).collect()
}

/// Returns the topics that the group's members subscribe to. `None` if they cannot be determined.
fn read_topics(context: Context<'_>, id: &GroupId, group: &Group) -> Option<BTreeSet<TopicId>> {
    let members = group.members();
    let read = members.flat_map(|(_, member)| member.subscription.resolve(context.topics));
    let mut read: BTreeSet<_> = read.collect();
    if let Some(classic) = context.classic.with_members(id) {
        let topics = classic.topics()?;
        let known = topics.iter().filter_map(|name| context.topics.get(name));
        read.extend(known.map(|topic| topic.id));
    }
    Some(read)
}

/// Returns the records that delete an empty group. The group's own tombstone comes last, so that
/// the deletion can be retried if only some records were written.
fn tombstones(state: &State, group: &GroupId) -> Vec<Record> {
    let mut records = tombstones_of_positions(state, group);
    let is_classic = state.group(group).is_some_and(|known| known.classic().is_some());
    records.extend(is_classic.then(|| Record::Classic {
        group: group.clone(),
        value: None,
    }));
    records.push(Record::Group {
        group: group.clone(),
        value: None,
    });
    records
}
