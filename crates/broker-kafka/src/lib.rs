//! The Kafka protocol layer. Kafka clients are served by the same services as native clients.
//!
//! The wire format is in the crate `tidelog-kafka`. The logic of topics, records and groups is in
//! [`tidelog_broker::service`]. This module turns a request into a service call, and the result into a
//! response.
//!
//! - [`connection`]: reads a connection's requests and writes the responses in the same order
//! - [`frames`]: reads requests within size and time limits
//! - [`rope`]: writes responses without copying
//! - [`sasl`]: the login of a connection
//! - [`dispatch`]: routes each API to its handler
//! - [`response`]: the outcome of a request
//! - [`refused_requests`]: counts the requests that close their connection
//! - [`cluster`]: discovery of brokers, topics and coordinators
//! - [`produce`], [`fetch`], [`offsets`]: writing and reading records
//! - [`overtaking`]: keeps a producer's batches in order after one is refused
//! - [`members`]: classic groups
//! - [`consumer_heartbeat`]: KIP-848 groups
//! - [`commits`], [`groups`]: committed offsets
//! - [`topics`], [`partitions`], [`configs`], [`group_admin`]: administration
//! - [`acls`], [`credentials`], [`quotas`]: administration of security
//! - [`tools`]: other APIs that Kafka's tools use
//! - [`authorized`]: authorized operations
//! - [`producers`]: describes idempotent producers for tools
//! - [`unsupported`]: features that Tidelog lacks

mod acls;
mod authorized;
mod cluster;
mod commits;
mod configs;
mod connection;
mod consumer_heartbeat;
mod credentials;
mod dispatch;
mod fetch;
mod frames;
mod group_admin;
mod groups;
mod members;
mod offsets;
mod overtaking;
mod partitions;
mod produce;
mod producers;
mod quotas;
mod refused_requests;
mod response;
mod rope;
mod sasl;
mod tools;
mod topics;
mod unsupported;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tidelog_broker::service::access::authorizer::Direction;
use tidelog_broker::service::{Caller, DecodeResult, Listener, Services, TopicRef};
use tidelog_broker_net::Protocol;
use tidelog_kafka::apis::ServedRequest;
use tidelog_kafka::{Request, RequestInfo, StrBytes, errors, messages};
use tidelog_types::{ErrorCode, PartitionIndex, Refusal, TopicId};
use tokio::time::{Instant, sleep};

use self::connection::KafkaProtocol;
use self::consumer_heartbeat::ConnectionMembers;
use self::overtaking::RefusedBatches;
use self::refused_requests::RefusedRequests;
use self::response::Response;

/// Pause between attempts of an operation that failed with a "not ready yet" error.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Settings for Kafka clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KafkaSettings {
    /// Kafka's `connections.max.reauth.ms`: the longest SASL session. `None` means no limit.
    pub max_session: Option<Duration>,
    /// True if a missing topic is created when a client requests it.
    pub auto_create_topics: bool,
}

/// The Kafka front end of one broker.
pub struct Kafka {
    services: Services,
    settings: KafkaSettings,
    refused_requests: RefusedRequests,
}

impl Kafka {
    /// Creates the front end, and registers its metrics.
    pub fn new(services: Services, settings: KafkaSettings) -> Self {
        Self {
            refused_requests: RefusedRequests::register(&services.metrics),
            services,
            settings,
        }
    }

    /// Returns the protocol for the listener with this name.
    pub fn protocol(&self, listener: &str) -> impl Protocol + use<> {
        KafkaProtocol::new(KafkaApi {
            listener: self.services.listener(listener),
            services: self.services.clone(),
            settings: self.settings,
            refused_requests: self.refused_requests.clone(),
        })
    }
}

/// The services and settings of one Kafka listener.
struct KafkaApi {
    services: Services,
    listener: Listener,
    settings: KafkaSettings,
    refused_requests: RefusedRequests,
}

impl Deref for KafkaApi {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.services
    }
}

/// State shared by the requests of one connection.
#[derive(Default)]
struct Connection {
    members: ConnectionMembers,
    /// Batches that were refused immediately, when the broker tried to append them.
    refused: RefusedBatches<()>,
    /// Batches whose final result was a retriable error. That result may be known only long after
    /// the append.
    failed: RefusedBatches<ErrorCode>,
    /// True if the client is known to display the error of a failed FindCoordinator request. This
    /// is inferred from the software name in its ApiVersions request.
    shows_coordinator_error: AtomicBool,
    /// True once the connection has carried a group member's request or a commit.
    serves_member: AtomicBool,
}

/// The context of a request: everything except its body.
#[derive(Clone)]
struct Call {
    api: Arc<KafkaApi>,
    caller: Arc<Caller>,
    connection: Arc<Connection>,
    info: RequestInfo,
}

impl Call {
    fn version(&self) -> i16 {
        self.info.version
    }

    /// Decodes the request body. A malformed body closes the connection.
    fn read<M: ServedRequest>(&self, request: Request) -> Result<M, Response> {
        let decoded = request.decode::<M>();
        decoded.map_err(|refused| self.api.close_for(&refused, &self.caller))
    }

    fn respond<M: ServedRequest>(&self, response: &M::Response) -> Response {
        match self.info.encode_response::<M>(response) {
            Ok(frame) => Response::frame(frame),
            Err(refused) => self.api.close_for(&refused, &self.caller),
        }
    }

    /// Converts an error code to one that this API version knows.
    fn code(&self, code: ErrorCode) -> i16 {
        errors::code(code, self.info.api.key, self.info.version)
    }

    /// Returns the value for a response's `throttle_time_ms`.
    fn throttle_time_ms(&self, direction: Direction) -> i32 {
        self.caller.throttle_time(direction).as_millis() as i32
    }

    /// Notes that heartbeats or commits use this connection, so that a quota does not stall it.
    fn note_member(&self) {
        self.connection.serves_member.store(true, Ordering::Relaxed);
    }

    /// Returns the error code and message of a result, which are 0 and none for a success.
    fn outcome<T>(&self, result: &Result<T, Refusal>) -> (i16, Option<StrBytes>) {
        let refusal = result.as_ref().err();
        refusal.map_or((0, None), |refusal| self.code_and_message(refusal))
    }

    /// Returns the error code and the human-readable message of a refusal.
    fn code_and_message(&self, refusal: &Refusal) -> (i16, Option<StrBytes>) {
        (self.code(refusal.code), Some(text(&refusal.message)))
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Refers to a topic by name, or by id in versions that carry no name.
fn topic_ref(name: &messages::TopicName, id: uuid::Uuid) -> TopicRef {
    if id.is_nil() {
        TopicRef::named(name.as_str())
    } else {
        TopicRef::Id(TopicId(id))
    }
}

/// Parses a partition index, which is signed on the wire.
fn partition_index(number: i32) -> DecodeResult<PartitionIndex> {
    u32::try_from(number).map(PartitionIndex).map_err(|_| {
        let text = format!("there is no partition {number}: they are numbered from 0 on");
        Refusal::new(ErrorCode::UnknownTopicOrPartition, text)
    })
}

/// Returns the timeout for an admin change, at least one second. Some clients send a timeout of 0
/// and still expect the outcome.
fn change_timeout(ms: i32) -> Duration {
    millis(ms).max(Duration::from_secs(1))
}

/// Converts milliseconds, which are signed on the wire. Negative values become 0.
fn millis(ms: i32) -> Duration {
    Duration::from_millis(ms.max(0).unsigned_abs().into())
}

/// Retries `attempt` for at most `within` while it fails with the code `not_yet`. The broker
/// retries because some Kafka clients do not. Each attempt is passed the remaining time.
async fn retry_until_ready<A, F>(
    within: Duration,
    not_yet: ErrorCode,
    mut attempt: impl FnMut(Duration) -> F,
) -> Result<A, Refusal>
where
    F: Future<Output = Result<A, Refusal>>,
{
    let deadline = Instant::now() + within;
    loop {
        match attempt(deadline.duration_since(Instant::now())).await {
            Err(refused) if refused.code == not_yet && Instant::now() + RETRY_INTERVAL < deadline => {
                sleep(RETRY_INTERVAL).await;
            }
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn kafka_w26_coordinator_load_is_hidden_from_client() {
        const WITHIN: Duration = Duration::from_secs(1);
        let loading = ErrorCode::CoordinatorLoadInProgress;
        let ready_after = async |attempts: u32, otherwise: ErrorCode| {
            let mut tried = 0;
            let attempt = |_| {
                tried += 1;
                let refused = Refusal::new(if tried < 3 { loading } else { otherwise }, "");
                std::future::ready(if tried == attempts {
                    Ok(tried)
                } else {
                    Err(refused)
                })
            };
            let found = retry_until_ready(WITHIN, loading, attempt).await;
            found.map_err(|refused| refused.code)
        };
        assert_eq!(ready_after(5, loading).await, Ok(5));
        let began = Instant::now();
        assert_eq!(ready_after(u32::MAX, loading).await, Err(loading));
        assert!(began.elapsed() <= WITHIN);
        let other = ErrorCode::NotCoordinator;
        assert_eq!(
            ready_after(5, other).await,
            Err(other),
            "that is for the client to know"
        );
    }
}
