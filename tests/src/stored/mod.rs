//! Whole clusters that released versions wrote, kept as archives in `data/releases/`.
//!
//! An archive holds three data directories, a [`Manifest`], and from feature level 5 on a bucket.
//! `write` makes one with the release's own program, `inventory` lists everything that a cluster
//! holds, and [`StoredCluster`] runs it again.

mod cluster;
mod groups;
mod inventory;
mod level_4;
mod level_5;
mod level_6;
mod write;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

pub use cluster::StoredCluster;
pub use groups::{CLASSIC_GROUP, CLICKS, COMMITTED, LEASED_GROUP, STOPPED_GROUPS};
pub use inventory::{Inventory, StoredTopic, topic};
pub use level_4::ClientSecrets;
pub use level_5::{SHOP, message, refund};
pub use level_6::{DEPOT, IMPORTED, delayed};
pub use write::{PASSWORD, READER, write};

use crate::bucket::Store;
use crate::cluster::{Cluster, Layout};
use crate::issuer::Issuer;
use crate::{amqp, checkout, schemas};

/// Number of brokers of a stored cluster.
pub const BROKERS: u32 = 3;
const MANIFEST: &str = "manifest.json";
const BUCKET: &str = "bucket";
const BUCKET_KEY: &str = "bucket.key";

/// The contents of a stored cluster, as the release that wrote it served them.
#[derive(Debug, Serialize, Deserialize)]
pub struct Manifest {
    pub feature_level: u32,
    /// The time at which the brokers stopped, in seconds since 1970.
    pub stopped_seconds: u64,
    pub inventory: Inventory,
    /// The topic that was deleted and can be restored, from feature level 2 on.
    pub deleted: Option<StoredTopic>,
    /// A token of the user [`READER`], from feature level 3 on.
    pub token: Option<String>,
    /// Set from feature level 4 on.
    pub secrets: Option<ClientSecrets>,
    /// The time of an older restore point, from feature level 6 on.
    pub point_ms: Option<i64>,
}

/// Returns the path of a revision's archive.
pub fn archive(revision: &str) -> PathBuf {
    checkout::path(format!("tests/data/releases/{revision}.tar.gz"))
}

/// Lays out a cluster on the data that a revision stored, without starting it.
pub fn unpack(revision: &str) -> Result<(Cluster, Manifest)> {
    unpack_with_spares(revision, 0)
}

/// Like [`unpack`], with further brokers that have empty directories and do not vote.
pub fn unpack_with_spares(revision: &str, spares: u32) -> Result<(Cluster, Manifest)> {
    let cluster = Cluster::lay_out(&Layout {
        voters: BROKERS,
        ..Layout::of(BROKERS + spares)
    })?;
    let mut unpacking = Command::new("tar");
    unpacking.args(["--no-same-owner", "-xzf"]).arg(archive(revision));
    run_in(cluster.folder(), unpacking)?;
    let manifest = std::fs::read(cluster.folder().join(MANIFEST))?;
    Ok((cluster, serde_json::from_slice(&manifest)?))
}

/// Returns the bucket in a stored cluster's folder.
pub fn bucket(cluster: &Cluster) -> Store {
    let mut store = Store::directory(&cluster.folder().join(BUCKET)).every(Duration::from_secs(5));
    let key = cluster.folder().join(BUCKET_KEY);
    store.flags.push(format!("--bucket-key-file={}", key.display()));
    store
}

/// Gives the brokers the bucket, the provider, and listeners for AMQP and the registry.
fn serve_level_5(cluster: &mut Cluster, issuer: &Issuer) {
    issuer.configure(cluster);
    for id in 1..=BROKERS {
        bucket(cluster).attach(cluster.broker(id));
        let listeners = amqp::LISTEN.into_iter().chain(schemas::LISTEN);
        cluster.broker(id).add_flags(listeners.map(str::to_owned));
    }
}

/// Archives the data directories of a stopped cluster. RocksDB's text logs and the ballast are left
/// out: they hold no data.
fn pack(cluster: &Cluster, manifest: &Manifest, to: &Path) -> Result<()> {
    std::fs::write(cluster.folder().join(MANIFEST), serde_json::to_vec(manifest)?)?;
    let mut packing = Command::new("tar");
    packing
        .args([
            "--sort=name",
            "--owner=0",
            "--group=0",
            "--numeric-owner",
            "--sparse",
        ])
        .args([
            "--exclude=LOG",
            "--exclude=LOG.old.*",
            "--exclude=ballast*",
            "-czf",
        ])
        .arg(to)
        .arg(MANIFEST)
        .args((1..=BROKERS).map(|id| format!("broker-{id}")));
    if manifest.feature_level >= 5 {
        packing.args([BUCKET, BUCKET_KEY]);
    }
    run_in(cluster.folder(), packing)
}

fn run_in(folder: &Path, mut tar: Command) -> Result<()> {
    let output = tar.current_dir(folder).output().context("running tar")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "tar: {errors}");
    Ok(())
}
