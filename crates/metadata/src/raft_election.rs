//! Decides when this node campaigns, always with a pre-vote first.
//!
//! openraft's own elections are disabled. On a node that receives no messages, openraft would raise
//! the term again and again, and depose a healthy leader once the node is reconnected. Here a node
//! runs a pre-vote ([`tidelog_cluster::voting`]) and starts an election only if a majority supports
//! it. A pre-vote is harmless, so the node repeats it until a message from a leader arrives. A
//! pre-vote starts in four cases:
//!
//! 1. The leader may have failed. A follower dials its leader after two heartbeat intervals of
//!    silence, or when its connection to the leader breaks. If the dial is refused, the leader is
//!    dead, and other voters whose dials are refused will support a candidate. The follower then
//!    starts the pre-vote after a short random delay, so that two followers seldom collide. After
//!    any other dial result, the follower waits for the leader's lease to expire. Unless the leader
//!    closed its connection, the follower also waits for an election timeout.
//! 2. A voter has restarted. It starts a pre-vote immediately. If there is a leader, the pre-vote
//!    fails.
//! 3. An election has failed, so the node knows no leader. It waits for an election timeout, and
//!    longer on a slow disk.
//! 4. The voters shun a sick leader ([`tidelog_cluster::sick`]). They all learn that at the same
//!    moment, so they take turns in the order of their ids.
//!
//! A cluster's first election is part of forming the cluster (`forming.rs`). If that election
//! fails, case 3 applies.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use rand::RngExt;
use tidelog_cluster::ClusterImage;
use tidelog_cluster::sessions::Dial;
use tidelog_cluster::voting::{
    DEFER_TIMEOUT, MAX_TERMS_SKIPPED, PreVoteRound, TURN, term_after_start, wait_for_turn,
};
use tidelog_types::BrokerId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::config::{RaftConfig, SYNC_TIMEOUT};
use crate::contact::LastContact;
use crate::membership;
use crate::node_id::RaftNodeId;
use crate::pre_vote::PreVoter;
use crate::step_down::{self, Leadership};

const DIAL_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum random delay before a pre-vote round. Also the initial maximum pause between two rounds.
const SPREAD: Duration = Duration::from_millis(140);
/// Maximum number of sequential disk syncs between casting a vote and receiving the first message
/// from the elected leader.
const SYNCS_TO_LEAD: u32 = 4;

pub(crate) struct Elections {
    pub(crate) pre_voter: PreVoter,
    pub(crate) contact: Arc<LastContact>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) images: watch::Receiver<Arc<ClusterImage>>,
    pub(crate) timings: RaftConfig,
}

/// The leader that a potential candidate currently follows, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KnownLeader {
    Leader(BrokerId),
    Unknown,
}

impl Elections {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let failures = async { while stop.run_until_cancelled(self.watch()).await.is_some() {} };
        let sickness = async { while stop.run_until_cancelled(self.replace_shunned()).await.is_some() {} };
        tokio::join!(failures, sickness);
    }

    /// Waits until the leader is shunned, and campaigns once it is this node's turn.
    async fn replace_shunned(&self) {
        let mut shunned = self.contact.shunned.subscribe();
        let Ok(Some(sick)) = shunned.wait_for(Option::is_some).await.map(|sick| *sick) else {
            return;
        };
        let peers = &self.pre_voter.peers;
        let voters = membership::voters(&self.pre_voter.raft, peers);
        let turn = wait_for_turn(voters.into_keys(), peers.me(), sick);
        let last = self.contact.at();
        tokio::time::sleep(turn).await;
        if self.contact.shuns(sick) {
            self.campaign(KnownLeader::Leader(sick), last, "the metadata leader is sick")
                .await;
        }
        tokio::time::sleep(TURN).await;
    }

    /// Waits until the leader is suspected to have failed, then checks the leader and campaigns if
    /// necessary. While this node is the leader, it only waits.
    async fn watch(&self) {
        let mut server = self.pre_voter.raft.server_metrics();
        if server.borrow_and_update().state == ServerState::Leader {
            let _ = server
                .wait_until(|server| server.state != ServerState::Leader)
                .await;
            self.contact.note_candidacy();
        }
        let is_lost = self.wait_for_suspicion().await;
        let Some(follows) = self.may_campaign() else {
            return;
        };
        let last = self.contact.at();
        let is_new = self.contact.is_new();
        if !is_lost && !is_new && self.contact.age() < self.quiet() {
            return;
        }
        let delay = match follows {
            KnownLeader::Leader(leader) => {
                let dial = self.dial(leader, is_lost).await;
                if dial == Dial::Refused {
                    self.contact.note_refusal();
                } else if self.contact.age() < self.quiet() {
                    return;
                }
                ElectionDelay::with(dial, self.contact.lost_leader().is_some(), &self.timings)
            }
            KnownLeader::Unknown if is_new => ElectionDelay::AFTER_START,
            KnownLeader::Unknown => {
                let mut delay = ElectionDelay::without_leader(&self.timings);
                let syncs = SYNCS_TO_LEAD * *self.contact.vote_took.lock();
                delay.at_least += syncs.min(SYNC_TIMEOUT);
                delay
            }
        };
        let mut from = (last + delay.at_least).max(Instant::now());
        // A sick voter lets the others go first.
        if self.images.borrow().sickness(self.pre_voter.peers.me()).is_some() {
            from += self.timings.election_max;
        }
        tokio::time::sleep_until((from + within(delay.jitter)).into()).await;
        self.campaign(follows, last, delay.since).await;
    }

    /// Dials the leader. If the connection to the leader has just broken and the dial is
    /// inconclusive, dials a second time. A dying process may close its connections just before its
    /// listener, so the second dial may be refused.
    async fn dial(&self, leader: BrokerId, is_lost: bool) -> Dial {
        let dial = self.pre_voter.peers.dial(leader, DIAL_TIMEOUT).await;
        if !is_lost || dial != Dial::Unclear {
            return dial;
        }
        self.pre_voter.peers.dial(leader, DIAL_TIMEOUT).await
    }

    /// Returns the length of silence after which the leader is suspected. It leaves a margin,
    /// because each suspicion costs a connection, and with TLS a handshake.
    fn quiet(&self) -> Duration {
        2 * self.timings.heartbeat
    }

    /// Waits until the leader may have failed. Returns true if a connection to it broke.
    async fn wait_for_suspicion(&self) -> bool {
        let quiet = if self.contact.is_new() {
            Duration::ZERO
        } else {
            self.quiet()
        };
        let wait = quiet.saturating_sub(self.contact.age());
        let wait = wait.max(self.timings.heartbeat / 4);
        let lost = tokio::time::timeout(wait, self.contact.is_lost()).await;
        lost.is_ok()
    }

    /// Repeats the pre-vote until it succeeds, then starts an election. Gives up if a leader or
    /// another candidate contacts this node first.
    async fn campaign(&self, follows: KnownLeader, last: Instant, since: &str) {
        let is_unchanged = || self.contact.at() == last && self.may_campaign() == Some(follows);
        let majority_since = Mutex::new(None::<Instant>);
        let is_new = self.contact.is_new();
        let is_my_turn = |poll: &PreVoteRound, voters: &[Vec<u64>]| {
            if !poll.may_campaign(voters) {
                return false;
            }
            let since = *majority_since.lock().get_or_insert_with(Instant::now);
            !poll.should_defer(voters, since.elapsed(), is_new)
        };
        let mut pause = SPREAD;
        while is_unchanged() {
            let shunned = *self.contact.shunned.borrow();
            if self.pre_voter.poll_until(shunned, is_my_turn).await {
                let _ballot = self.contact.ballot.lock().await;
                if !is_unchanged() {
                    return;
                }
                tracing::info!(?follows, "{since}; starting an election");
                self.call_election(is_new).await;
                // If this election fails, the next attempt waits for a full timeout.
                self.contact.note_candidacy();
                return;
            }
            tokio::time::sleep(within(if shunned.is_some() { TURN / 2 } else { pause })).await;
            // Voters that are still starting come up either soon or much later, so back off after
            // `DEFER_TIMEOUT`.
            if last.elapsed() > DEFER_TIMEOUT {
                pause = (2 * pause).min(self.timings.election_max);
            }
        }
    }

    async fn call_election(&self, is_new: bool) {
        if is_new {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let skipped = rand::rng().random_range(1..=MAX_TERMS_SKIPPED);
            let term = |last| term_after_start(last, now.as_millis() as u64, skipped);
            step_down::vote_for_no_node(&self.pre_voter.raft, term).await;
        }
        if let Err(error) = self.pre_voter.raft.trigger().elect(false).await {
            tracing::warn!(
                error = error.to_string(),
                "this broker cannot start a metadata leader election, because its metadata service has \
                 stopped; this is normal during shutdown, otherwise see the earlier errors"
            );
        }
        // Measure how long the node takes to sync its own vote: this no-op call queues behind that
        // sync. Vote requests are sent only after the sync.
        let begun = Instant::now();
        let _ = self.pre_voter.raft.with_raft_state(|_| ()).await;
        *self.contact.vote_took.lock() = begun.elapsed();
    }

    /// Returns `Some` if this node may campaign: it is a voter, is not the leader, and has not
    /// stepped down recently. The value is the leader that the node currently follows, if any.
    fn may_campaign(&self) -> Option<KnownLeader> {
        let metrics = self.pre_voter.raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut voters = metrics.membership_config.voter_ids();
        if metrics.state == ServerState::Leader
            || !voters.any(|voter| voter == metrics.id)
            || self.leadership.stands_aside()
        {
            return None;
        }
        let leader = metrics.current_leader.filter(|leader| *leader != metrics.id);
        let leader = leader.and_then(|node| RaftNodeId(node).broker());
        Some(leader.map_or(KnownLeader::Unknown, KnownLeader::Leader))
    }
}

/// Delay from the last contact with a leader or a candidate until the pre-vote.
#[derive(Debug, PartialEq, Eq)]
struct ElectionDelay {
    at_least: Duration,
    /// Maximum random delay that is added to `at_least`. If `at_least` has already passed, the
    /// random delay starts now.
    jitter: Duration,
    /// Reason for the election, used as the start of a log message.
    since: &'static str,
}

impl ElectionDelay {
    const AFTER_START: Self = Self {
        at_least: Duration::ZERO,
        jitter: SPREAD,
        since: "no metadata leader found after startup",
    };

    /// Chooses the delay from the outcome of dialling the leader, and from whether the connection
    /// to the leader broke (`is_lost`). If the leader may be alive, the delay covers the leader's
    /// lease, because no voter grants a vote before that lease expires.
    fn with(dial: Dial, is_lost: bool, timings: &RaftConfig) -> Self {
        let lease = timings.election_max;
        match dial {
            Dial::Refused => Self {
                at_least: Duration::ZERO,
                jitter: SPREAD,
                since: "the metadata leader refuses connections",
            },
            Dial::Unclear if is_lost => Self {
                at_least: lease,
                jitter: SPREAD,
                since: "the metadata leader closed its connections and is unreachable",
            },
            Dial::Connected | Dial::Unclear => Self {
                at_least: lease + timings.election_min,
                jitter: timings.election_max.saturating_sub(timings.election_min),
                since: "the metadata leader's heartbeats timed out",
            },
        }
    }

    fn without_leader(timings: &RaftConfig) -> Self {
        Self {
            at_least: timings.election_min,
            jitter: timings.election_max.saturating_sub(timings.election_min),
            since: "there is no metadata leader",
        }
    }
}

fn within(longest: Duration) -> Duration {
    Duration::from_millis(rand::rng().random_range(0..=longest.as_millis() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusing_leader_is_replaced_sooner_than_silent_one() {
        let timings = RaftConfig::default();
        let lease = timings.election_max;
        let refused = ElectionDelay::with(Dial::Refused, true, &timings);
        assert_eq!((refused.at_least, refused.jitter), (Duration::ZERO, SPREAD));
        for dial in [Dial::Connected, Dial::Unclear] {
            let silent = ElectionDelay::with(dial, false, &timings);
            assert_eq!(silent.at_least, lease + timings.election_min);
            assert_eq!(silent.at_least + silent.jitter, lease + timings.election_max);
            assert!(refused.at_least + refused.jitter < silent.at_least);
        }
        let gone = ElectionDelay::with(Dial::Unclear, true, &timings);
        assert_eq!((gone.at_least, gone.jitter), (lease, SPREAD));
        let nobody = ElectionDelay::without_leader(&timings);
        assert!(
            nobody.at_least + nobody.jitter <= lease,
            "there is no lease to wait for"
        );
    }

    #[test]
    fn election_delays_are_randomized() {
        let waits: std::collections::BTreeSet<_> = (0..100).map(|_| within(SPREAD)).collect();
        assert!(waits.len() > 10, "{waits:?}");
        assert!(waits.iter().all(|wait| *wait <= SPREAD));
    }
}
