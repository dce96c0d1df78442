//! The metrics of a cluster with a bucket.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use tidelog_bucket::RequestCount;
use tidelog_types::bucket::{BucketReport, ProblemKind};

type Series<M> = Family<Vec<(&'static str, &'static str)>, M>;

pub(crate) fn expose_bucket(report: &BucketReport, requests: &[RequestCount]) -> String {
    let mut registry = Registry::with_prefix("tidelog_bucket");
    for (name, help, value) in [
        (
            "point_age_seconds",
            "Age of the newest restore point",
            report.point_age.map(|age| age.as_secs()),
        ),
        (
            "history_seconds",
            "Time between the oldest restore point and the newest",
            report
                .point_ms
                .zip(report.oldest_point_ms)
                .map(|(newest, oldest)| newest.abs_diff(oldest) / 1000),
        ),
        (
            "stored_bytes",
            "Size of the cluster's records in the bucket",
            Some(report.stored_bytes),
        ),
        (
            "backlog_bytes",
            "Size of the led records that are in no segment yet",
            Some(report.backlog_bytes),
        ),
        (
            "cache_bytes",
            "Memory in use for downloads",
            Some(report.cache_bytes),
        ),
    ] {
        if let Some(value) = value {
            registry.register(name, help, ConstGauge::new(value as i64));
        }
    }
    let problems = Series::<Gauge>::default();
    for kind in ProblemKind::ALL {
        let count = report.problems.iter().filter(|one| one.kind == kind).count();
        problems
            .get_or_create(&vec![("kind", kind.name())])
            .set(count as i64);
    }
    registry.register("problems", "Problems that this broker reports", problems);
    let [counts, bytes]: [Series<Counter>; 2] = Default::default();
    let seconds = Series::<Counter<f64, AtomicU64>>::default();
    for some in requests {
        let labels = vec![("operation", some.operation.name()), ("result", some.result)];
        counts.get_or_create(&labels).inc_by(some.count);
        bytes.get_or_create(&labels).inc_by(some.bytes);
        seconds.get_or_create(&labels).inc_by(some.took.as_secs_f64());
    }
    registry.register("requests", "Requests to the store", counts);
    registry.register("request_bytes", "Bytes sent to the store, or received", bytes);
    registry.register("request_seconds", "Time that requests to the store took", seconds);
    let mut text = String::new();
    encode_registry(&mut text, &registry).expect("writing to a string cannot fail");
    text
}
