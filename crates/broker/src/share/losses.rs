//! Logs and counts the drops that no user asked for, and those at a queue's end. Unlike a queue's
//! own counts, these outlast the queue and its coordinator.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tidelog_share::{DropReason, Drops};
use tidelog_types::Printable;

use crate::metrics::Metrics;

/// Maximum number of queues that one round of log lines names.
const MAX_NAMED: usize = 20;

#[derive(Default)]
pub struct Losses {
    counts: Family<[(&'static str, &'static str); 1], Counter>,
    at_deletion: Counter,
    /// The losses that are not logged yet, by queue. `None` stands for all further queues.
    unlogged: Mutex<BTreeMap<Option<String>, Drops>>,
}

impl Losses {
    pub(super) fn new(metrics: &Metrics) -> Self {
        let losses = Self::default();
        // An alert sees an increase only in a series that was there before.
        for reason in DropReason::ALL
            .into_iter()
            .filter(|reason| reason.loss().is_some())
        {
            drop(losses.counts.get_or_create(&[("reason", reason.name())]));
        }
        let help = "Records that queues dropped although no user asked for that";
        metrics.register("queue_lost_records", help, losses.counts.clone());
        let help = "Unfinished records that ended with their queue";
        metrics.register("deleted_queue_records", help, losses.at_deletion.clone());
        losses
    }

    pub fn note(&self, queue: &str, reason: DropReason, records: u64) {
        if reason == DropReason::QueueDeleted {
            self.at_deletion.inc_by(records);
        } else {
            self.counts
                .get_or_create(&[("reason", reason.name())])
                .inc_by(records);
        }
        let (mut unlogged, mut name) = (self.unlogged.lock(), Some(queue.to_owned()));
        if unlogged.len() >= MAX_NAMED && !unlogged.contains_key(&name) {
            name = None;
        }
        unlogged.entry(name).or_default()[reason] += records;
    }

    /// Logs the losses since the last call.
    pub(super) fn log(&self) {
        let unlogged = std::mem::take(&mut *self.unlogged.lock());
        for (queue, drops) in unlogged {
            let subject = queue.map_or_else(
                || "a further queue".to_owned(),
                |name| format!("queue \"{}\"", Printable(&name)),
            );
            for (reason, records) in drops.by_reason() {
                if let Some(why) = reason.loss() {
                    tracing::warn!(records, "{subject} lost unprocessed records, because {why}");
                } else {
                    tracing::info!(
                        records,
                        "{subject} was deleted or has expired, and dropped its unfinished records"
                    );
                }
            }
        }
    }
}
