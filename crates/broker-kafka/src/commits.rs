//! OffsetCommit. Commits are passed to the coordinator as soon as they arrive, and are acknowledged
//! in request order. Clients pipeline their commits, and their heartbeats queue up behind those
//! commits.

use tidelog_broker::service::DecodeResult;
use tidelog_broker::service::groups::{MAX_REPLICATION_WAIT, PendingCommit};
use tidelog_group::limits::MAX_OFFSETS_PER_COMMIT;
use tidelog_group::{CommitFailure, OffsetToCommit};
use tidelog_kafka::Request;
use tidelog_kafka::messages::offset_commit_request::OffsetCommitRequestPartition;
use tidelog_kafka::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use tidelog_kafka::messages::{OffsetCommitRequest, OffsetCommitResponse, TopicName};
use tidelog_types::limits::MAX_COMMIT_METADATA_BYTES;
use tidelog_types::{ErrorCode, GroupId, LeaderEpoch, Offset, Refusal};

use crate::call::Call;
use crate::convert::partition_index;
use crate::groups::{codes, group_id, instance_id, member};
use crate::offsets::EARLIEST;
use crate::response::{PendingResponse, immediate};

/// Queues a commit at its coordinator. The returned future waits for the response.
pub(crate) async fn begin(call: Call, request: Request) -> PendingResponse {
    let message = match call.read::<OffsetCommitRequest>(request) {
        Ok(message) => message,
        Err(ended) => return immediate(ended),
    };
    call.note_member();
    let queued = queue(&call, &message).await;
    Box::pin(async move {
        let committed = async {
            let (group, parts) = queued?;
            wait(&call, &group, parts).await
        };
        let committed = committed.await;
        call.respond::<OffsetCommitRequest>(&response(&call, message, &committed))
    })
}

/// Waits until every part of a commit is replicated, and returns the refused partitions.
pub(crate) async fn wait(
    call: &Call,
    group: &GroupId,
    parts: Vec<PendingCommit>,
) -> Result<Vec<CommitFailure>, Refusal> {
    let mut failures = Vec::new();
    for part in parts {
        failures.extend(
            call.api
                .groups
                .committed(group, part, MAX_REPLICATION_WAIT)
                .await?,
        );
    }
    Ok(failures)
}

/// Queues the commit at its coordinator, in parts if it is large.
async fn queue(call: &Call, request: &OffsetCommitRequest) -> Result<(GroupId, Vec<PendingCommit>), Refusal> {
    call.connection.kept_positions.check()?;
    let group = group_id(&request.group_id)?;
    let member = member(&request.member_id, request.generation_id_or_member_epoch)?;
    let instance = instance_id(request.group_instance_id.as_ref())?;
    let offsets = request.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| to_commit(&topic.name, partition))
    });
    let offsets = offsets.collect::<DecodeResult<_>>()?;
    let mut parts = Vec::new();
    for offsets in split(offsets) {
        let commit = call
            .api
            .groups
            .commit(&call.caller, &group, member.clone(), instance.clone(), offsets);
        parts.push(commit.await?);
    }
    Ok((group, parts))
}

/// Splits a commit into parts that are small enough for the coordinator. The records of one commit
/// must fit in one batch, and the Kafka protocol has no way to make a client send smaller commits.
pub(crate) fn split(offsets: Vec<OffsetToCommit>) -> Vec<Vec<OffsetToCommit>> {
    let mut parts = vec![Vec::new()];
    let mut metadata_bytes = 0;
    for offset in offsets {
        metadata_bytes += offset.metadata.len();
        let part = parts.last_mut().expect("there is a first one");
        if part.len() == MAX_OFFSETS_PER_COMMIT
            || metadata_bytes > MAX_COMMIT_METADATA_BYTES && !part.is_empty()
        {
            metadata_bytes = offset.metadata.len();
            parts.push(vec![offset]);
        } else {
            part.push(offset);
        }
    }
    parts
}

fn response(
    call: &Call,
    request: OffsetCommitRequest,
    committed: &Result<Vec<CommitFailure>, Refusal>,
) -> OffsetCommitResponse {
    let refused = committed.as_ref().map(|failures| codes(call, failures));
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            let code = match &refused {
                Err(refused) => call.code(refused.code),
                Ok(codes) => codes
                    .get(&(topic.name.as_str(), index))
                    .copied()
                    .unwrap_or_default(),
            };
            OffsetCommitResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(code)
        });
        let partitions = partitions.collect();
        OffsetCommitResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions)
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}

pub(crate) fn to_commit(
    topic: &TopicName,
    partition: &OffsetCommitRequestPartition,
) -> DecodeResult<OffsetToCommit> {
    let metadata = partition.committed_metadata.as_ref();
    Ok(OffsetToCommit {
        topic: topic
            .as_str()
            .parse()
            .map_err(|invalid| Refusal::new(ErrorCode::InvalidTopicException, format!("{invalid}")))?,
        topic_id: None,
        partition: partition_index(partition.partition_index)?,
        // Kafka stores any negative offset. Here only `EARLIEST` (-2) is preserved, because kafkajs
        // commits it in order to read from the beginning again. Any other negative value means "no
        // offset", and is returned to clients as -1.
        offset: match partition.committed_offset {
            EARLIEST => Some(Offset::ZERO),
            number => u64::try_from(number).ok().map(Offset),
        },
        is_beginning: partition.committed_offset == EARLIEST,
        is_copy: false,
        leader_epoch: u32::try_from(partition.committed_leader_epoch)
            .ok()
            .map(LeaderEpoch),
        metadata: metadata.map_or_default(ToString::to_string),
    })
}

#[cfg(test)]
mod tests {
    use tidelog_types::PartitionIndex;

    use super::*;

    #[test]
    fn large_commit_is_split_into_acceptable_parts() {
        let offsets = |count: u32, metadata_bytes: usize| {
            let offset = |number| OffsetToCommit {
                topic: "orders".parse().expect("a name"),
                topic_id: None,
                partition: PartitionIndex(number),
                offset: Some(Offset(1)),
                is_beginning: false,
                is_copy: false,
                leader_epoch: None,
                metadata: "m".repeat(metadata_bytes),
            };
            (0..count).map(offset).collect::<Vec<_>>()
        };
        let parts = |all: Vec<OffsetToCommit>| {
            let parts = split(all.clone());
            assert_eq!(parts.concat(), all, "nothing is lost, or moved");
            parts.iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!(parts(offsets(0, 0)), [0], "its member is looked at all the same");
        assert_eq!(parts(offsets(4_000, 0)), [4_000]);
        assert_eq!(parts(offsets(10_000, 1)), [4_000, 4_000, 2_000]);
        assert_eq!(parts(offsets(100, 3_000)), [87, 13]);
        assert_eq!(parts(offsets(2, 300_000)), [1, 1], "each is refused for itself");
    }
}
