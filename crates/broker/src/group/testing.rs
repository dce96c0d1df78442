//! Cluster metadata for tests of groups.

use std::sync::Arc;

use tidelog_group::{Topic, Topics};
use tidelog_types::TopicId;

/// Returns topics with these names and numbers of partitions.
pub fn topics(names: &[(&str, u32)]) -> Arc<Topics> {
    let topic = |(n, (name, count)): (usize, &(&str, u32))| {
        let id = TopicId::from_slice(&[n as u8 + 1; 16]).expect("an id has 16 bytes");
        (
            name.parse().expect("a valid name"),
            Topic {
                id,
                partition_count: *count,
            },
        )
    };
    Arc::new(Topics::new(names.iter().enumerate().map(topic)))
}
