//! Metrics of open and refused connections, per listener.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Labels = Vec<(&'static str, String)>;

/// The connection metrics of all listeners.
#[derive(Debug, Default)]
pub(super) struct Connections {
    open: Family<Labels, Gauge>,
    refused: Family<Labels, Counter>,
}

impl Connections {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("connections", "Open connections", self.open.clone());
        registry.register(
            "connections_refused",
            "Connections that the broker rejected or closed, by reason",
            self.refused.clone(),
        );
    }

    pub(super) fn of(&self, listener: &str) -> ConnectionCounts {
        ConnectionCounts {
            listener: listener.to_owned(),
            open: self.open.get_or_create_owned(&labels(listener, None)),
            refused: self.refused.clone(),
        }
    }
}

fn labels(listener: &str, reason: Option<&str>) -> Labels {
    let listener = ("listener", listener.to_owned());
    let reason = reason.map(|reason| ("reason", reason.to_owned()));
    std::iter::once(listener).chain(reason).collect()
}

/// The connection metrics of one listener.
#[derive(Debug, Clone)]
pub struct ConnectionCounts {
    listener: String,
    open: Gauge,
    refused: Family<Labels, Counter>,
}

impl ConnectionCounts {
    pub fn listener(&self) -> &str {
        &self.listener
    }

    /// Returns the number of open connections.
    pub(crate) fn open_count(&self) -> u64 {
        self.open.get().unsigned_abs()
    }

    /// Counts a refused connection under the label `reason`.
    pub fn refused(&self, reason: &str) {
        self.refused
            .get_or_create(&labels(&self.listener, Some(reason)))
            .inc();
    }

    /// Counts a connection as open until the returned guard is dropped.
    pub fn open(&self) -> Open {
        self.open.inc();
        Open(self.open.clone())
    }
}

/// Guard that counts one open connection.
#[derive(Debug)]
pub struct Open(Gauge);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;

    use super::*;

    #[test]
    fn connections_are_labelled_by_listener_and_refusal_reason() {
        let connections = Connections::default();
        let mut registry = Registry::with_prefix("tidelog");
        connections.register(&mut registry);
        let (peer, http) = (connections.of("peer"), connections.of("http"));
        let (first, _second) = (peer.open(), peer.open());
        drop(first);
        http.refused("address");
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        for line in [
            "tidelog_connections{listener=\"peer\"} 1\n",
            "tidelog_connections{listener=\"http\"} 0\n",
            "tidelog_connections_refused_total{listener=\"http\",reason=\"address\"} 1\n",
        ] {
            assert!(text.contains(line), "{line}: {text}");
        }
    }
}
