//! Queues, for workers and operators. Any broker serves every call.
//!
//! A queue is the resource `group:NAME`. That right is checked before anything is looked up.
//!
//! - [`work`]: polls and streams of workers
//! - `acknowledge`: their verdicts
//! - [`stream`]: reads a stream's topic for a consumer
//! - `delays`: creates the queue of a delayed exchange
//! - [`manage`]: creates, alters and deletes queues
//! - `ending`: deleted ones that still owe dead letters
//! - `purge`: empties them
//! - `space`: deletes finished messages when space is short
//! - `warnings`: losses and reached quotas, for the cluster's health
//! - [`describe`]: counts, for people and for metrics
//! - `exact`: counts that include every confirmed message
//! - [`figures`]: counts and rates of many queues, without further details
//! - `rates`: their history, and the records that arrive behind a long backlog
//! - [`inspect`]: the state of single records, and the list of dead ones
//! - `peek`: the list of unfinished messages
//! - `locks`: frees a worker's locks
//! - [`redrive`]: gives dead records new attempts
//! - [`parking`]: finds the queues behind a dead-letter exchange
//! - [`parked`]: lists the letters that wait there, and sends them back
//! - [`with_topic`], [`send`]: queues for clients that know no topics
//! - [`moves`], [`sqs_id`], `lookup`: the other calls of SQS
//! - `share_groups`: the calls that only Kafka's clients make
//! - `dead`: finds dead records, page by page
//! - `letter_state`: counts dead letters, and finds those that go astray
//! - `originals`: opens the originals of dead letters again
//! - `move_step`: takes the records of a move task to their queues

mod acknowledge;
mod dead;
mod delays;
pub mod describe;
mod ending;
mod exact;
pub mod figures;
pub mod inspect;
mod letter_state;
mod locks;
mod lookup;
pub mod manage;
mod move_step;
pub mod moves;
mod originals;
pub mod parked;
pub mod parking;
mod peek;
mod purge;
mod rates;
pub mod redrive;
pub mod send;
mod share_groups;
mod space;
pub mod sqs_id;
pub mod stream;
mod uses;
mod warnings;
pub mod with_topic;
pub mod work;

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_cluster::level;
use tidelog_cluster::queue::QueueImage;
use tidelog_fair::{Limit, Pool};
use tidelog_metadata::Metadata;
use tidelog_share::report::Hindrance;
use tidelog_share::{Place, Reply, Request};
use tidelog_types::{ErrorCode, GroupId, LeaderEpoch, Offset, QueueId, Refusal, TopicId, TopicIdPartition};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::metrics::Metrics;
use crate::partition::ReplicaManager;
use crate::service::Caller;
use crate::service::access::Operation;
use crate::service::log::leaders::Leaders;
use crate::service::topics::TopicService;
pub use crate::share::calls::QueueRecord;
use crate::share::coordinators::QueueCoordinators;
pub use crate::share::dead_letters::Origin;
use crate::share::dead_letters::letter_queue as dead_letter_queue;
use crate::share::dispatcher::Dispatcher;
pub use crate::share::dispatcher::{Demand, Failures, Message};
use crate::share::leaders::PartitionLeaders;
use crate::share::losses::Losses;

const POLLS: Limit = Limit {
    name: "polls",
    unit: "polls and streams of queues",
    capacity: 15_000,
};
const READS: Limit = Limit {
    name: "queue_reads",
    unit: "descriptions of queues and their records",
    capacity: 48,
};
/// Each may meet a record that is larger than its reservation.
const STREAM_READS: Limit = Limit {
    name: "stream_reads",
    unit: "reads of streams",
    capacity: 12,
};
const MOVES: Limit = Limit {
    name: "move_tasks",
    unit: "move tasks",
    capacity: 150,
};
/// Time for which an operator's request is repeated. It covers the election of a new coordinator.
const PATIENCE: Duration = Duration::from_secs(8);

/// Serves all queues. Cheap to clone.
#[derive(Clone)]
pub struct QueueService {
    shared: Arc<Shared>,
}

struct Shared {
    metadata: Metadata,
    replicas: Arc<ReplicaManager>,
    dispatcher: Dispatcher,
    leaders: Leaders,
    topics: TopicService,
    polls: Pool,
    moves: Pool,
    reads: Pool,
    stream_reads: Pool,
    metrics: Arc<Metrics>,
    /// The timestamps of partitions' oldest open records, and when they were read.
    oldest: Mutex<HashMap<Place, (Instant, Option<i64>)>>,
    readers: Mutex<HashMap<TopicId, ReaderLookup>>,
    uses: uses::Uses,
    parked_format: Arc<dyn parked::ParkedFormat>,
}

/// The time of the question whether a dead-letter topic has a reader, and its answer.
type ReaderLookup = (Instant, Arc<OnceCell<Option<bool>>>);
/// The offsets that each partition's leader can return. For queues, they end at the stable offset.
type Readable = BTreeMap<TopicIdPartition, Range<Offset>>;

impl QueueService {
    /// Creates the service of one broker.
    pub fn new(
        metadata: Metadata,
        replicas: Arc<ReplicaManager>,
        dispatcher: Dispatcher,
        (topics, leaders, parked_format): (TopicService, Leaders, Arc<dyn parked::ParkedFormat>),
        metrics: Arc<Metrics>,
    ) -> Self {
        let shared = Shared {
            polls: replicas.resources().pool(POLLS),
            moves: replicas.resources().pool(MOVES),
            reads: replicas.resources().pool(READS),
            stream_reads: replicas.resources().pool(STREAM_READS),
            metadata,
            replicas,
            dispatcher,
            leaders,
            topics,
            metrics,
            oldest: Mutex::default(),
            readers: Mutex::default(),
            uses: uses::Uses::default(),
            parked_format,
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Returns this broker's current metadata.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.shared.metadata.image()
    }

    /// Refuses a call while this broker's metadata may be old, so that its caller tries another.
    pub fn check_current(&self) -> Result<(), Refusal> {
        self.shared.replicas.check_current()
    }

    /// Returns a value that changes with a queue's coordinator.
    pub fn coordinator_epoch(&self, queue: &GroupId) -> Option<LeaderEpoch> {
        QueueCoordinators::epoch(&self.image(), queue)
    }

    /// Authorizes an operation on a queue, and finds it.
    pub fn find(
        &self,
        caller: &Caller,
        operation: Operation,
        name: &GroupId,
    ) -> Result<(Arc<ClusterImage>, Arc<QueueImage>), Refusal> {
        caller.authorize_group(operation, name)?;
        let image = self.image();
        if let Some(queue) = image.queue_by_name(name).cloned() {
            return Ok((image, queue));
        }
        self.check_current()?;
        level::check_queues(&image)?;
        let text = format!("queue \"{name}\" does not exist");
        Err(Refusal::new(ErrorCode::GroupIdNotFound, text).with_advice("check the name, or create the queue"))
    }

    pub fn losses(&self) -> &Losses {
        &self.shared.dispatcher.brokers().losses
    }

    pub(super) fn partition_leaders(&self) -> &PartitionLeaders {
        self.shared.dispatcher.leaders()
    }

    async fn decide(&self, queue: QueueId, request: Request) -> Result<Reply, Refusal> {
        self.shared
            .dispatcher
            .coordinators()
            .decide(queue, request, PATIENCE)
            .await
    }
}

/// Returns a topic, even if it is deleted and can be restored.
pub fn kept_topic(image: &ClusterImage, id: TopicId) -> Option<&Arc<TopicImage>> {
    image.topic(id).or_else(|| image.deleted_topic(id))
}

/// Returns a queue's topics, including those that can be restored.
fn topics_of<'a>(
    image: &'a ClusterImage,
    queue: &'a QueueImage,
) -> impl Iterator<Item = &'a Arc<TopicImage>> {
    queue
        .topics
        .iter()
        .filter_map(|topic| kept_topic(image, topic.id))
}

/// Adds the name of its partition to a hindrance.
fn in_partition(image: &ClusterImage, partition: TopicIdPartition, hindrance: Hindrance) -> Hindrance {
    let topic = kept_topic(image, partition.topic_id).map_or("?", |topic| topic.name.as_str());
    Hindrance::InPartition(format!("{topic}-{}", partition.partition), Box::new(hindrance))
}

/// Returns a hindrance if a topic of the queue is deleted and cannot be restored. The queue's
/// coordinator has dropped all about it.
fn lost_topic(image: &ClusterImage, queue: &QueueImage) -> Option<Hindrance> {
    let has_lost =
        topics_of(image, queue).count() < queue.topics.len().max(1) || !queue.extras.lost_topics.is_empty();
    (has_lost && !queue.follows_members).then_some(Hindrance::TopicLost)
}

/// Refuses a caller that lacks a right on any of a queue's topics.
fn authorize_topics(
    caller: &Caller,
    operation: Operation,
    image: &ClusterImage,
    queue: &QueueImage,
) -> Result<(), Refusal> {
    topics_of(image, queue).try_for_each(|topic| caller.authorize_by_id(operation, topic))
}

fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text)
}
