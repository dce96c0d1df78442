//! Adds topics to the purged list, from which brokers learn what to remove.

use tidelog_types::TopicId;

use crate::change::Change;
use crate::ids::FeatureLevel;
use crate::image::{ClusterImage, MetadataIndex};
use crate::level::SEVENTH;
use crate::{first_epoch, namesakes, rounds};

/// Maximum length of the purged list. Beyond this length the oldest entries are dropped. A broker
/// that was down for so long that it missed those entries keeps its replicas of those topics and
/// reports them.
pub(crate) const MAX_PURGED: usize = 100_000;

/// The reason for a purge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purge {
    AtOnce,
    /// Nobody has asked for more than a deletion, so restore points keep the topic.
    AfterDelay,
}

/// Returns the changes that purge `topics` and make room for them in the purged list.
pub(crate) fn purged(
    image: &ClusterImage,
    index: MetadataIndex,
    topics: &[TopicId],
    why: Purge,
) -> Vec<Change> {
    if image.feature_level == FeatureLevel::FIRST {
        // Brokers that support only feature level 1 do not know about the purged list.
        return topics.iter().copied().map(Change::TopicGone).collect();
    }
    let listed = image.purged();
    let too_many = (listed.len() + topics.len()).saturating_sub(MAX_PURGED);
    let oldest = too_many.checked_sub(1).and_then(|last| listed.iter().nth(last));
    let forgotten = oldest.map(|(through, _)| Change::PurgedForgotten { through: *through });
    let purged = topics.iter().map(|&topic_id| {
        let topic = image.topic(topic_id).or_else(|| image.deleted_topic(topic_id));
        Change::TopicPurged {
            topic_id,
            at: index,
            erases: topic.is_none_or(|topic| topic.configs.erases_on_delete()),
        }
    });
    let spares_history = why == Purge::AfterDelay && image.feature_level >= SEVENTH;
    let counted = rounds::after_purge(image, topics, spares_history);
    let changes = forgotten.into_iter().chain(purged).chain(counted);
    let changes = changes.chain(namesakes::after_purge(image, topics));
    changes.chain(first_epoch::after_purge(image, topics)).collect()
}
