//! The brokers that are judged.

use anyhow::Result;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka;

/// The version of Kafka's broker for which tests choose what they expect.
pub(crate) const KAFKA_VERSION: &str = "3.7.0";

/// Topics that nobody made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnknownTopics {
    /// Who asks for one is told that there is none.
    Refused,
    /// Who asks for one gets it, with this number of partitions.
    Made(u32),
}

/// Starts three brokers.
pub(crate) async fn serve(unknown_topics: UnknownTopics) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(3, false, &kafka::LISTEN)?;
    for id in 1..=3 {
        let broker = cluster.broker(id);
        if let UnknownTopics::Made(partitions) = unknown_topics {
            broker.set_env("TIDELOG__KAFKA__AUTO_CREATE_TOPICS", "true");
            broker.set_env("TIDELOG__DEFAULTS__PARTITIONS", partitions.to_string());
        }
        // Members of the newer protocol hear of changes with heartbeats; a test waits for 3 s.
        broker.set_env("TIDELOG__GROUPS__HEARTBEAT_MS", "1000");
    }
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    Ok(cluster)
}

/// Starts brokers with the settings of the Kafka that they are compared with.
pub(crate) async fn serve_for_java(brokers: u32) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(brokers, false, &kafka::LISTEN)?;
    for id in 1..=brokers {
        let broker = cluster.broker(id);
        broker.set_env("TIDELOG__GROUPS__INITIAL_REBALANCE_DELAY_MS", "0");
        broker.set_env("TIDELOG__GROUPS__HEARTBEAT_MS", "500");
    }
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    Ok(cluster)
}
