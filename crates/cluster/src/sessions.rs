//! The metadata leader's view of which brokers are alive.
//!
//! This is soft state of the leader and is not in the log. It only decides when to *propose* a
//! fencing, for one of two reasons:
//!
//! - *Silence* is detected by time. For a session timeout the broker sent no heartbeat, or none
//!   counted because the broker was unreachable ([`crate::reachability`]).
//! - *Death* is detected by connection. When a broker's stream breaks, the leader dials it. If
//!   [`REFUSALS_TO_FENCE`] dials within [`REFUSAL_WINDOW`] are refused (ECONNREFUSED only), the
//!   broker is fenced immediately.
//!
//! Fencing a live broker costs an election but is safe. Not fencing a broker until its session
//! expires is safe too.
//!
//! Time is passed in as the duration since an arbitrary fixed instant.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};

use crate::ids::BrokerIncarnation;
use crate::image::{ClusterImage, MetadataIndex};

/// Time without heartbeats after which a broker is fenced.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(6);
/// Interval between a broker's heartbeats.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// Number of consecutive refused dials that fence a broker.
pub const REFUSALS_TO_FENCE: u32 = 3;
/// Maximum time between the first and the last refused dial.
pub const REFUSAL_WINDOW: Duration = Duration::from_millis(200);

/// A metadata leader keeps responding to heartbeats for this many maximum election timeouts after a
/// quorum last acknowledged it.
///
/// A partitioned leader would believe forever that it leads. Its responses no longer extend
/// sessions ([`HeartbeatReply::since_quorum_ack`]), but the brokers that still reach it would not
/// look for another leader. The value is 2 so that a short delay does not break any heartbeat
/// stream.
pub const ELECTIONS_WITHOUT_QUORUM: u32 = 2;

/// True if a metadata leader responds to heartbeats. `since_quorum_ack` is the time since a quorum
/// last acknowledged it, or `None` if unknown. `election_max` is the maximum election timeout.
pub fn answers_heartbeats(since_quorum_ack: Option<Duration>, election_max: Duration) -> bool {
    since_quorum_ack.is_some_and(|since| since <= ELECTIONS_WITHOUT_QUORUM * election_max)
}

/// A broker's metadata counts as stale after this many heartbeat intervals without contact with the
/// metadata leader.
///
/// This is shorter than the session timeout. A client that requests the list of live brokers from
/// such a broker gets old data, and must be warned. A metadata leader election may take longer than
/// this, but broker liveness is unknown during an election anyway.
pub const HEARTBEATS_TO_STALE: u32 = 4;

/// True if a broker's metadata is stale. `since_contact` is the time since its last contact with
/// the metadata leader, or `None` if it never had any. For the leader itself, contact means an
/// acknowledgement by a quorum.
pub fn is_stale(since_contact: Option<Duration>, heartbeat_interval: Duration) -> bool {
    since_contact.is_none_or(|since| since > HEARTBEATS_TO_STALE * heartbeat_interval)
}

/// The response to a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeartbeatReply {
    /// True if the broker has a newer registration or was removed, so the sender must register
    /// again.
    pub stale_epoch: bool,
    /// True unless the broker is registered and unfenced under the epoch that it sent.
    pub fenced: bool,
    /// True if the broker is reachable. Otherwise its session expires ([`crate::reachability`]).
    pub is_reached: bool,
    /// Time since a quorum last acknowledged the metadata leader. The broker shortens its session
    /// extension by this much, because a new leader may have been elected since, with its own
    /// session timers. This guarantees that the broker has stopped serving by the time the new
    /// leader fences it, even across a network partition.
    pub since_quorum_ack: Duration,
    /// Index of the metadata leader's image.
    pub metadata_index: MetadataIndex,
}

impl HeartbeatReply {
    /// Builds the response from the leader's image and the broker's reachability. A registration
    /// that the leader has not applied yet does not count as stale.
    pub fn of(
        image: &ClusterImage,
        incarnation: BrokerIncarnation,
        is_reached: bool,
        since_quorum_ack: Duration,
    ) -> Self {
        Self {
            stale_epoch: image.has_replaced(incarnation),
            fenced: !image.is_unfenced_as(incarnation),
            is_reached: is_reached || mutant::is_on(Mutant::OneWaySession),
            since_quorum_ack,
            metadata_index: image.index,
        }
    }

    /// True if the heartbeat keeps the session alive, both at the metadata leader and at the
    /// broker.
    pub fn keeps_session(&self) -> bool {
        self.is_reached && !self.stale_epoch
    }
}

/// The brokers' sessions, as tracked by the metadata leader. Each new leader starts a new table.
#[derive(Debug, Clone)]
pub struct SessionTable {
    timeout: Duration,
    last_heartbeat: BTreeMap<BrokerIncarnation, Duration>,
}

impl SessionTable {
    /// Creates a table with a fresh session for every unfenced broker, so no broker times out for a
    /// full session after a leader change.
    pub fn granted(timeout: Duration, image: &ClusterImage, now: Duration) -> Self {
        let mut table = Self {
            timeout,
            last_heartbeat: BTreeMap::new(),
        };
        table.follow(image, now);
        table
    }

    /// Updates the table from an image. Unfenced brokers without a session get a fresh one, and the
    /// sessions of fenced or superseded registrations end.
    pub fn follow(&mut self, image: &ClusterImage, now: Duration) {
        self.last_heartbeat
            .retain(|incarnation, _| image.is_unfenced_as(*incarnation));
        for broker in image.brokers.values().filter(|broker| !broker.fenced) {
            self.last_heartbeat
                .entry(BrokerIncarnation {
                    broker: broker.id,
                    epoch: broker.epoch,
                })
                .or_insert(now);
        }
    }

    /// Records a heartbeat. It is ignored if the registration has no session, because it is fenced
    /// or superseded.
    pub fn record_heartbeat(&mut self, incarnation: BrokerIncarnation, now: Duration) {
        if let Some(last) = self.last_heartbeat.get_mut(&incarnation) {
            *last = (*last).max(now);
        }
    }

    /// True if the latest image shows this registration as unfenced.
    pub fn has(&self, incarnation: BrokerIncarnation) -> bool {
        self.last_heartbeat.contains_key(&incarnation)
    }

    /// Returns the time at which each session expires without further heartbeats. A broker stays in
    /// the table until [`SessionTable::follow`] sees it fenced.
    pub fn deadlines(&self) -> impl Iterator<Item = (BrokerIncarnation, Duration)> {
        self.last_heartbeat
            .iter()
            .map(|(incarnation, last)| (*incarnation, *last + self.timeout))
    }
}

/// Outcome of dialling a broker whose stream broke.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dial {
    /// ECONNREFUSED: the host is up, but nothing listens on the port.
    Refused,
    /// The broker accepted the connection.
    Connected,
    /// Any other failure, such as no route, a timeout or a failed name lookup. This does not count
    /// as a refusal, and does not prove that the broker is dead.
    Unclear,
}

/// The action to take after a dial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    DialAgain,
    /// Nothing listens on the port, so fence the broker now.
    Fence,
    /// The broker is alive or its state is unknown. Leave its fencing to the session timeout,
    /// unless later dials are refused.
    LeaveToSession,
}

/// Counts the refused dials of one broker.
#[derive(Debug, Clone, Copy, Default)]
pub struct RefusalCounter {
    first: Option<Duration>,
    count: u32,
}

impl RefusalCounter {
    /// Records a dial that began at `now`, and returns the verdict.
    pub fn dialled(&mut self, dial: Dial, now: Duration) -> Verdict {
        if dial != Dial::Refused {
            *self = Self::default();
            return Verdict::LeaveToSession;
        }
        match self.first {
            Some(first) if now.saturating_sub(first) <= REFUSAL_WINDOW => self.count += 1,
            _ => {
                *self = Self {
                    first: Some(now),
                    count: 1,
                }
            }
        }
        if self.count >= REFUSALS_TO_FENCE {
            Verdict::Fence
        } else {
            Verdict::DialAgain
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Dial::{Connected, Refused, Unclear};
    use super::Verdict::{DialAgain, Fence, LeaveToSession};
    use super::*;
    use crate::testing::{self, incarnation};

    const SECOND: Duration = Duration::from_secs(1);

    fn image(brokers: &[(BrokerIncarnation, bool)]) -> ClusterImage {
        testing::image(1, brokers)
    }

    fn deadlines(table: &SessionTable) -> Vec<(BrokerIncarnation, Duration)> {
        table.deadlines().collect()
    }

    #[test]
    fn new_leader_grants_full_session() {
        let (one, two) = (incarnation(1, 5), incarnation(2, 6));
        let started = 100 * SECOND;
        let mut table =
            SessionTable::granted(SESSION_TIMEOUT, &image(&[(one, false), (two, false)]), started);
        table.record_heartbeat(one, started + SECOND);
        assert_eq!(
            deadlines(&table),
            [(one, started + 7 * SECOND), (two, started + 6 * SECOND)]
        );
    }

    #[test]
    fn only_newest_registration_has_session() {
        let (old, new) = (incarnation(1, 5), incarnation(1, 9));
        let mut table = SessionTable::granted(SESSION_TIMEOUT, &image(&[(old, false)]), SECOND);
        table.follow(&image(&[(new, true)]), SECOND);
        assert_eq!(deadlines(&table), [], "a fenced broker has none");
        table.follow(&image(&[(new, false)]), 5 * SECOND);
        table.record_heartbeat(old, 20 * SECOND);
        assert_eq!(deadlines(&table), [(new, 11 * SECOND)]);
        assert!(table.has(new) && !table.has(old));
    }

    #[test]
    fn leader_without_quorum_ignores_heartbeats() {
        for election_max in [SECOND, 10 * SECOND] {
            let answers = |since| answers_heartbeats(since, election_max);
            let longest = 2 * election_max;
            assert!(answers(Some(Duration::ZERO)) && answers(Some(longest)));
            assert!(!answers(Some(longest + Duration::from_millis(1))));
            assert!(!answers(None));
        }
    }

    #[test]
    fn heartbeat_reply_reflects_registration() {
        let (old, new) = (incarnation(1, 5), incarnation(1, 9));
        let answer = |known: &[(BrokerIncarnation, bool)], incarnation| {
            let answer = HeartbeatReply::of(&image(known), incarnation, true, Duration::ZERO);
            (answer.stale_epoch, answer.fenced)
        };
        assert_eq!(answer(&[(new, false)], new), (false, false));
        assert_eq!(answer(&[(new, true)], new), (false, true));
        assert_eq!(answer(&[(new, false)], old), (true, true));
        // The leader has not applied the newest registration yet, or has applied none.
        assert_eq!(answer(&[(old, false)], new), (false, true));
        assert_eq!(answer(&[], new), (false, true));
    }

    #[test]
    fn heartbeat_of_removed_broker_is_stale() {
        let removed = incarnation(1, 5);
        let is_stale = |index| {
            let image = testing::without(index, removed.broker);
            HeartbeatReply::of(&image, removed, false, Duration::ZERO).stale_epoch
        };
        assert!(is_stale(6));
        // The id was removed before, and the leader has not applied this registration yet.
        assert!(!is_stale(4));
    }

    #[test]
    fn only_three_consecutive_refusals_within_window_fence() {
        let at = Duration::from_millis;
        let run = |dials: &[(Dial, u64)]| {
            let mut counter = RefusalCounter::default();
            dials
                .iter()
                .map(|(dial, ms)| counter.dialled(*dial, at(*ms)))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            run(&[(Refused, 0), (Refused, 90), (Refused, 180)]),
            [DialAgain, DialAgain, Fence]
        );
        assert_eq!(
            run(&[(Refused, 0), (Refused, 90), (Refused, 210)]),
            [DialAgain, DialAgain, DialAgain]
        );
        assert_eq!(run(&[(Refused, 0), (Connected, 90)]), [DialAgain, LeaveToSession]);
        assert_eq!(
            run(&[(Refused, 0), (Refused, 50), (Unclear, 90), (Refused, 120)]),
            [DialAgain, DialAgain, LeaveToSession, DialAgain]
        );
    }
}
