//! Cluster metadata, applied to this broker's replicas.

use std::sync::Arc;

use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::plan::{Plan, Show};
use tidelog_log::StoreError;
use tidelog_replica::{Assignment, Replica};
use tidelog_types::TopicIdPartition;

use super::context::{DiskUse, Role, RoleChange};
use super::manager::ReplicaManager;
use super::news::News;
use super::partition::Partition;

impl ReplicaManager {
    /// Acts upon an image: makes replicas that are assigned here, moves them between roles, deletes
    /// those of topics that are listed as purged. Images must come in order; some may be left out.
    /// Blocks where replicas are made or deleted: not for a tokio thread (see
    /// [`ReplicaManager::apply_image_on`]).
    ///
    /// Nothing happens before this broker is registered ([`ReplicaManager::registered`]).
    pub fn apply_image(&self, image: &Arc<ClusterImage>) -> Result<(), StoreError> {
        let mut applied = self.applied.lock();
        let exists = |id| self.partition(id).is_some();
        let Some(plan) = applied.plan(image, self.context.local, self.broker_epoch(), exists) else {
            // The image is applied, but the broker's session may have begun since.
            self.context.serving.send_replace(());
            return Ok(());
        };
        let held = || self.partitions().into_iter().map(|partition| partition.id());
        let gone = self.retire(&plan.gone(image, held));
        for id in &plan.make {
            self.make(*id)?;
        }
        match &plan.show {
            Show::All => self.each(|partition| show(partition, image, &plan)),
            Show::These(ids) => {
                for partition in ids.iter().filter_map(|id| self.partition(*id)) {
                    show(&partition, image, &plan);
                }
            }
        }
        self.note_retention(applied.image().map(AsRef::as_ref), image);
        let is_first = applied.done(Arc::clone(image), &plan);
        self.serve(plan.broker_epoch);
        // Nobody waits for this. If the process ends before it is done, the next one finds the
        // topics listed still.
        for partition in gone {
            self.context.store.delete(partition.local)?;
        }
        self.acted.reached(image.index);
        drop(applied);
        if is_first {
            self.report_strays();
        }
        Ok(())
    }

    /// The same, awaited on a thread where it may block.
    pub async fn apply_image_on(self: &Arc<Self>, image: Arc<ClusterImage>) -> Result<(), StoreError> {
        let manager = Arc::clone(self);
        let applied = tokio::task::spawn_blocking(move || manager.apply_image(&image)).await;
        applied.unwrap_or_else(|error| Err(StoreError::Failed(format!("metadata was not applied: {error}"))))
    }

    /// Partitions on this disk that the applied image does not assign to this broker, and that are
    /// of no topic that can be restored. They are reported, never deleted by themselves (R12).
    pub fn strays(&self) -> Vec<TopicIdPartition> {
        let applied = self.applied.lock();
        let Some(image) = applied.image() else {
            return Vec::new();
        };
        let mut strays: Vec<_> = self.partitions().iter().map(|partition| partition.id()).collect();
        let local = self.context.local;
        strays.retain(|id| {
            let known = image.kept_partition(*id);
            known.is_none_or(|registration| !registration.replicas.contains(&local))
        });
        strays.sort_unstable();
        strays
    }

    fn report_strays(&self) {
        for id in self.strays() {
            let Some(partition) = self.partition(id) else {
                continue;
            };
            let state = partition.state.lock();
            let log = state.replica().log();
            tracing::warn!(
                topic_id = %id.topic_id,
                partition = %id.partition,
                log_start = %log.log_start(),
                log_end = %log.log_end(),
                records = log.log_end().0.saturating_sub(log.log_start().0),
                "a replica on this disk is not assigned to this broker; it is kept and takes up space"
            );
        }
    }

    fn make(&self, id: TopicIdPartition) -> Result<(), StoreError> {
        let store = &self.context.store;
        let local = store.create(id)?;
        let log = store.load(local)?;
        let context = &self.context;
        let replica = Replica::new(context.local, log, context.settings, context.now());
        self.insert(Partition::new(id, local, replica, Arc::clone(context)));
        Ok(())
    }

    /// Takes replicas out: they serve nobody and take part in nothing. Their logs are still there.
    fn retire(&self, gone: &[TopicIdPartition]) -> Vec<Arc<Partition>> {
        let gone: Vec<_> = gone.iter().filter_map(|id| self.partition(*id)).collect();
        for partition in &gone {
            self.context.note(News::Deleted, partition.id());
            partition.retire();
            self.remove(partition);
            self.context.hooks.role_changed(RoleChange {
                partition: partition.id(),
                role: Role::Deleted,
            });
        }
        gone
    }
}

/// Shows a replica its registration, if the image has one. That of a deleted topic has no leader.
fn show(partition: &Arc<Partition>, image: &ClusterImage, plan: &Plan) {
    if let Some(registration) = image.kept_partition(partition.id()) {
        let topic = image.topic(partition.id().topic_id);
        if let Some(topic) = topic {
            partition.topic.get_or_init(|| topic.name.clone());
        }
        match topic {
            None => partition.suspend(),
            Some(topic) if topic.name.is_internal() => {
                partition.state.lock().copy_as(DiskUse::GroupReplication);
            }
            Some(_) => {}
        }
        partition.apply(&Assignment {
            registration,
            broker_epoch: plan.broker_epoch,
            metadata_index: image.index.0,
            alive: &plan.alive,
            slow: plan.slow,
        });
    }
}
