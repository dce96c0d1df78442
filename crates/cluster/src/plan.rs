//! Plans the replica changes that an image requires on a broker, and tracks when the broker may
//! serve (R3).
//!
//! 1. The broker registers and gets a broker epoch ([`ServingState::registered`]).
//! 2. Each image yields a [`Plan`] ([`AppliedImage::plan`]): replicas to delete, replicas to
//!    create, and replicas to notify of the image. The driver executes these steps in that order,
//!    then calls [`AppliedImage::done`].
//! 3. Once the broker has applied an image that includes its registration, it serves
//!    ([`ServingState::applied`]). It stops when it loses contact with the cluster
//!    ([`ServingState::fence`]) or registers again.
//!
//! Replicas are deleted only if the metadata lists their topic as purged (R12), or lists them as
//! removed by a move (R14). The broker reports to the metadata leader up to which log index it has
//! deleted them, and [`crate::upkeep`] then drops the entries.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BrokerEpoch, BrokerId, PartitionIndex, TopicId, TopicIdPartition};

use crate::image::{ClusterImage, ImageDelta};
use crate::moves;

/// A range of partitions, which are ordered by topic first.
pub type PartitionRange = (Bound<TopicIdPartition>, Bound<TopicIdPartition>);

/// The newest image that was applied to a broker's replicas.
#[derive(Debug, Clone, Default)]
pub struct AppliedImage {
    image: Option<Arc<ClusterImage>>,
    /// Broker epoch under which the image was applied.
    broker_epoch: Option<BrokerEpoch>,
}

/// The replica changes that an image requires on a broker, in execution order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// Purged topics. [`Plan::gone`] returns their replicas, which must be deleted.
    pub purged: BTreeSet<TopicId>,
    /// Replicas that a move has taken from this broker. They are notified of the image, which ends
    /// their role, and then deleted.
    pub removed: Vec<TopicIdPartition>,
    /// This broker's replicas that are copies, in the order in which they take turns.
    pub copies: Vec<TopicIdPartition>,
    /// Replicas to create: they are assigned to this broker and do not exist yet.
    pub create: Vec<TopicIdPartition>,
    /// Replicas to notify of the image, including the newly created replicas.
    pub notify: NotifyScope,
    /// Broker epoch under which the image is applied.
    pub broker_epoch: BrokerEpoch,
    /// The brokers that may be in an ISR, with their epochs.
    pub alive: BTreeMap<BrokerId, BrokerEpoch>,
    /// The slow or sick broker, if any. It joins only an ISR that is too small without it.
    pub slow: Option<BrokerId>,
}

/// The set of replicas to notify of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotifyScope {
    /// All replicas on this broker. Used when any broker's liveness changed, because that affects
    /// every partition that this broker leads.
    All,
    /// The listed partitions, if this broker has a replica of them.
    Only(Vec<TopicIdPartition>),
}

impl AppliedImage {
    /// Returns the plan for broker `local`, which is registered under `broker_epoch`. Returns
    /// `None` if the image predates the broker's registration or is not newer than the last applied
    /// image. The caller may skip intermediate images. `exists` returns true if the broker has a
    /// replica of the given partition.
    pub fn plan(
        &self,
        image: &ClusterImage,
        local: BrokerId,
        broker_epoch: Option<BrokerEpoch>,
        exists: impl Fn(TopicIdPartition) -> bool,
    ) -> Option<Plan> {
        // An image from before the registration assigns nothing to this broker.
        let broker_epoch = broker_epoch.filter(|epoch| image.index.0 >= epoch.0)?;
        let before = self.image.as_deref();
        let delta = match before.filter(|_| self.broker_epoch == Some(broker_epoch)) {
            Some(before) if before.index >= image.index => return None,
            Some(before) => image.delta_since(before),
            None => everything(image, before),
        };
        let changed = || {
            let topics = delta.topics.iter().filter_map(|topic| image.topic(*topic));
            topics.flat_map(|topic| topic.iter())
        };
        // Partitions of deleted topics have no leader. Their replicas keep their logs but do not
        // serve.
        let retired = || {
            let topics = delta.deleted_topics.iter();
            let topics = topics.filter_map(|topic| image.deleted_topic(*topic));
            topics.flat_map(|topic| topic.iter())
        };
        let is_missing =
            |id: TopicIdPartition, replicas: &[BrokerId]| replicas.contains(&local) && !exists(id);
        let create = changed()
            .filter(|(id, registration)| is_missing(*id, &registration.replicas))
            .map(|(id, _)| id)
            .collect();
        let keeps_removed = mutant::is_on(Mutant::KeepRemovedReplica);
        let removed = changed()
            .chain(retired())
            .filter(|(id, registration)| registration.has_removed(local) && exists(*id) && !keeps_removed)
            .map(|(id, _)| id)
            .collect();
        let begins_tiering =
            before.is_some_and(|before| before.bucket.is_active() != image.bucket.is_active());
        let notify = if delta.brokers.is_empty() && !begins_tiering {
            let archived = before
                .into_iter()
                .flat_map(|before| image.changed_archives(before));
            let ids = changed().chain(retired()).map(|(id, _)| id);
            NotifyScope::Only(ids.chain(archived).collect())
        } else {
            NotifyScope::All
        };
        let active = image.brokers.values().filter(|broker| broker.is_active());
        Some(Plan {
            removed,
            copies: moves::copies(image, local),
            create,
            notify,
            broker_epoch,
            slow: image
                .sick_broker()
                .map(|(broker, _)| broker)
                .or_else(|| image.excluded_slow_broker()),
            alive: active.map(|broker| (broker.id, broker.epoch)).collect(),
            purged: delta.purged_topics,
        })
    }

    /// Records that the plan for `image` was executed. Returns true if this is the first image.
    pub fn done(&mut self, image: Arc<ClusterImage>, plan: &Plan) -> bool {
        self.broker_epoch = Some(plan.broker_epoch);
        self.image.replace(image).is_none()
    }

    /// The newest image that was applied, if there is one.
    pub fn image(&self) -> Option<&Arc<ClusterImage>> {
        self.image.as_ref()
    }
}

impl Plan {
    /// Returns the replicas to delete. The closure `replicas` lists the broker's replicas in a
    /// range.
    pub fn gone<R>(
        &self,
        image: &ClusterImage,
        replicas: impl Fn(PartitionRange) -> R,
    ) -> Vec<TopicIdPartition>
    where
        R: IntoIterator<Item = TopicIdPartition>,
    {
        if mutant::is_on(Mutant::DeleteByAbsence) {
            let all = replicas((Bound::Unbounded, Bound::Unbounded)).into_iter();
            return all.filter(|id| image.partition(*id).is_none()).collect();
        }
        let of_topic = |&topic_id: &TopicId| {
            let bound = |index| {
                Bound::Included(TopicIdPartition {
                    topic_id,
                    partition: PartitionIndex(index),
                })
            };
            replicas((bound(0), bound(u32::MAX)))
        };
        self.purged.iter().flat_map(of_topic).collect()
    }
}

/// Returns a delta that treats everything in `image` as new. Used for the first image after the
/// broker starts or registers again. `before` is the previously applied image, if any. The delta
/// includes all topics in the purged list, because this broker may have been down when they were
/// purged.
fn everything(image: &ClusterImage, before: Option<&ClusterImage>) -> ImageDelta {
    let listed = image.purged().iter().map(|(_, topic)| *topic);
    let gone = before.map_or_default(|before| image.purged_since(before));
    ImageDelta {
        brokers: image.brokers.keys().copied().collect(),
        topics: image.topics().map(|topic| topic.id).collect(),
        deleted_topics: image.deleted_topics().map(|topic| topic.id).collect(),
        purged_topics: listed.chain(gone).collect(),
    }
}

/// Tracks whether a broker serves from its replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServingState {
    registered: Option<BrokerEpoch>,
    /// Broker epoch under which the broker lost contact with the cluster.
    lost: Option<BrokerEpoch>,
    serves: bool,
}

impl ServingState {
    /// The epoch of the broker's registration, once it has one.
    pub const fn broker_epoch(&self) -> Option<BrokerEpoch> {
        self.registered
    }

    /// True if the broker may acknowledge writes and serve reads.
    pub const fn serves(&self) -> bool {
        self.serves
    }

    /// Records the broker's registration. Returns true if the epoch is new, in which case the
    /// broker loses all leaderships that it held under earlier epochs.
    pub fn registered(&mut self, epoch: BrokerEpoch) -> bool {
        if self.registered == Some(epoch) {
            return false;
        }
        self.registered = Some(epoch);
        self.serves = false;
        true
    }

    /// Records that the broker lost contact with the cluster. It serves nothing until it registers
    /// again.
    pub const fn fence(&mut self) {
        self.lost = self.registered;
        self.serves = false;
    }

    /// Records that an image was applied under `epoch`. Returns true if the broker serves now.
    pub fn applied(&mut self, epoch: BrokerEpoch) -> bool {
        self.serves = self.registered == Some(epoch) && self.lost != Some(epoch);
        self.serves
    }
}

#[cfg(test)]
mod tests;
