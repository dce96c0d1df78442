//! A coordinator's settings, and the cluster metadata that it needs.

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::maps::{OrdMap, OrdSet, set_member};
use tidelog_cluster::security::{Operation, Resource, SecurityImage};
use tidelog_cluster::{ClusterImage, level};
use tidelog_types::limits::COORDINATOR_BYTES;
use tidelog_types::{ClusterId, TopicId, TopicIdPartition, TransactionalId};

use crate::record::IdState;

/// The settings and limits of a coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The longest timeout that a client may ask for.
    pub max_timeout: Duration,
    /// Time after which an unused id is forgotten.
    pub id_expiration: Duration,
    /// Maximum number of ids per coordinator below feature level 5, and then of one user.
    pub max_ids: usize,
    /// Maximum memory of a coordinator's ids, in bytes.
    pub max_bytes: usize,
    /// Maximum number of partitions per transaction.
    pub max_partitions: usize,
    /// The epoch that only markers get. A producer that would get it gets a new id.
    pub last_epoch: u16,
    /// Size below which the coordinator's log is not trimmed, in bytes.
    pub min_log_bytes: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            max_timeout: Duration::from_hours(1),
            id_expiration: Duration::from_hours(7 * 24),
            max_ids: 100_000,
            max_bytes: COORDINATOR_BYTES,
            max_partitions: 10_000,
            last_epoch: i16::MAX.cast_unsigned(),
            min_log_bytes: 1024 * 1024,
        }
    }
}

/// The metadata that decisions depend on. It must be at least as new as the coordinator's election,
/// so a joined topic that it lacks was purged.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct View {
    pub cluster: Option<ClusterId>,
    /// The partition count of each topic.
    pub topics: OrdMap<TopicId, u32>,
    /// The deleted topics that can be restored.
    pub deleted: OrdSet<TopicId>,
    pub security: Arc<SecurityImage>,
    /// The index of the metadata.
    pub index: u64,
    /// True from feature level 5 on, which has more ids and limits their memory.
    pub has_shares: bool,
}

impl View {
    /// Turns the view of the image `earlier` into the view of `image`.
    pub fn update(&mut self, earlier: &ClusterImage, image: &ClusterImage) {
        (self.cluster, self.index) = (image.cluster_id, image.index.0);
        self.has_shares = image.feature_level >= level::FIFTH;
        for id in image.changed_topics(earlier) {
            match image.topic(id) {
                Some(topic) => self.topics.insert(id, topic.partitions.len() as u32),
                None => self.topics.remove(&id),
            };
            set_member(&mut self.deleted, id, image.deleted_topic(id).is_some());
        }
        self.security = Arc::clone(&image.security);
    }

    /// True if the id has an open transaction that its user can no longer end, because that user
    /// was deleted, or is denied the id.
    pub(crate) fn is_orphaned(&self, id: &TransactionalId, state: &IdState) -> bool {
        let actor = state.open.as_ref().and_then(|open| open.actor.as_ref());
        actor.is_some_and(|actor| {
            actor.is_gone(self.index, |user| {
                let resource = Resource::TransactionalId(id.as_str());
                (!user.is_local() || self.security.user(user).is_some())
                    && !self.security.denies(user, None, Operation::Write, resource)
            })
        })
    }

    pub(crate) fn has(&self, partition: TopicIdPartition) -> bool {
        let count = self.topics.get(&partition.topic_id);
        count.is_some_and(|count| partition.partition.0 < *count)
    }

    pub(crate) fn is_deleted(&self, partition: TopicIdPartition) -> bool {
        self.deleted.contains(&partition.topic_id)
    }

    pub(crate) fn is_purged(&self, partition: TopicIdPartition) -> bool {
        !self.topics.contains_key(&partition.topic_id) && !self.is_deleted(partition)
    }
}

#[cfg(test)]
mod tests {
    use tidelog_cluster::security::{Entry, Key};
    use tidelog_cluster::{Change, Deletion, MetadataIndex, TopicConfigs};

    use super::*;

    fn whole(image: &ClusterImage) -> View {
        View {
            cluster: image.cluster_id,
            topics: image
                .topics()
                .map(|topic| (topic.id, topic.partitions.len() as u32))
                .collect(),
            deleted: image.deleted_topics().map(|topic| topic.id).collect(),
            security: Arc::clone(&image.security),
            index: image.index.0,
            has_shares: image.feature_level >= level::FIFTH,
        }
    }

    #[test]
    fn updated_view_equals_whole_view_between_any_two_images() {
        let topic_id = TopicId::from_slice(&[1; 16]).unwrap();
        let topic = |is_deleted: bool| Change::Topic {
            topic_id,
            name: "t".parse().unwrap(),
            configs: TopicConfigs::default(),
            deletion: is_deleted.then_some(Deletion {
                deleted_ms: 0,
                purge_ms: 1,
            }),
            creator: None,
        };
        let changes = [
            Change::ClusterNamed(ClusterId::from_slice(&[2; 16]).unwrap()),
            topic(false),
            Change::SecuritySet(Entry::User("ada".parse().unwrap(), Arc::default())),
            topic(true),
            topic(false),
            Change::SecurityRemoved(Key::User("ada".parse().unwrap())),
            Change::TopicGone(topic_id),
        ];
        let mut image = ClusterImage::default();
        let mut images = vec![image.clone()];
        for (index, change) in (1..).zip(changes) {
            image.replay(MetadataIndex(index), &[change]);
            images.push(image.clone());
        }
        for earlier in &images {
            for later in &images {
                let mut view = whole(earlier);
                view.update(earlier, later);
                assert_eq!(view, whole(later));
            }
        }
    }
}
