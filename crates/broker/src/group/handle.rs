//! Sends commands to the group coordinators of this broker.

use std::sync::Arc;
use std::time::Duration;

use tidelog_group::holds::Needs;
use tidelog_group::progress::GroupPositions;
use tidelog_group::{
    Command, Coordinator, Effect, GroupConfig, GroupSummary, Join, Observation, Reply, RequestId, StreamId,
    Topics, limits,
};
use tidelog_types::{
    ErrorCode, GroupId, Marker, PartitionIndex, Refusal, TopicId, TopicIdPartition, TopicName, UserName,
    coordinator_partition,
};
use tokio::sync::mpsc;

use super::kind::GroupKind;
use super::replies::{Receiver, Request};
use crate::coordinator::{PendingReply, Runtime, ShardHandle, StateLog, part_of_page};

/// Maximum number of events queued for one member's stream.
const MAX_WAITING_EVENTS: usize = 64;
/// Number of partitions whose needs a coordinator looks up between two commands.
const NEEDS_PER_STEP: usize = 16;
/// Number of positions that a coordinator reads between two commands.
const POSITIONS_PER_STEP: usize = 2048;
/// Maximum time that observations wait for replication.
const OBSERVATION_WAIT: Duration = Duration::from_secs(3);

/// The groups that this broker coordinates. Cheap to clone.
pub struct Groups<L> {
    runtime: Runtime<GroupKind, L>,
}

impl<L> Clone for Groups<L> {
    fn clone(&self) -> Self {
        Self {
            runtime: self.runtime.clone(),
        }
    }
}

impl<L: StateLog> Groups<L> {
    /// Creates a handle to the coordinators of `runtime`.
    pub fn new(runtime: Runtime<GroupKind, L>) -> Self {
        Self { runtime }
    }

    /// Returns the coordinator runtime.
    pub fn runtime(&self) -> &Runtime<GroupKind, L> {
        &self.runtime
    }

    /// Returns the settings shared by all groups.
    pub fn config(&self) -> &GroupConfig {
        &self.runtime.kind().config
    }

    /// Returns the topics that can be assigned to groups.
    pub fn topics(&self) -> Arc<Topics> {
        self.runtime.view()
    }

    /// Opens a member's stream. Its first event is the result of the join.
    pub async fn join(&self, join: Join, user: Option<UserName>) -> Result<MemberStream, Refusal> {
        let (shard, stream) = (self.shard(&join.group)?, self.new_stream_id());
        let (sender, events) = mpsc::channel(MAX_WAITING_EVENTS);
        let command = Command::Join {
            stream,
            join: Box::new(join),
        };
        shard
            .send(Request(command.by(user), Some(Receiver::Stream(stream, sender))))
            .await?;
        Ok(MemberStream {
            stream,
            shard,
            events: Some(events),
        })
    }

    /// Returns an id that no other stream on this broker has.
    pub fn new_stream_id(&self) -> StreamId {
        StreamId(self.runtime.next_id())
    }

    /// Queues a command that has a reply. The coordinator takes commands in the order of the calls.
    pub async fn request(
        &self,
        group: &GroupId,
        command: impl FnOnce(RequestId) -> Command,
    ) -> Result<PendingReply<Reply>, Refusal> {
        self.request_at(coordinator_partition(group), command).await
    }

    async fn request_at(
        &self,
        partition: PartitionIndex,
        command: impl FnOnce(RequestId) -> Command,
    ) -> Result<PendingReply<Reply>, Refusal> {
        let request = RequestId(self.runtime.next_id());
        let message = |sender| Request(command(request), Some(Receiver::Reply(request, sender)));
        self.runtime.shard(partition)?.request(message).await
    }

    /// Gives a coordinator a transaction's marker, and waits until its effect is replicated.
    pub async fn end_transaction(&self, partition: PartitionIndex, marker: Marker) -> Result<(), Refusal> {
        let command = |request| Command::EndTransaction { request, marker };
        match self.request_at(partition, command).await?.wait().await? {
            Reply::Deleted(result) => result,
            other => unreachable!("unexpected reply to a marker: {other:?}"),
        }
    }

    /// Reports that the stream of a member that polls its coordinator has ended. The member's
    /// session stays alive.
    pub async fn disconnect(&self, group: &GroupId, stream: StreamId) {
        if let Ok(shard) = self.shard(group) {
            let _ = shard.send(Request(Command::Disconnected { stream }, None)).await;
        }
    }

    /// Runs `query` on the group's coordinator, between two commands.
    pub async fn read<T: Send + 'static>(
        &self,
        group: &GroupId,
        query: impl FnOnce(&Coordinator, &GroupId) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let (shard, group) = (self.shard(group)?, group.clone());
        shard.read(move |coordinator| query(coordinator, &group)).await?
    }

    /// Lists up to `max` of this broker's groups with ids after `after`, sorted by id. Fails with
    /// COORDINATOR_LOAD_IN_PROGRESS while any shard is loading, because a partial list would look
    /// complete.
    pub async fn list(&self, mut after: Option<GroupId>, max: usize) -> Result<Vec<GroupSummary>, Refusal> {
        let mut groups = Vec::new();
        loop {
            let (part, last) = self.list_part(after, max - groups.len()).await?;
            groups.extend(part);
            if last.is_none() || groups.len() >= max {
                groups.truncate(max);
                return Ok(groups);
            }
            after = last;
        }
    }

    /// Lists about `size` groups without a gap. Also returns the last one, if more may follow.
    async fn list_part(
        &self,
        after: Option<GroupId>,
        size: usize,
    ) -> Result<(Vec<GroupSummary>, Option<GroupId>), Refusal> {
        let (shards, mut groups, mut last) = (self.runtime.shards(), Vec::new(), None::<GroupId>);
        let max = part_of_page(size, shards.len());
        for (partition, shard) in shards {
            let after = after.clone();
            let listed = async {
                shard.check()?;
                shard
                    .read(move |coordinator| coordinator.list(after.as_ref(), max))
                    .await
            };
            let listed: Vec<GroupSummary> = listed
                .await
                .map_err(|error| incomplete_list_error(partition, &error))?;
            let stop = listed.last().filter(|_| listed.len() == max);
            last = last.into_iter().chain(stop.map(|one| one.group.clone())).min();
            groups.extend(listed);
        }
        groups.retain(|one: &GroupSummary| last.as_ref().is_none_or(|last| one.group <= *last));
        groups.sort_by(|a, b| a.group.cmp(&b.group));
        Ok((groups, last))
    }

    /// Returns the lowest offsets that this broker's groups have yet to read in each partition, and
    /// the coordinators that this covers.
    pub async fn needs(
        &self,
        partitions: &[TopicIdPartition],
        now_ms: i64,
    ) -> (Vec<PartitionIndex>, Vec<Needs>) {
        let (mut covered, mut lowest) = (Vec::new(), vec![Needs::NONE; partitions.len()]);
        'shards: for (index, shard) in self.runtime.shards() {
            for (part, lowest) in partitions
                .chunks(NEEDS_PER_STEP)
                .zip(lowest.chunks_mut(NEEDS_PER_STEP))
            {
                let part = part.to_vec();
                let read = move |coordinator: &Coordinator| {
                    part.iter()
                        .map(|id| coordinator.needs(*id, now_ms))
                        .collect::<Vec<_>>()
                };
                let Ok(needs) = async { shard.check().map(|()| shard.read(read))?.await }.await else {
                    continue 'shards;
                };
                for (lowest, needs) in lowest.iter_mut().zip(needs) {
                    *lowest = lowest.and(needs);
                }
            }
            covered.push(index);
        }
        (covered, lowest)
    }

    /// True if a group of this coordinator has an offset in the topic, or subscribes to it.
    pub async fn has_reader(&self, partition: PartitionIndex, topic: TopicId) -> Result<bool, Refusal> {
        let shard = self.runtime.shard(partition)?;
        shard.check()?;
        shard.read(move |coordinator| coordinator.has_reader(topic)).await
    }

    /// Reads the positions of this broker's groups, in steps between which commits go on. Skips the
    /// coordinators that are not loaded yet.
    pub async fn positions(&self, now_ms: i64) -> Vec<GroupPositions> {
        let mut all: Vec<GroupPositions> = Vec::new();
        for shard in self.runtime.shards().into_values() {
            let mut after = None;
            while shard.check().is_ok() {
                let read = move |coordinator: &Coordinator| {
                    coordinator.positions_after(after.as_ref(), POSITIONS_PER_STEP, now_ms)
                };
                let step = shard.read(read).await.unwrap_or_default();
                let Some(last) = step.last() else { break };
                after = Some(last.group.clone());
                all.extend(step);
            }
        }
        all
    }

    /// Stores what leaders have seen of a group, and waits until that is replicated.
    pub async fn observe(&self, group: &GroupId, observations: &[Observation]) -> Result<(), Refusal> {
        for part in observations.chunks(limits::MAX_OFFSETS_PER_COMMIT) {
            let command = |request| Command::Observe {
                request,
                group: group.clone(),
                observations: part.to_vec(),
            };
            match self
                .request(group, command)
                .await?
                .wait_for(OBSERVATION_WAIT)
                .await?
            {
                Reply::Deleted(result) => result?,
                other => unreachable!("unexpected reply to observations: {other:?}"),
            }
        }
        Ok(())
    }

    fn shard(&self, group: &GroupId) -> Result<ShardHandle<GroupKind>, Refusal> {
        self.runtime.shard(coordinator_partition(group))
    }
}

/// Rewords a shard's error for a list request, where a message about a single group would make no
/// sense.
fn incomplete_list_error(partition: PartitionIndex, error: &Refusal) -> Refusal {
    let why = match error.code {
        ErrorCode::CoordinatorLoadInProgress => "the group coordinator is still loading",
        _ => "the group coordinator has just moved to another broker",
    };
    let message = format!(
        "cannot list the groups in {}-{partition}: {why}",
        TopicName::CONSUMER_OFFSETS
    );
    Refusal::new(error.code, message).with_advice("retry shortly")
}

/// One member's stream to its coordinator. When the stream ends, the holder of this value must send
/// the command `Broken` or `Disconnected`.
pub struct MemberStream {
    stream: StreamId,
    shard: ShardHandle<GroupKind>,
    events: Option<mpsc::Receiver<Effect>>,
}

impl MemberStream {
    /// Takes the receiver of the coordinator's events for this member. Returns `None` after the
    /// first call. The last event is `End`, unless the stream breaks.
    pub fn take_events(&mut self) -> Option<mpsc::Receiver<Effect>> {
        self.events.take()
    }

    /// Queues a command on behalf of this stream's member. Returns false if the coordinator is
    /// gone.
    pub async fn send(&self, command: impl FnOnce(StreamId) -> Command) -> bool {
        let request = Request(command(self.stream), None);
        self.shard.send(request).await.is_ok()
    }
}
