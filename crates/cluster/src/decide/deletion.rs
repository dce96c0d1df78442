//! Deleting, restoring and purging topics.
//!
//! 1. A deleted topic releases its name, but is kept with its configs and partitions. Its
//!    partitions have no leader. Their ISRs stay unchanged: a record is acknowledged only once
//!    every member has it on disk, so each member holds all acknowledged records, even if it is
//!    fenced or restarted later. Only a member that lost its directory is removed.
//! 2. A restored topic gets leaders in new epochs, elected from those ISRs.
//! 3. A purged topic leaves only its id in the purged list. Every broker removes the records of
//!    listed topics, even if it was down during the purge. The list is trimmed once all brokers
//!    have done so.

use tidelog_types::{
    BrokerId, ErrorCode, LeaderEpoch, PartitionRegistration, Refusal, TopicId, TopicIdPartition,
};

use super::{Decision, partition_change_or_epoch, refuse, user_topic};
use crate::change::Change;
use crate::command::{DeleteTopic, PurgeTopics, RestoreTopic};
use crate::election::Election;
use crate::first_epoch;
use crate::image::{ClusterImage, Deletion, MetadataIndex, TopicImage};
use crate::level;
use crate::outcome::CommandOutput;
use crate::purge::{Purge, purged};

/// Maximum number of topics that one command purges.
pub(crate) const MAX_PURGED_AT_ONCE: usize = 1_000;

/// Deletes a topic. Purges it immediately if the command requests that or its delete delay is 0.
pub(super) fn delete(image: &ClusterImage, index: MetadataIndex, delete: DeleteTopic) -> Decision {
    if let Some(known) = image.deleted_topic(delete.topic_id) {
        if delete.at_once {
            return Ok((purged(image, index, &[known.id], Purge::AtOnce), deleted(None)));
        }
        // A retry of the same proposal, whose response was lost.
        return Ok((Vec::new(), deleted(known.deletion)));
    }
    let topic = user_topic(image, delete.topic_id, "be deleted")?;
    let delay_ms = i64::from(topic.configs.delete_delay_ms());
    if delete.at_once || delay_ms == 0 {
        return Ok((purged(image, index, &[topic.id], Purge::AtOnce), deleted(None)));
    }
    let deletion = Deletion {
        deleted_ms: delete.now_ms,
        purge_ms: delete.now_ms.saturating_add(delay_ms),
    };
    let mut changes = vec![Change::Topic {
        topic_id: topic.id,
        name: topic.name.clone(),
        configs: topic.configs.clone(),
        deletion: Some(deletion),
        creator: topic.creator.clone(),
    }];
    changes.extend(topic.iter().map(|(partition, registration)| Change::Partition {
        partition,
        registration: retired(registration),
        unclean: false,
    }));
    Ok((changes, deleted(Some(deletion))))
}

fn deleted(deletion: Option<Deletion>) -> CommandOutput {
    CommandOutput::TopicDeleted {
        restorable_until_ms: deletion.map(|deletion| deletion.purge_ms),
    }
}

/// Returns the partition without a leader and with new epochs, which ends the last leadership.
fn retired(registration: &PartitionRegistration) -> PartitionRegistration {
    PartitionRegistration {
        leader: None,
        last_known_leader: registration.leader.or(registration.last_known_leader),
        leader_epoch: registration.leader_epoch.next(),
        partition_epoch: registration.partition_epoch.next(),
        ..registration.clone()
    }
}

/// Restores a deleted topic with its records, configs and partitions. Committed offsets come back
/// too, because coordinators keep them until the purge.
pub(super) fn restore(image: &ClusterImage, restore: &RestoreTopic) -> Decision {
    let id = restore.topic_id;
    if let Some(topic) = image.topic(id) {
        return restored_before(topic, restore);
    }
    let Some(topic) = image.deleted_topic(id) else {
        let text = format!("no deleted topic has the id {id}");
        return Err(Refusal::new(ErrorCode::UnknownTopicId, text)
            .with_advice("the topic was purged or never existed"));
    };
    let name = restore.name.as_ref().unwrap_or(&topic.name);
    if name.is_internal() {
        let text = format!("topic name {name} is reserved for internal topics");
        return Err(Refusal::new(ErrorCode::InvalidTopicException, text).with_advice("choose another name"));
    }
    level::check_topic_name(image, name)?;
    if image.topic_by_name(name).is_some() {
        let text = format!("another topic named {name} already exists");
        return Err(Refusal::new(ErrorCode::TopicAlreadyExists, text)
            .with_advice("restore the deleted topic under another name"));
    }
    let mut configs = topic.configs.clone();
    if *name != topic.name && image.feature_level >= level::SIXTH {
        configs = configs.with_renamed_ms(topic.deletion.map(|deletion| deletion.deleted_ms));
    }
    let mut changes = vec![Change::Topic {
        topic_id: id,
        name: name.clone(),
        configs,
        deletion: None,
        creator: topic.creator.clone(),
    }];
    let unclean_allowed = topic.configs.unclean_leader_election();
    // A client may have read another topic of this name meanwhile, and ignores lower epochs.
    let first_epoch = first_epoch::of_name(image, name);
    changes.extend(topic.iter().map(|(partition, registration)| {
        let registration = &PartitionRegistration {
            leader_epoch: LeaderEpoch(first_epoch.0.saturating_sub(1)).max(registration.leader_epoch),
            ..registration.clone()
        };
        let in_sync = registration.isr.iter().copied();
        let alive = in_sync.filter(|member| image.is_unfenced(*member)).collect();
        let election = Election::of(registration, unclean_allowed).with_isr(alive);
        partition_change_or_epoch(partition, election, image)
    }));
    changes.extend(crate::namesakes::after_restore(image, topic, name)?);
    Ok((changes, CommandOutput::TopicRestored { name: name.clone() }))
}

/// Handles a request to restore a topic that is not deleted. The request may be a retry of a
/// successful restore whose response was lost.
fn restored_before(topic: &TopicImage, restore: &RestoreTopic) -> Decision {
    match &restore.name {
        Some(wanted) if *wanted != topic.name => refuse(
            ErrorCode::TopicAlreadyExists,
            format!(
                "cannot restore the topic with id {}: it is not deleted, and exists under the name {}",
                topic.id, topic.name
            ),
        ),
        _ => Ok((
            Vec::new(),
            CommandOutput::TopicRestored {
                name: topic.name.clone(),
            },
        )),
    }
}

/// Purges the given topics if their restore deadline has passed.
pub(super) fn purge(
    image: &ClusterImage,
    index: MetadataIndex,
    purge: &PurgeTopics,
) -> (Vec<Change>, CommandOutput) {
    let is_expired = |id: &&TopicId| {
        let deletion = image.deleted_topic(**id).and_then(|topic| topic.deletion);
        deletion.is_some_and(|deletion| deletion.purge_ms <= purge.now_ms)
    };
    let mut topics: Vec<TopicId> = purge.topics.iter().filter(is_expired).copied().collect();
    topics.sort_unstable();
    topics.dedup();
    topics.truncate(MAX_PURGED_AT_ONCE);
    let count = topics.len() as u32;
    (
        purged(image, index, &topics, Purge::AfterDelay),
        CommandOutput::TopicsPurged { count },
    )
}

/// Trims the purged list up to log index `through`. Every broker has already removed the records of
/// the trimmed topics.
pub(super) fn forget(image: &ClusterImage, through: MetadataIndex) -> (Vec<Change>, CommandOutput) {
    let is_listed = image.purged().get_min().is_some_and(|(at, _)| *at <= through);
    let changes = is_listed.then_some(Change::PurgedForgotten { through });
    (changes.into_iter().collect(), CommandOutput::PurgedForgotten)
}

/// Removes a broker that lost its data directory from the ISRs and ELRs of deleted topics.
pub(super) fn without_directory(image: &ClusterImage, lost: BrokerId) -> impl Iterator<Item = Change> {
    let partitions = image.deleted_topics().flat_map(|topic| topic.iter());
    partitions.filter_map(move |(partition, registration)| without(partition, registration, lost))
}

fn without(partition: TopicIdPartition, old: &PartitionRegistration, lost: BrokerId) -> Option<Change> {
    let others = |members: &[BrokerId]| -> Vec<_> {
        members
            .iter()
            .filter(|member| **member != lost)
            .copied()
            .collect()
    };
    let (isr, elr) = (others(&old.isr), others(&old.elr));
    if isr.len() + elr.len() == old.isr.len() + old.elr.len() {
        return None;
    }
    Some(Change::Partition {
        partition,
        registration: PartitionRegistration {
            isr,
            elr,
            partition_epoch: old.partition_epoch.next(),
            ..old.clone()
        },
        unclean: false,
    })
}
