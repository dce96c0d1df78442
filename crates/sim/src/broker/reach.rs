//! Reachability of other brokers. Drives [`tidelog_cluster::reachability`] for this broker's own
//! calls, and for the sessions that it keeps as the metadata leader.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_cluster::MetadataIndex;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::reaching::{DIAL_TIMEOUT, DOUBT_INTERVAL, Doubts, Reports, is_reached};
use tidelog_types::BrokerId;

use super::Process;
use crate::context::Context;
use crate::network::Handle;

/// A heartbeat that awaits its response.
#[derive(Debug, Clone, Copy)]
pub(super) struct Beat {
    pub(super) handle: Handle,
    pub(super) incarnation: BrokerIncarnation,
    pub(super) sequence: u64,
    /// The metadata index up to which the broker has removed purged topics.
    pub(super) acted: MetadataIndex,
    /// The broker's wall clock time.
    pub(super) wall_ms: i64,
}

/// A process's reachability state.
#[derive(Debug, Default)]
pub(super) struct Reach {
    /// Time of the last successful dial to each broker.
    reached: BTreeMap<BrokerId, Duration>,
    doubts: Doubts,
    look_at: Duration,
    reports: Reports,
    /// Dials in flight, by dial id.
    dials: BTreeMap<u64, Dialling>,
}

#[derive(Debug)]
struct Dialling {
    broker: BrokerId,
    by: Duration,
    /// The heartbeat that waits for this dial. `None` if the dial follows a failed call.
    beat: Option<Beat>,
}

impl Reach {
    /// Returns the brokers that heartbeats report as unreachable.
    pub(super) fn unreachable(&self) -> Vec<BrokerId> {
        self.doubts.unreachable()
    }

    /// Records a failed call to a broker.
    pub(super) fn missed(&mut self, broker: BrokerId) {
        self.doubts.missed(broker);
    }
}

impl Process {
    /// Returns whether this broker and most others can reach the heartbeat's sender. `None` if the
    /// sender must be dialled first.
    pub(super) fn is_reached(
        &mut self,
        beat: Beat,
        unreachable: &[BrokerId],
        context: &mut Context,
    ) -> Option<bool> {
        let (broker, now) = (beat.incarnation.broker, context.now);
        let reports = &mut self.reach.reports;
        reports.heard(broker, unreachable.iter().copied(), now);
        if reports.against(broker, &self.applied.image, now).is_some() {
            return Some(false);
        }
        let since_dial = self.reach.reached.get(&broker);
        let since_dial = since_dial.map(|at| now.saturating_sub(*at));
        let since_answer = self.raft.since_answer(broker, context);
        if broker == self.broker || is_reached(since_answer) || is_reached(since_dial) {
            return Some(true);
        }
        self.dial(broker, Some(beat), context);
        None
    }

    fn dial(&mut self, broker: BrokerId, beat: Option<Beat>, context: &mut Context) {
        let (id, by) = (context.fresh(), context.now + DIAL_TIMEOUT);
        self.reach.dials.insert(id, Dialling { broker, by, beat });
        context.dial(self.address, broker, id);
    }

    /// Handles the result of a dial. Returns false if it was not a reachability dial.
    pub(super) fn reach_dialled(&mut self, id: u64, is_reached: bool, context: &mut Context) -> bool {
        let Some(dialling) = self.reach.dials.remove(&id) else {
            return false;
        };
        self.end_dial(&dialling, is_reached, context);
        true
    }

    fn end_dial(&mut self, dialling: &Dialling, is_reached: bool, context: &mut Context) {
        let broker = dialling.broker;
        if is_reached {
            self.reach.reached.insert(broker, context.now);
            self.reach.doubts.reached(broker);
        } else {
            self.reach.doubts.not_reached(broker);
        }
        if let Some(beat) = dialling.beat {
            self.answer_heartbeat(beat, is_reached, context);
        }
    }

    /// Times out slow dials, and dials the brokers to which calls have failed.
    pub(super) fn tick_reach(&mut self, context: &mut Context) {
        let now = context.now;
        while let Some(entry) = self.reach.dials.first_entry()
            && entry.get().by <= now
        {
            let dialling = entry.remove();
            self.end_dial(&dialling, false, context);
        }
        if now >= self.reach.look_at {
            self.reach.look_at = now + DOUBT_INTERVAL;
            for broker in self.reach.doubts.to_dial() {
                self.dial(broker, None, context);
            }
        }
    }
}
