//! Finds the partitions that are added to the topics of a consumer without a group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{PartitionIndex, TopicPartition};

use super::shared::Shared;
use crate::client::Client;
use crate::offsets::OffsetAt;
use crate::wire::session::AssignedPartition;

/// Time between two requests for the topics' metadata.
const INTERVAL: Duration = Duration::from_secs(2);

/// Reads the partitions behind each topic's last one from their beginning. Never returns.
pub(super) async fn follow(client: Client, shared: Arc<Shared>) {
    let mut counts = BTreeMap::new();
    for read in shared.read() {
        let count = counts.entry((read.partition.topic, read.topic_id)).or_insert(0);
        *count = (read.partition.partition.0 + 1).max(*count);
    }
    loop {
        let snapshot = client.inner.metadata.snapshot();
        for ((topic, topic_id), count) in &mut counts {
            let entry = snapshot.topic(topic).and_then(|entry| entry.as_ref().ok());
            let entry = entry.filter(|entry| entry.topic_id == *topic_id);
            while entry.is_some_and(|entry| entry.partitions.len() > *count as usize) {
                let (topic, partition) = (topic.clone(), PartitionIndex(*count));
                let read = AssignedPartition {
                    partition: TopicPartition { topic, partition },
                    topic_id: *topic_id,
                };
                shared.change(|slots| {
                    let id = slots.add(read, None);
                    slots.begin(id, Some(OffsetAt::Earliest.into()));
                });
                *count += 1;
            }
        }
        tokio::time::sleep(INTERVAL).await;
        // The fetcher reports a cluster that does not respond.
        let _ = client.refresh_topics([]).await;
    }
}
