//! This broker's group coordinators, and the handling of member and commit requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::ClusterImage;
use tidelog_coordinator::Leadership;
use tidelog_group::{Command, MemberEpoch, MemberId, OffsetToCommit, RequestId, StreamId, Topic, Topics};
use tidelog_types::{GroupId, LeaderEpoch, Offset, PartitionIndex, Refusal, TopicIdPartition, murmur2};

use super::Process;
use super::shard::{Shard, not_here};
use crate::context::Context;
use crate::message::{Address, ClientResponse, MemberMessage, Message};
use crate::network::Handle;

/// Maximum time that a commit waits for replication.
const REPLICATE_TIMEOUT: Duration = Duration::from_secs(10);

/// The group coordinators on this broker. There is one, called a shard, for each partition of the
/// offsets topic that the broker leads.
#[derive(Default)]
pub(super) struct Groups {
    pub(super) shards: BTreeMap<PartitionIndex, Shard>,
    pub(super) topics: Arc<Topics>,
    next_stream: u64,
    next_request: u64,
}

/// Returns the partition of the offsets topic that a group belongs to.
pub(crate) fn partition_of(group: &GroupId, partitions: u32) -> PartitionIndex {
    PartitionIndex(murmur2(group.as_str().as_bytes()) % partitions)
}

impl Process {
    /// Starts the group coordinator (shard) for a partition of the offsets topic. This broker has
    /// just become the partition's leader, with its epoch starting at offset `start`.
    pub(super) fn lead_groups(
        &mut self,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        start: Offset,
        context: &mut Context,
    ) {
        if id.topic_id != context.config.offsets_topic.id {
            return;
        }
        let known = self.groups.shards.get(&id.partition);
        if known.is_some_and(|shard| shard.epoch >= epoch) {
            return;
        }
        self.resign(id, context);
        let leadership = Leadership::new(start);
        let shard = Shard::new(id, epoch, leadership, Arc::clone(&self.groups.topics), context);
        self.groups.shards.insert(id.partition, shard);
        self.shard_soon(id, context);
    }

    /// Stops the group coordinator (shard) of an offsets partition that this broker no longer
    /// leads.
    pub(super) fn resign(&mut self, id: TopicIdPartition, context: &mut Context) {
        if id.topic_id == context.config.offsets_topic.id
            && let Some(mut shard) = self.groups.shards.remove(&id.partition)
        {
            self.end_shard(&mut shard, &not_here(), context);
        }
    }

    /// Passes the topics in `image` to the group coordinators. Call this before applying the
    /// image's leader changes, so that a new coordinator does not start with an older list of
    /// topics.
    pub(super) fn note_topics(&mut self, image: &ClusterImage, context: &mut Context) {
        let deleted = image
            .deleted_topics()
            .map(|topic| (topic.id, topic.partitions.len() as u32));
        let topics = Topics::new(image.topics().map(|topic| {
            let known = Topic {
                id: topic.id,
                partition_count: topic.partitions.len() as u32,
            };
            (topic.name.clone(), known)
        }));
        let topics = topics.with_deleted(deleted);
        if *self.groups.topics == topics {
            return;
        }
        self.groups.topics = Arc::new(topics);
        let partitions: Vec<_> = self.groups.shards.keys().copied().collect();
        for partition in partitions {
            if let Some(shard) = self.groups.shards.get_mut(&partition) {
                shard.set_topics(Arc::clone(&self.groups.topics));
            }
            self.run_shard(partition, context);
        }
    }

    pub(super) fn tick_groups(&mut self, context: &mut Context) {
        let partitions: Vec<_> = self.groups.shards.keys().copied().collect();
        for partition in partitions {
            self.run_shard(partition, context);
        }
    }

    /// Handles a message on a member's stream.
    pub(super) fn on_member_message(
        &mut self,
        handle: Handle,
        message: MemberMessage,
        context: &mut Context,
    ) {
        let known = self.stream_of(handle);
        let (partition, command) = match (message, known) {
            (MemberMessage::Join(join), _) => {
                let partition = partition_of(&join.group, context.config.offsets_topic.partitions);
                if let Err(error) = self.serving_shard(partition) {
                    return self.end_stream(handle, None, error, context);
                }
                self.groups.next_stream += 1;
                let stream = StreamId(self.groups.next_stream);
                if let Some(shard) = self.groups.shards.get_mut(&partition) {
                    shard.streams.insert(stream, handle);
                }
                (partition, Command::Join { stream, join })
            }
            (MemberMessage::Heartbeat(epoch), Some((partition, stream))) => {
                (partition, Command::Heartbeat { stream, epoch })
            }
            (MemberMessage::Revoked { version, owned }, Some((partition, stream))) => (
                partition,
                Command::Revoked {
                    stream,
                    version,
                    owned,
                },
            ),
            (MemberMessage::Leave, Some((partition, stream))) => (
                partition,
                Command::Leave {
                    stream,
                    keep_instance: false,
                },
            ),
            (_, None) => return,
        };
        self.submit_to_shard(partition, command, context);
    }

    /// Handles the loss of a member's stream.
    pub(super) fn member_gone(&mut self, handle: Handle, context: &mut Context) {
        if let Some((partition, stream)) = self.stream_of(handle) {
            if let Some(shard) = self.groups.shards.get_mut(&partition) {
                shard.streams.remove(&stream);
            }
            self.submit_to_shard(partition, Command::Disconnected { stream }, context);
        }
    }

    /// Commits offsets. Responds once they are replicated.
    pub(super) fn commit(
        &mut self,
        caller: Address,
        id: u64,
        group: GroupId,
        member: Option<(MemberId, MemberEpoch)>,
        offsets: Vec<OffsetToCommit>,
        context: &mut Context,
    ) {
        let partition = partition_of(&group, context.config.offsets_topic.partitions);
        if let Err(error) = self.serving_shard(partition) {
            return self.reply(caller, id, ClientResponse::Refused(error), context);
        }
        let request = self.wait(partition, caller, id, context);
        let command = Command::Commit {
            request,
            group,
            member,
            instance_id: None,
            offsets,
        };
        self.submit_to_shard(partition, command, context);
    }

    /// Deletes a group. Responds once the deletion is replicated.
    pub(super) fn delete_group(&mut self, caller: Address, id: u64, group: GroupId, context: &mut Context) {
        let partition = partition_of(&group, context.config.offsets_topic.partitions);
        if let Err(error) = self.serving_shard(partition) {
            return self.reply(caller, id, ClientResponse::Refused(error), context);
        }
        let request = self.wait(partition, caller, id, context);
        self.submit_to_shard(partition, Command::Delete { request, group }, context);
    }

    fn wait(&mut self, partition: PartitionIndex, caller: Address, id: u64, context: &Context) -> RequestId {
        self.groups.next_request += 1;
        let request = RequestId(self.groups.next_request);
        if let Some(shard) = self.groups.shards.get_mut(&partition) {
            let deadline = context.now + REPLICATE_TIMEOUT;
            shard.waiters.insert(request, (caller, id, deadline));
        }
        request
    }

    /// Returns a group's committed offset. If the caller is a member, its epoch is checked in the
    /// same way as for a commit.
    pub(super) fn committed(
        &mut self,
        group: &GroupId,
        member: Option<&(MemberId, MemberEpoch)>,
        partition: TopicIdPartition,
        context: &mut Context,
    ) -> Result<ClientResponse, Refusal> {
        let of = partition_of(group, context.config.offsets_topic.partitions);
        self.serving_shard(of)?;
        self.check_shard(of, context)?;
        let shard = self.groups.shards.get(&of).ok_or_else(not_here)?;
        let found = shard
            .executor()?
            .machine()
            .offsets(group, member, Some(&[partition]))?;
        Ok(ClientResponse::Offset(
            found.first().map(|found| found.committed.offset),
        ))
    }

    fn serving_shard(&self, partition: PartitionIndex) -> Result<(), Refusal> {
        let shard = self.groups.shards.get(&partition).ok_or_else(not_here)?;
        shard.executor().map(drop)
    }

    fn stream_of(&self, handle: Handle) -> Option<(PartitionIndex, StreamId)> {
        self.groups.shards.iter().find_map(|(partition, shard)| {
            let stream = shard.streams.iter().find(|(_, known)| **known == handle);
            stream.map(|(stream, _)| (*partition, *stream))
        })
    }

    pub(super) fn end_stream(
        &mut self,
        handle: Handle,
        stream: Option<StreamId>,
        error: Refusal,
        context: &mut Context,
    ) {
        let end = tidelog_group::Effect::End {
            stream: stream.unwrap_or(StreamId(0)),
            error: Some(error),
        };
        context.send_on(handle, Message::Coordinator(end));
        self.uses.remove(&handle);
        context.close(handle);
    }
}
