//! Histograms of the time that produced batches spend in each stage.

use std::time::Duration;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// A part of a produce at the leader. Each begins where the one before ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProduceStage {
    /// Until the batch is checked, has buffer space and is handed to the store.
    Queue,
    Write,
    Sync,
    /// Until the high watermark covers the batch.
    Replicate,
    /// Until the request's task has taken up the acknowledgement.
    Respond,
}

const NAMES: [&str; 5] = ["queue", "write", "sync", "replicate", "respond"];

/// One histogram for each stage.
#[derive(Debug)]
pub struct ProduceStages {
    family: Family<[(&'static str, &'static str); 1], Histogram>,
    by_stage: [Histogram; NAMES.len()],
}

impl Default for ProduceStages {
    fn default() -> Self {
        // From 25 µs to 13 s.
        let new: fn() -> Histogram = || Histogram::new(exponential_buckets(0.000_025, 2.0, 20));
        let family = Family::new_with_constructor(new);
        let by_stage = NAMES.map(|name| family.get_or_create(&[("stage", name)]).clone());
        Self { family, by_stage }
    }
}

impl ProduceStages {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help =
            "Time that a batch spent at its leader in a stage: queue, write, sync, replicate or respond";
        registry.register("produce_stage_seconds", help, self.family.clone());
    }

    pub(crate) fn note(&self, stage: ProduceStage, took: Duration) {
        self.by_stage[stage as usize].observe(took.as_secs_f64());
    }
}
