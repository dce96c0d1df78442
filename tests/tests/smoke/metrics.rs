//! Metrics while brokers fail.

use anyhow::{Result, ensure};
use tidelog_tests::cluster::{Cluster, READY, http_get};
use tidelog_tests::wait;

#[tokio::test]
async fn broker_without_its_peers_vouches_for_no_broker_and_no_leader() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let address = cluster.brokers()[0].http_address();
    let shows = async |line: &str| {
        wait::until(line, READY, async || {
            let (_, text) = http_get(&address, "/metrics")?;
            ensure!(text.lines().any(|one| one == line));
            Ok(())
        })
        .await
    };
    shows("tidelog_alive_brokers 3").await?;
    for id in [2, 3] {
        cluster.broker(id).kill()?;
    }
    shows("tidelog_alive_brokers 0").await?;
    shows("tidelog_metadata_leader_id 0").await?;
    shows("tidelog_registered_brokers 3").await
}
