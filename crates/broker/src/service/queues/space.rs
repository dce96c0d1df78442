//! Has finished messages deleted early, before this broker's disk or their owner's quota is full.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tidelog_cluster::level;
use tidelog_cluster::own_topic::keeps_by_default;
use tidelog_cluster::queue::QueueImage;
use tidelog_types::{TopicId, UserName};
use tokio::time::{Instant, timeout};

use super::QueueService;
use crate::partition::Partition;
use crate::service::access::authorizer::Authorizer;
use crate::ticks;

const INTERVAL: Duration = Duration::from_secs(1);
/// Number of partitions that one round trims, the largest first.
const ROUND_PARTITIONS: usize = 64;
/// A smaller partition is not worth the questions, in bytes.
const MIN_BYTES: u64 = 16 * 1024;
/// A disk is short once a fifth of it is left above its reserve, but at most this many bytes.
const HEADROOM_BYTES: u64 = 4 * 1024 * 1024 * 1024;
/// Pause for a partition that had nothing to delete.
const IDLE_PAUSE: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// Time for which a queue's deletion waits for its trim.
const DELETION_WAIT: Duration = Duration::from_secs(2);

impl QueueService {
    /// Counts the users' stored bytes, and makes room. Runs until it is dropped.
    pub async fn watch_space(self, authorizer: Arc<Authorizer>) {
        tokio::join!(
            authorizer.count_stored(&self.shared.replicas, self.shared.dispatcher.brokers()),
            self.make_room(&authorizer)
        );
    }

    async fn make_room(&self, authorizer: &Authorizer) {
        let (mut ticks, mut pauses, mut next_line) = (ticks::every(INTERVAL), HashMap::new(), Instant::now());
        loop {
            let now = ticks.tick().await;
            pauses.retain(|_, until| *until > now);
            let mut all = self.candidates(
                &authorizer.stored.nearly_full(),
                self.image()
                    .queues
                    .values()
                    .filter_map(|queue| queue.extras.own_topic),
            );
            // With many partitions, each must get its turn before the largest come again.
            let pause = IDLE_PAUSE + INTERVAL * (all.len() / ROUND_PARTITIONS) as u32;
            all.retain(|partition| !pauses.contains_key(&partition.id()));
            all.truncate(ROUND_PARTITIONS);
            let results = join_all(all.iter().map(|partition| self.trim(partition))).await;
            for (partition, has_shrunk) in all.iter().zip(results) {
                if !has_shrunk {
                    pauses.insert(partition.id(), now + pause);
                } else if now >= next_line {
                    next_line = now + LOG_INTERVAL;
                    tracing::warn!(
                        example = partition.name(),
                        "queues' finished messages are deleted early, because this disk or a user's quota is \
                         nearly full. To keep them, change retention.ms of their topic"
                    );
                }
            }
        }
    }

    /// Returns the local replicas that should shrink and may, the largest first.
    fn candidates(&self, users: &[UserName], topics: impl Iterator<Item = TopicId>) -> Vec<Arc<Partition>> {
        let (image, is_short) = (
            self.image(),
            self.shared.replicas.disk().is_some_and(|disk| {
                let headroom = (disk.total_bytes / 5).min(HEADROOM_BYTES).max(disk.reserve_bytes);
                disk.free_bytes.saturating_sub(disk.reserve_bytes) < headroom
            }),
        );
        if image.feature_level < level::SIXTH || (!is_short && users.is_empty()) {
            return Vec::new();
        }
        let topics = topics.filter_map(|id| image.topic(id));
        let mut all: Vec<_> = topics
            .filter(|topic| is_short || topic.creator.as_ref().is_some_and(|user| users.contains(user)))
            .filter(|topic| keeps_by_default(&image, topic))
            .flat_map(|topic| topic.iter())
            .filter_map(|(id, _)| self.shared.replicas.partition(id))
            .filter(|partition| partition.size_bytes() >= MIN_BYTES)
            .collect();
        all.sort_by_cached_key(|partition| Reverse(partition.size_bytes()));
        all
    }

    /// Returns true if records were deleted.
    async fn trim(&self, partition: &Partition) -> bool {
        let before = partition.local_start();
        let start = self.partition_leaders().trim_finished(partition.id()).await;
        start.is_ok_and(|start| start > before)
    }

    /// Makes room before a queue is deleted. Its topic can then be restored, but not be trimmed.
    pub(in crate::service) async fn trim_before_end(
        &self,
        queue: &QueueImage,
        authorizer: Option<&Authorizer>,
    ) {
        let users = authorizer.map_or_default(|own| own.stored.nearly_full());
        let own = self.candidates(&users, queue.extras.own_topic.into_iter());
        let _ = timeout(
            DELETION_WAIT,
            join_all(own.iter().map(|partition| self.trim(partition))),
        )
        .await;
    }
}
