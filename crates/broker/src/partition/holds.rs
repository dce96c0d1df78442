//! Lets `retention.ms` wait for the queues that hold a topic. [`tidelog_share::holds`] has the
//! rule.

use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};
use tidelog_cluster::image::ClusterImage;
use tidelog_share::holds::{Holds, holders};
use tidelog_types::{LeaderEpoch, Offset, QueueId, TopicIdPartition};
use tokio::sync::{mpsc, watch};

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
            return Offset::MAX;
        }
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
