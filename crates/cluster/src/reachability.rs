//! Checks that a broker can be reached, because a session must work in both directions.
//!
//! A broker that can dial out but cannot be dialled would keep its session forever, and lead
//! partitions that cannot be replicated. So a broker's heartbeats count only while the metadata
//! leader can also reach that broker ([`is_reached`]). Otherwise the heartbeat response reports the
//! broker as unreachable, its session expires as if no heartbeat had arrived, and it is not
//! unfenced.
//!
//! 1. A response to any request from the leader proves that the broker is reachable. Replication of
//!    the metadata log sends such requests constantly.
//! 2. If there was no recent response, the leader dials the broker when its next heartbeat arrives.
//!    The leader dials once per heartbeat, with a timeout of [`DIAL_TIMEOUT`].
//! 3. Every heartbeat lists the brokers that its sender fails to reach ([`FailedCalls`]). If a
//!    majority of the unfenced brokers report the same broker, the leader treats that broker as
//!    unreachable too ([`Reports`]).
//!
//! Time is passed in as the duration since an arbitrary fixed instant.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_types::BrokerId;

use crate::image::ClusterImage;

/// A broker's heartbeats count only if the metadata leader has reached the broker within this time.
pub const REACHED_WITHIN: Duration = Duration::from_secs(2);

/// Timeout for the metadata leader's dial of a broker, which delays the response to that broker's
/// heartbeat. Shorter than the heartbeat interval.
pub const DIAL_TIMEOUT: Duration = Duration::from_millis(400);

/// Maximum number of unreachable brokers listed in a heartbeat.
pub const MAX_UNREACHABLE: usize = 64;

/// True if a broker counts as reachable. `since_answer` is the time since its last response to a
/// call or a dial, or `None` if it never responded at its current address.
pub fn is_reached(since_answer: Option<Duration>) -> bool {
    since_answer.is_some_and(|since| since <= REACHED_WITHIN)
}

/// Interval between dials of a broker after a call to it failed.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Tracks the peers to which a call from this broker has failed. A call can fail for many reasons,
/// so a peer counts as unreachable only if dialling it fails too.
#[derive(Debug, Clone, Default)]
pub struct FailedCalls {
    /// Brokers with a failed call. The value is true if a dial failed too.
    called: BTreeMap<BrokerId, bool>,
}

impl FailedCalls {
    /// Records that a call to `broker` failed or ended unexpectedly.
    pub fn missed(&mut self, broker: BrokerId) {
        self.called.entry(broker).or_insert(false);
    }

    /// Records that `broker` responded to a call or a dial.
    pub fn reached(&mut self, broker: BrokerId) {
        self.called.remove(&broker);
    }

    /// Returns the brokers to dial every [`PROBE_INTERVAL`].
    pub fn to_dial(&self) -> Vec<BrokerId> {
        self.called.keys().copied().take(MAX_UNREACHABLE).collect()
    }

    /// Records that a dial of `broker` failed.
    pub fn not_reached(&mut self, broker: BrokerId) {
        if let Some(is_unreachable) = self.called.get_mut(&broker) {
            *is_unreachable = true;
        }
    }

    /// Returns the brokers to list as unreachable in heartbeats.
    pub fn unreachable(&self) -> Vec<BrokerId> {
        let unreachable = self.called.iter().filter(|(_, is_unreachable)| **is_unreachable);
        let brokers = unreachable.map(|(broker, _)| *broker);
        brokers.take(MAX_UNREACHABLE).collect()
    }
}

/// The unreachable peers that each broker has reported to the metadata leader.
#[derive(Debug, Clone, Default)]
pub struct Reports {
    newest: BTreeMap<BrokerId, Report>,
}

#[derive(Debug, Clone)]
struct Report {
    at: Duration,
    unreachable: BTreeSet<BrokerId>,
}

impl Reports {
    /// Records the unreachable peers listed in a heartbeat, replacing the sender's previous report.
    pub fn record(&mut self, from: BrokerId, unreachable: impl IntoIterator<Item = BrokerId>, now: Duration) {
        let unreachable: BTreeSet<_> = unreachable.into_iter().take(MAX_UNREACHABLE).collect();
        if unreachable.is_empty() {
            self.newest.remove(&from);
        } else if self
            .newest
            .insert(from, Report { at: now, unreachable })
            .is_none()
        {
            let newest = &mut self.newest;
            newest.retain(|_, report| now.saturating_sub(report.at) <= REACHED_WITHIN);
        }
    }

    /// Returns the brokers that cannot reach `broker`, if they are a majority of the unfenced
    /// brokers.
    pub fn against(&self, broker: BrokerId, image: &ClusterImage, now: Duration) -> Option<Vec<BrokerId>> {
        let names_it = |from: &BrokerId| {
            let report = self.newest.get(from);
            report.is_some_and(|report| {
                report.unreachable.contains(&broker) && now.saturating_sub(report.at) <= REACHED_WITHIN
            })
        };
        if !self.newest.keys().any(names_it) {
            return None;
        }
        let unfenced = image.brokers.values().filter(|known| !known.fenced);
        let unfenced: Vec<_> = unfenced.map(|known| known.id).collect();
        let naming: Vec<_> = unfenced.iter().copied().filter(names_it).collect();
        (2 * naming.len() > unfenced.len()).then_some(naming)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{self, incarnation};

    const SECOND: Duration = Duration::from_secs(1);

    fn id(broker: u32) -> BrokerId {
        BrokerId::new(broker).unwrap()
    }

    #[test]
    fn recent_response_means_reachable() {
        assert!(is_reached(Some(REACHED_WITHIN)));
        assert!(!is_reached(Some(REACHED_WITHIN + Duration::from_millis(1))));
        assert!(!is_reached(None));
    }

    #[test]
    fn broker_is_dialled_after_failed_call() {
        let mut failed = FailedCalls::default();
        failed.not_reached(id(2));
        assert_eq!(failed.to_dial(), [], "nobody called it");
        failed.missed(id(2));
        assert_eq!((failed.to_dial(), failed.unreachable()), (vec![id(2)], vec![]));
        failed.not_reached(id(2));
        failed.missed(id(2));
        assert_eq!(
            (failed.to_dial(), failed.unreachable()),
            (vec![id(2)], vec![id(2)])
        );
        failed.reached(id(2));
        assert_eq!((failed.to_dial(), failed.unreachable()), (vec![], vec![]));
    }

    #[test]
    fn majority_of_unfenced_brokers_decides_unreachability() {
        let brokers = [(1, false), (2, false), (3, false), (4, true)];
        let image = testing::image(
            9,
            &brokers.map(|(broker, fenced)| (incarnation(broker, 5), fenced)),
        );
        let mut reports = Reports::default();
        reports.record(id(1), [id(3)], SECOND);
        reports.record(id(4), [id(3)], SECOND);
        assert_eq!(reports.against(id(3), &image, SECOND), None, "one of three");
        reports.record(id(2), [id(3), id(1)], 2 * SECOND);
        let both = Some(vec![id(1), id(2)]);
        assert_eq!(reports.against(id(3), &image, 2 * SECOND), both);
        assert_eq!(reports.against(id(1), &image, 2 * SECOND), None);
        let late = SECOND + REACHED_WITHIN + Duration::from_millis(1);
        assert_eq!(reports.against(id(3), &image, late), None, "the first is silent");
        reports.record(id(1), [id(3)], late);
        reports.record(id(2), [], late);
        assert_eq!(
            reports.against(id(3), &image, late),
            None,
            "the second reaches it"
        );
    }
}
