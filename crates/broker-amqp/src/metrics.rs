//! The counts of all AMQP listeners.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tidelog_amqp::ReplyCode;
use tidelog_broker::service::Metrics;

pub(crate) struct AmqpMetrics {
    pub(crate) channels: Gauge,
    pub(crate) consumers: Gauge,
    pub(crate) memory_queues: Gauge,
    pub(crate) published: Counter,
    pub(crate) unroutable: Counter,
    pub(crate) refused: Counter,
    pub(crate) delivered: Counter,
    pub(crate) failed_renewals: Counter,
    pub(crate) dropped: Family<[(&'static str, &'static str); 1], Counter>,
    errors: Family<[(&'static str, &'static str); 1], Counter>,
}

impl AmqpMetrics {
    pub(crate) fn register(metrics: &Metrics) -> Self {
        let gauge = |name: &str, help: &str| {
            let gauge: Gauge = Gauge::default();
            metrics.register(name, help, gauge.clone());
            gauge
        };
        let counter = |name: &str, help: &str| {
            let counter: Counter = Counter::default();
            metrics.register(name, help, counter.clone());
            counter
        };
        let all = Self {
            channels: gauge("amqp_channels", "Open AMQP channels"),
            consumers: gauge(
                "amqp_consumers",
                "AMQP consumers that are connected to this broker",
            ),
            memory_queues: gauge(
                "amqp_memory_queues",
                "Exclusive queues and those for direct replies",
            ),
            published: counter("amqp_published_messages", "Messages that AMQP clients published"),
            unroutable: counter(
                "amqp_unroutable_messages",
                "Published messages that reached no queue",
            ),
            refused: counter(
                "amqp_refused_messages",
                "Published messages that a queue refused or could not store",
            ),
            delivered: counter(
                "amqp_delivered_messages",
                "Messages that were sent to AMQP clients",
            ),
            failed_renewals: counter(
                "amqp_failed_renewals",
                "Failed renewals of the lock of an unacknowledged message",
            ),
            dropped: Family::default(),
            errors: Family::default(),
        };
        let help = "AMQP channels and connections that this broker closed, by reply code";
        metrics.register("amqp_errors", help, all.errors.clone());
        let help = "Messages that left an exclusive queue, and that no consumer or other queue took";
        metrics.register("amqp_dropped_messages", help, all.dropped.clone());
        all
    }

    pub(crate) fn count_error(&self, code: ReplyCode) {
        self.errors.get_or_create(&[("code", code.name())]).inc();
    }
}

/// Counts in a gauge until it is dropped.
pub(crate) struct Presence(Gauge);

impl Presence {
    pub(crate) fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        self.0.dec();
    }
}
