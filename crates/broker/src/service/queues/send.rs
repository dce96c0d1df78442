//! Appends records to a queue's topic at any broker, for protocols whose clients know no leaders.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_cluster::queue::QueueImage;
use tidelog_record::Batch;
use tidelog_types::{
    ErrorCode, GroupId, LeaderEpoch, Offset, PartitionIndex, Refusal, TopicIdPartition, message_id,
    partition_for_key,
};
use tokio::time::{Instant, timeout};

use super::{QueueRecord, QueueService, invalid};
use crate::service::Caller;
use crate::service::access::Operation;
use crate::service::access::authorizer::Direction;
use crate::share::dead_letters;

/// Time for which a send waits for the election of its partition's leader.
pub(in crate::service) const ELECTION_WAIT: Duration = Duration::from_secs(5);
const FILTER_ADVICE: &str = "set the headers that the filter needs, or produce to the topic";

/// The place of a stored record, or the reason why it is not known to be stored.
pub type SendResult = Result<(TopicIdPartition, Offset), Refusal>;

/// The records whose message ids are checked. A duplicate gets the place of the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdCheck {
    Never,
    /// Those that have one, if the topic has a window.
    IfPresent,
    Always,
}

/// Returns a record's message id, if its topic has a window for ids.
pub(in crate::service) fn checked_id<'a>(topic: &TopicImage, record: &'a QueueRecord) -> Option<&'a [u8]> {
    let id = message_id(
        record
            .header_pairs()
            .map(|(name, value)| (name.as_bytes(), value)),
    )?;
    (!topic.configs.message_id_window().is_zero()).then_some(id)
}

/// Returns the topic to which a caller may send a queue's records.
pub(super) fn topic_for_sends(
    caller: &Caller,
    image: &ClusterImage,
    queue: &QueueImage,
) -> Result<Arc<TopicImage>, Refusal> {
    let name = &queue.name;
    queue.check_alive(ErrorCode::GroupIdNotFound)?;
    let [only] = queue.topics[..] else {
        return Err(invalid(format!(
            "queue \"{name}\" takes no records directly, because it does not have exactly one topic"
        ))
        .with_advice("produce to one of its topics"));
    };
    let topic = image.topic(only.id).ok_or_else(|| {
        invalid(format!("the topic of queue \"{name}\" is deleted"))
            .with_advice("restore the topic, or delete the queue")
    })?;
    caller.authorize_by_id(Operation::Write, topic)?;
    Ok(Arc::clone(topic))
}

/// Returns a random partition, and prefers one that has a leader.
fn any_partition(topic: &TopicImage) -> PartitionIndex {
    let count = topic.partitions.len();
    let first = rand::random_range(0..count);
    let mut all = (first..count).chain(0..first);
    PartitionIndex(
        all.find(|index| topic.partitions[*index].leader.is_some())
            .unwrap_or(first) as u32,
    )
}

impl QueueService {
    /// Returns the topic to which a producer sends a queue's records, and whether the queue has a
    /// filter. Refuses a `sample` that the queue would not take.
    pub fn locate(
        &self,
        caller: &Caller,
        name: &GroupId,
        sample: Option<&QueueRecord>,
    ) -> Result<(Arc<TopicImage>, bool), Refusal> {
        caller.authorize_any_user()?;
        self.check_current()?;
        let image = self.image();
        // A caller that may write to a topic learns no new name from the queue of that name.
        let namesake = image.queue_by_name(name).filter(|queue| {
            let [only] = queue.topics[..] else { return false };
            image.topic(only.id).is_some_and(|topic| {
                topic.name.as_str() == name.as_str() && caller.may(Operation::Write, &topic.name)
            })
        });
        let (image, queue) = match namesake {
            Some(queue) => (Arc::clone(&image), Arc::clone(queue)),
            None => self.find(caller, Operation::Describe, name)?,
        };
        let topic = topic_for_sends(caller, &image, &queue)?;
        if let Some(sample) = sample {
            dead_letters::check_filter(&queue, sample, FILTER_ADVICE)?;
        }
        Ok((topic, !queue.settings.filter.is_empty()))
    }

    /// Appends records to a queue's topic, and returns a result for each once it is replicated.
    /// Records of one key keep their order, unless only some have ids to check. After a retriable
    /// error a record may be stored.
    pub async fn send(
        &self,
        caller: &Caller,
        name: &GroupId,
        records: Vec<QueueRecord>,
        ids: IdCheck,
    ) -> Result<Vec<SendResult>, Refusal> {
        let (image, queue) = self.find(caller, Operation::Describe, name)?;
        let topic = topic_for_sends(caller, &image, &queue)?;
        self.check_current()?;
        records
            .iter()
            .try_for_each(|record| self.check_clock(&queue, record))?;
        caller.check_storage()?;
        if let Some(meter) = caller.meter(Direction::Produce) {
            meter
                .admit_produce(records.iter().map(QueueRecord::content_bytes).sum(), false)
                .await;
        }
        let (count, spare) = (topic.partitions.len() as u32, any_partition(&topic));
        let (mut results, mut by_partition) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for (index, record) in records.iter().enumerate() {
            let id = checked_id(&topic, record).filter(|_| ids != IdCheck::Never);
            let partition = record
                .key
                .as_deref()
                .or(id)
                .map_or(spare, |key| partition_for_key(key, count));
            let way = (partition, id.is_some() || ids == IdCheck::Always);
            match dead_letters::check_filter(&queue, record, FILTER_ADVICE) {
                Ok(()) => by_partition.entry(way).or_default().push((index, record)),
                Err(error) => results.push((index, Err(error))),
            }
        }
        let sends = by_partition
            .iter()
            .map(|(&(index, deduplicates), records)| self.send_to(&topic, index, records, deduplicates));
        results.extend(join_all(sends).await.into_iter().flatten());
        results.sort_by_key(|(index, _)| *index);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }

    /// Sends numbered records in as few batches as the topic allows.
    async fn send_to(
        &self,
        topic: &TopicImage,
        partition: PartitionIndex,
        records: &[(usize, &QueueRecord)],
        deduplicates: bool,
    ) -> Vec<(usize, SendResult)> {
        let id = TopicIdPartition {
            topic_id: topic.id,
            partition,
        };
        let (indexes, records): (Vec<_>, Vec<_>) = records.iter().copied().unzip();
        let publish = |batch| self.publish(id, batch, deduplicates);
        let (results, error) = dead_letters::publish_all(topic, &records, self.now_ms(), publish).await;
        // Later records must not overtake those that failed.
        let results = results
            .into_iter()
            .filter_map(|result| result.or_else(|| error.clone().map(Err)));
        indexes
            .into_iter()
            .zip(results.map(|result| result.map(|offset| (id, offset))))
            .collect()
    }

    /// Publishes a batch once. If its leader is lost, the error waits for the next one: a client
    /// that cannot see elections retries only a few times, and quickly.
    async fn publish(
        &self,
        id: TopicIdPartition,
        batch: Batch,
        deduplicates: bool,
    ) -> Result<Vec<Offset>, Refusal> {
        let (leaders, metrics) = (self.shared.dispatcher.leaders(), &self.shared.metrics);
        let (began, size_bytes) = (Instant::now(), batch.bytes().len());
        let epoch = self.await_leader(id, None).await;
        let result = if deduplicates {
            let stored = leaders.publish_once(id, batch).await;
            stored.map(|all| all.into_iter().map(|one| one.offset).collect())
        } else {
            leaders.publish_each(id, batch).await
        };
        match &result {
            Ok(_) => {
                metrics.produced_batches.inc();
                metrics.produced_bytes.inc_by(size_bytes as u64);
                metrics.produced_in(began.elapsed());
            }
            Err(error) => {
                metrics.produce_errors.inc();
                let is_lost = matches!(
                    error.code,
                    ErrorCode::CoordinatorNotAvailable | ErrorCode::NotLeaderOrFollower
                );
                if is_lost && epoch.is_some() {
                    self.await_leader(id, epoch).await;
                }
            }
        }
        result
    }

    /// Waits until a partition has a leader in an epoch above `after`, and returns that epoch.
    async fn await_leader(&self, id: TopicIdPartition, after: Option<LeaderEpoch>) -> Option<LeaderEpoch> {
        let epoch = |image: &ClusterImage| {
            let led = image.partition(id).filter(|partition| partition.leader.is_some());
            led.map(|partition| partition.leader_epoch)
        };
        let mut images = self.shared.metadata.subscribe();
        let elected = timeout(ELECTION_WAIT, images.wait_for(|image| epoch(image) > after)).await;
        elected.ok()?.ok().and_then(|image| epoch(&image))
    }
}
