//! Histograms of the time that requests and syncs take.

use std::borrow::Cow;
use std::time::Duration;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

type Histograms<const LABELS: usize> = Family<[(&'static str, Cow<'static, str>); LABELS], Histogram>;

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Durations {
    requests: Histograms<2>,
    syncs: Histograms<1>,
}

impl Durations {
    pub(super) fn new(registry: &mut Registry) -> Self {
        // From 250 µs to 16 s. Requests have few buckets, because there are many kinds of them.
        let requests =
            Histograms::new_with_constructor(|| Histogram::new(exponential_buckets(0.000_25, 4.0, 9)));
        let syncs =
            Histograms::new_with_constructor(|| Histogram::new(exponential_buckets(0.000_25, 2.0, 17)));
        let help = "Time from a request's arrival to its response, or to the start of its stream";
        registry.register("request_duration_seconds", help, requests.clone());
        registry.register(
            "sync_duration_seconds",
            "Time that the disk took for a sync",
            syncs.clone(),
        );
        Self { requests, syncs }
    }

    /// Notes a request. Its name must come from a fixed set, never from a client.
    pub fn request(&self, protocol: &'static str, name: impl Into<Cow<'static, str>>, took: Duration) {
        let labels = [("protocol", protocol.into()), ("request", name.into())];
        self.requests.get_or_create(&labels).observe(took.as_secs_f64());
    }

    /// Returns a function that notes the syncs of a database.
    pub fn syncs_of(&self, database: &'static str) -> impl Fn(Duration) + Send + Sync + use<> {
        let histogram = self.syncs.get_or_create(&[("database", database.into())]).clone();
        move |took| histogram.observe(took.as_secs_f64())
    }
}
