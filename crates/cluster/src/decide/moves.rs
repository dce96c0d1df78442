//! Commands that [move](crate::moves) partitions.

use std::collections::BTreeMap;

use tidelog_types::advice::Explanation;
use tidelog_types::{
    BrokerId, ErrorCode, PartitionRegistration, Reassignment, Refusal, TopicIdPartition, plural,
};

use super::brokers::misplacement;
use super::{Decision, partition_change_or_epoch, refuse};
use crate::change::Change;
use crate::command::PartitionMoves;
use crate::election::Election;
use crate::image::{ClusterImage, MetadataIndex, TopicImage};
use crate::moves::{self, MAX_MOVES_AT_ONCE, MAX_REMOVED};
use crate::outcome::CommandOutput;

pub(super) fn start(image: &ClusterImage, targets: &PartitionMoves) -> Decision {
    if targets.len() > MAX_MOVES_AT_ONCE {
        let text = format!("a command can move at most {MAX_MOVES_AT_ONCE} partitions");
        return Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice("send several"));
    }
    let listed: usize = image
        .moving_partitions()
        .map(|(_, known)| known.removed.len())
        .sum();
    if listed >= MAX_REMOVED && targets.values().any(Option::is_some) {
        let text = format!(
            "no partition can move while brokers have yet to delete {listed} replicas of earlier moves"
        );
        return Err(Refusal::new(ErrorCode::ReassignmentInProgress, text)
            .with_advice("start the brokers that are down"));
    }
    let (mut changes, mut refused) = (Vec::new(), BTreeMap::new());
    for (id, target) in targets {
        match start_one(image, *id, target.as_deref()) {
            Ok(change) => changes.extend(change),
            Err(refusal) => drop(refused.insert(*id, refusal)),
        }
    }
    Ok((changes, CommandOutput::PartitionsMoved { refused }))
}

fn start_one(
    image: &ClusterImage,
    id: TopicIdPartition,
    target: Option<&[BrokerId]>,
) -> Result<Option<Change>, Refusal> {
    let (topic, old) = find(image, id)?;
    let name = format!("{}-{}", topic.name, id.partition);
    let to = match target {
        // This includes a retry of the same proposal.
        Some(to) if to == old.target() => return Ok(None),
        Some(to) => check_target(image, topic, (&name, old), to).map(|()| to)?,
        None if old.reassignment.is_some() => old.origin(),
        None => {
            let text = format!("{name} is not moving, so there is nothing to cancel");
            return refuse(ErrorCode::NoReassignmentInProgress, text);
        }
    };
    let reassignment = Reassignment {
        from: old.origin().to_vec(),
        to: to.to_vec(),
        min_insync_replicas: topic.configs.min_insync_replicas(to.len() as u32),
    };
    let begun = moves::begun(old, reassignment, image.index);
    let election = Election::of(&begun, topic.configs.unclean_leader_election());
    let mut change = partition_change_or_epoch(id, election, image);
    if let Change::Partition { registration, .. } = &mut change {
        moves::fence_removed(old, registration);
    }
    Ok(Some(change))
}

fn find(
    image: &ClusterImage,
    id: TopicIdPartition,
) -> Result<(&TopicImage, &PartitionRegistration), Refusal> {
    let Some(topic) = image.topic(id.topic_id) else {
        let text = format!("no topic has the id {}", id.topic_id);
        return Err(
            Refusal::new(ErrorCode::UnknownTopicId, text).with_advice("the topic may have been deleted")
        );
    };
    let Some(known) = topic.partition(id.partition) else {
        let (name, last) = (&topic.name, topic.partitions.len() - 1);
        let text = format!("topic {name} has no partition {}", id.partition);
        return Err(
            Refusal::new(ErrorCode::UnknownTopicOrPartition, text).with_advice(format!("choose 0 to {last}"))
        );
    };
    Ok((topic, known))
}

fn check_target(
    image: &ClusterImage,
    topic: &TopicImage,
    (name, old): (&str, &PartitionRegistration),
    to: &[BrokerId],
) -> Result<(), Refusal> {
    let cannot = |why: Explanation| {
        let text = why.after(format!("{name} cannot move, because "));
        Refusal::explained(ErrorCode::InvalidReplicaAssignment, text)
    };
    if let Some(why) = misplacement(image, to, &old.replicas) {
        return Err(cannot(why));
    }
    if topic.configs.check_replicas(to.len() as u32).is_err() {
        return Err(cannot(Explanation::new(
            format!(
                "its topic's min.insync.replicas needs more than {}",
                plural(to.len(), "replica")
            ),
            "name more brokers, or lower that config first",
        )));
    }
    if let Some(broker) = to.iter().find(|broker| old.has_removed(**broker)) {
        let text = format!("{name} cannot move to broker {broker} until that has deleted its former replica");
        return Err(
            Refusal::new(ErrorCode::ReassignmentInProgress, text).with_advice("retry in a few seconds")
        );
    }
    if old.leader.is_none() && to.iter().any(|broker| !old.replicas.contains(broker)) {
        let broker = old.last_known_leader.unwrap_or(old.origin()[0]);
        return Err(cannot(Explanation::new(
            "it has no leader to copy from",
            format!(
                "start broker {broker}. If its disk is lost, start it empty, and check the cluster's health"
            ),
        )));
    }
    Ok(())
}

pub(super) fn set_rate(image: &ClusterImage, rate: Option<u64>) -> Decision {
    if rate == Some(0) {
        let text = "the move rate must be above 0";
        return Err(Refusal::new(ErrorCode::InvalidConfig, text).with_advice("to stop a move, cancel it"));
    }
    let change = (rate != image.move_rate).then_some(Change::MoveRate(rate));
    Ok((change.into_iter().collect(), CommandOutput::MoveRateSet))
}

/// Drops the removed replicas that a broker has deleted by acting on the metadata up to `through`.
pub(super) fn forget(
    image: &ClusterImage,
    broker: BrokerId,
    through: MetadataIndex,
) -> (Vec<Change>, CommandOutput) {
    let changes = image.moving_partitions().filter_map(|(partition, old)| {
        let mut entries = old.removed.iter();
        let at = entries.position(|removed| removed.broker == broker && removed.held_until < through.0)?;
        let mut registration = old.clone();
        registration.removed.remove(at);
        registration.partition_epoch = old.partition_epoch.next();
        Some(Change::Partition {
            partition,
            registration,
            unclean: false,
        })
    });
    (changes.collect(), CommandOutput::RemovedForgotten)
}
