//! Commands paired with their response types.
//!
//! For each [`Command`] there is a function that builds its [`Proposal`]. The metadata leader may
//! run another version, so [`Proposal::read`] checks the response type instead of trusting it.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{
    BrokerEpoch, BrokerId, ClusterId, PartitionRegistration, ProducerId, QueueId, Refusal, TopicId,
    TopicIdPartition, TopicName,
};

use crate::archives::commands::{AlterArchives, ArchivesOutcome};
use crate::bucket::commands::BucketCommand;
use crate::command::{
    AddPartitions, AlterMirror, AlterPartition, AlterQueue, AlterSecurity, AlterTopicConfigs, Command,
    CreateQueue, CreateTopic, DeleteTopic, InitCluster, PartitionMoves, RegisterBroker, RestoreTopic,
    RetireBroker,
};
use crate::ids::{BrokerIncarnation, FeatureLevel};
use crate::mirror::Mirror;
use crate::outcome::{CommandOutput, Outcome};
use crate::queue::EndStep;
use crate::routing::AlterRouting;
use crate::schemas::{SchemaEdit, SchemaResult};

/// A command that returns an `A` if it is accepted.
#[derive(Debug, Clone)]
pub struct Proposal<A> {
    command: Command,
    read: fn(CommandOutput) -> Option<A>,
}

/// A newly created topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CreatedTopic {
    pub topic_id: TopicId,
    /// Number of partitions.
    pub partitions: u32,
    /// Number of replicas per partition.
    pub replication_factor: u32,
}

impl<A> Proposal<A> {
    /// Returns the command to append to the metadata log.
    pub fn command(&self) -> &Command {
        &self.command
    }

    /// Converts an outcome to this proposal's response type. Returns `None` if it is the result of
    /// a different kind of command.
    pub fn read(&self, outcome: Outcome) -> Option<Outcome<A>> {
        let result = match outcome.result {
            Ok(accepted) => Ok((self.read)(accepted)?),
            Err(refusal) => Err(refusal),
        };
        Some(Outcome {
            index: outcome.index,
            result,
        })
    }
}

/// Declares functions that build a proposal from a command and its matching response.
macro_rules! proposals {
    ($($(#[$doc:meta])* $name:ident($what:ty) -> $answer:ty = $command:ident, $accepted:pat => $read:expr;)*) => {
        $(
            $(#[$doc])*
            pub fn $name(what: $what) -> Proposal<$answer> {
                Proposal {
                    command: Command::$command(what),
                    read: |accepted| match accepted {
                        $accepted => Some($read),
                        _ => None,
                    },
                }
            }
        )*
    };
}

proposals! {
    /// Proposes [`Command::InitCluster`], which returns the cluster's id.
    init_cluster(InitCluster) -> ClusterId = InitCluster, CommandOutput::Cluster { cluster_id } => cluster_id;
    /// Proposes [`Command::RaiseFeatureLevel`].
    raise_feature_level(FeatureLevel) -> () = RaiseFeatureLevel, CommandOutput::FeatureLevelRaised => ();
    /// Proposes [`Command::RegisterBroker`], which returns the broker's new epoch.
    register_broker(RegisterBroker) -> BrokerEpoch = RegisterBroker, CommandOutput::BrokerRegistered { epoch } => epoch;
    /// Proposes [`Command::FenceBroker`].
    fence_broker(BrokerIncarnation) -> () = FenceBroker, CommandOutput::BrokerFenced => ();
    /// Proposes [`Command::UnfenceBroker`].
    unfence_broker(BrokerIncarnation) -> () = UnfenceBroker, CommandOutput::BrokerUnfenced => ();
    /// Proposes [`Command::DrainBroker`], which returns the number of partitions that the broker
    /// still leads because no other replica can.
    drain_broker(BrokerIncarnation) -> u32 = DrainBroker, CommandOutput::BrokerDrained { still_leading } => still_leading;
    /// Proposes [`Command::CreateTopic`].
    create_topic(CreateTopic) -> CreatedTopic = CreateTopic,
        CommandOutput::TopicCreated { topic_id, partitions, replication_factor } =>
            CreatedTopic { topic_id, partitions, replication_factor };
    /// Proposes [`Command::DeleteTopic`], which returns the restore deadline in milliseconds since
    /// 1970, if the topic can be restored.
    delete_topic(DeleteTopic) -> Option<i64> = DeleteTopic,
        CommandOutput::TopicDeleted { restorable_until_ms } => restorable_until_ms;
    /// Proposes [`Command::RestoreTopic`], which returns the topic's name.
    restore_topic(RestoreTopic) -> TopicName = RestoreTopic, CommandOutput::TopicRestored { name } => name;
    /// Proposes [`Command::AddPartitions`], which returns the new partition count.
    add_partitions(AddPartitions) -> u32 = AddPartitions,
        CommandOutput::PartitionsAdded { partitions } => partitions;
    /// Proposes [`Command::AlterTopicConfigs`].
    alter_topic_configs(AlterTopicConfigs) -> () = AlterTopicConfigs, CommandOutput::TopicConfigsAltered => ();
    /// Proposes [`Command::ElectLeadersOf`], which returns the number of leaderships that moved.
    elect_leaders_of(BTreeSet<TopicIdPartition>) -> u32 = ElectLeadersOf,
        CommandOutput::PreferredLeadersElected { moved } => moved;
    /// Proposes [`Command::AlterSecurity`].
    alter_security(AlterSecurity) -> () = AlterSecurity, CommandOutput::SecurityAltered => ();
    /// Proposes [`Command::CreateQueue`].
    create_queue(CreateQueue) -> () = CreateQueue, CommandOutput::QueueChanged => ();
    /// Proposes [`Command::AlterQueue`].
    alter_queue(AlterQueue) -> () = AlterQueue, CommandOutput::QueueChanged => ();
    /// Proposes [`Command::DeleteQueue`].
    delete_queue(QueueId) -> () = DeleteQueue, CommandOutput::QueueChanged => ();
    /// Proposes [`Command::EndQueues`].
    end_queues(Vec<(QueueId, EndStep)>) -> () = EndQueues, CommandOutput::QueueChanged => ();
    /// Proposes [`Command::MovePartitions`], which returns the partitions that were refused.
    move_partitions(PartitionMoves) -> BTreeMap<TopicIdPartition, Refusal> = MovePartitions,
        CommandOutput::PartitionsMoved { refused } => refused;
    /// Proposes [`Command::AlterArchives`].
    alter_archives(AlterArchives) -> ArchivesOutcome = AlterArchives, CommandOutput::ArchivesAltered(outcome) => outcome;
    /// Proposes [`Command::Bucket`].
    alter_bucket(BucketCommand) -> () = Bucket, CommandOutput::BucketChanged => ();
    /// Proposes [`Command::AlterMirror`].
    alter_mirror(Box<AlterMirror>) -> Mirror = AlterMirror, CommandOutput::MirrorAltered(mirror) => *mirror;
    /// Proposes [`Command::SetMoveRate`].
    set_move_rate(Option<u64>) -> () = SetMoveRate, CommandOutput::MoveRateSet => ();
    /// Proposes [`Command::RetireBroker`].
    retire_broker(RetireBroker) -> () = RetireBroker, CommandOutput::BrokersChanged => ();
    /// Proposes [`Command::SetVoters`].
    set_voters(BTreeSet<BrokerId>) -> () = SetVoters, CommandOutput::BrokersChanged => ();
    /// Proposes [`Command::AlterSchemas`].
    alter_schemas(SchemaEdit) -> SchemaResult = AlterSchemas, CommandOutput::SchemasAltered(result) => result;
    /// Proposes [`Command::AlterRouting`], which returns each edit's result.
    alter_routing(AlterRouting) -> Vec<Result<(), Refusal>> = AlterRouting,
        CommandOutput::RoutingAltered(results) => results;
    /// Proposes [`Command::AlterPartition`], which returns the partition's new state.
    alter_partition(AlterPartition) -> PartitionRegistration = AlterPartition,
        CommandOutput::PartitionAltered { registration } => registration;
    /// Proposes [`Command::AlterPartitions`], which returns each partition's new state or refusal.
    alter_partitions(Vec<AlterPartition>) -> Vec<Result<PartitionRegistration, Refusal>> = AlterPartitions,
        CommandOutput::PartitionsAltered(results) => results;
    /// Proposes [`Command::AllocateProducerIds`], which returns the range of ids.
    allocate_producer_ids(BrokerIncarnation) -> std::ops::Range<u64> = AllocateProducerIds,
        CommandOutput::ProducerIdsAllocated { first: ProducerId(first), count } => first..first.saturating_add(count);
}

/// Proposes [`Command::ElectPreferredLeaders`], which returns the number of leaderships that moved.
pub fn elect_preferred_leaders() -> Proposal<u32> {
    Proposal {
        command: Command::ElectPreferredLeaders,
        read: |accepted| match accepted {
            CommandOutput::PreferredLeadersElected { moved } => Some(moved),
            _ => None,
        },
    }
}

/// An untyped proposal, for callers that only need to know whether it was accepted.
impl From<Command> for Proposal<CommandOutput> {
    fn from(command: Command) -> Self {
        Self { command, read: Some }
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{BrokerId, ErrorCode, Refusal};

    use super::*;
    use crate::image::MetadataIndex;

    #[test]
    fn result_of_other_command_is_rejected() {
        let broker = BrokerIncarnation {
            broker: BrokerId::new(1).unwrap(),
            epoch: BrokerEpoch(7),
        };
        let decided = |result| Outcome {
            index: MetadataIndex(9),
            result,
        };
        let drain = drain_broker(broker);
        let drained = drain.read(decided(Ok(CommandOutput::BrokerDrained { still_leading: 3 })));
        assert_eq!(drained.unwrap().result, Ok(3));
        assert_eq!(drain.read(decided(Ok(CommandOutput::BrokerFenced))), None);
        let refusal = Refusal::new(ErrorCode::StaleBrokerEpoch, "registered anew");
        let refused = drain.read(decided(Err(refusal.clone()))).unwrap();
        assert_eq!((refused.index, refused.result), (MetadataIndex(9), Err(refusal)));
    }
}
