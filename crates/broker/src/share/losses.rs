//! Logs, counts and remembers the drops that no user asked for, and those at a queue's end. Unlike
//! a queue's own counts, these outlast the queue and its coordinator.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tidelog_share::{DropReason, Drops};
use tidelog_types::advice::Explanation;
use tidelog_types::{Printable, plural};
use tokio::time::Instant;

use crate::metrics::Metrics;

/// Maximum number of queues that one round of log lines names, and of losses that are remembered.
const MAX_NAMED: usize = 20;
/// Time for which a loss is remembered.
const MEMORY: Duration = Duration::from_hours(1);

/// The drops of one queue for one reason.
struct Loss {
    queue: String,
    reason: DropReason,
    records: u64,
    last: Instant,
}

#[derive(Default)]
pub struct Losses {
    counts: Family<[(&'static str, &'static str); 1], Counter>,
    at_deletion: Counter,
    /// The losses that are not logged yet, by queue. `None` stands for all further queues.
    unlogged: Mutex<BTreeMap<Option<String>, Drops>>,
    /// The latest comes last.
    recent: Mutex<VecDeque<Loss>>,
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
            self.remember(queue, reason, records);
        }
        let (mut unlogged, mut name) = (self.unlogged.lock(), Some(queue.to_owned()));
        if unlogged.len() >= MAX_NAMED && !unlogged.contains_key(&name) {
            name = None;
        }
        unlogged.entry(name).or_default()[reason] += records;
    }

    fn remember(&self, queue: &str, reason: DropReason, records: u64) {
        let mut recent = self.recent.lock();
        recent.retain(|loss| loss.last.elapsed() < MEMORY);
        let place = recent
            .iter()
            .position(|loss| loss.reason == reason && loss.queue == queue);
        let earlier = place.and_then(|place| recent.remove(place));
        if recent.len() == MAX_NAMED {
            recent.pop_front();
        }
        recent.push_back(Loss {
            queue: queue.to_owned(),
            reason,
            records: records + earlier.map_or(0, |loss| loss.records),
            last: Instant::now(),
        });
    }

    /// Describes the losses of the last hour. `may_name` is false for a queue whose name is hidden.
    pub(crate) fn recent(&self, may_name: impl Fn(&str) -> bool) -> Vec<Explanation> {
        let explain = |loss: &Loss| {
            let (why, advice) = loss.reason.loss()?;
            let subject = subject(Some(&loss.queue).filter(|name| may_name(name)));
            let records = plural(loss.records, "record");
            Some(Explanation::new(
                format!("{subject} has lost {records}, because {why}"),
                advice,
            ))
        };
        let recent = self.recent.lock();
        recent
            .iter()
            .filter(|loss| loss.last.elapsed() < MEMORY)
            .filter_map(explain)
            .collect()
    }

    /// Logs the losses since the last call.
    pub(super) fn log(&self) {
        let unlogged = std::mem::take(&mut *self.unlogged.lock());
        for (queue, drops) in unlogged {
            let subject = subject(queue.as_ref());
            for (reason, records) in drops.by_reason() {
                if let Some((why, advice)) = reason.loss() {
                    tracing::warn!(
                        records,
                        "{subject} lost unprocessed records, because {why}; {advice}"
                    );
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

fn subject(queue: Option<&String>) -> String {
    queue.map_or_else(
        || "a queue".to_owned(),
        |name| format!("queue \"{}\"", Printable(name)),
    )
}

#[cfg(test)]
mod tests {
    use tidelog_types::advice::HasAdvice as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn latest_losses_are_summed_and_shown_for_an_hour() {
        let losses = Losses::default();
        losses.note("deleted", DropReason::QueueDeleted, 7);
        assert_eq!(losses.recent(|_| true), []);
        for number in (0..=MAX_NAMED).chain([1]) {
            losses.note(&number.to_string(), DropReason::NoRoute, 2);
        }
        let shown = losses.recent(|name| name == "1");
        assert_eq!(shown.len(), MAX_NAMED);
        assert!(shown[0].fact().starts_with("a queue has lost 2 records"));
        assert!(
            shown[MAX_NAMED - 1]
                .fact()
                .starts_with("queue \"1\" has lost 4 records")
        );
        tokio::time::advance(MEMORY).await;
        assert_eq!(losses.recent(|_| true), []);
    }
}
