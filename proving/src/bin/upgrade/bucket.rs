//! The bucket of an upgrade: the load is evicted to it throughout, and restored from it at the end.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_tests::bucket::{Garage, Store};
use tidelog_tests::cluster::{Broker, Cluster};
use tidelog_tests::program::stderr;
use tidelog_tests::scenario::Run;
use tidelog_tests::steps::backup::{self, start_recovered};
use tidelog_tests::steps::bucket::{EVICTING, wait_evicted, wait_point};
use tidelog_tests::{python, replicas, wait};
use tidelog_toolkit::admin::{AdminExt as _, topic_settings};

use crate::{BROKERS, TIMEOUT, require_empty_queue};

/// Time between restore points. Below feature level 6, each point deletes the one before it, so a
/// point must be read within this time.
const INTERVAL: Duration = Duration::from_secs(15);

pub(crate) struct Bucket {
    pub(crate) store: Store,
    _garage: Garage,
}

impl Bucket {
    pub(crate) async fn start() -> Result<Self> {
        let garage = Garage::start(&python::scratch()?).await?;
        let store = garage.store_at(garage.address()).every(INTERVAL);
        Ok(Self {
            store: store.encrypted(garage.credentials().parent().context("Garage's folder")?)?,
            _garage: garage,
        })
    }

    /// Waits for a new restore point, and reads all its objects. With `old`, that program must be
    /// able to restore the point.
    pub(crate) fn verify(&self, cluster: &Cluster, old: Option<&Path>) -> Result<()> {
        wait_point(cluster)?;
        let output = self.store.verify(cluster, &[])?;
        ensure!(output.status.success(), "bucket verify: {}", stderr(&output));
        let Some(old) = old else { return Ok(()) };
        let (mut drill, folder) = (Command::new(old), tempfile::tempdir()?);
        drill.args(["recover", "--trial", "--from", &self.store.url]);
        drill.arg(folder.path()).args(&self.store.flags);
        let output = tokio::task::block_in_place(|| drill.output())?;
        ensure!(
            output.status.success(),
            "the old program's drill: {}",
            stderr(&output)
        );
        Ok(())
    }

    /// Checks the load and the replicas. Then deletes all disks, and requires the same records and
    /// an empty queue from the restored cluster.
    pub(crate) async fn lose_and_restore(&self, run: Run) -> Result<()> {
        let total = run.total;
        let mut cluster = run.finish().await?;
        wait_evicted(&cluster, Run::TOPIC).await?;
        let before = records(&cluster)?;
        ensure!(before.len() == total, "{} of {total} were read", before.len());
        self.verify(&cluster, None)?;

        // A batch of the last second may not reach the broker that stops first.
        let until_ms = jiff::Timestamp::now().as_millisecond() - 1000;
        for id in 1..=BROKERS {
            cluster.broker(id).stop().await?;
        }
        let dirs: Vec<_> = cluster.brokers().iter().map(Broker::data_dir).collect();
        let compared = replicas::compare_tails(&dirs, None, until_ms)?;
        ensure!(compared > 0, "there is nothing to compare");
        drop(cluster);

        let mut restored = self.store.prepare(BROKERS, &[])?;
        self.store.recover(&restored, &[])?;
        let client = start_recovered(&mut restored).await?;
        ensure!(records(&restored)? == before, "the restored records differ");
        wait::until("the restored queue", TIMEOUT, async || {
            require_empty_queue(&client).await
        })
        .await?;
        println!("all disks were deleted; the bucket gave back all {total} records, and the empty queue");
        Ok(())
    }
}

/// Makes the brokers evict the load early, and waits until each partition has begun to.
pub(crate) async fn evict_load(run: &Run) -> Result<()> {
    let change = topic_settings(EVICTING);
    run.client
        .admin()
        .tools()
        .alter_topic_configs(Run::TOPIC, change)
        .await?;
    wait::until("the first evictions", TIMEOUT, async || {
        let (topic, tiers) = run.client.admin().describe_topic_with_tiers(Run::TOPIC).await?;
        let evicting = tiers.values().filter(|one| one.local_start > 0);
        ensure!(evicting.count() == topic.partitions.len(), "{tiers:?}");
        Ok(())
    })
    .await
}

/// Returns the load's records as sorted lines of JSON.
fn records(cluster: &Cluster) -> Result<Vec<String>> {
    let line = format!("consume {} --from beginning --until-end -o json", Run::TOPIC);
    let mut lines: Vec<_> = backup::run(cluster, &line)?.lines().map(str::to_owned).collect();
    lines.sort();
    Ok(lines)
}
