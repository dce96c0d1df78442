//! Brokers that are not ready yet, or never will be.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tidelog_tests::cluster::{Cluster, READY, http_get};
use tidelog_tests::disks::SlowDisks;
use tidelog_tests::program::{Program, refused};
use tidelog_tests::wait;

const TIMEOUT: Duration = Duration::from_mins(1);

#[tokio::test]
async fn topic_list_waits_for_cluster_to_form() -> Result<()> {
    let mut cluster = Cluster::prepare(3, false, &[])?;
    cluster.broker(1).start()?;
    let program = Program::at(&cluster.broker(1).client_address());
    let mut list = program.command(&["topic", "list", "--timeout", "60"])?;
    let mut list = list.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let mut errors = BufReader::new(list.stderr.take().context("no stderr")?).lines();
    let waits = errors.any(|line| line.is_ok_and(|line| line.contains("waiting for the cluster to form")));
    cluster.broker(2).start()?;
    cluster.broker(3).start()?;
    let rest: Vec<_> = errors.collect();
    ensure!(list.wait()?.success() && waits, "{rest:?}");
    Ok(())
}

#[tokio::test]
async fn broker_without_a_cluster_denies_no_topic() -> Result<()> {
    let mut cluster = Cluster::prepare(3, false, &[])?;
    cluster.broker(1).start()?;
    let program = Program::at(&cluster.broker(1).client_address());
    wait::until("the broker's response", TIMEOUT, async || {
        let output = program.run(&["topic", "describe", "orders", "--timeout", "2"])?;
        refused(&output, 5, &["may exist", "has not formed"])
    })
    .await?;
    let output = program.run(&["cluster", "balance", "--timeout", "2"])?;
    refused(&output, 5, &["has not formed"])
}

#[tokio::test]
async fn broker_with_unusable_directory_stays_up_if_configured() -> Result<()> {
    let mut cluster = Cluster::start(2).await?;
    cluster.kill_all()?;
    let other = cluster.broker(2).data_dir().to_owned();
    let broker = cluster.broker(1);
    std::fs::remove_dir_all(broker.data_dir())?;
    std::fs::rename(other, broker.data_dir())?;
    broker.set_env("TIDELOG_STAY_WHEN_UNUSABLE", "true");
    broker.start()?;
    wait::until("the reason", TIMEOUT, async || {
        let log = broker.log_tail();
        ensure!(log.contains("will not serve requests until"), "{log}");
        Ok(())
    })
    .await?;
    ensure!(broker.is_running()?);
    let http = broker.http_address();
    assert_eq!(http_get(&http, "/livez")?.0, 200);
    let (status, body) = http_get(&http, "/readyz")?;
    ensure!(status == 503 && body.contains("broker 2"), "{status} {body}");
    assert_eq!(http_get(&http, "/metrics")?.0, 503);
    broker.signal(Signal::TERM)?;
    assert_eq!(broker.wait_ended(TIMEOUT).await?, Some(7));
    Ok(())
}

#[tokio::test]
async fn start_that_meets_a_quota_gives_up_its_ballast() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &[])?;
    let _library = SlowDisks::under(&mut cluster)?;
    let broker = cluster.broker(1);
    let ballast = broker.data_dir().join("ballast");
    broker.set_env("OVER_QUOTA_WHILE", &ballast);
    broker.start()?;
    broker.wait_ready(READY).await?;
    broker.kill()?;
    for database in ["db", "metadata"] {
        // A broker creates the file only after it has run for a while.
        std::fs::write(&ballast, [0])?;
        broker.set_env("OVER_QUOTA_IN", broker.data_dir().join(database).canonicalize()?);
        broker.start()?;
        broker.wait_ready(READY).await?;
        assert!(!ballast.exists(), "{database}");
        broker.kill()?;
    }
    Ok(())
}
