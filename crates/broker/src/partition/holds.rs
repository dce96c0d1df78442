//! Lets `retention.ms` wait for the queues that hold a topic, and its default for consumer groups.
//! [`tidelog_share::holds`] and [`tidelog_group::holds`] have the rules.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tidelog_cluster::image::ClusterImage;
use tidelog_group::holds::{Demand, Pressure};
use tidelog_group::progress::waits_for_groups;
use tidelog_share::holds::{Holds, holders, yielding_holders};
use tidelog_types::{LeaderEpoch, Offset, QueueId, TopicIdPartition};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// Maximum number of questions that wait to be asked. Further ones are left to the next check.
const MAX_UNASKED: usize = 4096;

/// A question for the lowest offset that any of these queues needs, or any group.
#[derive(Debug)]
pub struct HoldQuestion {
    pub partition: TopicIdPartition,
    /// The records below this offset are older than `retention.ms`.
    pub until: Offset,
    pub queues: Vec<QueueId>,
    /// Set if groups count, with the pressure that decides which of them do, and its limit.
    pub groups: Option<(Pressure, Offset)>,
    /// True if some of the queues give way like groups.
    pub(super) has_yielding: bool,
    pub(super) number: u64,
}

/// The wait of a deleted queue's backlog, in one leadership.
struct Wait {
    epoch: LeaderEpoch,
    since: Instant,
    /// The queues that held the topic at the last check. The deletion of one begins a new wait.
    queues: Vec<QueueId>,
}

#[derive(Default)]
pub(crate) struct RetentionHolds {
    pub(super) answers: Mutex<Holds>,
    /// The leaderships of topics that have lost a queue that held them.
    bereft: Mutex<BTreeMap<TopicIdPartition, Wait>>,
    /// The partitions in which groups hold records below this offset, and the pressure that ends
    /// it.
    pub(super) held: Mutex<BTreeMap<TopicIdPartition, (Offset, Pressure)>>,
    /// The partitions whose groups must give way now.
    pub(super) pressed: Mutex<BTreeMap<TopicIdPartition, Demand>>,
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

    /// Returns the demand on a partition's groups, if its retention waits for groups at all.
    pub(super) fn demand_on(&self, id: TopicIdPartition) -> Option<Demand> {
        let image = self.image()?;
        let waits = image
            .topic(id.topic_id)
            .is_some_and(|topic| waits_for_groups(&image, topic));
        waits.then(|| self.pressed.lock().get(&id).copied().unwrap_or_default())
    }

    /// True while the backlog of a deleted queue is kept. That lasts for the topic's
    /// `delete.delay.ms`, and begins again with each leadership, such as that of a restored topic.
    /// A new queue does not end the wait, because a script may create one that starts at the end.
    fn keeps_backlog(
        &self,
        image: &ClusterImage,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        queues: &[QueueId],
    ) -> bool {
        let Some(topic) = image.topic(id.topic_id).filter(|topic| topic.configs.was_held()) else {
            return false;
        };
        let mut bereft = self.bereft.lock();
        if bereft.len().is_power_of_two() && !bereft.contains_key(&id) {
            bereft.retain(|id, _| image.partition(*id).is_some());
        }
        let goes_on =
            |wait: &&Wait| wait.epoch == epoch && wait.queues.iter().all(|one| queues.contains(one));
        let since = bereft
            .get(&id)
            .filter(goes_on)
            .map_or_else(Instant::now, |wait| wait.since);
        let queues = queues.to_vec();
        bereft.insert(id, Wait { epoch, since, queues });
        since.elapsed() < Duration::from_millis(topic.configs.delete_delay_ms().into())
    }

    /// Returns the offset from which records must be kept. Without an answer it keeps all, and
    /// asks. The caller must delete before it unlocks `answers`.
    pub(super) fn lowest_needed(
        &self,
        answers: &mut MutexGuard<'_, Holds>,
        partition: TopicIdPartition,
        epoch: LeaderEpoch,
        (until, groups): (Offset, Option<(Pressure, Offset)>),
    ) -> Offset {
        let Some((images, questions)) = self.queues.get() else {
            return Offset::MAX;
        };
        let image = Arc::clone(&images.borrow());
        let mut queues = holders(&image, partition.topic_id);
        if self.keeps_backlog(&image, partition, epoch, &queues) {
            return Offset::ZERO;
        }
        let (groups, limit) = match groups {
            Some((Pressure::Short, limit)) => {
                self.held.lock().insert(partition, (until, Pressure::Short));
                (None, limit)
            }
            groups => (groups, Offset::MAX),
        };
        if queues.is_empty() && groups.is_none() {
            return limit;
        }
        let yielding = groups.map_or_default(|_| yielding_holders(&image, partition.topic_id));
        let has_yielding = !yielding.is_empty();
        queues.extend(yielding);
        let lowest = answers.take(partition, epoch, &queues).unwrap_or_else(|| {
            let number = answers.ask(partition, epoch, queues.clone());
            let _ = questions.try_send(HoldQuestion {
                partition,
                until,
                queues,
                groups,
                has_yielding,
                number,
            });
            Offset::ZERO
        });
        lowest.min(limit)
    }
}
