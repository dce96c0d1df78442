//! The metrics of queues. Each coordinator reports only its own, so every queue appears once
//! across all brokers.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tidelog_share::DropReason;
use tidelog_share::report::{Counts, Totals};
use tidelog_types::GroupId;

use super::groups::{Labels, series, set};

/// The state of one queue.
#[derive(Debug, Clone)]
pub struct QueueStat {
    pub name: GroupId,
    pub counts: Counts,
    pub oldest_seconds: u64,
    /// `None` if the number is not known.
    pub dead_letters: Option<u64>,
    pub workers: u32,
    pub totals: Totals,
    pub is_list_full: bool,
}

/// The queues that a broker coordinates.
#[derive(Debug, Clone, Default)]
pub struct QueueStats(pub Vec<QueueStat>);

type Value = fn(&QueueStat) -> u64;

const GAUGES: [(&str, &str, Value); 7] = [
    ("available", "Records of a queue that wait for a worker", |it| {
        it.counts.available
    }),
    ("acquired", "Records of a queue that workers hold", |it| {
        it.counts.acquired
    }),
    ("delayed", "Records of a queue that wait for their time", |it| {
        it.counts.delayed
    }),
    ("dead", "Dead records that are still in their queue", |it| {
        it.counts.dead
    }),
    (
        "oldest_seconds",
        "Age of a queue's oldest record that is neither finished nor dead",
        |it| it.oldest_seconds,
    ),
    (
        "workers",
        "Polls and streams that wait at a queue or hold a lock",
        |it| it.workers.into(),
    ),
    (
        "list_full",
        "1 if a queue tracks too many unfinished records to take new ones",
        |it| it.is_list_full.into(),
    ),
];

fn labels(queue: &QueueStat) -> Labels {
    vec![("sharegroup", queue.name.to_string())]
}

impl QueueStats {
    /// Adds the waits and the drops. A queue has a series only for the reasons that have occurred.
    fn register_sums(&self, registry: &mut Registry) {
        let waited = Family::<Labels, Counter<f64, AtomicU64>>::default();
        let drops = Family::<Labels, Counter>::default();
        for queue in &self.0 {
            waited
                .get_or_create(&labels(queue))
                .inc_by(queue.totals.flow.wait_ms as f64 / 1000.0);
            for (reason, records) in queue.totals.drops.by_reason() {
                let mut labels = labels(queue);
                labels.push(("reason", reason.name().to_owned()));
                drops.get_or_create(&labels).inc_by(records);
            }
        }
        registry.register(
            "wait_seconds",
            "Time that records have waited for their first delivery",
            waited,
        );
        registry.register(
            "drops",
            "Records that left a queue, and that no worker or other queue took",
            drops,
        );
    }

    /// Renders the metrics as text, without the EOF marker.
    pub fn expose(&self) -> String {
        let mut registry = Registry::with_prefix("tidelog_sharegroup");
        for (name, help, value) in GAUGES {
            let gauge = series(&mut registry, name, help);
            for queue in &self.0 {
                set(&gauge, labels(queue), value(queue));
            }
        }
        let gauge = series(
            &mut registry,
            "dead_letters",
            "Dead letters that wait in a queue's dead-letter topic",
        );
        for queue in &self.0 {
            if let Some(count) = queue.dead_letters {
                set(&gauge, labels(queue), count);
            }
        }
        let mut counter = |name: &str, help: &str, parts: &[(Option<(&'static str, &str)>, Value)]| {
            let family = Family::<Labels, Counter>::default();
            registry.register(name, help, family.clone());
            for (queue, (label, value)) in self
                .0
                .iter()
                .flat_map(|queue| parts.iter().map(move |part| (queue, part)))
            {
                let mut labels = labels(queue);
                labels.extend(label.map(|(name, value)| (name, value.to_owned())));
                family.get_or_create(&labels).inc_by(value(queue));
            }
        };
        counter(
            "incoming",
            "Records that have arrived for a queue",
            &[(None, |it| it.totals.flow.incoming)],
        );
        counter(
            "deaths",
            "Records that were rejected, have expired or have used up their attempts",
            &[(None, |it| it.totals.flow.dead)],
        );
        counter(
            "dropped",
            "Dead records that a queue is set to drop, or that no queue of its dead-letter exchange took",
            &[(None, |it| it.totals.drops.dead())],
        );
        counter(
            "waits",
            "First deliveries whose wait was measured",
            &[(None, |it| it.totals.flow.waits)],
        );
        counter(
            "deliveries",
            "Records that a queue has handed to workers",
            &[(None, |it| it.totals.flow.deliveries)],
        );
        counter(
            "acknowledged",
            "Records that workers have acknowledged",
            &[
                (Some(("outcome", "accept")), |it| it.totals.flow.accepted),
                (Some(("outcome", "release")), |it| it.totals.flow.released),
                (Some(("outcome", "reject")), |it| it.totals.rejected),
            ],
        );
        counter(
            "lost",
            "Records that a queue lost before they were finished",
            &[
                (Some(("reason", "deleted")), |it| it.totals.drops.deleted()),
                (Some(("reason", "list_full")), |it| {
                    it.totals.drops[DropReason::ListFull]
                }),
            ],
        );
        self.register_sums(&mut registry);
        let mut text = String::new();
        encode_registry(&mut text, &registry).expect("writing to a String cannot fail");
        text
    }
}
