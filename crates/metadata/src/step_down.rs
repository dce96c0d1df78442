//! Stepping down as metadata leader.
//!
//! An isolated openraft leader leads forever, and can transfer its leadership to no node. But a
//! leader that votes in a later term stops leading, and voting is always safe. So the leader votes
//! for a nonexistent node in the next term. Every real candidate of that term has a greater node
//! id, which openraft ranks higher, so this vote blocks no election. The other voters start an
//! election once the leader's lease has expired.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tidelog_cluster::voting::ELECTIONS_ASIDE;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::raft::Raft;
use crate::raft_types::{Vote, log_id};

/// A node id that belongs to no broker, since broker ids begin at 1.
const NO_NODE: u64 = 0;
/// Delay before a leader checks that it has stepped down.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Tracks whether this node is stepping down, and whether it may campaign.
#[derive(Debug)]
pub(crate) struct Leadership {
    longest_election: Duration,
    /// The node does not campaign before this time.
    aside_until: Mutex<Option<Instant>>,
    /// True from the decision to step down until Raft has done so.
    is_resigning: watch::Sender<bool>,
}

impl Leadership {
    pub(crate) fn new(longest_election: Duration) -> Self {
        Self {
            longest_election,
            aside_until: Mutex::new(None),
            is_resigning: watch::Sender::new(false),
        }
    }

    /// Stops this node from campaigning for a while.
    pub(crate) fn stand_aside(&self) {
        *self.aside_until.lock() = Some(Instant::now() + ELECTIONS_ASIDE * self.longest_election);
    }

    /// Starts to step down as leader.
    pub(crate) fn resign(&self, why: &str) {
        if !self.is_resigning.send_replace(true) {
            tracing::warn!("this broker is resigning as metadata leader: {why}");
        }
    }

    /// True while this node must not campaign.
    pub(crate) fn stands_aside(&self) -> bool {
        self.aside_until
            .lock()
            .is_some_and(|until| Instant::now() < until)
    }

    /// True while this node is stepping down.
    pub(crate) fn is_resigning(&self) -> bool {
        *self.is_resigning.borrow()
    }

    /// Subscribes to changes of `is_resigning`.
    pub(crate) fn resignations(&self) -> watch::Receiver<bool> {
        self.is_resigning.subscribe()
    }
}

/// Makes Raft step down whenever that is requested. Runs until stopped.
pub(crate) async fn run(leadership: Arc<Leadership>, raft: Raft, stop: CancellationToken) {
    let mut resignations = leadership.resignations();
    let resigned = async {
        while resignations.wait_for(|resigns| *resigns).await.is_ok() {
            raft.runtime_config().heartbeat(false);
            step_down(&raft).await;
            raft.runtime_config().heartbeat(true);
            leadership.is_resigning.send_replace(false);
        }
    };
    stop.run_until_cancelled(resigned).await;
}

async fn step_down(raft: &Raft) {
    while raft.metrics().borrow_watched().state == ServerState::Leader {
        if !vote_for_no_node(raft, |last| last + 1).await {
            return;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Makes this node vote for a nonexistent node in a later term. Returns `false` if Raft has
/// stopped.
pub(crate) async fn vote_for_no_node(raft: &Raft, later: impl FnOnce(u64) -> u64) -> bool {
    let Ok(vote) = raft.with_raft_state(|state| *state.vote_ref()).await else {
        return false;
    };
    let next = later(vote.leader_id.term);
    // Claim the highest possible log id, because the vote is granted only if the candidate's log is
    // at least as up to date as this node's.
    let last = log_id(next, NO_NODE, u64::MAX);
    let mut request = VoteRequest::new(Vote::new(next, NO_NODE), Some(last));
    // Naming the present vote ends its lease.
    request.leadership_transfer_from = Some(vote);
    let voted = raft.vote(request).await;
    if let Err(error) = &voted {
        tracing::debug!(%error, "the metadata service has stopped");
    }
    voted.is_ok()
}
