//! The operator changes the voters, and decommissions brokers with the plans of the real command.
//! An empty machine then takes the removed broker's id.

use std::time::Duration;

use tidelog_cluster::balance::{self, Broker, BrokerState, Goal, Partition};
use tidelog_cluster::command::{PartitionMoves, RetireBroker};
use tidelog_cluster::{ClusterImage, Command};
use tidelog_types::BrokerId;

use super::FaultStep;
use crate::config::VOTERS;
use crate::context::SimEvent;
use crate::world::World;

/// Time in which a healed cluster must remove a retiring broker.
pub(super) const TIMEOUT: Duration = Duration::from_mins(2);
/// Time after which the operator looks at a retiring broker again.
const INTERVAL: Duration = Duration::from_millis(700);

impl World {
    pub(super) fn change_voters(&mut self) -> bool {
        let count = if self.hosts.len() >= 5 && self.context.random.per_mille(300) {
            5
        } else {
            VOTERS
        };
        let voters = self.draw_brokers(count).into_iter().collect();
        self.nemesis.has_changed_voters = true;
        self.has_topics() && self.submit_command(Command::SetVoters(voters))
    }

    pub(super) fn retire_some(&mut self) -> bool {
        if self.nemesis.retiring.is_some() || !self.has_topics() {
            return false;
        }
        self.nemesis.retiring = self.draw_brokers(1).pop();
        self.nemesis.has_changed_voters = true;
        self.decommission();
        true
    }

    /// Takes the next step, like an operator who repeats the command until the broker is gone.
    pub(super) fn decommission(&mut self) {
        let Some(broker) = self.nemesis.retiring else {
            return;
        };
        let index = Self::index_of(broker);
        let host = &self.hosts[index];
        let stored = host.disks.as_ref().map(|disks| disks.records.directory);
        let directory = stored.or(host.process.as_deref().map(crate::broker::Process::directory));
        match self.newest_image() {
            Some(image) if image.removed_brokers.get(&broker).copied() == directory => {
                self.context.history.stats.brokers_removed += 1;
                self.nemesis.retiring = None;
                self.lose_disk(index);
                return self.start(index);
            }
            Some(image) => {
                for command in next_commands(&image, broker) {
                    self.submit_command(command);
                }
            }
            None => {}
        }
        self.context
            .later(INTERVAL, SimEvent::FaultStep(FaultStep::Decommission));
    }
}

fn next_commands(image: &ClusterImage, leaving: BrokerId) -> Vec<Command> {
    if image.broker(leaving).is_none_or(|known| !known.retiring) {
        let (broker, retiring) = (leaving, true);
        return vec![Command::RetireBroker(RetireBroker { broker, retiring })];
    }
    let brokers = image.brokers.values().map(|broker| Broker {
        spot: broker.id.into(),
        state: match broker.is_active() {
            _ if broker.retiring => BrokerState::Retiring,
            true => BrokerState::Up,
            false => BrokerState::Down,
        },
        room_bytes: u64::MAX / 2,
    });
    let (brokers, mut commands) = (brokers.collect::<Vec<_>>(), Vec::new());
    let first = (1..=VOTERS as u32).filter_map(BrokerId::new).collect();
    let voters: Vec<_> = image.voters.clone().unwrap_or(first).into_iter().collect();
    let chosen = balance::choose_voters(&brokers, &voters);
    // One voter alone would not survive the loss of its disk.
    if voters.contains(&leaving) && chosen.len() >= VOTERS {
        commands.push(Command::SetVoters(chosen.into_iter().collect()));
    }
    let all = || {
        image
            .topics()
            .flat_map(|topic| topic.iter().map(move |(id, known)| (topic, id, known)))
    };
    let partitions = all().map(|(topic, _, known)| Partition {
        topic: topic.name.as_str(),
        replicas: known.target().to_vec(),
        isr: known.isr.clone(),
        size_bytes: 0,
        factor: known
            .target()
            .contains(&leaving)
            .then(|| known.target().len().min(brokers.len() - 1)),
    });
    if let Ok(targets) = balance::plan(&brokers, &partitions.collect::<Vec<_>>(), Goal::Fill) {
        let changed = all()
            .zip(targets)
            .filter(|((_, _, known), target)| known.target() != target);
        let moves: PartitionMoves = changed.map(|((_, id, _), target)| (id, Some(target))).collect();
        commands.extend((!moves.is_empty()).then_some(Command::MovePartitions(moves)));
    }
    commands
}
