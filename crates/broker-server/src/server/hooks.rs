//! The broker's implementation of the replicas' hooks.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tidelog_broker::clock::WallClock;
use tidelog_broker::controller::{Registration, SelfFence};
use tidelog_broker::coordinator::Coordinators;
use tidelog_broker::partition::{DiskRoom, Hooks, RoleChange};
use tidelog_cluster::command::AlterPartition;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::{Outcome, damage, proposal};
use tidelog_metadata::Metadata;
use tidelog_replica::{IsrChangeOutcome, IsrProposal};
use tidelog_types::advice::HasAdvice;
use tidelog_types::{BrokerId, TopicIdPartition};
use tokio::sync::watch;

use super::disk::DiskHandle;

/// Time that an ISR change may take to commit before its outcome counts as unknown.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Signals that the broker must stop. Only the first reason is kept.
#[derive(Clone)]
pub(super) struct Fatal(Arc<watch::Sender<Option<String>>>);

impl Fatal {
    pub(super) fn new() -> (Self, watch::Receiver<Option<String>>) {
        let (sender, receiver) = watch::channel(None);
        (Self(Arc::new(sender)), receiver)
    }

    pub(super) fn fail(&self, reason: String) {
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
        propose_isr(self.metadata.clone(), partition, proposal).boxed()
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

async fn propose_isr(
    metadata: Metadata,
    partition: TopicIdPartition,
    proposal: IsrProposal,
) -> IsrChangeOutcome {
    let incarnation = |&(broker, epoch): &(BrokerId, _)| BrokerIncarnation { broker, epoch };
    let local = metadata.broker();
    let Some(leader) = proposal
        .isr
        .iter()
        .find(|(broker, _)| *broker == local)
        .map(incarnation)
    else {
        tracing::error!(%partition, "internal error: ignored an ISR update that omitted the partition's leader; please report \
             this bug");
        return IsrChangeOutcome::Unknown;
    };
    let command = proposal::alter_partition(AlterPartition {
        partition,
        leader,
        leader_epoch: proposal.leader_epoch,
        partition_epoch: proposal.partition_epoch,
        isr: proposal.isr.iter().map(incarnation).collect(),
    });
    match metadata.propose(command, PROPOSE_TIMEOUT).await {
        Ok(Outcome {
            result: Ok(registration),
            ..
        }) => IsrChangeOutcome::Committed(registration),
        Ok(Outcome {
            result: Err(refused), ..
        }) => {
            tracing::debug!(%partition, %refused, "the metadata leader rejected this broker's ISR update");
            IsrChangeOutcome::Rejected(refused.code)
        }
        Err(error) => {
            tracing::debug!(
                %partition,
                error = error.fact(),
                "the metadata leader did not confirm this broker's ISR update; retrying"
            );
            IsrChangeOutcome::Unknown
        }
    }
}
