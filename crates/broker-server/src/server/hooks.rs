//! The broker's implementation of the replicas' hooks.

use std::sync::{Arc, OnceLock};

use futures::FutureExt;
use futures::future::BoxFuture;
use tidelog_broker::clock::WallClock;
use tidelog_broker::controller::{Registration, SelfFence};
use tidelog_broker::coordinator::Coordinators;
use tidelog_broker::partition::{DiskRoom, Hooks, RoleChange};
use tidelog_cluster::damage;
use tidelog_metadata::Metadata;
use tidelog_replica::{IsrChangeOutcome, IsrProposal};
use tidelog_types::{LeaderEpoch, TopicIdPartition};
use tokio::sync::watch;

use super::disk::DiskHandle;
use super::isr_changes::IsrChanges;

/// Signals that the broker must stop. Only the first reason is kept.
#[derive(Clone)]
pub(super) struct Fatal(Arc<watch::Sender<Option<String>>>);

impl Fatal {
    pub(super) fn new() -> (Self, watch::Receiver<Option<String>>) {
        let (sender, receiver) = watch::channel(None);
        (Self(Arc::new(sender)), receiver)
    }

    pub(super) fn fail(&self, mut reason: String) {
        reason = tidelog_storage::pinned::with_named_paths(&reason).into_owned();
        self.0.send_if_modified(|first| {
            let is_first = first.is_none();
            if is_first {
                tracing::error!(reason, "fatal error; stopping the broker");
                *first = Some(reason);
            }
            is_first
        });
    }
}

struct BrokerHooks {
    metadata: Metadata,
    isr_changes: IsrChanges,
    fatal: Fatal,
    disk: DiskHandle,
    clock: WallClock,
    registration: Arc<OnceLock<Registration>>,
    /// The registration's self-fence, cached because every produce checks it.
    session: OnceLock<SelfFence>,
    coordinators: Coordinators,
}

/// Creates the hooks. The broker's registration and its coordinators are filled in later, because
/// they are created after the replicas.
pub(super) fn hooks(
    metadata: &Metadata,
    fatal: &Fatal,
    (disk, clock): (DiskHandle, WallClock),
    registration: Arc<OnceLock<Registration>>,
    coordinators: Coordinators,
) -> Arc<dyn Hooks> {
    Arc::new(BrokerHooks {
        metadata: metadata.clone(),
        isr_changes: IsrChanges::new(metadata.clone()),
        fatal: fatal.clone(),
        disk,
        clock,
        registration,
        session: OnceLock::new(),
        coordinators,
    })
}

impl Hooks for BrokerHooks {
    fn propose_isr(
        &self,
        partition: TopicIdPartition,
        proposal: IsrProposal,
    ) -> BoxFuture<'static, IsrChangeOutcome> {
        self.isr_changes.clone().propose(partition, proposal).boxed()
    }

    fn role_changed(&self, change: RoleChange) {
        self.coordinators.follow_role(&self.metadata.image(), change);
    }

    fn store_failed(&self, reason: String) {
        self.fatal.fail(reason);
    }

    fn serves(&self) -> bool {
        let registration = self.registration.get();
        registration
            .is_some_and(|registration| self.session.get_or_init(|| registration.self_fence()).serves())
    }

    fn may_delete(&self, partition: TopicIdPartition, epoch: LeaderEpoch) -> bool {
        let allows = |session: &SelfFence| session.may_delete(&self.metadata.image(), partition, epoch);
        self.serves() && self.session.get().is_some_and(allows)
    }

    fn has_successor(&self, partition: TopicIdPartition) -> bool {
        damage::has_successor(&self.metadata.image(), partition, self.metadata.broker())
    }

    fn disk(&self) -> &dyn DiskRoom {
        &self.disk
    }

    fn clock(&self) -> &WallClock {
        &self.clock
    }
}
