//! Rolls the metadata leader's metadata folder back to an earlier state while all brokers are down.
//! The other voters still have the newer entries, so nothing may be lost.
//!
//! Its partition logs are not touched, because the guarantees for records assume that a replica
//! keeps what it synced.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tempfile::TempDir;
use tidelog_client::{Client, NewTopic};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;

use super::BROKERS;

/// A snapshot of the metadata leader's metadata folder.
pub(super) struct Rollback {
    folder: PathBuf,
    snapshot: TempDir,
    /// A topic that was created after the snapshot.
    witness: String,
}

impl Rollback {
    /// Takes the snapshot, then commits a change that the snapshot lacks.
    pub(super) async fn prepare(cluster: &mut Cluster, client: &Client) -> Result<Self> {
        let admin = client.admin();
        let leader = wait::until("a metadata leader", READY, async || {
            let leader = admin.tools().describe_cluster().await?.leader();
            leader.context("nobody leads")
        })
        .await?;
        let broker = cluster.broker(leader);
        let rollback = Self {
            folder: broker.data_dir().join("metadata"),
            snapshot: tempfile::tempdir()?,
            witness: format!("witness-{}", rand::random::<u32>()),
        };
        let pid = broker.pid().context("the metadata leader runs")?;
        broker.signal(Signal::STOP)?;
        wait::until("every thread to stop", READY, async || check_stopped(pid)).await?;
        copy(&rollback.folder, &rollback.snapshot.path().join("metadata"))?;
        broker.signal(Signal::CONT)?;
        // A broker may still be fenced after the previous fault.
        wait::until("a new topic", READY, async || {
            if admin.describe_topic(&rollback.witness).await.is_err() {
                let topic = NewTopic::new(&rollback.witness).partitions(1);
                admin.create_topic(topic.replication_factor(BROKERS)).await?;
            }
            Ok(())
        })
        .await?;
        Ok(rollback)
    }

    /// Replaces the folder with the snapshot. The broker must be down.
    pub(super) fn restore(&self) -> Result<()> {
        std::fs::remove_dir_all(&self.folder)?;
        copy(&self.snapshot.path().join("metadata"), &self.folder)
    }

    /// Checks that all brokers replicate the witness topic once they run again.
    pub(super) async fn check(self, client: &Client) -> Result<()> {
        // A mark may outlast the restart, but the brokers have forgotten the relapses.
        in_sync(client, &self.witness, BROKERS, 3 * READY)
            .await
            .context("a topic that the metadata leader's disk forgot")?;
        client.admin().delete_topic_at_once(self.witness.as_str()).await?;
        Ok(())
    }
}

/// Fails unless all threads of the process have stopped. SIGSTOP takes effect thread by thread, and
/// files that still change cannot be copied consistently.
fn check_stopped(pid: u32) -> Result<()> {
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let status = std::fs::read_to_string(thread?.path().join("status"))?;
        ensure!(status.contains("State:\tT"), "a thread of process {pid} runs");
    }
    Ok(())
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let status = Command::new("cp").arg("-a").args([from, to]).status()?;
    ensure!(status.success(), "copying {}: {status}", from.display());
    Ok(())
}
