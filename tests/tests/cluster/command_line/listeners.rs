//! The health of a cluster whose brokers have different listeners.

use std::net::TcpStream;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidelog_tests::cluster::{Cluster, READY, http_get};
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::wait;

/// Waits until `cluster health` exits with `code`, and prints `words`.
async fn health(address: &str, code: i32, words: &str) -> Result<()> {
    wait::until("the verdict", READY, async || {
        let output = Program::at(address).run(&["cluster", "health"])?;
        ensure!(
            output.status.code() == Some(code) && stderr(&output).contains(words),
            "{output:?}"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_listener_is_unhealthy_while_clients_use_it() -> Result<()> {
    const LACKS_KAFKA: &str = "broker 2 lacks the listener \"kafka\"";
    let mut cluster = Cluster::prepare(2, false, &[])?;
    cluster.broker(1).serve_kafka()?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let addresses: Value = serde_json::from_slice(&std::fs::read(
        cluster.broker(1).data_dir().join("addresses.json"),
    )?)?;
    let (usual, http) = (cluster.bootstrap().remove(0), cluster.broker(1).http_address());
    health(&usual, 0, LACKS_KAFKA).await?;

    let client = TcpStream::connect(addresses["kafka"]["kafka"].as_str().context("no such listener")?)?;
    health(&usual, 5, LACKS_KAFKA).await?;
    let (_, overview) = http_get(&http, "/api/v1/overview")?;
    assert!(
        overview.contains("A broker is missing a listener, so some clients cannot reach it."),
        "{overview}"
    );
    drop(client);
    health(&usual, 0, LACKS_KAFKA).await
}
