//! Decides a command against an image, producing its changes and its result. There is one file per
//! family of commands.

mod brokers;
mod deletion;
mod ending;
mod mirrors;
mod moves;
mod partitions;
mod queues;
mod refill;
mod retirement;
mod routing;
mod security;
mod topics;

#[cfg(test)]
mod tests;

pub(crate) use deletion::MAX_PURGED_AT_ONCE;
pub use mirrors::running as running_mirror;
pub use queues::queue_exists;
pub use routing::{EditEffect, check_edit};
pub use security::{no_such_user, user_exists};
pub use topics::{DEFAULT_PARTITIONS, DEFAULT_REPLICATION_FACTOR};

use tidelog_types::{
    BrokerId, ErrorCode, PartitionRegistration, ProducerId, Refusal, TopicId, TopicIdPartition,
};

use crate::broker::BrokerImage;
use crate::bucket::BucketCommand;
use crate::change::Change;
use crate::command::{Command, InitCluster};
use crate::election::Election;
use crate::ids::{BrokerIncarnation, FeatureLevel};
use crate::image::{ClusterImage, MetadataIndex, TopicImage};
use crate::outcome::{CommandOutput, Outcome};
use crate::{archives, census, level, rounds, schemas};

/// Number of producer ids allocated to a broker at a time. Kafka uses the same value.
pub const PRODUCER_ID_BLOCK: u64 = 1000;

type Decision = Result<(Vec<Change>, CommandOutput), Refusal>;

/// Decides the command at `index` of the metadata log. Does not modify the image: pass the changes
/// to [`ClusterImage::replay`]. A refusal produces no changes.
pub fn decide(image: &ClusterImage, index: MetadataIndex, command: &Command) -> (Vec<Change>, Outcome) {
    match level::check(image, command).and_then(|()| decide_command(image, index, command)) {
        Ok((changes, accepted)) => (
            changes,
            Outcome {
                index,
                result: Ok(accepted),
            },
        ),
        Err(refusal) => (
            Vec::new(),
            Outcome {
                index,
                result: Err(refusal),
            },
        ),
    }
}

fn decide_command(image: &ClusterImage, index: MetadataIndex, command: &Command) -> Decision {
    match command {
        Command::InitCluster(init) => Ok(init_cluster(image, *init)),
        Command::RaiseFeatureLevel(to) => {
            // A topic may have been created since the metadata leader checked.
            level::check_reserved_names(image, *to).map(|()| raise_feature_level(image, *to))
        }
        Command::RegisterBroker(register) => routing::evict(
            image,
            index,
            register.broker,
            brokers::register(image, index, register),
        ),
        Command::FenceBroker(incarnation) => routing::evict(
            image,
            index,
            incarnation.broker,
            brokers::fence(image, *incarnation),
        ),
        Command::UnfenceBroker(incarnation) => brokers::unfence(image, *incarnation),
        Command::DrainBroker(incarnation) => brokers::drain(image, *incarnation),
        Command::MarkBroker(mark) => brokers::mark(image, *mark),
        Command::MarkSick(mark) => brokers::mark_sick(image, *mark),
        Command::ReportWrites(report) => brokers::report_writes(image, *report),
        Command::CreateTopic(create) => topics::create_for_queues(image, create),
        Command::DeleteTopic(delete) => deletion::delete(image, index, *delete),
        Command::RestoreTopic(restore) => deletion::restore(image, restore),
        Command::PurgeTopics(purge) => Ok(deletion::purge(image, index, purge)),
        Command::ForgetPurged { through } => Ok(deletion::forget(image, *through)),
        Command::AddPartitions(add) => topics::add_partitions(image, add),
        Command::AlterTopicConfigs(alter) => topics::alter_configs(image, index, alter),
        Command::AlterArchives(alter) => archives::decide(image, index, alter)
            .map(|(changes, outcome)| (changes, CommandOutput::ArchivesAltered(outcome))),
        Command::Bucket(command) => {
            alter_bucket(image, index, command).map(|changes| (changes, CommandOutput::BucketChanged))
        }
        Command::AlterSecurity(alter) => security::alter(image, alter),
        Command::CreateQueue(create) => queues::create(image, index, create),
        Command::AlterQueue(alter) => queues::alter(image, index, alter),
        Command::EndQueues(steps) => Ok(ending::end(image, index, steps)),
        Command::DeleteQueue(id) => Ok(queues::delete(image, index, *id)),
        Command::AlterRouting(alter) => routing::alter(image, index, alter),
        Command::ExpireQueues(marks) => Ok(routing::expire(image, index, marks)),
        Command::MovePartitions(targets) => moves::start(image, targets),
        Command::AlterMirror(alter) => mirrors::alter(image, alter),
        Command::SetMoveRate(rate) => moves::set_rate(image, *rate),
        Command::ForgetRemoved { broker, through } => Ok(moves::forget(image, *broker, *through)),
        Command::RetireBroker(retire) => retirement::retire(image, retire.broker, retire.retiring),
        Command::RemoveBroker(broker) => {
            routing::evict(image, index, *broker, retirement::remove(image, *broker))
        }
        Command::SetVoters(voters) => retirement::set_voters(image, voters),
        Command::ReportLogs(report) => Ok((census::decide(image, report), CommandOutput::BrokersChanged)),
        Command::SetRack { broker, rack } => brokers::set_rack(image, *broker, rack),
        Command::AlterSchemas(edit) => {
            let has_fifth_level = image.feature_level >= level::FIFTH;
            let (changes, result) = schemas::decide(&image.schemas, index, edit, has_fifth_level)?;
            Ok((
                changes.into_iter().map(Change::Schemas).collect(),
                CommandOutput::SchemasAltered(result),
            ))
        }
        Command::AlterPartition(alter) => partitions::alter(image, alter),
        Command::AlterPartitions(all) => Ok(partitions::alter_each(image, all)),
        Command::ElectPreferredLeaders => Ok(partitions::elect_preferred(image, |_| true)),
        Command::ElectLeadersOf(named) => Ok(partitions::elect_preferred(image, |id| named.contains(id))),
        Command::AllocateProducerIds(incarnation) => allocate_producer_ids(image, *incarnation),
    }
}

fn alter_bucket(
    image: &ClusterImage,
    index: MetadataIndex,
    command: &BucketCommand,
) -> Result<Vec<Change>, Refusal> {
    match command {
        BucketCommand::Step { round, step } => rounds::step(image, index, *round, step),
        BucketCommand::Claim { newest, notices } => Ok(rounds::claim(image, index, *newest, notices)),
        BucketCommand::ResumeRetention => Ok(rounds::resume_retention(image)),
        BucketCommand::CreateTopic(create, epoch) => refill::create(image, create, *epoch),
        BucketCommand::Refill(partition, epoch, step) => refill::step(image, *partition, *epoch, *step),
    }
}

fn init_cluster(image: &ClusterImage, init: InitCluster) -> (Vec<Change>, CommandOutput) {
    match image.cluster_id {
        Some(cluster_id) => (Vec::new(), CommandOutput::Cluster { cluster_id }),
        None => {
            let mut changes = vec![Change::ClusterNamed(init.cluster_id)];
            changes.extend(raise_feature_level(image, init.feature_level).0);
            let cluster_id = init.cluster_id;
            (changes, CommandOutput::Cluster { cluster_id })
        }
    }
}

/// Raises the feature level without checking that every broker supports it. Only the metadata
/// leader can check that, and it did so in [`level::check_proposal`].
fn raise_feature_level(image: &ClusterImage, to: FeatureLevel) -> (Vec<Change>, CommandOutput) {
    let raised = (to > image.feature_level).then_some(Change::FeatureLevel(to));
    (raised.into_iter().collect(), CommandOutput::FeatureLevelRaised)
}

fn allocate_producer_ids(image: &ClusterImage, incarnation: BrokerIncarnation) -> Decision {
    registered(image, incarnation)?;
    let first = image.next_producer_id.0;
    let changes = vec![Change::NextProducerId(ProducerId(first.0 + PRODUCER_ID_BLOCK))];
    Ok((
        changes,
        CommandOutput::ProducerIdsAllocated {
            first,
            count: PRODUCER_ID_BLOCK,
        },
    ))
}

/// Returns the broker if `incarnation` is its latest registration.
fn registered(image: &ClusterImage, incarnation: BrokerIncarnation) -> Result<&BrokerImage, Refusal> {
    let BrokerIncarnation { broker: id, epoch } = incarnation;
    match image.broker(id) {
        Some(broker) if broker.epoch == epoch => Ok(broker),
        Some(broker) => Err(Refusal::new(
            ErrorCode::StaleBrokerEpoch,
            format!("broker {id} has stale epoch {epoch}"),
        )
        .with_advice(format!("it has since registered with epoch {}", broker.epoch))),
        None => Err(Refusal::new(
            ErrorCode::StaleBrokerEpoch,
            format!("broker {id} is not registered with the cluster"),
        )
        .with_advice("a running broker registers again automatically")),
    }
}

/// Returns every partition that has a replica on `broker`.
fn replicas_of(
    image: &ClusterImage,
    broker: BrokerId,
) -> impl Iterator<Item = (&TopicImage, TopicIdPartition, Election<'_>)> {
    elections(image).filter(move |(_, _, election)| election.registration.replicas.contains(&broker))
}

/// Returns every partition, each with an `Election` whose target ISR is the current ISR.
fn elections(image: &ClusterImage) -> impl Iterator<Item = (&TopicImage, TopicIdPartition, Election<'_>)> {
    image.topics().flat_map(move |topic| {
        let unclean_allowed = topic.configs.unclean_leader_election();
        topic.iter().map(move |(partition, registration)| {
            let unclean_allowed = unclean_allowed && !image.lineage.awaits_longest(registration);
            (&**topic, partition, Election::of(registration, unclean_allowed))
        })
    })
}

/// Runs an election and returns the resulting change, if any.
fn partition_change(
    partition: TopicIdPartition,
    election: Election<'_>,
    image: &ClusterImage,
) -> Option<Change> {
    let elected = election.hold(image)?;
    Some(Change::Partition {
        partition,
        registration: elected.registration,
        unclean: elected.unclean,
    })
}

/// Like [`partition_change`], but bumps the partition epoch even if the election changes nothing.
/// This invalidates every proposal based on the previous epoch.
fn partition_change_or_epoch(
    partition: TopicIdPartition,
    election: Election<'_>,
    image: &ClusterImage,
) -> Change {
    let as_it_is = PartitionRegistration {
        partition_epoch: election.registration.partition_epoch.next(),
        ..election.registration.clone()
    };
    partition_change(partition, election, image).unwrap_or(Change::Partition {
        partition,
        registration: as_it_is,
        unclean: false,
    })
}

/// Returns the topic if a user may change it: it exists and is not internal.
fn user_topic<'a>(image: &'a ClusterImage, id: TopicId, what: &str) -> Result<&'a TopicImage, Refusal> {
    let Some(topic) = image.topic(id) else {
        let text = format!("no topic has the id {id}");
        return refuse(ErrorCode::UnknownTopicId, text);
    };
    if topic.is_internal {
        let text = format!("internal topic {} cannot {what}", topic.name);
        return refuse(ErrorCode::InvalidTopicException, text);
    }
    Ok(topic)
}

fn refuse<T>(code: ErrorCode, message: String) -> Result<T, Refusal> {
    Err(Refusal::new(code, message))
}
