//! The names of the topics in a data directory, for tools that look into it.

use std::collections::BTreeMap;
use std::path::Path;

use tidelog_metadata::{DbError, read_image};
use tidelog_types::{TopicId, TopicName};

/// Reads the names from the directory's metadata, also those of topics that can be restored. A
/// broker may run there.
pub fn read_topic_names(data_dir: &Path) -> Result<BTreeMap<TopicId, TopicName>, DbError> {
    let image = read_image(data_dir, &data_dir.join("metadata"))?.unwrap_or_default();
    let topics = image.topics().chain(image.deleted_topics());
    Ok(topics.map(|topic| (topic.id, topic.name.clone())).collect())
}
