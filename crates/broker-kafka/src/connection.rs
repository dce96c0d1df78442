//! One client connection: reads requests and writes responses.
//!
//! Responses are sent in request order, as clients expect, so each request takes a place in a
//! queue. To allow pipelining, produce requests and offset commits start as soon as they arrive,
//! and only their responses wait in the queue. Every other request starts when it reaches the front
//! of the queue. This has two consequences:
//!
//! - As in Kafka, a fetch that waits for records delays the requests behind it. Only a
//!   FindCoordinator request ends that wait.
//! - A commit can take effect before an earlier request of the same client, such as DeleteGroups,
//!   that is still queued.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use tidelog_broker::service::{Caller, Principal, client_id};
use tidelog_broker_net::{Charge, ConnectionContext, InFlightGuard, Protocol, Usage};
use tidelog_kafka::messages::ApiKey;
use tidelog_kafka::{ProtocolError, Request, versions};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::call::{Call, Connection, KafkaApi};
use crate::dispatch::begin;
use crate::frames::{Frame, Frames, ReadError};
use crate::response::{PendingResponse, Response, immediate};
use crate::rope::Rope;
use crate::sasl::{Reply, Sasl};

/// Maximum number of requests in flight per connection. At the limit, the broker stops reading.
const MAX_IN_FLIGHT: usize = 64;

/// Maximum time that a request waits for this broker to finish starting. After that, the connection
/// is closed so that the client tries another broker. It is below the 2 s in total that
/// kafka-python 2.0 spends on finding a broker.
const STARTUP_WAIT: Duration = Duration::from_millis(1500);

/// Time between the refusal of a login and the end of its connection. kafka-python 3.0
/// drops a response that arrives together with the end, and then cannot report the reason.
const CLOSE_DELAY: Duration = Duration::from_millis(250);

/// Time after which an unread response stops shrinking the fetches of others. It stays charged, so
/// its connection is closed if they need the memory.
const SLOW_READER: Duration = Duration::from_secs(5);

/// A request in the response queue.
struct QueuedRequest {
    pending: PendingResponse,
    held: Charge,
    in_flight: InFlightGuard,
}

/// The Kafka protocol on one listener.
pub(crate) struct KafkaProtocol {
    api: Arc<KafkaApi>,
}

impl KafkaProtocol {
    pub(crate) fn new(api: KafkaApi) -> Self {
        Self { api: Arc::new(api) }
    }

    /// Waits briefly for the broker to catch up with the metadata, and returns true if it has.
    /// Until then, a topic created while the broker was down would be reported as missing, and
    /// clients do not retry that error.
    async fn has_started(&self, shutdown: &CancellationToken) -> bool {
        if *self.api.is_caught_up.borrow() {
            return true;
        }
        let mut is_caught_up = self.api.is_caught_up.clone();
        let caught_up = timeout(STARTUP_WAIT, is_caught_up.wait_for(|is_caught_up| *is_caught_up));
        matches!(shutdown.run_until_cancelled(caught_up).await, Some(Ok(Ok(_))))
    }

    /// Reads requests until the client disconnects or the connection is shut down. If this returns
    /// `Ok`, the caller must still write the queued responses.
    async fn read<R: AsyncRead + Unpin>(
        &self,
        mut frames: Frames<R>,
        mut client: Client,
        queue: mpsc::Sender<QueuedRequest>,
        shutdown: &CancellationToken,
    ) -> Result<(), ReadError> {
        // A client with a certificate may begin with a large request.
        client.sasl.try_certificate();
        loop {
            let Ok(slot) = queue.reserve().await else {
                return Ok(());
            };
            let is_token = client.sasl.awaits_bare_token();
            let next = async {
                if is_token {
                    frames.bare_token().await.map(Some)
                } else {
                    frames.next(client.sasl.is_stranger()).await
                }
            };
            let Some(frame) = shutdown.run_until_cancelled(next).await else {
                return Ok(());
            };
            let Some(Frame {
                bytes,
                mut held,
                in_flight,
            }) = frame?
            else {
                return Err(io::Error::from(io::ErrorKind::ConnectionAborted).into());
            };
            let (pending, is_last) = if is_token {
                queued(Box::pin(client.sasl.bare_token(&bytes)).await)
            } else {
                self.take(bytes, &mut held, &mut client, shutdown).await
            };
            slot.send(QueuedRequest {
                pending,
                held,
                in_flight,
            });
            if is_last {
                shutdown.run_until_cancelled(sleep(CLOSE_DELAY)).await;
                return Ok(());
            }
        }
    }

    /// Starts a request. Also returns true if no further request may be read.
    async fn take(
        &self,
        frame: Bytes,
        held: &mut Charge,
        client: &mut Client,
        shutdown: &CancellationToken,
    ) -> (PendingResponse, bool) {
        let request = match Request::read(frame) {
            Ok(request) => request,
            Err(refused) => {
                let response = match versions::unsupported_version_response(&refused) {
                    Some(answer) => Response::frame(answer),
                    None => self.api.close_for(&refused, &client.caller),
                };
                return (immediate(response), false);
            }
        };
        let key = request.info.api.key;
        // ApiVersions does not wait for the broker to finish starting, because kafka-python 2.0
        // takes a delayed response as a sign of an old broker.
        if key != ApiKey::ApiVersions && !self.has_started(shutdown).await {
            return (immediate(Response::Close), false);
        }
        let named = request.client_id.as_deref().unwrap_or_default();
        if *client.caller.client_id != *named {
            Arc::make_mut(&mut client.caller).client_id = client_id(named);
            client.usage.visitor().name(named);
        }
        if !matches!(
            key,
            ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate
        ) && let Err(reason) = client.identify()
        {
            tracing::warn!(caller = %client.caller, "closing a Kafka connection: {reason}");
            return (immediate(Response::Close), true);
        }
        let call = Call {
            api: Arc::clone(&self.api),
            caller: Arc::clone(&client.caller),
            connection: Arc::clone(&client.connection),
            usage: Arc::clone(&client.usage),
            info: request.info,
        };
        match key {
            ApiKey::SaslHandshake => queued(client.sasl.handshake(&call, request)),
            ApiKey::SaslAuthenticate => queued(Box::pin(client.sasl.authenticate(&call, request)).await),
            _ => (begin(call, request, held).await, false),
        }
    }
}

/// The state of a connection that its reader owns.
struct Client {
    caller: Arc<Caller>,
    connection: Arc<Connection>,
    usage: Arc<Usage>,
    sasl: Sasl,
}

impl Client {
    /// Sets the caller's principal, or returns the reason for closing the connection.
    fn identify(&mut self) -> Result<(), &'static str> {
        self.sasl.try_certificate();
        let principal = self.sasl.principal()?;
        if self.caller.principal != principal {
            Arc::make_mut(&mut self.caller).principal = principal;
        }
        Ok(())
    }
}

fn queued(reply: Reply) -> (PendingResponse, bool) {
    (immediate(reply.response), reply.is_last)
}

impl Protocol for KafkaProtocol {
    fn serve(&self, context: ConnectionContext) -> BoxFuture<'_, ()> {
        Box::pin(self.serve_connection(context))
    }
}

impl KafkaProtocol {
    async fn serve_connection(&self, context: ConnectionContext) {
        let ConnectionContext {
            io,
            origin,
            usage,
            message_timeout,
            shutdown,
        } = context;
        let address = origin.address;
        let (reads, writes) = tokio::io::split(io);
        let (queue, waiting) = mpsc::channel(MAX_IN_FLIGHT);
        let sasl = Sasl::new(
            Arc::clone(&self.api.logins),
            origin,
            Arc::clone(&usage),
            self.api.settings.max_session,
        );
        let caller = Arc::new(Caller {
            listener: self.api.listener.clone(),
            principal: Principal::Anonymous,
            login: Some(sasl.checker()),
            cluster_right: None,
            sees_internal_topics: false,
            client_id: "".into(),
            address: Some(address.ip()),
            port: address.port(),
            next_fetches: Some(self.api.log.note_next_fetches()),
        });
        let invalidated = sasl.invalidated();
        let frames = Frames::new(reads, Arc::clone(&usage), message_timeout);
        let connection = Arc::new(Connection {
            number: self.api.transactions.number_connection(),
            ..Connection::default()
        });
        let client = Client {
            caller: Arc::clone(&caller),
            connection: Arc::clone(&connection),
            usage,
            sasl,
        };
        let read = self.read(frames, client, queue, &shutdown);
        let serving = async {
            let write = write(waiting, writes);
            tokio::pin!(write);
            tokio::select! {
                read = read => match read {
                    Ok(()) => write.await.map_err(ReadError::Io),
                    Err(broken) => Err(broken),
                },
                written = &mut write => written.map_err(ReadError::Io),
            }
        };
        let ended = tokio::select! {
            biased;
            () = invalidated => {
                tracing::info!(%caller, "closing a Kafka connection: its login was revoked or has expired");
                Ok(())
            }
            ended = serving => ended,
        };
        // By now the pending requests have been dropped or moved to their own tasks, so none of
        // them still uses the connection's group members.
        connection.members.disconnect_all(&self.api.groups).await;
        match ended {
            Ok(()) => {}
            Err(ReadError::Refused(refused)) => {
                self.api.close_for(&refused, &caller);
            }
            Err(broken) => tracing::debug!(%caller, "{broken}"),
        }
    }
}

/// Awaits the responses in request order and writes them.
async fn write(mut queue: mpsc::Receiver<QueuedRequest>, mut io: impl AsyncWrite + Unpin) -> io::Result<()> {
    while let Some(QueuedRequest {
        pending,
        held,
        in_flight,
    }) = queue.recv().await
    {
        match pending.await {
            Response::Frame { pieces, permit } => {
                let mut answer = Rope::new(pieces);
                drop(held);
                let _unsent = in_flight.response(answer.remaining());
                if let Ok(written) = timeout(SLOW_READER, io.write_all_buf(&mut answer)).await {
                    written?;
                }
                drop(permit);
                io.write_all_buf(&mut answer).await?;
                io.flush().await?;
            }
            Response::Nothing => {}
            Response::Close => break,
        }
    }
    io.shutdown().await
}

impl KafkaApi {
    /// Counts and logs the protocol error that closes a connection.
    pub(crate) fn close_for(&self, refused: &ProtocolError, caller: &Caller) -> Response {
        if self.refused_requests.count(refused) {
            tracing::warn!(
                %caller,
                "closing a Kafka connection: {refused}. Repeats are only counted, in \
                 tidelog_kafka_requests_refused_total"
            );
        }
        Response::Close
    }
}
