//! One client connection: reads requests and writes responses.
//!
//! Responses are sent in request order, as clients expect. To allow pipelining, produce requests
//! are appended and commits are forwarded as they arrive; only their acknowledgements wait in the
//! queue. Every other request starts when it reaches the front of the queue. So, as in Kafka, a
//! fetch that waits for records delays the requests behind it. It also means that a commit can take
//! effect before an earlier, still pending request of its client, such as DeleteGroups.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf;
use tidelog_kafka::messages::ApiKey;
use tidelog_kafka::{Refused, Request, versions};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use super::dispatch::begin;
use super::frames::{Broken, Frame, Frames, Held};
use super::rope::Rope;
use super::said::{Begun, Said, at_once};
use super::{Call, Connection, KafkaApi};
use crate::net::{Answering, Protocol, Talk};
use crate::service::{Caller, Principal, client_id};

/// Maximum number of requests in flight per connection. At the limit, the broker stops reading.
const MAX_UNANSWERED: usize = 64;

/// Time that a request waits for a starting broker before the client has to try another one.
/// kafka-python 2.0 searches for 2 s in total.
const STARTS_WITHIN: Duration = Duration::from_millis(1500);

/// A request in the response queue.
struct InLine {
    begun: Begun,
    held: Held,
    _answering: Answering,
}

/// The Kafka protocol on one listener.
pub(crate) struct Kafka {
    api: Arc<KafkaApi>,
}

impl Kafka {
    pub(crate) fn new(api: KafkaApi) -> Self {
        Self { api: Arc::new(api) }
    }

    /// Waits briefly for the broker to catch up with the metadata, and returns whether it has.
    /// Before that, a topic created while the broker was down would look missing, which clients
    /// treat as final.
    async fn has_started(&self, go: &CancellationToken) -> bool {
        if *self.api.is_caught_up.borrow() {
            return true;
        }
        let mut is_caught_up = self.api.is_caught_up.clone();
        let caught_up = timeout(STARTS_WITHIN, is_caught_up.wait_for(|is_caught_up| *is_caught_up));
        matches!(go.run_until_cancelled(caught_up).await, Some(Ok(Ok(_))))
    }

    /// Reads requests until the client disconnects or the connection is shut down. After `Ok`, the
    /// queued responses still have to be written.
    async fn read<R: AsyncRead + Unpin>(
        &self,
        mut frames: Frames<R>,
        mut caller: Arc<Caller>,
        connection: &Arc<Connection>,
        line: mpsc::Sender<InLine>,
        go: &CancellationToken,
    ) -> Result<(), Broken> {
        loop {
            let Ok(place) = line.reserve().await else {
                return Ok(());
            };
            let Some(frame) = go.run_until_cancelled(frames.next()).await else {
                return Ok(());
            };
            let Some(frame) = frame? else {
                return Err(io::Error::from(io::ErrorKind::ConnectionAborted).into());
            };
            place.send(self.take(frame, &mut caller, connection, go).await);
        }
    }

    async fn take(
        &self,
        frame: Frame,
        caller: &mut Arc<Caller>,
        connection: &Arc<Connection>,
        go: &CancellationToken,
    ) -> InLine {
        let Frame {
            bytes,
            mut held,
            answering,
        } = frame;
        let begun = match Request::read(bytes) {
            // Answer ApiVersions immediately. Otherwise kafka-python 2.0 assumes an old broker.
            Ok(request) if request.asked.api.key != ApiKey::ApiVersions && !self.has_started(go).await => {
                at_once(Said::End)
            }
            Ok(request) => {
                let named = request.client_id.as_deref().unwrap_or_default();
                if *caller.client_id != *named {
                    Arc::make_mut(caller).client_id = client_id(named);
                }
                let call = Call {
                    api: Arc::clone(&self.api),
                    caller: Arc::clone(caller),
                    connection: Arc::clone(connection),
                    asked: request.asked,
                };
                begin(call, request, &mut held).await
            }
            Err(refused) => {
                let said = match versions::of_other_version(&refused) {
                    Some(answer) => Said::answer(answer),
                    None => self.api.ended_by(&refused, caller),
                };
                at_once(said)
            }
        };
        InLine {
            begun,
            held,
            _answering: answering,
        }
    }
}

impl Protocol for Kafka {
    async fn speak(&self, talk: Talk) {
        let Talk {
            io,
            usage,
            patience,
            go,
        } = talk;
        let remote = io.connect_info().remote_addr();
        let caller = Arc::new(Caller {
            listener: self.api.listener.clone(),
            principal: Principal::Anonymous,
            sees_internal_topics: false,
            client_id: "".into(),
            address: remote.map(|remote| remote.ip()),
        });
        let (reads, writes) = tokio::io::split(io);
        let (line, waiting) = mpsc::channel(MAX_UNANSWERED);
        let frames = Frames::new(reads, usage, patience);
        let connection = Arc::<Connection>::default();
        let read = self.read(frames, Arc::clone(&caller), &connection, line, &go);
        let ended = {
            let write = write(waiting, writes);
            tokio::pin!(write);
            tokio::select! {
                read = read => match read {
                    Ok(()) => write.await.map_err(Broken::Io),
                    Err(broken) => Err(broken),
                },
                written = &mut write => written.map_err(Broken::Io),
            }
        };
        // Pending requests have been dropped or detached at this point, and hold no member.
        connection.members.disconnect_all(&self.api.groups).await;
        match ended {
            Ok(()) => {}
            Err(Broken::Refused(refused)) => {
                self.api.ended_by(&refused, &caller);
            }
            Err(broken) => tracing::debug!(%caller, "{broken}"),
        }
    }
}

/// Awaits the responses in request order and writes them.
async fn write(mut line: mpsc::Receiver<InLine>, mut io: impl AsyncWrite + Unpin) -> io::Result<()> {
    while let Some(InLine {
        begun,
        mut held,
        _answering,
    }) = line.recv().await
    {
        match begun.await {
            Said::Answer { pieces, permit } => {
                let mut answer = Rope::new(pieces);
                // The response counts against the memory limit until the client has read it.
                held.set(answer.remaining());
                io.write_all_buf(&mut answer).await?;
                drop(permit);
            }
            Said::Nothing => {}
            Said::End => break,
        }
    }
    io.shutdown().await
}

impl KafkaApi {
    /// Counts and logs the protocol error that closes a connection.
    pub(super) fn ended_by(&self, refused: &Refused, caller: &Caller) -> Said {
        if self.metrics.refused_of_kafka(refused) {
            tracing::warn!(
                %caller,
                "a connection is closed: {refused}; further ones of this kind are not logged, and \
                 tidelog_kafka_requests_refused_total counts them"
            );
        }
        Said::End
    }
}
