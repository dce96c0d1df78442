//! Lets `retention.ms` wait for the queues that hold a topic. [`tidelog_share::holds`] has the
//! rule.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tidelog_cluster::image::ClusterImage;
use tidelog_share::holds::{Holds, holders};
use tidelog_types::{LeaderEpoch, Offset, QueueId, TopicIdPartition};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// Maximum number of questions that wait to be asked. Further ones are left to the next check.
const MAX_UNASKED: usize = 4096;

/// A question for the lowest offset that any of these queues needs.
#[derive(Debug)]
pub struct HoldQuestion {
    pub partition: TopicIdPartition,
    /// The records below this offset are older than `retention.ms`.
    pub until: Offset,
    pub queues: Vec<QueueId>,
    pub(super) number: u64,
}

#[derive(Default)]
pub(crate) struct RetentionHolds {
    pub(super) answers: Mutex<Holds>,
    /// The leaderships without the queue that held them, each with the start of its wait.
    bereft: Mutex<BTreeMap<TopicIdPartition, (LeaderEpoch, Instant)>>,
    /// The latest metadata, and the way to the coordinators. Unset on a broker without queues.
    queues: OnceLock<(watch::Receiver<Arc<ClusterImage>>, mpsc::Sender<HoldQuestion>)>,
}

impl RetentionHolds {
    pub(super) fn connect(&self, images: watch::Receiver<Arc<ClusterImage>>) -> mpsc::Receiver<HoldQuestion> {
        let (sender, questions) = mpsc::channel(MAX_UNASKED);
        self.queues.get_or_init(|| (images, sender));
        questions
    }

    /// Returns the latest metadata.
    pub(super) fn image(&self) -> Option<Arc<ClusterImage>> {
        Some(Arc::clone(&self.queues.get()?.0.borrow()))
    }

    /// True while the backlog of a deleted queue waits for a new one. That lasts for the topic's
    /// `delete.delay.ms`, and begins again with each leadership, such as that of a restored topic.
    fn awaits_queue(&self, image: &ClusterImage, partition: TopicIdPartition, epoch: LeaderEpoch) -> bool {
        let Some(topic) = image
            .topic(partition.topic_id)
            .filter(|topic| topic.configs.was_held())
        else {
            return false;
        };
        let mut bereft = self.bereft.lock();
        if bereft.get(&partition).is_none_or(|(known, _)| *known != epoch) {
            if bereft.len().is_power_of_two() {
                bereft.retain(|id, _| image.partition(*id).is_some());
            }
            bereft.insert(partition, (epoch, Instant::now()));
        }
        bereft[&partition].1.elapsed() < Duration::from_millis(topic.configs.delete_delay_ms().into())
    }

    /// Returns the offset from which records must be kept. Without an answer it keeps all, and
    /// asks. The caller must delete before it unlocks `answers`.
    pub(super) fn lowest_needed(
        &self,
        answers: &mut MutexGuard<'_, Holds>,
        partition: TopicIdPartition,
        epoch: LeaderEpoch,
        until: Offset,
    ) -> Offset {
        let Some((images, questions)) = self.queues.get() else {
            return Offset::MAX;
        };
        let queues = holders(&images.borrow(), partition.topic_id);
        if queues.is_empty() {
            let image = Arc::clone(&images.borrow());
            return if self.awaits_queue(&image, partition, epoch) {
                Offset::ZERO
            } else {
                Offset::MAX
            };
        }
        self.bereft.lock().remove(&partition);
        answers.take(partition, epoch, &queues).unwrap_or_else(|| {
            let number = answers.ask(partition, epoch, queues.clone());
            let _ = questions.try_send(HoldQuestion {
                partition,
                until,
                queues,
                number,
            });
            Offset::ZERO
        })
    }
}
