//! Clusters with a directory as their bucket (R31 to R39).

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tidelog_client::admin::TopicId;
use tidelog_client::{Client, NewQueue, OffsetAt, Record};
use tidelog_tests::bucket::Store;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::refused;
use tidelog_tests::steps::backup::{TIMEOUT, attempt, connect, record, run, send};
use tidelog_tests::steps::bucket::{
    create_evicting, local_bytes, objects, point_time, read_back, wait_evicted, wait_finding, wait_point,
};
use tidelog_tests::steps::transactions;
use tidelog_tests::wait;

mod copies;
mod deletion;
mod history;
mod mishaps;
mod reading;
mod restoring;

const UNHEALTHY: Option<i32> = Some(5);
const ORDERS: &str = "orders";

struct Site {
    cluster: Cluster,
    client: Client,
    store: Store,
    orders: TopicId,
    bucket: TempDir,
}

impl Site {
    /// Starts a cluster whose orders 0 to 29 are only in the bucket.
    async fn start(brokers: u32) -> Result<Self> {
        Self::start_with(brokers, |_| ()).await
    }

    async fn start_with(brokers: u32, configure: fn(&mut Cluster)) -> Result<Self> {
        let bucket = tempfile::tempdir()?;
        let store = Store::directory(bucket.path());
        let mut cluster = store.prepare(brokers, &[])?;
        configure(&mut cluster);
        let client = start(&mut cluster).await?;
        let orders = create_evicting(&client, ORDERS).await?;
        send(&client, ORDERS, 0..30).await?;
        wait_evicted(&cluster, ORDERS).await?;
        Ok(Self {
            cluster,
            client,
            store,
            orders,
            bucket,
        })
    }

    /// Returns the segments of the orders, in all clusters' folders.
    fn segments(&self) -> Vec<PathBuf> {
        let mut all = objects(self.bucket.path());
        all.retain(|path| path.to_string_lossy().contains(&self.orders.to_string()));
        all
    }
}

fn without_history(cluster: &mut Cluster) {
    cluster.broker(1).set_env("TIDELOG__BUCKET__HISTORY", "off");
}

async fn start(cluster: &mut Cluster) -> Result<Client> {
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    connect(cluster).await
}
