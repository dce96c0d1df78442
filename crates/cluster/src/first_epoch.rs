//! Lets leader epochs continue from a deleted topic to the next one of its name.
//!
//! Kafka's clients know a position by topic name, offset and leader epoch. If the new topic's
//! epochs are higher, they ask where their epoch ends, and are sent to the log start.

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{LeaderEpoch, TopicId, TopicName};

use crate::change::Change;
use crate::image::{ClusterImage, TopicImage};
use crate::level::SEVENTH;

/// Kafka's epochs are signed 32-bit numbers. The count begins again here, which leaves each topic
/// half of them.
const LAST: LeaderEpoch = LeaderEpoch(1 << 30);

/// Returns the epoch in which a topic begins that takes this name.
pub(crate) fn of_name(image: &ClusterImage, name: &TopicName) -> LeaderEpoch {
    let deleted = image.deleted_topics_named(name.clone());
    above(image, deleted.map(AsRef::as_ref))
}

/// Returns the change that keeps new topics above these, which are being purged.
pub(crate) fn after_purge(image: &ClusterImage, topics: &[TopicId]) -> Option<Change> {
    let purged = topics
        .iter()
        .filter_map(|id| image.topic(*id).or_else(|| image.deleted_topic(*id)));
    let epoch = above(image, purged.map(AsRef::as_ref));
    (epoch != image.first_epoch).then_some(Change::FirstEpoch(epoch))
}

fn above<'a>(image: &ClusterImage, topics: impl Iterator<Item = &'a TopicImage>) -> LeaderEpoch {
    let partitions = topics.flat_map(|topic| &topic.partitions);
    let epochs = partitions.map(|partition| partition.leader_epoch.next());
    Some(epochs.fold(image.first_epoch, LeaderEpoch::max))
        .filter(|epoch| {
            image.feature_level >= SEVENTH && *epoch <= LAST && !mutant::is_on(Mutant::RestartEpochs)
        })
        .unwrap_or_default()
}
