//! Tracks whether other brokers are reachable, using [`tidelog_cluster::reachability`]. This covers
//! this broker's own calls and, while it is the metadata leader, the brokers that send it
//! heartbeats.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_cluster::MetadataIndex;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::reachability::{DIAL_TIMEOUT, FailedCalls, PROBE_INTERVAL, Reports, is_reached};
use tidelog_types::BrokerId;

use super::Process;
use crate::context::Context;
use crate::network::Handle;

/// A heartbeat that awaits its response.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingHeartbeat {
    pub(super) handle: Handle,
    pub(super) incarnation: BrokerIncarnation,
    pub(super) sequence: u64,
    /// The metadata index up to which the broker has removed purged topics.
    pub(super) purged_index: MetadataIndex,
    /// The broker's wall clock time.
    pub(super) wall_ms: i64,
}

/// A process's reachability state.
#[derive(Debug, Default)]
pub(super) struct Reach {
    /// Time of the last successful connection probe ("dial") to each broker.
    reached: BTreeMap<BrokerId, Duration>,
    failed_calls: FailedCalls,
    probe_at: Duration,
    reports: Reports,
    /// Connection probes ("dials") in flight, by dial id.
    dials: BTreeMap<u64, ReachDial>,
}

#[derive(Debug)]
struct ReachDial {
    broker: BrokerId,
    by: Duration,
    /// The heartbeat whose response waits for this probe. `None` if the probe was started because a
    /// call to the broker failed.
    beat: Option<PendingHeartbeat>,
}

impl Reach {
    /// Returns the brokers that this broker cannot reach. It reports them in its heartbeats.
    pub(super) fn unreachable(&self) -> Vec<BrokerId> {
        self.failed_calls.unreachable()
    }

    /// Records a failed call to a broker.
    pub(super) fn missed(&mut self, broker: BrokerId) {
        self.failed_calls.missed(broker);
    }
}

impl Process {
    /// Returns whether the heartbeat's sender is reachable, both from this broker and according to
    /// most other brokers. Returns `None` if that is not known yet; a connection probe to the
    /// sender is then started.
    pub(super) fn is_reached(
        &mut self,
        beat: PendingHeartbeat,
        unreachable: &[BrokerId],
        context: &mut Context,
    ) -> Option<bool> {
        let (broker, now) = (beat.incarnation.broker, context.now);
        let reports = &mut self.reach.reports;
        reports.record(broker, unreachable.iter().copied(), now);
        if reports.against(broker, &self.applied.image, now).is_some() {
            return Some(false);
        }
        let since_dial = self.reach.reached.get(&broker);
        let since_dial = since_dial.map(|at| now.saturating_sub(*at));
        let since_ack = self.raft.since_ack(broker, context);
        if broker == self.broker || is_reached(since_ack) || is_reached(since_dial) {
            return Some(true);
        }
        self.dial(broker, Some(beat), context);
        None
    }

    fn dial(&mut self, broker: BrokerId, beat: Option<PendingHeartbeat>, context: &mut Context) {
        let (id, by) = (context.fresh(), context.now + DIAL_TIMEOUT);
        self.reach.dials.insert(id, ReachDial { broker, by, beat });
        context.dial(self.address, broker, id);
    }

    /// Handles the result of a connection probe. Returns false if this module did not start that
    /// probe.
    pub(super) fn reach_dialled(&mut self, id: u64, is_reached: bool, context: &mut Context) -> bool {
        let Some(dialling) = self.reach.dials.remove(&id) else {
            return false;
        };
        self.end_dial(&dialling, is_reached, context);
        true
    }

    fn end_dial(&mut self, dialling: &ReachDial, is_reached: bool, context: &mut Context) {
        let broker = dialling.broker;
        if is_reached {
            self.reach.reached.insert(broker, context.now);
            self.reach.failed_calls.reached(broker);
        } else {
            self.reach.failed_calls.not_reached(broker);
        }
        if let Some(beat) = dialling.beat {
            self.respond_to_heartbeat(beat, is_reached, context);
        }
    }

    /// Times out slow connection probes, and probes the brokers to which calls have failed.
    pub(super) fn tick_reach(&mut self, context: &mut Context) {
        let now = context.now;
        while let Some(entry) = self.reach.dials.first_entry()
            && entry.get().by <= now
        {
            let dialling = entry.remove();
            self.end_dial(&dialling, false, context);
        }
        if now >= self.reach.probe_at {
            self.reach.probe_at = now + PROBE_INTERVAL;
            for broker in self.reach.failed_calls.to_dial() {
                self.dial(broker, None, context);
            }
        }
    }
}
