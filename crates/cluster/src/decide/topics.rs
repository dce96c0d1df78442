//! Creating topics, altering their configs and adding partitions. See `deletion` for deleting and
//! restoring.

use tidelog_types::advice::Explanation;
use tidelog_types::limits::MAX_PARTITIONS_PER_TOPIC;
use tidelog_types::space::Space;
use tidelog_types::{
    BrokerId, ErrorCode, PartitionEpoch, PartitionIndex, PartitionRegistration, Refusal, TopicIdPartition,
    TopicName, UserName, plural,
};

use super::{Decision, brokers, partition_change, partition_change_or_epoch, refuse, user_topic};
use crate::archives;
use crate::change::Change;
use crate::command::{AddPartitions, AlterTopicConfigs, CreateTopic};
use crate::configs::{MIN_INSYNC_REPLICAS, TopicConfigs};
use crate::election::Election;
use crate::first_epoch;
use crate::ids::FeatureLevel;
use crate::ids::MetadataIndex;
use crate::image::{ClusterImage, TopicImage};
use crate::level;
use crate::outcome::CommandOutput;
use crate::placement::{place, start_of};
use crate::routing::Destination;

/// Default number of partitions of a topic.
pub const DEFAULT_PARTITIONS: u32 = 3;
/// Default replication factor, if the cluster has that many brokers.
pub const DEFAULT_REPLICATION_FACTOR: u32 = 3;
const MAKE_ROOM: &str = "permanently delete unused topics, including the restorable ones";

/// Creates a topic on the currently active brokers.
pub(super) fn create(image: &ClusterImage, create: &CreateTopic) -> Decision {
    let name = &create.name;
    if (create.internal && !image.is_internal(name)) || (!create.internal && name.is_internal()) {
        return refuse(
            ErrorCode::InvalidTopicException,
            format!(
                "cannot create topic {name}: internal topics have reserved names, and only the cluster can \
                 create them"
            ),
        );
    }
    if !create.internal {
        level::check_topic_name(image, name)?;
    }
    if let Some(known) = image.topic_by_name(name) {
        if known.id == create.topic_id {
            // A retry of the same proposal, whose response was lost.
            return Ok((
                Vec::new(),
                created(
                    create,
                    known.partitions.len() as u32,
                    known.partitions[0].target().len(),
                ),
            ));
        }
        let exists = Refusal::new(
            ErrorCode::TopicAlreadyExists,
            format!("topic {name} already exists"),
        );
        return Err(exists.with_advice("choose another name, or delete it first"));
    }
    if let Some(known) = image.deleted_topic(create.topic_id) {
        // A late retry of the same proposal. The topic has been deleted since.
        let replicas = known.partitions[0].target().len();
        return Ok((
            Vec::new(),
            created(create, known.partitions.len() as u32, replicas),
        ));
    }
    if image.is_purged(create.topic_id) {
        return Err(Refusal::new(
            ErrorCode::UnknownTopicId,
            format!("topic {name} was created, then deleted while this request was being retried"),
        )
        .with_advice("create it again if needed"));
    }
    let placed = place_new_topic(image, create)?;
    let (partitions, replication_factor) = (placed.len() as u32, placed[0].len() as u32);
    let mut configs = TopicConfigs::validated(create.configs.clone(), create.internal, image.feature_level)?;
    // Internal topics manage their own retention. At feature level 1, all records are kept.
    if !create.internal && image.feature_level > FeatureLevel::FIRST {
        configs = configs.with_default_retention();
    }
    configs.check_replicas(replication_factor)?;
    let sender = image.dead_letter_sources(name.as_str()).next();
    if let Some(queue) = sender.filter(|_| configs.is_compacted() && image.feature_level >= level::SEVENTH) {
        return Err(not_compactable(name, &loses_messages(queue)));
    }
    let configs = configs.with_first_epoch(first_epoch::of_name(image, name));

    let mut changes = vec![Change::Topic {
        topic_id: create.topic_id,
        name: name.clone(),
        configs: configs.clone(),
        deletion: None,
        creator: creator(image, create).cloned(),
    }];
    changes.extend(
        placed
            .into_iter()
            .zip(0..)
            .map(|(replicas, index)| Change::Partition {
                partition: TopicIdPartition {
                    topic_id: create.topic_id,
                    partition: PartitionIndex(index),
                },
                registration: new_partition(image, replicas, &configs, 0),
                unclean: false,
            }),
    );
    Ok((changes, created(create, partitions, replication_factor as usize)))
}

/// Like [`create`], and the queues of a deleted topic of this name read the new one.
pub(super) fn create_for_queues(image: &ClusterImage, topic: &CreateTopic) -> Decision {
    let (mut changes, output) = create(image, topic)?;
    if !changes.is_empty() {
        changes.extend(crate::namesakes::after_creation(
            image,
            &topic.name,
            topic.topic_id,
        ));
    }
    Ok((changes, output))
}

/// Like [`create`], but a minority of the replicas may be on brokers that are down. They begin
/// outside the ISR, and catch up when their brokers return.
pub(super) fn create_despite_absence(image: &ClusterImage, topic: &CreateTopic) -> Decision {
    let active = brokers::active(image).len() as u32;
    let is_short =
        |factor: &u32| (active + 1..2 * active).contains(factor) && *factor <= image.staying_brokers();
    let Some(factor) = topic.replication_factor.filter(is_short) else {
        return create(image, topic);
    };
    let absent = image
        .brokers
        .values()
        .filter(|broker| !broker.retiring && !broker.is_active());
    let absent: Vec<_> = absent
        .map(|broker| broker.id)
        .take((factor - active) as usize)
        .collect();
    let (mut changes, output) = create(
        image,
        &CreateTopic {
            replication_factor: Some(active),
            ..topic.clone()
        },
    )?;
    let minimum = TopicConfigs::trusted(topic.configs.clone()).min_insync_replicas(factor);
    for change in &mut changes {
        if let Change::Partition { registration, .. } = change {
            registration.replicas.extend_from_slice(&absent);
            registration.min_insync_replicas = minimum;
        }
    }
    Ok((changes, output))
}

/// Returns the replicas of each of a new topic's partitions.
fn place_new_topic(image: &ClusterImage, create: &CreateTopic) -> Result<Vec<Vec<BrokerId>>, Refusal> {
    let Some(first) = create.replicas.first() else {
        let partitions = check_partitions(image, create, create.partitions.unwrap_or(DEFAULT_PARTITIONS))?;
        let active = brokers::active(image);
        let factor = check_replication_factor(image, create, active.len() as u32)?;
        let brokers = brokers::for_new_replicas(image, &active, factor);
        return Ok(place(&brokers, partitions, factor, create.placement_start));
    };
    if create.partitions.or(create.replication_factor).is_some() {
        let text = format!("topic {} has replicas that are placed by hand", create.name);
        return Err(Refusal::new(ErrorCode::InvalidRequest, text)
            .with_advice("leave out its partition count and replication factor"));
    }
    check_partitions(image, create, create.replicas.len() as u32)?;
    check_placed(image, &create.name, &create.replicas, first.len())?;
    Ok(create.replicas.clone())
}

/// Checks the replicas of new partitions that are placed by hand.
fn check_placed(
    image: &ClusterImage,
    name: &TopicName,
    placed: &[Vec<BrokerId>],
    factor: usize,
) -> Result<(), Refusal> {
    let why = placed.iter().find_map(|replicas| {
        let other_factor = || {
            Explanation::new(
                format!("one would have {}", plural(replicas.len(), "replica")),
                format!("give each {factor}"),
            )
        };
        brokers::misplacement(image, replicas, &[]).or_else(|| (replicas.len() != factor).then(other_factor))
    });
    why.map_or(Ok(()), |why| {
        let text = why.after(format!(
            "the new partitions of topic {name} cannot be placed, because "
        ));
        Err(Refusal::explained(ErrorCode::InvalidReplicaAssignment, text))
    })
}

fn created(create: &CreateTopic, partitions: u32, replicas: usize) -> CommandOutput {
    CommandOutput::TopicCreated {
        topic_id: create.topic_id,
        partitions,
        replication_factor: replicas as u32,
    }
}

fn new_partition(
    image: &ClusterImage,
    replicas: Vec<BrokerId>,
    configs: &TopicConfigs,
    created_ms: i64,
) -> PartitionRegistration {
    let is_full = |id: &BrokerId| image.broker(*id).is_some_and(|own| own.disk.is_full());
    let has_marked = (replicas.iter()).any(|id| image.sickness(*id).is_some() || is_full(id));
    let whole = PartitionRegistration {
        isr: replicas.clone(),
        elr: Vec::new(),
        leader: replicas.first().copied(),
        last_known_leader: None,
        leader_epoch: configs.first_epoch(),
        partition_epoch: PartitionEpoch(0),
        min_insync_replicas: configs.min_insync_replicas(replicas.len() as u32),
        created_ms,
        reassignment: None,
        removed: Vec::new(),
        replicas,
    };
    let elected = has_marked.then(|| Election::of(&whole, false).hold(image));
    elected.flatten().map_or(whole, |elected| elected.registration)
}

fn check_partitions(image: &ClusterImage, create: &CreateTopic, partitions: u32) -> Result<u32, Refusal> {
    let name = &create.name;
    if !(1..=MAX_PARTITIONS_PER_TOPIC).contains(&partitions) {
        return Err(Refusal::new(
            ErrorCode::InvalidPartitions,
            format!("topic {name} cannot have {partitions} partitions"),
        )
        .with_advice(format!("choose 1 to {MAX_PARTITIONS_PER_TOPIC}")));
    }
    let user = creator(image, create);
    // Older brokers hold an internal topic to the limit of partitions, and all must decide alike.
    if !create.internal || image.feature_level < level::FIFTH {
        check_partition_room(image, name, user, partitions)?;
    }
    if !create.internal {
        let checked = image.holdings(Space::Topics).check(Space::Topics, user, 1);
        checked.map_err(|full| {
            full.context(format!("cannot create topic {name}"))
                .with_advice(MAKE_ROOM)
        })?;
    }
    Ok(partitions)
}

/// Returns no creator below level 5, because older brokers skip that field of the command.
fn creator<'a>(image: &ClusterImage, create: &'a CreateTopic) -> Option<&'a UserName> {
    create
        .creator
        .as_ref()
        .filter(|_| image.feature_level >= level::FIFTH)
}

/// Refuses new partitions beyond the share of the user that created their topic.
fn check_partition_room(
    image: &ClusterImage,
    name: &TopicName,
    user: Option<&UserName>,
    more: u32,
) -> Result<(), Refusal> {
    let holdings = image.holdings(Space::Partitions);
    holdings
        .check(Space::Partitions, user, more as usize)
        .map_err(|full| {
            let what = format!("cannot add {} for topic {name}", plural(more, "partition"));
            full.context(what).with_advice(MAKE_ROOM)
        })
}

fn check_replication_factor(image: &ClusterImage, create: &CreateTopic, active: u32) -> Result<u32, Refusal> {
    let registered = image.staying_brokers();
    let factor = create
        .replication_factor
        .unwrap_or(DEFAULT_REPLICATION_FACTOR.min(registered.max(1)));
    if (1..=active).contains(&factor) {
        return Ok(factor);
    }
    Err(Refusal::new(
        too_few_brokers(image, factor),
        format!(
            "topic {} cannot have replication factor {factor}: each replica needs its own broker, but the \
             cluster has only {active} alive ({registered} registered)",
            create.name
        ),
    )
    .with_advice(format!(
        "start more brokers, or use a replication factor from 1 to {}",
        active.max(1)
    )))
}

/// Returns the error code for a replication factor that the live brokers cannot satisfy. The error
/// is retriable if enough brokers are registered, because the missing brokers may still be
/// starting.
fn too_few_brokers(image: &ClusterImage, factor: u32) -> ErrorCode {
    if (1..=image.staying_brokers()).contains(&factor) {
        ErrorCode::LeaderNotAvailable
    } else {
        ErrorCode::InvalidReplicationFactor
    }
}

/// Adds partitions to a topic. Existing partitions do not move.
pub(super) fn add_partitions(image: &ClusterImage, add: &AddPartitions) -> Decision {
    let topic = user_topic(image, add.topic_id, "be given more partitions")?;
    let (name, present) = (&topic.name, topic.partitions.len() as u32);
    let added = CommandOutput::PartitionsAdded {
        partitions: add.total,
    };
    if add.total <= add.expected {
        return Err(Refusal::new(
            ErrorCode::InvalidPartitions,
            format!(
                "topic {name} has {} and cannot be changed to {}",
                plural(add.expected, "partition"),
                add.total
            ),
        )
        .with_advice("the partition count can only increase"));
    }
    if present == add.total {
        // A retry of the same proposal, whose response was lost.
        return Ok((Vec::new(), added));
    }
    if present != add.expected {
        return Err(Refusal::new(
            ErrorCode::InvalidPartitions,
            format!(
                "another request changed topic {name}, which now has {} instead of the expected {}",
                plural(present, "partition"),
                add.expected
            ),
        )
        .with_advice("check the topic and retry"));
    }
    if add.total > MAX_PARTITIONS_PER_TOPIC {
        return Err(Refusal::new(
            ErrorCode::InvalidPartitions,
            format!(
                "topic {name} has {} and cannot grow to {}",
                plural(present, "partition"),
                add.total
            ),
        )
        .with_advice(format!("the maximum is {MAX_PARTITIONS_PER_TOPIC}")));
    }
    check_partition_room(image, name, topic.creator.as_ref(), add.total - present)?;
    let placed = place_added(image, topic, add)?;
    let new = placed.into_iter().zip(present..);
    let changes = new.map(|(replicas, index)| Change::Partition {
        partition: TopicIdPartition {
            topic_id: topic.id,
            partition: PartitionIndex(index),
        },
        registration: new_partition(image, replicas, &topic.configs, add.now_ms.max(1)),
        unclean: false,
    });
    Ok((changes.collect(), added))
}

/// Returns the replicas of each added partition. Unless they are given, they are placed as if the
/// topic had been created with the new partition count.
fn place_added(
    image: &ClusterImage,
    topic: &TopicImage,
    add: &AddPartitions,
) -> Result<Vec<Vec<BrokerId>>, Refusal> {
    let (name, first) = (&topic.name, &topic.partitions[0]);
    let replication_factor = first.factor();
    if !add.replicas.is_empty() {
        let (given, new) = (add.replicas.len(), add.total - add.expected);
        if given != new as usize {
            let text = format!(
                "topic {name} gets {}, but the request places {given}",
                plural(new, "new partition")
            );
            return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, text)
                .with_advice("name the brokers of each"));
        }
        check_placed(image, name, &add.replicas, replication_factor as usize)?;
        return Ok(add.replicas.clone());
    }
    let active = brokers::active(image);
    if (active.len() as u32) < replication_factor {
        return Err(Refusal::new(
            too_few_brokers(image, replication_factor),
            format!(
                "cannot add partitions: topic {name} has replication factor {replication_factor}, but the \
                 number of live brokers is {}",
                active.len()
            ),
        )
        .with_advice("start more brokers"));
    }
    let brokers = brokers::for_new_replicas(image, &active, replication_factor);
    // Derive the original placement start from the first replica of partition 0. The result is
    // exact if the set of brokers has not changed since the topic was created.
    let start = start_of(&brokers, first.replicas[0]);
    Ok(place(&brokers, add.total, replication_factor, start).split_off(topic.partitions.len()))
}

/// Changes a topic's configs. A new `min.insync.replicas` also updates the ELR and the partition
/// epoch of every partition, atomically (R8). An ISR change based on the older state is then
/// refused, and no replica stays in the ELR because of the old minimum.
pub(super) fn alter_configs(
    image: &ClusterImage,
    index: MetadataIndex,
    alter: &AlterTopicConfigs,
) -> Decision {
    let topic = user_topic(image, alter.topic_id, "be altered")?;
    let configs = topic
        .configs
        .altered(&alter.set, &alter.remove, image.feature_level)?;
    if configs.is_compacted() && !topic.is_compacted() {
        check_compactable(image, topic)?;
    }
    if alter.set.contains_key(MIN_INSYNC_REPLICAS) {
        let fewest = topic
            .partitions
            .iter()
            .map(|partition| partition.origin().len().min(partition.target().len()))
            .min();
        configs.check_replicas(fewest.unwrap_or_default() as u32)?;
    }
    let mut changes = archives::on_configs(image, index, topic, &configs)?;
    for (partition, old) in topic.iter() {
        let mut changed = PartitionRegistration {
            min_insync_replicas: configs.min_insync_replicas(old.origin().len() as u32),
            ..old.clone()
        };
        if let Some(reassignment) = &mut changed.reassignment {
            reassignment.min_insync_replicas = configs.min_insync_replicas(old.factor());
        }
        // Run the election even if `min.insync.replicas` is unchanged: the new configs may allow an
        // unclean election for a leaderless partition.
        let election = Election::of(&changed, configs.unclean_leader_election());
        if changed == *old {
            changes.extend(partition_change(partition, election, image));
        } else {
            changes.push(partition_change_or_epoch(partition, election, image));
        }
    }
    if configs != topic.configs {
        changes.push(Change::Topic {
            topic_id: topic.id,
            name: topic.name.clone(),
            configs,
            deletion: None,
            creator: topic.creator.clone(),
        });
    }
    Ok((changes, CommandOutput::TopicConfigsAltered))
}

/// Refuses a topic whose records are a queue's messages, whatever their keys. Only a queue that was
/// put on an existing topic may read a compacted one.
fn check_compactable(image: &ClusterImage, topic: &TopicImage) -> Result<(), Refusal> {
    let is_routed = image.queues_of(topic.id).any(|queue| {
        let destination = Destination::Queue(queue.id);
        let is_bound = image.routing.bindings_to(&destination).next().is_some();
        queue.declaration().is_some() || is_bound || queue.holds_delays()
    });
    let owner = image
        .queues_of(topic.id)
        .find(|queue| queue.extras.own_topic == Some(topic.id))
        .or_else(|| image.dead_letter_sources(topic.name.as_str()).next());
    let why = match owner.filter(|_| image.feature_level >= level::SIXTH) {
        _ if is_routed => "its bound queue would keep only the newest message of each routing key".to_owned(),
        Some(queue) => loses_messages(queue),
        None => return Ok(()),
    };
    Err(not_compactable(&topic.name, &why))
}

fn loses_messages(queue: &crate::queue::QueueImage) -> String {
    format!(
        "queue {} would lose all but the newest message of each key",
        queue.name
    )
}

fn not_compactable(topic: &TopicName, why: &str) -> Refusal {
    let text = format!("topic {topic} cannot be compacted, because {why}");
    Refusal::new(ErrorCode::InvalidConfig, text).with_advice("limit it with retention.ms instead")
}
