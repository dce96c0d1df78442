//! Who asks a coordinator of groups, and who is told.

use std::collections::HashMap;

use tidelog_group::{
    ClassicAnswer, ClassicAsk, Command, CommitFailure, Coordinator, Effect, InstanceId, Join, MemberEpoch,
    MemberId, OffsetToCommit, Reply, RequestId, StreamId,
};
use tidelog_types::{GroupId, PartitionIndex, Refusal, TopicName};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

use crate::coordinator::Audience;

/// What a coordinator of groups is asked.
pub enum Request {
    /// A new stream of a member.
    Join {
        stream: StreamId,
        /// Its first message.
        join: Box<Join>,
        /// Where its events go. A member whose events do not fit is cut off, and resumes.
        events: mpsc::Sender<Effect>,
    },
    /// A later message of a stream, or its end.
    Stream(Command),
    /// Offsets to commit.
    Commit {
        group: GroupId,
        /// The member and its epoch; `None` for a consumer that is no member.
        member: Option<(MemberId, MemberEpoch)>,
        instance_id: Option<InstanceId>,
        offsets: Vec<OffsetToCommit>,
        /// Where the answer goes.
        done: oneshot::Sender<Result<Vec<CommitFailure>, Refusal>>,
    },
    /// Offsets to forget.
    DeleteOffsets {
        group: GroupId,
        partitions: Vec<(TopicName, PartitionIndex)>,
        /// Where the answer goes.
        done: oneshot::Sender<Result<Vec<CommitFailure>, Refusal>>,
    },
    /// A group to delete.
    Delete {
        group: GroupId,
        /// Where the answer goes.
        done: oneshot::Sender<Result<(), Refusal>>,
    },
    /// A member of a classic group asks something.
    Classic {
        group: GroupId,
        asks: ClassicAsk,
        /// Where the answer goes.
        done: oneshot::Sender<Result<ClassicAnswer, Refusal>>,
    },
    /// A look at what is committed.
    Read(Box<dyn FnOnce(&Coordinator) + Send>),
}

/// The streams of one coordinator's members, and the requests that wait for replication.
#[derive(Default)]
pub struct GroupAudience {
    streams: HashMap<StreamId, mpsc::Sender<Effect>>,
    waiters: HashMap<RequestId, Waiter>,
    next_request: u64,
}

enum Waiter {
    Commit(oneshot::Sender<Result<Vec<CommitFailure>, Refusal>>),
    Delete(oneshot::Sender<Result<(), Refusal>>),
    Classic(oneshot::Sender<Result<ClassicAnswer, Refusal>>),
}

impl Audience<Coordinator> for GroupAudience {
    type Request = Request;

    fn admit(&mut self, request: Request, coordinator: &Coordinator) -> Option<Command> {
        Some(match request {
            Request::Read(read) => {
                read(coordinator);
                return None;
            }
            Request::Join { stream, join, events } => {
                self.streams.insert(stream, events);
                Command::Join { stream, join }
            }
            Request::Stream(command) => {
                if let Command::Disconnected { stream } | Command::Broken { stream } = &command {
                    self.streams.remove(stream);
                }
                command
            }
            Request::Commit {
                group,
                member,
                instance_id,
                offsets,
                done,
            } => Command::Commit {
                request: self.wait(Waiter::Commit(done)),
                group,
                member,
                instance_id,
                offsets,
            },
            Request::Classic { group, asks, done } => Command::Classic {
                request: self.wait(Waiter::Classic(done)),
                group,
                asks,
            },
            Request::DeleteOffsets {
                group,
                partitions,
                done,
            } => Command::DeleteOffsets {
                request: self.wait(Waiter::Commit(done)),
                group,
                partitions,
            },
            Request::Delete { group, done } => Command::Delete {
                request: self.wait(Waiter::Delete(done)),
                group,
            },
        })
    }

    fn tell(&mut self, effect: Effect) -> Result<(), Effect> {
        let stream = match effect {
            Effect::Reply { request, reply } => {
                // An asker that gave up waiting is not told.
                match (self.waiters.remove(&request), reply) {
                    (Some(Waiter::Commit(done)), Reply::Committed(result)) => drop(done.send(result)),
                    (Some(Waiter::Delete(done)), Reply::Deleted(result)) => drop(done.send(result)),
                    (Some(Waiter::Classic(done)), Reply::Classic(result)) => drop(done.send(result)),
                    _ => {}
                }
                return Ok(());
            }
            Effect::End { stream, .. } => {
                if let Some(events) = self.streams.remove(&stream) {
                    let _ = events.try_send(effect);
                }
                return Ok(());
            }
            Effect::Joined { stream, .. }
            | Effect::Assign { stream, .. }
            | Effect::HeartbeatAnswer { stream, .. } => stream,
        };
        let Some(events) = self.streams.get(&stream) else {
            return Ok(());
        };
        match events.try_send(effect) {
            // The owner of a closed stream reports how it ended. That report decides how long the
            // member is waited for, so the stream must still be attached when it comes.
            Ok(()) | Err(TrySendError::Closed(_)) => Ok(()),
            Err(TrySendError::Full(effect)) => {
                tracing::warn!(%stream, "a member's stream does not read its events and is cut off");
                self.streams.remove(&stream);
                Err(effect)
            }
        }
    }

    fn refuse(&mut self, request: Request, why: &Refusal) {
        match request {
            Request::Join { stream, events, .. } => {
                let error = Some(why.clone());
                let _ = events.try_send(Effect::End { stream, error });
            }
            Request::Commit { done, .. } | Request::DeleteOffsets { done, .. } => {
                drop(done.send(Err(why.clone())));
            }
            Request::Delete { done, .. } => drop(done.send(Err(why.clone()))),
            Request::Classic { done, .. } => drop(done.send(Err(why.clone()))),
            // A reader and a stream learn it from what is dropped.
            Request::Read(_) | Request::Stream(_) => {}
        }
    }

    fn end(self, why: &Refusal) {
        for (stream, events) in self.streams {
            let error = Some(why.clone());
            let _ = events.try_send(Effect::End { stream, error });
        }
        for waiter in self.waiters.into_values() {
            match waiter {
                Waiter::Commit(done) => drop(done.send(Err(why.clone()))),
                Waiter::Delete(done) => drop(done.send(Err(why.clone()))),
                Waiter::Classic(done) => drop(done.send(Err(why.clone()))),
            }
        }
    }
}

impl GroupAudience {
    fn wait(&mut self, waiter: Waiter) -> RequestId {
        self.next_request += 1;
        let request = RequestId(self.next_request);
        self.waiters.insert(request, waiter);
        request
    }
}
