//! The settings with which brokers and commands reach a bucket.

use std::path::Path;
use std::process::Output;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::cluster::{Broker, Cluster, READY};
use crate::program::{Program, stderr};

#[derive(Debug, Clone)]
pub struct Store {
    pub url: String,
    /// The flags for credentials, options and the key file.
    pub flags: Vec<String>,
    /// Time between restore points. It is short by default.
    pub interval: Duration,
}

impl Store {
    pub(super) fn new(url: String, flags: Vec<String>) -> Self {
        Self {
            url,
            flags,
            interval: Duration::from_secs(1),
        }
    }

    pub fn directory(folder: &Path) -> Self {
        Self::new(folder.display().to_string(), Vec::new())
    }

    #[must_use]
    pub fn every(self, interval: Duration) -> Self {
        Self { interval, ..self }
    }

    /// Encrypts restore points with a new key, which is kept in `folder`.
    pub fn encrypted(mut self, folder: &Path) -> Result<Self> {
        let file = folder.join("bucket.key");
        std::fs::write(&file, hex::encode(rand::random::<[u8; 32]>()))?;
        self.flags.push(format!("--bucket-key-file={}", file.display()));
        Ok(self)
    }

    /// Gives a broker this bucket for its next starts.
    pub fn attach(&self, broker: &mut Broker) {
        broker.add_flags([format!("--bucket={}", self.url)]);
        broker.add_flags(self.flags.clone());
        // Otherwise evictions would depend on how full this machine's disk is.
        broker.set_env("TIDELOG__BUCKET__KEEP_FREE", "0MiB");
        broker.set_env(
            "TIDELOG__BUCKET__INTERVAL_MS",
            self.interval.as_millis().to_string(),
        );
    }

    /// Lays out a cluster with this bucket.
    pub fn prepare(&self, brokers: u32, extra: &[&str]) -> Result<Cluster> {
        let mut cluster = Cluster::prepare(brokers, false, extra)?;
        (1..=brokers).for_each(|id| self.attach(cluster.broker(id)));
        Ok(cluster)
    }

    /// Starts a cluster with this bucket, and waits until it serves.
    pub async fn start(&self, brokers: u32, extra: &[&str]) -> Result<Cluster> {
        let mut cluster = self.prepare(brokers, extra)?;
        cluster.start_all()?;
        cluster.wait_ready(READY).await?;
        Ok(cluster)
    }

    /// Runs `tidelog bucket verify`.
    pub fn verify(&self, cluster: &Cluster, extra: &[&str]) -> Result<Output> {
        let mut command = Program::of(cluster).command(&["bucket", "verify", "--from", &self.url])?;
        command.args(&self.flags).args(extra);
        Ok(tokio::task::block_in_place(|| command.output())?)
    }

    /// Runs `tidelog recover --from` for all directories of a stopped cluster.
    pub fn try_recover(&self, cluster: &Cluster, extra: &[&str]) -> Result<Output> {
        let mut command = Program::of(cluster).command(&["recover", "--from", &self.url, "-o", "json"])?;
        command.arg(cluster.folder()).args(&self.flags).args(extra);
        // The points of 1.0.0 do not name their interval.
        command.env(
            "TIDELOG__BUCKET__INTERVAL_MS",
            self.interval.as_millis().to_string(),
        );
        Ok(tokio::task::block_in_place(|| command.output())?)
    }

    /// Like [`Self::try_recover`], which must succeed. Returns its report.
    pub fn recover(&self, cluster: &Cluster, extra: &[&str]) -> Result<Value> {
        let output = self.try_recover(cluster, extra)?;
        ensure!(output.status.success(), "tidelog recover: {}", stderr(&output));
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}
