//! Starts the node under test and runs the script on it.

use std::time::Duration;

use openraft::Config;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteRequest};

use super::script::*;
use super::*;
use crate::network::Network;
use crate::peer::PeerPool;
use crate::raft::Raft;
use crate::raft_types::{Metrics, Snapshot};

/// Timeout of one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// Starts the node on a folder's stores.
async fn start(stores: Stores) -> CheckResult<Raft> {
    let config = Config {
        // A follower without timers: nothing happens that is not in the script.
        enable_tick: false,
        enable_elect: false,
        heartbeat_interval: 1,
        election_timeout_min: 2,
        election_timeout_max: 3,
        max_in_snapshot_log_to_keep: KEEP,
        ..Config::default()
    };
    let network = Network {
        peers: PeerPool::new(owner().broker, []),
        reach: Arc::default(),
        departures: std::collections::BTreeMap::new(),
    };
    let config = Arc::new(config.validate().map_err(|error| error.to_string())?);
    let raft = Raft::new(ME, config, network, stores.log, stores.state).await;
    raft.map_err(|error| format!("starting: {error}"))
}

/// Performs one step and waits for all its effects.
async fn perform(raft: &Raft, step: Step) -> CheckResult {
    let failed = |error: &dyn std::fmt::Display| format!("{step:?}: {error}");
    match step {
        Step::Vote((term, node), last) => {
            let last_log_id = last.map(|index| committed_entry(index).log_id);
            // Retry until the previous leader's lease has expired.
            loop {
                let request = VoteRequest::new(Vote::new(term, node), last_log_id);
                let answer = raft.vote(request).await.map_err(|error| failed(&error))?;
                if answer.vote_granted {
                    return Ok(());
                }
                tokio::task::yield_now().await;
            }
        }
        Step::Append(leader, prev, count, committed) => {
            let first = prev.map_or(0, |prev| prev + 1);
            let answer = raft
                .append_entries(AppendEntriesRequest {
                    vote: Vote::new_committed(leader.0, leader.1),
                    prev_log_id: prev.map(|index| committed_entry(index).log_id),
                    entries: (first..first + count)
                        .map(|index| entry_of(leader, index))
                        .collect(),
                    leader_commit: Some(committed_entry(committed).log_id),
                })
                .await
                .map_err(|error| failed(&error))?;
            ensure!(answer.is_ok(), "{step:?}: {answer:?}");
            settled(raft, |metrics| {
                metrics.last_applied.is_some_and(|id| id.index >= committed)
            })
            .await
        }
        Step::Build(last) => {
            // Send the commit index again, as a leader does after the node has restarted.
            Box::pin(perform(raft, Step::Append(SECOND, Some(last), 0, last))).await?;
            raft.trigger().snapshot().await.map_err(|error| failed(&error))?;
            settled(raft, |metrics| {
                metrics.snapshot.is_some_and(|id| id.index >= last)
            })
            .await?;
            // Trigger the purge explicitly. Raft does not purge by itself if the snapshot already
            // existed at startup.
            let purge = raft.trigger().purge_log(last - KEEP).await;
            purge.map_err(|error| failed(&error))?;
            settled(raft, |metrics| {
                metrics.purged.is_some_and(|id| id.index >= last - KEEP)
            })
            .await
        }
        Step::Install(last) => {
            let state = state_at(Some(last));
            let snapshot = Snapshot {
                meta: state.meta(),
                snapshot: state.to_bytes().into(),
            };
            raft.install_full_snapshot(Vote::new_committed(SECOND.0, SECOND.1), snapshot)
                .await
                .map_err(|error| failed(&error))?;
            settled(raft, |metrics| metrics.purged.is_some_and(|id| id.index >= last)).await
        }
    }
}

async fn settled(raft: &Raft, is: impl Fn(&Metrics) -> bool + Sync) -> CheckResult {
    let mut metrics = raft.metrics();
    let waited = metrics.wait_until(|metrics| metrics.running_state.is_err() || is(metrics));
    let metrics = waited.await.map_err(|error| error.to_string())?;
    metrics
        .running_state
        .map_err(|error| format!("raft stopped: {error}"))
}

/// Runs the script from step `first`. After each step, calls `answered` with the number of
/// completed steps.
pub(super) async fn play(folder: &Path, first: usize, mut answered: impl FnMut(usize)) -> CheckResult {
    let stores = open(folder).await.map_err(|error| format!("opening: {error}"))?;
    let closed = stores.closed.clone();
    let raft = start(stores).await?;
    for (index, step) in SCRIPT.iter().enumerate().skip(first) {
        let done = tokio::time::timeout(STEP_TIMEOUT, perform(&raft, *step));
        done.await
            .map_err(|_| format!("{step:?} does not come to an end"))??;
        answered(index + 1);
    }
    raft.shutdown().await.map_err(|error| error.to_string())?;
    // Raft's workers let go of the database only after its shutdown.
    drop(raft);
    let closing = tokio::time::timeout(STEP_TIMEOUT, closed.cancelled());
    closing.await.map_err(|_| "the database stays open".to_owned())
}
