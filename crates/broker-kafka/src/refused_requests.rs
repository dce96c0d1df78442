//! Counts the invalid or unsupported Kafka requests that cause the broker to close a connection, by
//! API and version.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tidelog_broker::service::Metrics;
use tidelog_kafka::ProtocolError;
use tidelog_kafka::messages::ApiKey;

/// Highest API version that gets its own metric label. All higher versions share one label, because
/// a client can send any version number and would otherwise create unlimited series.
const MAX_VERSION: i16 = 40;

type Labels = [(&'static str, String); 3];

/// The counts of all Kafka listeners. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct RefusedRequests {
    refused: Family<Labels, Counter>,
}

impl RefusedRequests {
    /// Creates the metric, and adds it to the broker's.
    pub(crate) fn register(metrics: &Metrics) -> Self {
        let refused = Family::default();
        metrics.register(
            "kafka_requests_refused",
            "Kafka requests that caused their connection to be closed, by API, version and reason",
            refused.clone(),
        );
        Self { refused }
    }

    /// Counts a refused request. Returns true if it is the first with this API, version and reason.
    pub(crate) fn count(&self, refused: &ProtocolError) -> bool {
        self.refused.get_or_create(&labels(refused)).inc() == 0
    }
}

fn labels(refused: &ProtocolError) -> Labels {
    let (api_version, reason) = match refused {
        ProtocolError::Length { .. } => (None, "length"),
        ProtocolError::Unsupported { key, version, .. } => (Some((*key, *version)), "unsupported"),
        ProtocolError::Malformed { key, version, .. } => (Some((*key, *version)), "malformed"),
        ProtocolError::Unencodable { key, version, .. } => (Some((*key, *version)), "unsayable"),
    };
    let known = api_version.and_then(|(key, version)| Some((ApiKey::try_from(key).ok()?, version)));
    let api = known.map_or_else(|| "unknown".to_owned(), |(key, _)| format!("{key:?}"));
    let version = known.filter(|(_, version)| (0..=MAX_VERSION).contains(version));
    let version = version.map_or_else(|| "unknown".to_owned(), |(_, version)| version.to_string());
    [("api", api), ("version", version), ("reason", reason.to_owned())]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unsupported(key: i16, version: i16) -> ProtocolError {
        ProtocolError::Unsupported {
            key,
            version,
            correlation_id: 1,
        }
    }

    #[test]
    fn kafka_w42_unsupported_requests_counted_by_api_version() {
        let metrics = Metrics::new();
        let requests = RefusedRequests::register(&metrics);
        assert!(requests.count(&unsupported(0, 2)));
        assert!(!requests.count(&unsupported(0, 2)), "it is no news any more");
        // 32,768 different requests create fewer than 100 series.
        let first = (0..=i16::MAX).filter(|key| requests.count(&unsupported(*key, *key)));
        assert!(first.count() < 100);
        let text = metrics.registered();
        let line = "{api=\"Produce\",version=\"2\",reason=\"unsupported\"} 2\n";
        assert!(text.contains(line), "{text}");
    }
}
