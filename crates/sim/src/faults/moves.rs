//! The operator moves partitions during the fault phase.

use tidelog_cluster::Command;
use tidelog_cluster::command::PartitionMoves;
use tidelog_types::BrokerId;

use crate::world::World;

impl World {
    /// Moves some partitions, cancels their moves, or changes the rate.
    pub(super) fn move_partitions(&mut self) -> bool {
        let Some(image) = self.newest_image().filter(|_| self.has_topics()) else {
            return false;
        };
        if self.context.random.per_mille(200) {
            let rate = self.context.random.pick(&[None, Some(8_000), Some(30_000)]);
            self.nemesis.has_set_move_rate = true;
            self.submit_command(Command::SetMoveRate(rate.flatten()));
        }
        let mut moves = PartitionMoves::new();
        for topic in image.topics() {
            // The queues' and the groups' topics keep three replicas, so that a disk may be lost.
            let is_own = self.context.config.topics.iter().any(|own| own.id == topic.id);
            for (id, known) in topic.iter() {
                let random = &mut self.context.random;
                if known.reassignment.is_some() && random.per_mille(200) {
                    moves.insert(id, None);
                } else if random.per_mille(400) {
                    let factor = if is_own {
                        random.pick(&[1, 2, 3, 3, 3, 4])
                    } else {
                        None
                    };
                    moves.insert(id, Some(self.draw_brokers(factor.unwrap_or(3))));
                }
            }
        }
        !moves.is_empty() && self.submit_command(Command::MovePartitions(moves))
    }

    /// True while a rate is set that may be below the producers', so that no move would end.
    pub(super) fn has_low_move_rate(&self) -> bool {
        self.nemesis.has_set_move_rate && self.newest_image().is_none_or(|image| image.move_rate.is_some())
    }

    pub(super) fn draw_brokers(&mut self, count: usize) -> Vec<BrokerId> {
        let mut all: Vec<_> = self.context.config.broker_ids().collect();
        let mut draw = || all.remove(self.context.random.below(all.len() as u64) as usize);
        (0..count).map(|_| draw()).collect()
    }
}
