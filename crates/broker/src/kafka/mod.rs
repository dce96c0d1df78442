//! Kafka's protocol: its clients' requests, answered by the services that answer ours.
//!
//! What is on the wire stands in the crate `tidelog-kafka`, what topics, records and groups are in
//! [`crate::service`]. Here a request becomes a call of a service, and what came of it an answer.
//!
//! - [`conversation`]: the requests of a connection, and their answers in the same order
//! - [`frames`]: reading requests, within bounds; [`rope`]: writing answers without copying them
//! - [`dispatch`]: which handler answers which API; [`said`]: what comes of a request
//! - [`cluster`]: brokers, topics and coordinators, as clients look for them
//! - [`produce`], [`fetch`], [`offsets`]: records; [`overtaking`]: batches behind refused ones
//! - [`members`]: classic groups; [`polled`]: KIP-848; [`commits`], [`groups`]: committed offsets
//! - [`topics`], [`partitions`], [`configs`], [`group_admin`]: administration; [`tools`]: what
//!   Kafka's own tools ask besides; [`authorized`]: what a client may do
//! - [`producers`]: idempotent producers, for tools; [`absent`]: features that Tidelog lacks

mod absent;
mod authorized;
mod cluster;
mod commits;
mod configs;
mod conversation;
mod dispatch;
mod fetch;
mod frames;
mod group_admin;
mod groups;
mod members;
mod offsets;
mod overtaking;
mod partitions;
mod polled;
mod produce;
mod producers;
mod rope;
mod said;
mod tools;
mod topics;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tidelog_kafka::apis::Served;
use tidelog_kafka::{Asked, Request, StrBytes, errors, messages};
use tidelog_types::{ErrorCode, PartitionIndex, Refusal, TopicId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

pub(crate) use self::conversation::Kafka;
use self::overtaking::RefusedBatches;
use self::polled::ConnectionMembers;
use self::said::Said;
use crate::config::KafkaSettings;
use crate::metrics::Metrics;
use crate::service::groups::GroupService;
use crate::service::log::LogService;
use crate::service::topics::TopicService;
use crate::service::{Caller, Decoded, Listener, TopicRef};

/// How soon something is tried again that is not ready yet.
const TRY_AGAIN: Duration = Duration::from_millis(100);

/// What Kafka's clients are served with at one listener.
pub(crate) struct KafkaApi {
    pub(crate) log: LogService,
    pub(crate) topics: TopicService,
    pub(crate) groups: GroupService,
    pub(crate) listener: Listener,
    pub(crate) settings: KafkaSettings,
    pub(crate) metrics: Arc<Metrics>,
    /// Whether the broker has caught up with the metadata since it started.
    pub(crate) is_caught_up: watch::Receiver<bool>,
    /// Cancelled when the broker stops.
    pub(crate) stop: CancellationToken,
}

/// What the requests of a connection share.
#[derive(Default)]
struct Connection {
    members: ConnectionMembers,
    refused: RefusedBatches,
    /// Whether its client shows why it is given no coordinator, as far as it has said what it is.
    shows_why: AtomicBool,
}

/// A request, but for its message.
#[derive(Clone)]
struct Call {
    api: Arc<KafkaApi>,
    caller: Arc<Caller>,
    connection: Arc<Connection>,
    asked: Asked,
}

impl Call {
    fn version(&self) -> i16 {
        self.asked.version
    }

    /// The message of a request. One that is damaged ends the connection.
    fn read<M: Served>(&self, request: Request) -> Result<M, Said> {
        let decoded = request.decode::<M>();
        decoded.map_err(|refused| self.api.ended_by(&refused, &self.caller))
    }

    fn says<M: Served>(&self, answer: &M::Answer) -> Said {
        match self.asked.answer::<M>(answer) {
            Ok(frame) => Said::answer(frame),
            Err(refused) => self.api.ended_by(&refused, &self.caller),
        }
    }

    /// A refusal's code, as this client knows it.
    fn code(&self, code: ErrorCode) -> i16 {
        errors::code(code, self.asked.api.key, self.asked.version)
    }

    /// The code, and the sentence for people.
    fn told(&self, refusal: &Refusal) -> (i16, Option<StrBytes>) {
        (self.code(refusal.code), Some(text(&refusal.message)))
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// A topic by its name, or by its id in versions that name none.
fn topic_ref(name: &messages::TopicName, id: uuid::Uuid) -> TopicRef {
    if id.is_nil() {
        TopicRef::named(name.as_str())
    } else {
        TopicRef::Id(TopicId(id))
    }
}

/// A partition's number, which is signed on the wire.
fn partition_index(number: i32) -> Decoded<PartitionIndex> {
    u32::try_from(number).map(PartitionIndex).map_err(|_| {
        let text = format!("there is no partition {number}: they are numbered from 0 on");
        Refusal::new(ErrorCode::UnknownTopicOrPartition, text)
    })
}

/// How long an administrator's change may take: at least a second. Some clients say that they do
/// not wait, and expect the outcome all the same.
fn change_timeout(ms: i32) -> Duration {
    millis(ms).max(Duration::from_secs(1))
}

/// A time in milliseconds, which is signed on the wire; nothing below 0 is one.
fn millis(ms: i32) -> Duration {
    Duration::from_millis(ms.max(0).unsigned_abs().into())
}

/// Tries again for as long as this is why it is refused: Kafka's clients are not all as patient as
/// they are told to be. Each attempt gets the time that is left.
async fn once_ready<A, F>(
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
            Err(refused) if refused.code == not_yet && Instant::now() + TRY_AGAIN < deadline => {
                sleep(TRY_AGAIN).await;
            }
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn kafka_w26_a_client_does_not_hear_that_its_coordinator_loads() {
        const WITHIN: Duration = Duration::from_secs(1);
        let loading = ErrorCode::CoordinatorLoadInProgress;
        let ready_after = async |attempts: u32, otherwise: ErrorCode| {
            let mut tried = 0;
            let ask = |_| {
                tried += 1;
                let refused = Refusal::new(if tried < 3 { loading } else { otherwise }, "");
                std::future::ready(if tried == attempts {
                    Ok(tried)
                } else {
                    Err(refused)
                })
            };
            let found = once_ready(WITHIN, loading, ask).await;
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
