//! Encoding of the commands, results and records of moves and of voters.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_cluster::command::PartitionMoves;
use tidelog_proto::internal::v1::command_outcome::{RefusedMoves, refused_moves};
use tidelog_proto::storage::v1::{
    MovePartitionsCommand, ReplicaList, cluster_partition_record as record, move_partitions_command,
};
use tidelog_types::{BrokerId, PartitionIndex, Reassignment, Refusal, RemovedReplica, TopicIdPartition};

use super::{DecodeError, broker_id, broker_ids, broker_numbers, uuid};

pub(super) fn command_to(targets: &PartitionMoves) -> MovePartitionsCommand {
    let moves = targets.iter().map(|(id, target)| move_partitions_command::Move {
        topic_id: id.topic_id.as_bytes().to_vec().into(),
        partition: id.partition.0,
        replicas: broker_numbers(target.as_deref().unwrap_or_default()),
        cancel: target.is_none(),
    });
    MovePartitionsCommand {
        moves: moves.collect(),
    }
}

pub(super) fn command_from(command: MovePartitionsCommand) -> Result<PartitionMoves, DecodeError> {
    let moves = command.moves.into_iter().map(|one| {
        let target = (!one.cancel).then(|| broker_ids(one.replicas));
        Ok((partition_from(&one.topic_id, one.partition)?, target.transpose()?))
    });
    moves.collect()
}

pub(super) fn refusals_to(refused: BTreeMap<TopicIdPartition, Refusal>) -> RefusedMoves {
    let partitions = refused.into_iter().map(|(id, refusal)| refused_moves::Partition {
        topic_id: id.topic_id.as_bytes().to_vec().into(),
        partition: id.partition.0,
        error: Some(refusal.into()),
    });
    RefusedMoves {
        partitions: partitions.collect(),
    }
}

pub(super) fn refusals_from(
    refused: RefusedMoves,
) -> Result<BTreeMap<TopicIdPartition, Refusal>, DecodeError> {
    let partitions = refused.partitions.into_iter().map(|one| {
        let error = one.error.ok_or(DecodeError::Field("refusal"))?;
        Ok((partition_from(&one.topic_id, one.partition)?, error.into()))
    });
    partitions.collect()
}

pub(super) fn partition_from(topic_id: &[u8], index: u32) -> Result<TopicIdPartition, DecodeError> {
    Ok(TopicIdPartition {
        topic_id: uuid!(TopicId, topic_id, "topic id")?,
        partition: PartitionIndex(index),
    })
}

pub(super) fn reassignment_to(reassignment: &Reassignment) -> record::Reassignment {
    record::Reassignment {
        from: broker_numbers(&reassignment.from),
        to: broker_numbers(&reassignment.to),
        min_insync_replicas: reassignment.min_insync_replicas,
    }
}

pub(super) fn reassignment_from(stored: record::Reassignment) -> Result<Box<Reassignment>, DecodeError> {
    Ok(Box::new(Reassignment {
        from: broker_ids(stored.from)?,
        to: broker_ids(stored.to)?,
        min_insync_replicas: stored.min_insync_replicas,
    }))
}

pub(super) fn removed_to(removed: &[RemovedReplica]) -> Vec<record::RemovedReplica> {
    let stored = removed.iter().map(|one| record::RemovedReplica {
        broker_id: one.broker.get(),
        held_until: one.held_until,
    });
    stored.collect()
}

pub(super) fn removed_from(stored: &[record::RemovedReplica]) -> Result<Vec<RemovedReplica>, DecodeError> {
    let removed = stored.iter().map(|one| {
        Ok(RemovedReplica {
            broker: broker_id(one.broker_id)?,
            held_until: one.held_until,
        })
    });
    removed.collect()
}

pub(super) fn voters_to(voters: &BTreeSet<BrokerId>) -> ReplicaList {
    ReplicaList {
        broker_ids: voters.iter().map(|voter| voter.get()).collect(),
    }
}

pub(super) fn voters_from(list: ReplicaList) -> Result<BTreeSet<BrokerId>, DecodeError> {
    list.broker_ids.into_iter().map(broker_id).collect()
}
