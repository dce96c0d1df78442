//! Reads the topic names in a data directory, for inspection tools.

use std::collections::BTreeMap;
use std::path::Path;

use tidelog_metadata::{DbError, read_image};
use tidelog_types::{TopicId, TopicName};

/// Reads the topic names from the metadata in a data directory, including the names of deleted
/// topics that are still restorable. This works even while a broker is running on the directory.
pub fn read_topic_names(data_dir: &Path) -> Result<BTreeMap<TopicId, TopicName>, DbError> {
    let image = read_image(data_dir, &data_dir.join("metadata"))?.unwrap_or_default();
    let topics = image.topics().chain(image.deleted_topics());
    Ok(topics.map(|topic| (topic.id, topic.name.clone())).collect())
}
