//! Starts this broker's part in all queues.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::brokers::Brokers;
use super::coordinators::QueueCoordinators;
use super::dead_letters::CopyRights;
use super::dispatcher::Dispatcher;
use super::holds;
use super::kind::QueueKind;
use super::leader::Leader;
use super::leaders::PartitionLeaders;
use super::link::Links;
use super::losses::Losses;
use super::mailboxes::Mailboxes;
use super::peer::ShareService;
use crate::coordinator::{Coordinators, Host, ReplicaLog, Router};
use crate::group::Groups;
use crate::metrics::Metrics;
use crate::ticks;
use crate::validator::BatchValidator;

/// Interval at which batches that stayed open are closed.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
/// Interval at which losses are logged.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the dispatcher for this broker's clients, and the service for other brokers.
pub fn start(
    list: &Coordinators,
    host: &Host<'_>,
    groups: Groups<ReplicaLog>,
    validator: Arc<BatchValidator>,
    rights: Arc<dyn CopyRights>,
    (metrics, memory_budget_bytes): (&Metrics, usize),
) -> (Dispatcher, ShareService) {
    let (metadata, replicas, stop) = (host.metadata, host.replicas, host.stop);
    let leader = Arc::new(Leader::new(Arc::clone(replicas), metadata.clone(), validator));
    let (trims, wanted_trims) = mpsc::channel(1);
    let brokers = Arc::new(Brokers {
        trims,
        metadata: metadata.clone(),
        links: Links::new(metadata.peers().clone(), stop.clone()),
        leader: Arc::clone(&leader),
        replicas: Arc::clone(replicas),
        groups,
        mailboxes: Mailboxes::default(),
        losses: Losses::new(metrics),
        stored_bytes: parking_lot::Mutex::default(),
        forwarder: OnceLock::new(),
    });
    let leaders = PartitionLeaders {
        brokers: Arc::clone(&brokers),
    };
    let kind = QueueKind::new(leaders.clone(), rights, host.resources, memory_budget_bytes);
    let router = Router {
        metadata: metadata.clone(),
        local: list.start(kind, host),
    };
    let coordinators = QueueCoordinators {
        router: router.clone(),
    };
    let questions = replicas.hold_retention(metadata.subscribe());
    let answering = holds::answer(questions, coordinators.clone(), Arc::clone(&brokers));
    host.tasks
        .spawn(stop.clone().run_until_cancelled_owned(answering));
    host.tasks
        .spawn(stop.clone().run_until_cancelled_owned(close_batches(leader)));
    let trimming = holds::trim_finished(wanted_trims, coordinators.clone(), Arc::clone(&brokers));
    host.tasks.spawn(stop.clone().run_until_cancelled_owned(trimming));
    host.tasks.spawn(log_losses(Arc::clone(&brokers), stop.clone()));
    let service = ShareService {
        router,
        brokers,
        stop: stop.clone(),
    };
    let dispatcher = Dispatcher::new(coordinators, leaders, Arc::clone(replicas), stop.clone());
    (dispatcher, service)
}

async fn close_batches(leader: Arc<Leader>) {
    let mut ticks = ticks::every(EXPIRY_INTERVAL);
    loop {
        ticks.tick().await;
        leader.expire_batches();
    }
}

async fn log_losses(brokers: Arc<Brokers>, stop: CancellationToken) {
    let mut ticks = ticks::every(LOG_INTERVAL);
    while !stop.is_cancelled() {
        stop.run_until_cancelled(ticks.tick()).await;
        brokers.losses.log();
    }
}
