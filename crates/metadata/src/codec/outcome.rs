//! Encoding of command outcomes. Raft returns an outcome from the state machine to the proposer,
//! and the leader sends one in response to a forwarded proposal.

use prost::Message;
use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::schemas::SchemaResult;
use tidelog_cluster::{CommandOutput, Outcome};
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::command_outcome::{
    Done, Drained, PartitionsAltered, ProducerIds, Result as Kind, RoutingAltered, TopicCreated,
    TopicDeleted, partitions_altered, routing_altered,
};
use tidelog_types::space::Space;
use tidelog_types::{BrokerEpoch, PartitionIndex, ProducerId, TopicId, TopicIdPartition};
use tidelog_types::{PartitionRegistration, Refusal, SchemaId, SchemaVersion};
use uuid::Uuid;

use super::command::bytes;
use super::record::{partition_from, partition_to};
use super::{DecodeError, archives, mirror, moves, uuid};

/// A placeholder: the proposer knows which partition it altered.
const UNNAMED: TopicIdPartition = TopicIdPartition {
    topic_id: TopicId(Uuid::nil()),
    partition: PartitionIndex(0),
};

pub(crate) fn to_bytes(outcome: Outcome) -> Vec<u8> {
    to_message(outcome).encode_to_vec()
}

pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Outcome, DecodeError> {
    from_message(pb::CommandOutcome::decode(bytes)?)
}

pub(crate) fn to_message(outcome: Outcome) -> pb::CommandOutcome {
    let shortage = outcome.result.as_ref().err().and_then(|refusal| refusal.shortage);
    let kind = match outcome.result {
        Err(refusal) => Kind::Refused(refusal.into()),
        Ok(CommandOutput::Cluster { cluster_id }) => Kind::ClusterId(bytes(cluster_id.as_bytes())),
        Ok(CommandOutput::FeatureLevelRaised) => Kind::FeatureLevelRaised(Done {}),
        Ok(CommandOutput::BrokerRegistered { epoch }) => Kind::BrokerEpoch(epoch.0),
        Ok(CommandOutput::BrokerFenced) => Kind::BrokerFenced(Done {}),
        Ok(CommandOutput::BrokerUnfenced) => Kind::BrokerUnfenced(Done {}),
        Ok(CommandOutput::BrokerDrained { still_leading }) => Kind::BrokerDrained(Drained { still_leading }),
        Ok(CommandOutput::BrokerMarked) => Kind::BrokerMarked(Done {}),
        Ok(CommandOutput::TopicCreated {
            topic_id,
            partitions,
            replication_factor,
        }) => Kind::TopicCreated(TopicCreated {
            topic_id: bytes(topic_id.as_bytes()),
            partitions,
            replication_factor,
        }),
        Ok(CommandOutput::TopicDeleted { restorable_until_ms }) => {
            Kind::TopicDeleted(TopicDeleted { restorable_until_ms })
        }
        Ok(CommandOutput::TopicRestored { name }) => Kind::TopicRestored(name.to_string()),
        Ok(CommandOutput::TopicsPurged { count }) => Kind::TopicsPurged(count),
        Ok(CommandOutput::PurgedForgotten) => Kind::PurgedForgotten(Done {}),
        Ok(CommandOutput::PartitionsAdded { partitions }) => Kind::PartitionsAdded(partitions),
        Ok(CommandOutput::TopicConfigsAltered) => Kind::TopicConfigsAltered(Done {}),
        Ok(CommandOutput::PartitionAltered { registration }) => {
            Kind::PartitionAltered(partition_to(UNNAMED, &registration))
        }
        Ok(CommandOutput::PartitionsAltered(results)) => Kind::PartitionsAltered(PartitionsAltered {
            partitions: results.into_iter().map(altered_to).collect(),
        }),
        Ok(CommandOutput::ProducerIdsAllocated { first, count }) => Kind::ProducerIds(ProducerIds {
            first: first.0,
            count,
        }),
        Ok(CommandOutput::PreferredLeadersElected { moved }) => Kind::PreferredLeadersMoved(moved),
        Ok(CommandOutput::SecurityAltered) => Kind::SecurityAltered(Done {}),
        Ok(CommandOutput::QueueChanged) => Kind::QueueChanged(Done {}),
        Ok(CommandOutput::PartitionsMoved { refused }) => Kind::PartitionsMoved(moves::refusals_to(refused)),
        Ok(CommandOutput::ArchivesAltered(outcome)) => {
            Kind::ArchivesAltered(archives::encode_outcome(outcome))
        }
        Ok(CommandOutput::BucketChanged) => Kind::BucketChanged(Done {}),
        Ok(CommandOutput::MirrorAltered(own)) => Kind::MirrorAltered(mirror::one_to(&own)),
        Ok(CommandOutput::MoveRateSet) => Kind::MoveRateSet(Done {}),
        Ok(CommandOutput::RemovedForgotten) => Kind::RemovedForgotten(Done {}),
        Ok(CommandOutput::BrokersChanged) => Kind::BrokersChanged(Done {}),
        Ok(CommandOutput::RoutingAltered(results)) => Kind::RoutingAltered(RoutingAltered {
            edits: results.into_iter().map(edit_to).collect(),
        }),
        Ok(CommandOutput::SchemasAltered(result)) => {
            Kind::SchemasAltered(pb::command_outcome::SchemasAltered {
                id: result.id.map(|id| id.0),
                versions: result.versions.iter().map(|version| version.0).collect(),
            })
        }
    };
    pb::CommandOutcome {
        index: outcome.index.0,
        result: Some(kind),
        shortage: shortage.map_or("", Space::name).to_owned(),
    }
}

pub(crate) fn from_message(message: pb::CommandOutcome) -> Result<Outcome, DecodeError> {
    let shortage = space_from(&message.shortage);
    let result = match message.result.ok_or(DecodeError::Field("outcome"))? {
        Kind::Refused(refusal) => Err(Refusal {
            shortage,
            ..Refusal::from(refusal)
        }),
        Kind::ClusterId(id) => Ok(CommandOutput::Cluster {
            cluster_id: uuid!(ClusterId, id, "cluster id")?,
        }),
        Kind::BrokerEpoch(epoch) => Ok(CommandOutput::BrokerRegistered {
            epoch: BrokerEpoch(epoch),
        }),
        Kind::FeatureLevelRaised(Done {}) => Ok(CommandOutput::FeatureLevelRaised),
        Kind::BrokerFenced(Done {}) => Ok(CommandOutput::BrokerFenced),
        Kind::BrokerUnfenced(Done {}) => Ok(CommandOutput::BrokerUnfenced),
        Kind::BrokerDrained(Drained { still_leading }) => Ok(CommandOutput::BrokerDrained { still_leading }),
        Kind::BrokerMarked(Done {}) => Ok(CommandOutput::BrokerMarked),
        Kind::TopicCreated(topic) => Ok(CommandOutput::TopicCreated {
            topic_id: uuid!(TopicId, topic.topic_id, "topic id")?,
            partitions: topic.partitions,
            replication_factor: topic.replication_factor,
        }),
        Kind::TopicDeleted(TopicDeleted { restorable_until_ms }) => {
            Ok(CommandOutput::TopicDeleted { restorable_until_ms })
        }
        Kind::TopicRestored(name) => Ok(CommandOutput::TopicRestored {
            name: name.parse().map_err(|_| DecodeError::Field("topic name"))?,
        }),
        Kind::TopicsPurged(count) => Ok(CommandOutput::TopicsPurged { count }),
        Kind::PurgedForgotten(Done {}) => Ok(CommandOutput::PurgedForgotten),
        Kind::PartitionsAdded(partitions) => Ok(CommandOutput::PartitionsAdded { partitions }),
        Kind::TopicConfigsAltered(Done {}) => Ok(CommandOutput::TopicConfigsAltered),
        Kind::PartitionAltered(record) => Ok(CommandOutput::PartitionAltered {
            registration: partition_from(record)?.1,
        }),
        Kind::PartitionsAltered(all) => Ok(CommandOutput::PartitionsAltered(
            all.partitions
                .into_iter()
                .map(altered_from)
                .collect::<Result<_, _>>()?,
        )),
        Kind::ProducerIds(ids) => Ok(CommandOutput::ProducerIdsAllocated {
            first: ProducerId(ids.first),
            count: ids.count,
        }),
        Kind::PreferredLeadersMoved(moved) => Ok(CommandOutput::PreferredLeadersElected { moved }),
        Kind::SecurityAltered(Done {}) => Ok(CommandOutput::SecurityAltered),
        Kind::QueueChanged(Done {}) => Ok(CommandOutput::QueueChanged),
        Kind::PartitionsMoved(refused) => Ok(CommandOutput::PartitionsMoved {
            refused: moves::refusals_from(refused)?,
        }),
        Kind::ArchivesAltered(outcome) => {
            Ok(CommandOutput::ArchivesAltered(archives::decode_outcome(outcome)))
        }
        Kind::BucketChanged(Done {}) => Ok(CommandOutput::BucketChanged),
        Kind::MirrorAltered(own) => Ok(CommandOutput::MirrorAltered(Box::new(mirror::one_from(own)?))),
        Kind::MoveRateSet(Done {}) => Ok(CommandOutput::MoveRateSet),
        Kind::RemovedForgotten(Done {}) => Ok(CommandOutput::RemovedForgotten),
        Kind::BrokersChanged(Done {}) => Ok(CommandOutput::BrokersChanged),
        Kind::RoutingAltered(all) => Ok(CommandOutput::RoutingAltered(
            all.edits.into_iter().map(edit_from).collect(),
        )),
        Kind::SchemasAltered(result) => Ok(CommandOutput::SchemasAltered(SchemaResult {
            id: result.id.map(SchemaId),
            versions: result.versions.into_iter().map(SchemaVersion).collect(),
        })),
    };
    Ok(Outcome {
        index: MetadataIndex(message.index),
        result,
    })
}

fn space_from(name: &str) -> Option<Space> {
    Space::ALL.into_iter().find(|space| space.name() == name)
}

fn edit_to(result: Result<(), Refusal>) -> routing_altered::Edit {
    let shortage = result.as_ref().err().and_then(|refusal| refusal.shortage);
    routing_altered::Edit {
        error: result.err().map(Into::into),
        shortage: shortage.map_or("", Space::name).to_owned(),
    }
}

fn edit_from(edit: routing_altered::Edit) -> Result<(), Refusal> {
    match edit.error {
        Some(error) => Err(Refusal {
            shortage: space_from(&edit.shortage),
            ..Refusal::from(error)
        }),
        None => Ok(()),
    }
}

type IsrResult = Result<PartitionRegistration, Refusal>;

fn altered_to(result: IsrResult) -> partitions_altered::Partition {
    partitions_altered::Partition {
        altered: result
            .as_ref()
            .ok()
            .map(|registration| partition_to(UNNAMED, registration)),
        error: result.err().map(Into::into),
    }
}

fn altered_from(message: partitions_altered::Partition) -> Result<IsrResult, DecodeError> {
    Ok(match message.altered {
        Some(record) => Ok(partition_from(record)?.1),
        None => Err(message.error.ok_or(DecodeError::Field("error"))?.into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortage_reaches_the_proposer() {
        for shortage in Space::ALL.into_iter().map(Some).chain([None]) {
            let full = Refusal::new(tidelog_types::ErrorCode::PolicyViolation, "full");
            let sent = to_bytes(Outcome {
                index: MetadataIndex(1),
                result: Err(Refusal { shortage, ..full }),
            });
            assert_eq!(from_bytes(&sent).unwrap().result.unwrap_err().shortage, shortage);
        }
    }
}
