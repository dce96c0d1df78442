//! Queues.Work: the stream between a worker and a broker.

use std::time::Duration;

use tidelog_api::v1;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::queue_messages::{Failures, acknowledgement, failures, hindrance, messages, millis};
use super::{RefusalWithHint, open_stream, status_error};
use crate::connection::Channel;
use crate::error::Result;
use crate::queue_types::{Acknowledgement, Hindrance, QueueMessage};

/// The first request of a stream. It has no debug text, because the session is a secret.
pub(crate) struct WorkStart {
    pub(crate) queue: String,
    pub(crate) lock: Option<Duration>,
    pub(crate) worker: String,
    /// The session of a broken stream, the number of this attempt, and the receipts to take over.
    pub(crate) resume: Option<(u64, u32, Vec<String>)>,
}

/// A later request of a stream.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct WorkRequest {
    /// Acknowledgements, with their correlation id.
    pub(crate) acknowledge: Option<(u64, Vec<Acknowledgement>)>,
    pub(crate) credit: u32,
    /// Ends the stream. These receipts keep their locks.
    pub(crate) close: Option<Vec<String>>,
    /// Number of messages that the stream has brought.
    pub(crate) received: Option<u64>,
}

pub(crate) enum WorkEvent {
    Start { session: u64 },
    Messages(Vec<QueueMessage>),
    Response { id: u64, failures: Failures },
    Hindrance(Option<Hindrance>),
}

pub(crate) struct WorkEvents(Streaming<v1::WorkEvent>);

impl WorkEvents {
    /// Returns the next event, or `None` if the broker ended the stream without an error.
    /// Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Option<WorkEvent>> {
        use v1::work_event::Event;
        while let Some(message) = self.0.message().await.map_err(|status| status_error(&status))? {
            return Ok(Some(match message.event {
                Some(Event::Started(started)) => WorkEvent::Start {
                    session: started.session,
                },
                Some(Event::Messages(some)) => WorkEvent::Messages(messages(some.messages)?),
                Some(Event::Acknowledged(response)) => WorkEvent::Response {
                    id: response.correlation_id,
                    failures: failures(response.failures),
                },
                Some(Event::Hindrance(proto)) => WorkEvent::Hindrance(hindrance(proto)),
                Some(Event::Error(error)) => return Err(RefusalWithHint::from(error).error),
                // An event that this client does not know comes from a newer broker.
                None => continue,
            }));
        }
        Ok(None)
    }
}

/// Opens a stream that sends `start`, and then every request from `later`.
pub(crate) async fn open(
    channel: Channel,
    start: WorkStart,
    later: mpsc::Receiver<WorkRequest>,
) -> Result<WorkEvents> {
    let (old_session, attempt, held_receipts) = start.resume.unwrap_or_default();
    let first = v1::WorkRequest {
        start: Some(v1::WorkStart {
            queue: start.queue,
            lock_ms: start.lock.map(millis),
            worker: start.worker,
            old_session,
            held_receipts,
            attempt,
        }),
        ..Default::default()
    };
    let requests = tokio_stream::once(first).chain(ReceiverStream::new(later).map(request));
    Ok(WorkEvents(open_stream(channel, requests).await?))
}

fn request(request: WorkRequest) -> v1::WorkRequest {
    let acknowledge = |(correlation_id, all): (u64, Vec<Acknowledgement>)| v1::WorkAcknowledge {
        correlation_id,
        acknowledgements: all.into_iter().map(acknowledgement).collect(),
    };
    v1::WorkRequest {
        start: None,
        acknowledge: request.acknowledge.map(acknowledge),
        credit: request.credit,
        close: request.close.map(|held_receipts| v1::WorkClose { held_receipts }),
        received: request.received,
    }
}
