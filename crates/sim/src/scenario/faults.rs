//! Scenario actions that inject and repair faults.

use std::time::Duration;

use tidelog_types::BrokerId;

use super::Cluster;
use crate::broker::Process;
use crate::context::Context;
use crate::faults::FaultStep;
use crate::message::Site;
use crate::network::NetworkCut;
use crate::world::World;

impl Cluster {
    /// Kills a broker's process. A random prefix of its unsynced writes survives.
    pub fn kill(&mut self, broker: BrokerId) {
        self.world.crash(World::index_of(broker));
    }

    /// Cuts the power of these brokers at once. All unsynced writes are lost.
    pub fn cut_power(&mut self, brokers: &[BrokerId]) {
        for broker in brokers {
            self.world.cut_power(World::index_of(*broker));
        }
    }

    /// Truncates the metadata log of `broker` to the length of the log of `other`. Both brokers
    /// must be down.
    pub fn roll_back_to_match(&mut self, broker: BrokerId, other: BrokerId) {
        let disks = self.world.hosts[World::index_of(other)].disks.as_ref();
        let (_, end) = disks.map_or((0, 0), |disks| disks.metadata.last());
        self.world.roll_back(broker, end);
    }

    /// Starts a stopped broker on its existing disk.
    pub fn start(&mut self, broker: BrokerId) {
        self.world.start(World::index_of(broker));
    }

    /// Kills a broker's process, and starts it on an empty disk.
    pub fn lose_disk(&mut self, broker: BrokerId) {
        self.world.lose_disk(World::index_of(broker));
        self.start(broker);
    }

    /// Freezes a broker's process.
    pub fn pause(&mut self, broker: BrokerId) {
        self.world.pause(World::index_of(broker));
    }

    /// Resumes a paused process.
    pub fn resume(&mut self, broker: BrokerId) {
        self.world.resume(World::index_of(broker));
    }

    /// Begins a graceful stop of a broker.
    pub fn stop(&mut self, broker: BrokerId) {
        self.with(broker, Process::stop);
    }

    /// Cuts the path from one broker to another, in that direction only.
    pub fn cut(&mut self, from: BrokerId, to: BrokerId) {
        self.apply_cut(NetworkCut::Path(Site::Broker(from), Site::Broker(to)));
    }

    /// Makes a broker unreachable for all other brokers. Their requests to it are lost, and so are
    /// its responses. It can still call the other brokers, and clients can still reach it.
    pub fn make_unreachable(&mut self, broker: BrokerId) {
        for other in self.world.context.config.broker_ids() {
            if other != broker {
                self.apply_cut(NetworkCut::Dials(other, broker));
            }
        }
    }

    /// Lets broker `from` connect to broker `to` again.
    pub fn heal_dials(&mut self, from: BrokerId, to: BrokerId) {
        self.world.context.heal(Some(NetworkCut::Dials(from, to)));
    }

    fn apply_cut(&mut self, cut: NetworkCut) {
        let context = &mut self.world.context;
        context.network.cut(cut, context.now);
    }

    /// Cuts a broker off from all others, both ways. Clients still reach it.
    pub fn isolate(&mut self, broker: BrokerId) {
        for other in self.world.context.config.broker_ids() {
            if other != broker {
                self.cut(broker, other);
                self.cut(other, broker);
            }
        }
    }

    /// Drops all messages from a broker to the clients. The broker still receives the clients'
    /// messages.
    pub fn silence_to_clients(&mut self, broker: BrokerId) {
        for client in self.world.clients.sites() {
            self.apply_cut(NetworkCut::Path(Site::Broker(broker), client));
        }
    }

    /// Heals the path from one broker to another. Held messages arrive unless their connection has
    /// timed out.
    pub fn heal_path(&mut self, from: BrokerId, to: BrokerId) {
        let path = NetworkCut::Path(Site::Broker(from), Site::Broker(to));
        self.world.context.heal(Some(path));
    }

    /// Heals every path.
    pub fn heal(&mut self) {
        self.world.context.heal(None);
    }

    /// Breaks every connection between two brokers. Messages in transit are lost.
    pub fn sever(&mut self, one: BrokerId, other: BrokerId) {
        let (one, other) = (Site::Broker(one), Site::Broker(other));
        let events = self.world.context.sever_between(one, other);
        self.world.deliver_all(events);
    }

    /// Breaks every connection between a broker and the clients. Messages in transit are lost.
    pub fn sever_clients(&mut self, broker: BrokerId) {
        for client in self.world.clients.sites() {
            let events = self.world.context.sever_between(Site::Broker(broker), client);
            self.world.deliver_all(events);
        }
    }

    /// Makes each sync of a broker's disk take between 100 ms and 1.5 s.
    pub fn slow_disk(&mut self, broker: BrokerId) {
        let host = &mut self.world.hosts[World::index_of(broker)];
        host.is_slow = true;
        self.with(broker, |process, _| process.is_slow = true);
    }

    /// Makes the next sync of a broker's disk fail.
    pub fn fail_sync(&mut self, broker: BrokerId) {
        self.with(broker, |process, _| process.fails_next_sync = true);
    }

    /// Triggers a preferred leader election.
    pub fn elect_preferred_leaders(&mut self) {
        self.world.run_fault_step(FaultStep::Balance);
    }

    /// Changes the topic's min.insync.replicas through the broker `by`.
    pub fn set_min_insync(&mut self, by: BrokerId, replicas: u32) {
        let topic = self.partition().topic_id;
        self.with(by, |process, context| {
            process.alter_min_insync(topic, replicas, context);
        });
    }

    /// While enabled, if a coordinator command's records are appended in several batches, the log
    /// accepts only the first batch.
    pub fn cut_decisions(&mut self, enabled: bool) {
        self.world.context.config.coordinator_faults.partial_decision = always(enabled);
    }

    /// While enabled, the broker's session appears to have expired whenever its coordinator is
    /// about to run a command.
    pub fn interrupt_coordinators(&mut self, enabled: bool) {
        self.world.context.config.coordinator_faults.lapse = always(enabled);
    }

    /// While enabled, members do not read their streams.
    pub fn stop_members_reading(&mut self, enabled: bool) {
        self.world.context.config.coordinator_faults.slow_member = always(enabled);
    }

    /// Stalls a member. It later continues as if no time had passed.
    pub fn stall(&mut self, member: u32, time: Duration) {
        let until = self.world.context.now + time;
        self.world.clients.pause(member, until);
    }

    /// Resumes a stalled member.
    pub fn wake(&mut self, member: u32) {
        self.stall(member, Duration::ZERO);
    }

    pub(super) fn with(&mut self, broker: BrokerId, act: impl FnOnce(&mut Process, &mut Context)) {
        if let Some(process) = &mut self.world.hosts[World::index_of(broker)].process {
            act(process, &mut self.world.context);
        }
    }
}

const fn always(enabled: bool) -> u64 {
    if enabled { 1000 } else { 0 }
}
