//! Cuts the log when it has grown large, and when it holds the text of a removed schema. openraft
//! counts only entries, and one entry may have two megabytes.

use std::sync::Weak;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use tidelog_cluster::MetadataIndex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::raft::Raft;
use crate::store::db::Db;

/// Time that a snapshot gets before it is requested again.
const PAUSE: Duration = Duration::from_secs(3);
/// A follower that has answered within this time counts as running.
const SILENCE: Duration = Duration::from_secs(5);
/// The longest wait for running followers that are behind.
const MAX_WAIT: Duration = Duration::from_mins(30);

/// Cuts the log up to each index that `wanted` names. Runs until stopped.
pub(crate) async fn run(
    raft: Raft,
    db: Weak<Db>,
    mut wanted: watch::Receiver<MetadataIndex>,
    stop: CancellationToken,
) {
    let cutting = async {
        let mut done = MetadataIndex(0);
        loop {
            done = *wanted.wait_for(|wanted| *wanted > done).await.ok()?;
            cut(&raft, done.0).await?;
            let db = Weak::clone(&db);
            let compacted = tokio::task::spawn_blocking(move || db.upgrade().map(|db| db.compact()));
            compacted.await.ok()??;
        }
    };
    let _: Option<Option<()>> = stop.run_until_cancelled(cutting).await;
}

/// Returns `None` if Raft has stopped.
async fn cut(raft: &Raft, index: u64) -> Option<()> {
    let mut metrics = raft.data_metrics();
    // A follower on a slow link would otherwise need a new snapshot after each that it gets.
    let is_needed = || {
        let now = metrics.borrow_watched();
        now.replication.iter().flatten().any(|(node, stored)| {
            let heard = now.heartbeat.as_ref().and_then(|all| *all.get(node)?);
            stored.is_none_or(|id| id.index < index) && heard.is_some_and(|at| at.elapsed() < SILENCE)
        })
    };
    let began = Instant::now();
    while is_needed() && began.elapsed() < MAX_WAIT {
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    // Raft ignores the wish for a snapshot while it builds one.
    while metrics
        .borrow_watched()
        .snapshot
        .is_none_or(|id| id.index < index)
    {
        raft.trigger().snapshot().await.ok()?;
        tokio::time::sleep(PAUSE).await;
    }
    raft.trigger().purge_log(index).await.ok()?;
    let purged = metrics.wait_until(|now| now.purged.is_some_and(|id| id.index >= index));
    purged.await.ok().map(drop)
}
