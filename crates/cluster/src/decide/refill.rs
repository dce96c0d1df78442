//! Lets a replica lead that was filled from a restore point (R39).

use tidelog_types::archive::Archive;
use tidelog_types::{ErrorCode, LeaderEpoch, PartitionRegistration, Refusal, TopicIdPartition};

use super::{refuse, registered, topics};
use crate::archives;
use crate::bucket::RefillStep;
use crate::change::Change;
use crate::command::CreateTopic;
use crate::election::Election;
use crate::image::ClusterImage;

/// Creates a topic in which no replica is eligible to lead.
pub(super) fn create(
    image: &ClusterImage,
    create: &CreateTopic,
    leader_epoch: LeaderEpoch,
) -> Result<Vec<Change>, Refusal> {
    let (mut changes, _) = topics::create(image, create)?;
    for change in &mut changes {
        if let Change::Topic { configs, .. } = change {
            // The restored records keep their epochs.
            *configs = configs.clone().with_first_epoch(LeaderEpoch(0));
        } else if let Change::Partition { registration, .. } = change {
            (registration.isr, registration.elr) = (Vec::new(), Vec::new());
            registration.leader = None;
            registration.leader_epoch = registration.leader_epoch.max(leader_epoch);
        }
    }
    Ok(changes)
}

pub(super) fn step(
    image: &ClusterImage,
    partition: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    step: RefillStep,
) -> Result<Vec<Change>, Refusal> {
    let Some((topic, known)) = image.topic(partition.topic_id).zip(image.partition(partition)) else {
        return refuse(
            ErrorCode::UnknownTopicId,
            "its topic was deleted meanwhile".to_owned(),
        );
    };
    if known.leader.is_some() || known.leader_epoch != leader_epoch {
        return refuse(
            ErrorCode::FencedLeaderEpoch,
            "it has got a leader meanwhile".to_owned(),
        );
    }
    let change = match step {
        RefillStep::Archive(new) => {
            let Some(old) =
                archives::of(image, partition).filter(|old| !topic.is_compacted() && !old.was_compacted)
            else {
                let text = "its topic has become compacted, or has left the bucket";
                return refuse(ErrorCode::InvalidConfig, text.to_owned());
            };
            let archive = Some(Archive {
                is_evictable: true,
                ..if old.newest.is_none() && old.start <= new.start {
                    new
                } else {
                    old
                }
            });
            Some(Change::Archive { partition, archive })
        }
        RefillStep::Lead(broker) => {
            let is_member = known.replicas.contains(&broker.broker) && !known.is_copying(broker.broker);
            let filled = PartitionRegistration {
                isr: vec![broker.broker],
                elr: Vec::new(),
                ..known.clone()
            };
            let is_able = registered(image, broker)?.is_active() && is_member;
            let elected = is_able.then(|| Election::of(&filled, false).hold(image));
            elected.flatten().map(|elected| Change::Partition {
                partition,
                registration: elected.registration,
                unclean: known.last_known_leader.is_some(),
            })
        }
    };
    change.map(|change| vec![change]).ok_or_else(|| {
        Refusal::new(ErrorCode::NotLeaderOrFollower, "this broker cannot lead it now").with_advice("retry")
    })
}
