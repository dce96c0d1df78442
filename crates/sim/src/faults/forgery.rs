//! Forged proposals, in which a broker proposes a metadata command on behalf of another broker.
//! Such a proposal must have no effect (M32).

use std::sync::Arc;

use tidelog_cluster::command::RegisterBroker;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::{Command, FeatureLevel};
use tidelog_types::BrokerId;

use crate::message::Address;
use crate::world::World;

impl World {
    /// Makes a broker forge a proposal. It either proposes to fence another broker, or to register
    /// its own data directory under the other broker's id. `turn` selects the two brokers and the
    /// command in rotation.
    ///
    /// A refused forgery changes nothing: it draws no random numbers, and nothing waits for its
    /// response. A run is therefore identical with and without forgeries, unless a forgery is
    /// accepted.
    pub(super) fn forge(&mut self, turn: usize) {
        let Some(leader) = self.metadata_leader() else {
            return;
        };
        let others = self.context.config.broker_ids();
        let others: Vec<_> = others.filter(|broker| *broker != leader).collect();
        let (forger, victim) = (others[turn % others.len()], others[(turn + 1) % others.len()]);
        let command = if turn.is_multiple_of(2) {
            self.fencing_of(victim)
        } else {
            self.registration_as(victim, forger)
        };
        let (Some(command), Some(from)) = (command, self.address_of(forger)) else {
            return;
        };
        let host = &mut self.hosts[Self::index_of(leader)];
        let Some(process) = host.process.as_deref_mut().filter(|_| !host.is_paused) else {
            return;
        };
        let taken = process.take_proposal(from, 0, &Arc::new(command), &mut self.context);
        self.context.history.stats.forgeries += u64::from(taken.is_err());
    }

    fn address_of(&self, broker: BrokerId) -> Option<Address> {
        let process = self.hosts[Self::index_of(broker)].process.as_deref();
        process.map(|process| process.address)
    }

    fn fencing_of(&self, victim: BrokerId) -> Option<Command> {
        let epoch = self.newest_image()?.broker(victim)?.epoch;
        let broker = victim;
        Some(Command::FenceBroker(BrokerIncarnation { broker, epoch }))
    }

    fn registration_as(&self, victim: BrokerId, forger: BrokerId) -> Option<Command> {
        let directory = self.newest_image()?.broker(forger)?.directory;
        Some(Command::RegisterBroker(RegisterBroker {
            broker: victim,
            directory,
            peer_address: String::new(),
            listeners: Vec::new(),
            supported_level: FeatureLevel::NEWEST,
            rack: None,
        }))
    }
}
