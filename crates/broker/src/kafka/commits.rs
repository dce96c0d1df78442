//! Offsets are committed: handed to the coordinator as they come, and acknowledged in their turn.
//! Clients send one after the other without waiting, and heartbeats behind them.

use tidelog_group::limits::MAX_OFFSETS_PER_COMMIT;
use tidelog_group::{CommitFailure, InstanceId, OffsetToCommit};
use tidelog_kafka::messages::offset_commit_request::OffsetCommitRequestPartition;
use tidelog_kafka::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use tidelog_kafka::messages::{OffsetCommitRequest, OffsetCommitResponse, TopicName};
use tidelog_kafka::{HELD_PER_BYTE, Request};
use tidelog_types::limits::MAX_COMMIT_METADATA_BYTES;
use tidelog_types::{ErrorCode, GroupId, LeaderEpoch, Offset, Refusal};
use tokio::sync::Mutex;

use super::frames::Held;
use super::groups::{Asking, codes, group_id, instance_id, member};
use super::offsets::EARLIEST;
use super::said::{Begun, at_once};
use super::{Call, partition_index};
use crate::group::PendingReply;
use crate::service::groups::{AsMember, MAX_REPLICATION_WAIT, NamedPartitions};
use crate::service::{Decoded, TopicRef};

/// A commit, as its client sent it: one for everything that it reads, however much that is.
struct Commit {
    group: GroupId,
    member: AsMember,
    instance: Option<InstanceId>,
    /// What the coordinator takes at a time, each.
    parts: Vec<Vec<OffsetToCommit>>,
}

/// How many commits of a connection were handed on. Coordinators take them in that order.
#[derive(Default)]
pub(super) struct Handed(Mutex<u64>);

/// A commit that was handed on part by part, and its number among those of its connection.
struct Sent {
    number: u64,
    parts: Vec<Result<PendingReply, Refusal>>,
}

/// Hands a commit to its coordinator. What it gives waits for the answer.
pub(super) async fn begin(call: Call, request: Request, held: &mut Held) -> Begun {
    // Its offsets are held twice: here, and by the coordinator.
    held.set(2 * HELD_PER_BYTE * request.size_bytes());
    let message = match call.read::<OffsetCommitRequest>(request) {
        Ok(message) => message,
        Err(ended) => return at_once(ended),
    };
    let begun = match Commit::of(&message) {
        Ok(commit) => {
            let first = commit.send(&call, commit.member.clone()).await;
            Ok((commit, first))
        }
        Err(refused) => Err(refused),
    };
    Box::pin(async move {
        let committed = match begun {
            Ok((commit, first)) => commit.ended(&call, first).await,
            Err(refused) => Err(refused),
        };
        call.says::<OffsetCommitRequest>(&answer(&call, message, &committed))
    })
}

impl Commit {
    fn of(request: &OffsetCommitRequest) -> Decoded<Self> {
        let topics = request.topics.iter();
        let offsets = topics.flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|partition| to_commit(&topic.name, partition))
        });
        Ok(Self {
            group: group_id(&request.group_id)?,
            member: member(&request.member_id, request.generation_id_or_member_epoch)?,
            instance: instance_id(request.group_instance_id.as_ref())?,
            parts: cut(offsets.collect::<Decoded<_>>()?),
        })
    }

    async fn send(&self, call: &Call, member: AsMember) -> Sent {
        let mut handed = call.connection.commits.0.lock().await;
        *handed += 1;
        Sent {
            number: *handed,
            parts: self.hand_on(call, member).await,
        }
    }

    /// Sends it again, unless others were handed on since: it must not undo them.
    async fn send_again(&self, call: &Call, member: AsMember, number: u64) -> Option<Sent> {
        let handed = call.connection.commits.0.lock().await;
        if *handed != number {
            return None;
        }
        let parts = self.hand_on(call, member).await;
        Some(Sent { number, parts })
    }

    async fn hand_on(&self, call: &Call, member: AsMember) -> Vec<Result<PendingReply, Refusal>> {
        let groups = &call.api.groups;
        let mut handed = Vec::with_capacity(self.parts.len());
        for offsets in &self.parts {
            let (member, instance) = (member.clone(), self.instance.clone());
            let commit = groups.commit(&call.caller, &self.group, member, instance, offsets.clone());
            handed.push(commit.await);
        }
        handed
    }

    /// Waits until it is replicated; gives the partitions that were refused.
    async fn ended(&self, call: &Call, first: Sent) -> Result<Vec<CommitFailure>, Refusal> {
        let groups = &call.api.groups;
        let mut asking = Asking::new(call, &self.group, self.member.clone());
        let mut sent = first;
        loop {
            let (mut failures, mut refused) = (Vec::new(), None);
            for part in sent.parts {
                let ended = match part {
                    Ok(commit) => groups.committed(&self.group, commit, MAX_REPLICATION_WAIT).await,
                    Err(refused) => Err(refused),
                };
                match ended {
                    Ok(more) => failures.extend(more),
                    Err(error) => refused = refused.or(Some(error)),
                }
            }
            let Some(refused) = refused else {
                return Ok(failures);
            };
            if !asking.moved(&refused, || self.named()).await {
                return Err(refused);
            }
            let again = self.send_again(call, asking.member.clone(), sent.number).await;
            sent = again.ok_or(refused)?;
        }
    }

    fn named(&self) -> Vec<NamedPartitions> {
        let offsets = self.parts.iter().flatten();
        let named = offsets.map(|offset| NamedPartitions {
            topic: TopicRef::named(offset.topic.as_str()),
            partitions: vec![offset.partition],
        });
        named.collect()
    }
}

/// Offsets in parts that a coordinator takes: its records must fit a batch, and a client cannot say
/// less at a time.
fn cut(offsets: Vec<OffsetToCommit>) -> Vec<Vec<OffsetToCommit>> {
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

fn answer(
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

fn to_commit(topic: &TopicName, partition: &OffsetCommitRequestPartition) -> Decoded<OffsetToCommit> {
    let metadata = partition.committed_metadata.as_ref();
    Ok(OffsetToCommit {
        topic: topic
            .as_str()
            .parse()
            .map_err(|invalid| Refusal::new(ErrorCode::InvalidTopicException, format!("{invalid}")))?,
        topic_id: None,
        partition: partition_index(partition.partition_index)?,
        // Kafka keeps any number below 0. Of the beginning, which kafkajs commits to read all
        // again, it must hear; the others stand for no offset, of which clients are told -1.
        offset: match partition.committed_offset {
            EARLIEST => Some(Offset::ZERO),
            number => u64::try_from(number).ok().map(Offset),
        },
        is_beginning: partition.committed_offset == EARLIEST,
        leader_epoch: u32::try_from(partition.committed_leader_epoch)
            .ok()
            .map(LeaderEpoch),
        metadata: metadata.map(ToString::to_string).unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use tidelog_types::PartitionIndex;

    use super::*;

    #[test]
    fn a_commit_of_whatever_size_is_cut_into_parts_that_are_taken() {
        let offsets = |count: u32, metadata_bytes: usize| {
            let offset = |number| OffsetToCommit {
                topic: "orders".parse().expect("a name"),
                topic_id: None,
                partition: PartitionIndex(number),
                offset: Some(Offset(1)),
                is_beginning: false,
                leader_epoch: None,
                metadata: "m".repeat(metadata_bytes),
            };
            (0..count).map(offset).collect::<Vec<_>>()
        };
        let parts = |all: Vec<OffsetToCommit>| {
            let parts = cut(all.clone());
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
