//! The cluster metadata that groups need.

use std::sync::Arc;

use tidelog_cluster::image::ClusterImage;
use tidelog_group::{Topic, Topics};

/// Extracts the topics from a cluster image.
pub(super) fn topics_of(image: &ClusterImage) -> Topics {
    let topic = |topic: &Arc<tidelog_cluster::image::TopicImage>| {
        (
            topic.name.clone(),
            Topic {
                id: topic.id,
                partition_count: topic.partitions.len() as u32,
            },
        )
    };
    let deleted = image
        .deleted_topics()
        .map(|topic| (topic.id, topic.partitions.len() as u32));
    // Most topics never get additional partitions. Added partitions come last and have a creation
    // time, so it is enough to check the last partition.
    let has_grown = |topic: &&Arc<tidelog_cluster::image::TopicImage>| {
        let last = topic.partitions.last();
        last.is_some_and(|partition| partition.created_ms > 0)
    };
    let partitions = image.topics().filter(has_grown).flat_map(|topic| topic.iter());
    let added = partitions
        .map(|(partition, registration)| (partition, registration.created_ms))
        .filter(|(_, created_ms)| *created_ms > 0);
    // A pattern skips internal topics by their names, and this one's name does not tell.
    let is_for_groups =
        |topic: &&Arc<tidelog_cluster::image::TopicImage>| topic.is_internal == topic.name.is_internal();
    Topics::new(image.topics().filter(is_for_groups).map(topic))
        .with_deleted(deleted)
        .with_added(added)
}
