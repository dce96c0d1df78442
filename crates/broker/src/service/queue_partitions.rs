//! Limits the partitions of all queues. A coordinator keeps a state and a scan for each, so a few
//! requests for queues on a wide topic could otherwise take all memory and CPU.
//!
//! The capacity follows the brokers' memory, so the caller's broker checks it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tidelog_cluster::holdings::Holdings;
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_cluster::level::FIFTH;
use tidelog_cluster::namesakes;
use tidelog_cluster::queue::QueueImage;
use tidelog_fair::{Lease, Limit, Pool, Reading, Resources};
use tidelog_metadata::Metadata;
use tidelog_types::{ErrorCode, Refusal, TopicName, UserName};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::service::Caller;

const STARTING: Limit = Limit {
    name: "starting_queue_partitions",
    unit: "starting partitions of queues",
    capacity: 2048,
};
/// The memory budget that allows one partition of a queue, in bytes.
const BUDGET_BYTES: usize = 4096;
/// A queue with up to this many partitions is not counted. The limit on queues bounds those.
const FEW: usize = 16;

/// Cheap to clone.
#[derive(Clone)]
pub struct QueuePartitions {
    images: watch::Receiver<Arc<ClusterImage>>,
    per_broker: usize,
    starting: Pool,
    shortages: Arc<AtomicU64>,
}

impl QueuePartitions {
    pub fn new(metadata: &Metadata, resources: &Resources, memory_budget_bytes: usize) -> Self {
        let all = Self {
            images: metadata.subscribe(),
            per_broker: memory_budget_bytes / BUDGET_BYTES,
            starting: resources.pool(STARTING),
            shortages: Arc::default(),
        };
        let read = all.clone();
        resources.report(move || {
            let (image, shortages) = (read.image(), read.shortages.load(Ordering::Relaxed));
            Some(Reading::of_users(
                read.limit(&image),
                holdings(&image).all(),
                shortages,
            ))
        });
        all
    }

    /// Waits until a queue of `creator` that has `before` partitions may get those of `topics`.
    /// Keep the lease until they have started.
    pub(super) async fn admit(
        &self,
        caller: &Caller,
        (creator, before): (Option<&UserName>, usize),
        topics: &[Arc<TopicImage>],
        deadline: Instant,
    ) -> Result<Option<Lease>, Refusal> {
        let added: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
        let more = counted(before + added) - counted(before);
        if more == 0 {
            return Ok(None);
        }
        let party = caller.party();
        let Ok(lease) = timeout_at(deadline, self.starting.take(&party, more)).await else {
            let full = self.starting.full(&party).refusal(ErrorCode::RequestTimedOut);
            return Err(full.with_advice("retry, and create fewer queues at once"));
        };
        self.check(creator, more)
            .map_err(|full| full.context(format!("the queue needs {more} partitions")))?;
        Ok(Some(lease))
    }

    /// Refuses a topic's growth to `total` partitions unless the caller has room for what all its
    /// queues gain. Their creators' shares do not decide, or any reader could stop the growth.
    pub(super) fn check_growth(
        &self,
        caller: &Caller,
        topic: &TopicImage,
        total: usize,
    ) -> Result<(), Refusal> {
        let (image, added) = (self.image(), total.saturating_sub(topic.partitions.len()));
        self.check_gain(caller, (&topic.name, added), image.queues_of(topic.id))
    }

    /// Like [`Self::check_growth`], for a new topic that the queues of a deleted one will read.
    pub(super) fn check_namesake(
        &self,
        caller: &Caller,
        name: &TopicName,
        total: usize,
    ) -> Result<(), Refusal> {
        let image = self.image();
        self.check_gain(caller, (name, total), namesakes::waiting_for(&image, name))
    }

    fn check_gain<'a>(
        &self,
        caller: &Caller,
        (topic, added): (&TopicName, usize),
        queues: impl Iterator<Item = &'a Arc<QueueImage>>,
    ) -> Result<(), Refusal> {
        let image = self.image();
        let widths = queues.map(|queue| width(&image, queue));
        let more = widths
            .map(|before| counted(before + added) - counted(before))
            .sum();
        let checked = self.check(caller.as_owner().as_ref().map(|owner| &owner.user), more);
        checked
            .map_err(|full| full.context(format!("the queues of topic {topic} need {more} more partitions")))
    }

    fn check(&self, user: Option<&UserName>, more: usize) -> Result<(), Refusal> {
        let image = self.image();
        if more == 0 || image.feature_level < FIFTH {
            return Ok(());
        }
        let (Limit { unit, capacity, .. }, held) = (self.limit(&image), holdings(&image));
        let room = held.room(capacity, user);
        if more <= room {
            return Ok(());
        }
        self.shortages.fetch_add(1, Ordering::Relaxed);
        let text = match user {
            Some(user) => held.shortage(user, &format!("the cluster's {capacity} {unit}")),
            None => format!("the cluster holds at most {capacity} {unit}"),
        };
        Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice(format!(
            "ask for at most {room}, have unused queues deleted, or raise broker.memory_budget"
        )))
    }

    fn image(&self) -> Arc<ClusterImage> {
        Arc::clone(&self.images.borrow())
    }

    fn limit(&self, image: &ClusterImage) -> Limit {
        Limit {
            name: "queue_partitions",
            unit: "partitions of queues",
            capacity: self.per_broker * image.brokers.len().max(1),
        }
    }
}

/// Visits every queue, so it is not called for narrow ones.
fn holdings(image: &ClusterImage) -> Holdings {
    let mut held = Holdings::default();
    for queue in image.queues.values() {
        let count = counted(width(image, queue));
        if count > 0 {
            held.change(queue.extras.creator.as_ref(), 0, count);
        }
    }
    held
}

/// Returns the number of a queue's partitions.
pub(super) fn width(image: &ClusterImage, queue: &QueueImage) -> usize {
    let topics = queue.topics.iter();
    let topics = topics.filter_map(|own| image.topic(own.id).or_else(|| image.deleted_topic(own.id)));
    topics.map(|topic| topic.partitions.len()).sum()
}

const fn counted(width: usize) -> usize {
    if width > FEW { width } else { 0 }
}
