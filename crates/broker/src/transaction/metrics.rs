//! The metrics of transactions.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tidelog_transaction::EndCause;

use crate::metrics::Metrics;

/// Clones share their values.
#[derive(Clone, Default)]
pub(super) struct TransactionMetrics {
    ended: Family<[(&'static str, &'static str); 1], Counter>,
    pub(super) open: Gauge,
    pub(super) oldest_seconds: Gauge,
    pub(super) owed: Gauge,
    pub(super) hanging: Gauge,
}

impl TransactionMetrics {
    pub(super) fn register(metrics: &Metrics) -> Self {
        let own = Self::default();
        for ending in [EndCause::Commit, EndCause::Abort, EndCause::Timeout] {
            own.ended(ending).inc_by(0);
        }
        let help = "Transactions that this broker's coordinators have ended, by outcome";
        metrics.register("transactions_ended", help, own.ended.clone());
        for (name, help, gauge) in [
            (
                "transactions_open",
                "Open transactions at this broker's coordinators",
                &own.open,
            ),
            (
                "transaction_oldest_seconds",
                "Age of the oldest transaction that is open or ending at this broker's coordinators",
                &own.oldest_seconds,
            ),
            (
                "transaction_markers_owed",
                "Markers that this broker's coordinators have yet to write",
                &own.owed,
            ),
            (
                "transactions_hanging",
                "Transactions that no coordinator will end, in the logs that this broker leads",
                &own.hanging,
            ),
        ] {
            metrics.register(name, help, gauge.clone());
        }
        own
    }

    pub(super) fn ended(&self, ending: EndCause) -> Counter {
        let outcome = match ending {
            EndCause::Commit => "commit",
            EndCause::Abort => "abort",
            EndCause::Timeout => "timeout",
        };
        self.ended.get_or_create(&[("outcome", outcome)]).clone()
    }
}
