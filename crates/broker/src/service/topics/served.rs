//! Waits until a new topic is served, so that its creator can produce to it immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::pending;
use futures::stream::FuturesUnordered;
use tidelog_cluster::image::{ClusterImage, MetadataIndex, TopicImage};
use tidelog_metadata::Metadata;
use tidelog_types::{BrokerId, PartitionIndex, TopicId};
use tokio::time::{Instant, sleep, timeout_at};

use crate::service::log::leaders::Leaders;

/// Maximum time that one request waits at a partition leader. After that the request is sent again,
/// because the leader's host may have died without closing the connection.
const MAX_REQUEST_WAIT: Duration = Duration::from_secs(1);
/// Minimum time to wait, even if the caller's deadline is earlier, so that each leader is queried
/// at least once.
const MIN_WAIT: Duration = Duration::from_millis(100);
/// Pause before querying a leader again if it did not report all its partitions as served. The
/// leader may have died, or may run a Tidelog version that responds without waiting.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until every partition of a topic has a leader that can return its latest offset, or until
/// the topic is deleted. Returns the number of partitions that are still not served at the
/// deadline.
///
/// Each query waits at the leader until its partitions are served. If a partition's leader changes,
/// the new leader is queried.
pub(super) async fn served(
    metadata: &Metadata,
    leaders: &Leaders,
    id: TopicId,
    created_at: MetadataIndex,
    deadline: Instant,
) -> usize {
    // Query the leaders once, even if the caller's deadline has passed.
    let deadline = deadline.max(Instant::now() + MIN_WAIT);
    let mut images = metadata.subscribe();
    let mut served = BTreeSet::new();
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        let Some(topic) = image.topic(id) else {
            // Either the topic has been deleted since its creation, or this broker has not applied
            // the creation yet.
            let is_behind = image.index < created_at;
            if is_behind && matches!(timeout_at(deadline, images.changed()).await, Ok(Ok(()))) {
                continue;
            }
            return usize::from(is_behind);
        };
        if served.len() == topic.partitions.len() {
            return 0;
        }
        let unserved = open_by_leader(topic, &served);
        let querying = async {
            let mut answers: FuturesUnordered<_> = unserved
                .iter()
                .map(async |(leader, partitions)| {
                    let rest = deadline.saturating_duration_since(Instant::now());
                    let wait = rest.min(MAX_REQUEST_WAIT);
                    (partitions, leaders.serve(*leader, topic, partitions, wait).await)
                })
                .collect();
            let mut is_one_silent = false;
            while let Some((partitions, serves)) = answers.next().await {
                if serves {
                    served.extend(partitions);
                } else {
                    is_one_silent = true;
                }
            }
            if is_one_silent {
                sleep(RETRY_INTERVAL).await;
            } else if served.len() < topic.partitions.len() {
                // The remaining partitions have no leader, so wait for new metadata.
                pending::<()>().await;
            }
        };
        let moved = images.wait_for(|image| leaders_moved(image, topic));
        let step = async {
            tokio::select! {
                () = querying => true,
                moved = moved => moved.is_ok(),
            }
        };
        if timeout_at(deadline, step).await != Ok(true) {
            return topic.partitions.len() - served.len();
        }
    }
}

/// Returns the topic's partitions that are not in `served`, grouped by leader.
fn open_by_leader(
    topic: &TopicImage,
    served: &BTreeSet<PartitionIndex>,
) -> BTreeMap<BrokerId, Vec<PartitionIndex>> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for (partition, registration) in topic.iter() {
        if let Some(leader) = registration.leader
            && !served.contains(&partition.partition)
        {
            by_leader.entry(leader).or_default().push(partition.partition);
        }
    }
    by_leader
}

/// True if any partition's leader has changed, or the topic is gone.
fn leaders_moved(image: &ClusterImage, before: &TopicImage) -> bool {
    image.topic(before.id).is_none_or(|now| {
        let leaders = |topic: &TopicImage| -> Vec<_> {
            topic
                .partitions
                .iter()
                .map(|partition| partition.leader)
                .collect()
        };
        leaders(now) != leaders(before)
    })
}
