//! Starts this broker's part in all transactions.

use std::sync::Arc;

use tidelog_transaction::Settings;

use super::coordinators::TransactionCoordinators;
use super::hanging::HangingTransactions;
use super::kind::TransactionKind;
use super::markers::Markers;
use super::metrics::TransactionMetrics;
use super::peer::TransactionPeerService;
use crate::coordinator::{Coordinators, Host, ReplicaLog, Router};
use crate::group::Groups;
use crate::metrics::Metrics;

/// Returns the handles for this broker's services, and the service for other brokers.
pub fn start(
    list: &Coordinators,
    host: &Host<'_>,
    groups: Groups<ReplicaLog>,
    (settings, metrics): (Settings, &Metrics),
) -> (
    TransactionCoordinators,
    HangingTransactions,
    TransactionPeerService,
) {
    let kind = TransactionKind {
        settings,
        markers: Markers {
            metadata: host.metadata.clone(),
            replicas: Arc::clone(host.replicas),
            groups,
            under_way: Arc::default(),
        },
        metrics: TransactionMetrics::register(metrics),
        connections: Arc::clone(&list.connections),
    };
    let router = Router {
        metadata: host.metadata.clone(),
        local: list.start(kind, host),
    };
    let coordinators = TransactionCoordinators {
        router: router.clone(),
    };
    let hanging = HangingTransactions(coordinators.clone());
    host.tasks.spawn(
        host.stop
            .clone()
            .run_until_cancelled_owned(hanging.clone().watch()),
    );
    (coordinators, hanging, TransactionPeerService(router))
}
