//! Steps of the tests in which a cluster grows and shrinks.

use std::time::Duration;

use anyhow::Result;

use crate::cluster::{Cluster, Layout, READY};
use crate::program::Program;

pub const TIMEOUT: Duration = Duration::from_mins(2);

/// Lays out brokers of which the first `voters` form the cluster. Brokers 1 and 4 share a rack, as
/// do 2 and 5, and 3 and 6.
pub fn in_racks(brokers: u32, voters: u32) -> Result<(Cluster, Program)> {
    let mut cluster = Cluster::lay_out(&Layout {
        voters,
        ..Layout::of(brokers)
    })?;
    for id in 1..=brokers {
        cluster
            .broker(id)
            .set_env("TIDELOG__BROKER__RACK", format!("rack-{}", id % 3));
    }
    let tidelog = Program::of(&cluster);
    Ok((cluster, tidelog))
}

pub async fn start(cluster: &mut Cluster, brokers: impl IntoIterator<Item = u32>) -> Result<()> {
    for id in brokers {
        cluster.broker(id).start()?;
    }
    cluster.wait_ready(READY).await
}

/// Runs a command that must succeed, and lets the test's tasks go on meanwhile.
pub fn run(tidelog: &Program, line: &str) -> Result<String> {
    let words: Vec<_> = line.split(' ').collect();
    tokio::task::block_in_place(|| tidelog.ok(&words))
}

/// Runs a command that begins moves, and waits for their end.
pub fn reshape(tidelog: &Program, line: &str) -> Result<()> {
    run(tidelog, line)?;
    run(tidelog, "cluster moves --wait").map(drop)
}
