//! The group coordinator as a [`Kind`], and the handling of member and commit requests.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tidelog_cluster::ClusterImage;
use tidelog_coordinator::Executor;
use tidelog_group::{
    Command, Coordinator, Effect, GroupConfig, MemberEpoch, MemberId, OffsetToCommit, Record, Reply,
    RequestId, State, StreamId, Topics,
};
use tidelog_history::{EventKind, Invariant};
use tidelog_types::{
    GroupId, LeaderEpoch, Offset, PartitionIndex, Refusal, TopicId, TopicIdPartition, murmur2,
};

use super::Process;
use super::kind::Kind;
use crate::config::Config;
use crate::context::Context;
use crate::message::{Address, ClientResponse, MemberMessage, Message};
use crate::network::Handle;
use crate::recorder::{RecordPosition, name};

/// Size of a log, in bytes, below which its coordinator does not trim it. Kept small, so that
/// trimming happens often.
const MIN_LOG_BYTES: usize = 6 * 1024;

/// Numbers the coordinators. Runs share it, but only whether two numbers are equal matters.
static RUNS: AtomicU64 = AtomicU64::new(0);

/// The coordinator of consumer groups, on the offsets topic.
pub(super) struct Groups;

/// Returns the partition of the offsets topic that a group belongs to.
pub(crate) fn partition_of(group: &GroupId, partitions: u32) -> PartitionIndex {
    PartitionIndex(murmur2(group.as_str().as_bytes()) % partitions)
}

impl Kind for Groups {
    type Machine = Coordinator;
    type View = Topics;
    /// Joins and removals of members.
    type Events = VecDeque<(RecordPosition, EventKind)>;

    const REPLAY_INVARIANT: Invariant = Invariant::G12;

    fn state_topic(config: &Config) -> TopicId {
        config.offsets_topic.id
    }

    fn update_view(view: &mut Topics, earlier: &ClusterImage, image: &Arc<ClusterImage>) {
        view.update(earlier, image);
    }

    fn machine(_: (PartitionIndex, LeaderEpoch), topics: Arc<Topics>, config: &Config) -> Coordinator {
        let config = GroupConfig {
            heartbeat_interval: config.group_heartbeat,
            session_timeout: config.group_session,
            min_log_bytes: MIN_LOG_BYTES,
            ..GroupConfig::default()
        };
        Coordinator::new(config, topics).with_run(RUNS.fetch_add(1, Ordering::Relaxed))
    }

    fn follow(machine: &mut Coordinator, topics: Arc<Topics>) {
        machine.set_topics(topics);
    }

    fn send(process: &mut Process, partition: PartitionIndex, effect: Effect, context: &mut Context) {
        match effect {
            Effect::Reply { request, reply } => {
                let response = match reply {
                    Reply::Committed(Ok(failures)) => ClientResponse::Committed(failures),
                    Reply::Committed(Err(error)) | Reply::Deleted(Err(error)) => {
                        ClientResponse::Refused(error)
                    }
                    Reply::Deleted(Ok(())) => ClientResponse::Done,
                    // Simulated members use neither the classic protocol nor polling.
                    Reply::Classic(_) | Reply::Polled(_) => return,
                };
                process.respond::<Self>(partition, request.0, response, context);
            }
            Effect::End { stream, .. } => {
                let shard = process.shard_mut::<Self>(partition);
                if let Some(handle) = shard.and_then(|shard| shard.streams.remove(&stream.0)) {
                    process.close_stream(handle, Some(Message::Coordinator(effect)), context);
                }
            }
            Effect::Joined { stream, .. }
            | Effect::Assign { stream, .. }
            | Effect::HeartbeatResponse { stream, .. } => {
                process.send_to_member(partition, stream, effect, context);
            }
        }
    }

    fn last_message(stream: u64, why: &Refusal) -> Option<Message> {
        Some(Message::Coordinator(Effect::End {
            stream: StreamId(stream),
            error: Some(why.clone()),
        }))
    }

    fn equals_replay<'a>(machine: &Coordinator, records: impl Iterator<Item = &'a Record>) -> bool {
        let mut replayed = State::default();
        for record in records {
            replayed.replay(record);
        }
        replayed == *machine.latest()
    }

    fn replayed(place: RecordPosition, record: &Record, context: &mut Context) {
        if let Some(what) = member_event(record) {
            context.history.record_membership(context.now, place, what);
        }
    }

    fn appended<'a>(
        events: &mut Self::Events,
        executor: &Executor<Coordinator>,
        records: impl Iterator<Item = (RecordPosition, &'a Record)>,
        context: &mut Context,
    ) {
        note_commit(executor, context);
        let is_expiry = matches!(executor.in_progress(), Some(Command::Expire { .. }));
        for (place, record) in records {
            if is_expiry {
                context.history.note_timeout(place);
            }
            let news = member_event(record).filter(|_| !executor.is_copying());
            events.extend(news.map(|what| (place, what)));
        }
    }

    fn replicated(events: &mut Self::Events, end: Offset, context: &mut Context) {
        while let Some((place, what)) = events.pop_front_if(|(place, _)| place.end <= end) {
            context.history.record_membership(context.now, place, what);
        }
    }
}

impl Process {
    /// Handles a message on a member's stream.
    pub(super) fn on_member_message(
        &mut self,
        handle: Handle,
        message: MemberMessage,
        context: &mut Context,
    ) {
        let known = self.member_stream(handle);
        let (partition, command) = match (message, known) {
            (MemberMessage::Join(join), _) => {
                let partition = partition_of(&join.group, context.config.offsets_topic.partitions);
                let stream = match self.open_stream::<Groups>(partition, handle) {
                    Ok(stream) => StreamId(stream),
                    Err(error) => return self.close_stream(handle, Groups::last_message(0, &error), context),
                };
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
        self.submit_to_shard::<Groups>(partition, command, context);
    }

    /// Handles the loss of a member's stream.
    pub(super) fn member_gone(&mut self, handle: Handle, context: &mut Context) {
        if let Some((partition, stream)) = self.member_stream(handle) {
            if let Some(shard) = self.shard_mut::<Groups>(partition) {
                shard.streams.remove(&stream.0);
            }
            self.submit_to_shard::<Groups>(partition, Command::Broken { stream }, context);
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
        let command = |request| Command::Commit {
            request: RequestId(request),
            group,
            member,
            instance_id: None,
            offsets,
        };
        self.request_of_shard::<Groups>(partition, (caller, id), command, context);
    }

    /// Deletes a group. Responds once the deletion is replicated.
    pub(super) fn delete_group(&mut self, caller: Address, id: u64, group: GroupId, context: &mut Context) {
        let partition = partition_of(&group, context.config.offsets_topic.partitions);
        let command = |request| Command::Delete {
            request: RequestId(request),
            group,
        };
        self.request_of_shard::<Groups>(partition, (caller, id), command, context);
    }

    /// Returns a group's committed offset. If the caller is a member, its epoch is checked in the
    /// same way as for a commit.
    pub(crate) fn committed(
        &mut self,
        group: &GroupId,
        member: Option<&(MemberId, MemberEpoch)>,
        partition: TopicIdPartition,
        context: &mut Context,
    ) -> Result<ClientResponse, Refusal> {
        let of = partition_of(group, context.config.offsets_topic.partitions);
        let found = self
            .machine::<Groups>(of, context)?
            .offsets(group, member, Some(&[partition]))?;
        Ok(ClientResponse::Offset(
            found.first().map(|found| found.committed.offset),
            found
                .first()
                .map_or_default(|found| found.committed.metadata.clone()),
        ))
    }

    fn member_stream(&self, handle: Handle) -> Option<(PartitionIndex, StreamId)> {
        let (partition, stream) = self.stream_of::<Groups>(handle)?;
        Some((partition, StreamId(stream)))
    }

    fn send_to_member(
        &mut self,
        partition: PartitionIndex,
        stream: StreamId,
        effect: Effect,
        context: &mut Context,
    ) {
        let Some(shard) = self.shard_mut::<Groups>(partition) else {
            return;
        };
        let Some(handle) = shard.streams.get(&stream.0).copied() else {
            return;
        };
        // Occasionally simulate a member that has stopped reading, so that its stream is full.
        if !context
            .random
            .per_mille(context.config.coordinator_faults.slow_member)
        {
            return context.send_on(handle, Message::Coordinator(effect));
        }
        shard.streams.remove(&stream.0);
        if let Some(executor) = self.executor_mut::<Groups>(partition) {
            executor.undelivered(&effect);
        }
        context.history.stats.slow_members += 1;
        self.close_stream(handle, None, context);
    }
}

/// If the command in progress is a commit, adds its acceptance to the history.
fn note_commit(executor: &Executor<Coordinator>, context: &mut Context) {
    let Some(Command::Commit { group, member, .. }) = executor.in_progress() else {
        return;
    };
    let known = executor.machine().latest().group(group);
    let held = member.as_ref().and_then(|(member, _)| {
        let known = known.filter(|known| known.member(member).is_some())?;
        Some(known.member_epoch(member).0)
    });
    context.record(EventKind::CommitAccepted {
        group: name(group.as_str()),
        member: member
            .as_ref()
            .map(|(member, epoch)| (name(member.as_str()), epoch.0)),
        held,
    });
}

/// Converts a coordinator record into a `MemberJoined` or `MemberRemoved` event. The event goes
/// into the history once the record is replicated.
fn member_event(record: &Record) -> Option<EventKind> {
    let Record::Member { group, member, value } = record else {
        return None;
    };
    let (group, member) = (name(group.as_str()), name(member.as_str()));
    Some(match value {
        Some(_) => EventKind::MemberJoined { group, member },
        None => EventKind::MemberRemoved { group, member },
    })
}
