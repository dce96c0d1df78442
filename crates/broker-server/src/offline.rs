//! Lets tools read and recover a data directory without a broker.

use std::collections::BTreeMap;
use std::path::Path;

pub use tidelog_broker::recovery::{Gaps, Inventory, REBUILT_FILE, empty_batches, fill_gaps};
use tidelog_metadata::DbError;
pub use tidelog_metadata::{Reach, SAVED_FILE, SavedMetadata};
use tidelog_types::{TopicId, TopicName};

/// Reads the topic names from the metadata in a data directory, including the names of deleted
/// topics that are still restorable, unless a live topic has taken the name. This works even while
/// a broker is running on the directory.
pub fn read_topic_names(data_dir: &Path) -> Result<BTreeMap<TopicId, TopicName>, DbError> {
    let metadata = SavedMetadata::read(data_dir, Reach::Applied)?;
    let images = metadata.iter().map(SavedMetadata::image);
    let topics = images.flat_map(|image| {
        let deleted = image.deleted_topics();
        image
            .topics()
            .chain(deleted.filter(|topic| image.topic_by_name(&topic.name).is_none()))
    });
    Ok(topics.map(|topic| (topic.id, topic.name.clone())).collect())
}
