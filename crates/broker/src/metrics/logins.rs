//! Metrics of certificates and logins.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The metrics of certificates and logins.
#[derive(Debug, Default)]
pub struct LoginMetrics {
    /// 1 unless the broker is secure.
    pub open: Gauge,
    /// The end of the broker's certificate in seconds since the Unix epoch, or 0 without one.
    pub certificate_expiry: Gauge,
    pub reload_failures: Counter,
    authentications: Family<[(&'static str, &'static str); 2], Counter>,
}

impl LoginMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register(
            "security_open",
            "1 if authentication is off on this broker",
            metrics.open.clone(),
        );
        registry.register(
            "tls_certificate_expiry_timestamp_seconds",
            "Expiry time of this broker's certificate; 0 if it has none",
            metrics.certificate_expiry.clone(),
        );
        registry.register(
            "tls_reload_failures",
            "Failed attempts to load the certificate files",
            metrics.reload_failures.clone(),
        );
        registry.register(
            "authentications",
            "Logins, by method and result",
            metrics.authentications.clone(),
        );
        metrics
    }

    /// Counts a login attempt.
    pub fn count(&self, method: &'static str, succeeded: bool) {
        let result = if succeeded { "success" } else { "failure" };
        self.authentications
            .get_or_create(&[("method", method), ("result", result)])
            .inc();
    }
}
