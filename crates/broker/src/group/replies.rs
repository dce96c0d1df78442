//! Routes a group coordinator's effects to member streams and waiting requests.

use std::collections::HashMap;

use tidelog_group::{Command, Coordinator, Effect, Reply, RequestId, StreamId};
use tidelog_types::Refusal;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use crate::coordinator::{Replies, ReplySender, Waiters};

/// A command to a group coordinator. If its effects do not go to an existing member stream, it
/// comes with a new destination for them.
pub struct Request(pub(super) Command, pub(super) Option<Receiver>);

/// The destination of a command's effects.
pub enum Receiver {
    /// A member's stream. If the channel fills up, the member is disconnected, and has to resume
    /// its session on a new stream.
    Stream(StreamId, mpsc::Sender<Effect>),
    Reply(RequestId, ReplySender<Reply>),
}

/// The member streams and pending requests of one coordinator.
#[derive(Default)]
pub struct GroupReplies {
    streams: HashMap<StreamId, mpsc::Sender<Effect>>,
    waiters: Waiters<RequestId, Reply>,
}

impl Receiver {
    fn fail(self, error: &Refusal) {
        match self {
            Self::Stream(stream, events) => {
                let error = Some(error.clone());
                let _ = events.try_send(Effect::End { stream, error });
            }
            Self::Reply(_, reply) => drop(reply.send(Err(error.clone()))),
        }
    }
}

impl Replies<Coordinator> for GroupReplies {
    type Request = Request;

    fn admit(&mut self, Request(command, receiver): Request) -> Command {
        match receiver {
            Some(Receiver::Stream(stream, events)) => drop(self.streams.insert(stream, events)),
            Some(Receiver::Reply(request, reply)) => self.waiters.insert(request, reply),
            None => {}
        }
        if let Command::Disconnected { stream } | Command::Broken { stream } = &command {
            self.streams.remove(stream);
        }
        command
    }

    fn send(&mut self, effect: Effect) -> Result<(), Effect> {
        let stream = match effect {
            Effect::Reply { request, reply } => {
                self.waiters.reply(&request, reply);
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
            | Effect::HeartbeatResponse { stream, .. } => stream,
        };
        let Some(events) = self.streams.get(&stream) else {
            return Ok(());
        };
        match events.try_send(effect) {
            // If the channel is closed, the task that served the stream will report how the stream
            // ended. That report determines how long the coordinator waits for the member to
            // return, so the stream stays registered until then.
            Ok(()) | Err(TrySendError::Closed(_)) => Ok(()),
            Err(TrySendError::Full(effect)) => {
                tracing::warn!(
                    %stream,
                    "disconnecting a consumer that no longer reads from its group coordinator; look for \
                     a stuck consumer in a group whose lag grows"
                );
                self.streams.remove(&stream);
                Err(effect)
            }
        }
    }

    fn refuse(&mut self, request: Request, error: &Refusal) {
        if let Request(_, Some(receiver)) = request {
            receiver.fail(error);
        }
    }

    fn end(self, error: &Refusal) {
        for (stream, events) in self.streams {
            Receiver::Stream(stream, events).fail(error);
        }
        self.waiters.end(error);
    }
}
