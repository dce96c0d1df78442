//! The state of a run's transactions at its end, as the brokers have it.

use tidelog_history::event::{Owner, TransactionEvent};
use tidelog_types::{Offset, TopicIdPartition};

use crate::config::transactions::group;
use crate::message::ClientResponse;
use crate::world::World;

impl World {
    /// Returns the partitions whose stable offset is behind, or whose coordinator has work left.
    pub(crate) fn unfinished_transactions(&self) -> Vec<TopicIdPartition> {
        let (context, config) = (&self.context, self.context.config.transactions());
        let processes = || self.hosts.iter().filter_map(|host| host.process.as_deref());
        let mut unfinished = config.partitions();
        unfinished.retain(|partition| !processes().any(|process| process.is_stable(*partition, context)));
        let shards = (0..config.owners).map(|owner| config.coordinator(Owner(owner)));
        unfinished.extend(shards.filter(|shard| {
            !processes().any(|process| process.has_finished_transactions(shard.partition, context))
        }));
        unfinished
    }

    /// Returns what readers and groups have, or `None` if a leader or coordinator does not serve.
    pub(crate) fn settlement(&mut self) -> Option<TransactionEvent> {
        let (unfinished, config) = (
            self.unfinished_transactions(),
            self.context.config.transactions().clone(),
        );
        let (mut values, mut positions, context) = (Vec::new(), Vec::new(), &mut self.context);
        let mut processes: Vec<_> = self
            .hosts
            .iter_mut()
            .filter_map(|host| host.process.as_deref_mut())
            .collect();
        for partition in config.partitions() {
            let mut from = Offset::ZERO;
            // A read stays within one tier.
            loop {
                let (read, next) = processes
                    .iter_mut()
                    .find_map(|process| process.read_committed(partition, from, usize::MAX, context).ok())?;
                values.extend(read);
                if std::mem::replace(&mut from, next) == next {
                    break;
                }
            }
            for process in &processes {
                process.note_aborts(partition, context);
            }
        }
        for owner in (0..config.owners).map(Owner) {
            let position = processes.iter_mut().find_map(|process| {
                match process.committed(&group(owner), None, config.input(), context) {
                    Ok(ClientResponse::Offset(offset, _)) => Some(offset.unwrap_or_default().0),
                    _ => None,
                }
            });
            positions.push((owner, position?));
        }
        Some(TransactionEvent::Settled {
            unfinished,
            values,
            positions,
        })
    }
}
