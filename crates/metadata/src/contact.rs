//! When a follower last heard of its leader.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tidelog_types::BrokerId;
use tokio::sync::Notify;

/// When this node last accepted a call of a leader, and whether that one is there still.
#[derive(Debug)]
pub(crate) struct LastContact {
    known: Mutex<Known>,
    /// Somebody lost the leader.
    lost: Notify,
    /// Held while this node votes, and while it decides to stand. A vote is noted only once it is
    /// synced, and a node that stood meanwhile would unseat the leader that it has just elected.
    pub(crate) ballot: tokio::sync::Mutex<()>,
    /// How long this node took to sync its last vote.
    pub(crate) vote_took: Mutex<Duration>,
}

#[derive(Debug, Clone, Copy)]
struct Known {
    /// When it heard a leader or a candidate; at first, when it started.
    at: Instant,
    /// When it heard a leader.
    leader_at: Option<Instant>,
    /// Whether the leader's host has refused a connection since.
    refuses: bool,
    /// Whose connection to this node broke since, and when.
    lost: Option<(BrokerId, Instant)>,
    /// Whether it was part of a cluster when it started, and has neither heard a leader since nor
    /// stood for election.
    is_new: bool,
}

impl LastContact {
    /// Of a node that starts. `is_member` says that it was part of a cluster before.
    pub(crate) fn new(is_member: bool) -> Self {
        Self {
            known: Mutex::new(Known {
                at: Instant::now(),
                leader_at: None,
                refuses: false,
                lost: None,
                is_new: is_member,
            }),
            lost: Notify::new(),
            ballot: tokio::sync::Mutex::default(),
            vote_took: Mutex::default(),
        }
    }

    /// A candidate has its turn, or had it.
    pub(crate) fn note(&self) {
        self.known.lock().at = Instant::now();
    }

    /// This node stood for election, or leads: whatever comes of it, its start is over.
    pub(crate) fn note_candidacy(&self) {
        let mut known = self.known.lock();
        known.at = Instant::now();
        known.is_new = false;
    }

    /// A leader called.
    pub(crate) fn note_leader(&self) {
        let now = Instant::now();
        *self.known.lock() = Known {
            at: now,
            leader_at: Some(now),
            refuses: false,
            lost: None,
            is_new: false,
        };
    }

    /// The leader's host refused a connection.
    pub(crate) fn note_refusal(&self) {
        self.known.lock().refuses = true;
    }

    pub(crate) fn at(&self) -> Instant {
        self.known.lock().at
    }

    pub(crate) fn age(&self) -> Duration {
        self.at().elapsed()
    }

    /// How long ago a leader called; `None` if none has since the start.
    pub(crate) fn since_leader(&self) -> Option<Duration> {
        self.known.lock().leader_at.map(|at| at.elapsed())
    }

    pub(crate) fn leader_refuses(&self) -> bool {
        self.known.lock().refuses
    }

    /// Whether this node was part of a cluster before it started, and nothing has come of that yet.
    pub(crate) fn is_new(&self) -> bool {
        self.known.lock().is_new
    }

    /// The leader's connection broke: whether it lives is to be looked at now.
    pub(crate) fn lose_leader(&self, leader: BrokerId) {
        self.known.lock().lost = Some((leader, Instant::now()));
        self.lost.notify_one();
    }

    /// Waits for that.
    pub(crate) async fn is_lost(&self) {
        self.lost.notified().await;
    }

    /// The last leader, if its connection broke and no leader was heard since, and how long ago
    /// that was.
    pub(crate) fn lost_leader(&self) -> Option<(BrokerId, Duration)> {
        let lost = self.known.lock().lost;
        lost.map(|(leader, at)| (leader, at.elapsed()))
    }
}
