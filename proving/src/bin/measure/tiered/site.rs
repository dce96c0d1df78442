//! A cluster whose uploads have begun.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tidelog_client::Client;
use tidelog_tests::bucket::Store;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_types::bucket::BucketReport;

use super::options::Options;
use crate::throughput::bench;

pub(super) const TIMEOUT: Duration = Duration::from_mins(5);
/// The brokers' own default.
pub(super) const USUAL_INTERVAL: Duration = Duration::from_mins(1);

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) client: Client,
    store: Store,
    folder: Option<TempDir>,
}

impl Site {
    pub(super) async fn with_directory(options: &Options, brokers: u32, interval: Duration) -> Result<Self> {
        let folder = tempfile::tempdir_in(&options.buckets_in)?;
        let store = Store::directory(folder.path()).every(interval);
        let mut site = Self::start(store.prepare(brokers, &[])?, store).await?;
        site.folder = Some(folder);
        Ok(site)
    }

    pub(super) async fn start(mut cluster: Cluster, store: Store) -> Result<Self> {
        (1..=cluster.brokers().len() as u32).try_for_each(|id| cluster.broker(id).serve_kafka())?;
        let client = serve(&mut cluster).await?;
        let site = Self {
            cluster,
            client,
            store,
            folder: None,
        };
        site.point_after(0).await?;
        Ok(site)
    }

    pub(super) async fn report(&self) -> Result<BucketReport> {
        let report = self
            .client
            .admin()
            .tools()
            .broker_report(&self.cluster.bootstrap()[0])
            .await?;
        report.bucket.context("the broker has no bucket")
    }

    /// Waits for a whole restore point that was cut after this time, and returns its time.
    pub(super) async fn point_after(&self, time_ms: i64) -> Result<i64> {
        wait::until("a restore point", TIMEOUT, async || {
            let report = self.report().await?;
            ensure!(report.problems.is_empty(), "{:?}", report.problems);
            report
                .point_ms
                .filter(|ms| *ms > time_ms)
                .context("the newest is older")
        })
        .await
    }

    /// Sums a metric over all brokers.
    pub(super) fn metric(&self, prefix: &str) -> Result<u64> {
        self.cluster
            .brokers()
            .iter()
            .map(|broker| broker.metric(prefix))
            .sum()
    }

    /// Restarts a single broker, which empties its cache.
    pub(super) async fn restart(&mut self) -> Result<()> {
        self.cluster.broker(1).stop().await?;
        self.client = serve(&mut self.cluster).await?;
        Ok(())
    }

    /// Restores and starts a destroyed cluster, out of its former clients' reach.
    pub(super) async fn restore(&mut self) -> Result<()> {
        // Without the wait for two silent intervals, which does not depend on the data.
        self.store.recover(&self.cluster, &["--force"])?;
        (1..=self.cluster.brokers().len() as u32).try_for_each(|id| self.cluster.broker(id).move_client())?;
        self.client = serve(&mut self.cluster).await?;
        self.client.admin().tools().resume_retention().await?;
        Ok(())
    }
}

async fn serve(cluster: &mut Cluster) -> Result<Client> {
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    Ok(Client::builder(cluster.bootstrap()).connect().await?)
}

/// Runs `tidelog bench`, and returns the figure at a JSON pointer.
pub(super) fn bench_figure(cluster: &Cluster, line: &str, pointer: &str) -> Result<f64> {
    let figures = bench(cluster, &line.split(' ').collect::<Vec<_>>())?;
    figures
        .pointer(pointer)
        .and_then(serde_json::Value::as_f64)
        .context("a figure is missing")
}

pub(super) fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
