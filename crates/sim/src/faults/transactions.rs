//! Faults that are aimed at transactions.

use tidelog_cluster::Command;
use tidelog_cluster::command::DeleteTopic;
use tidelog_history::event::Owner;
use tidelog_types::BrokerId;

use crate::world::World;

impl World {
    /// Returns the coordinator of the first transactional id.
    pub(super) fn transaction_coordinator(&self) -> Option<BrokerId> {
        let partition = self.context.config.transactions().coordinator(Owner(0));
        self.newest_image()?.partition(partition)?.leader
    }

    /// Deletes a topic that transactions write to. The simulated operator restores it later.
    pub(super) fn delete_ledger(&mut self) -> bool {
        let deletion = DeleteTopic {
            topic_id: self.context.config.transactions().ledger.id,
            now_ms: self.context.wall_ms(),
            at_once: false,
        };
        self.has_topics() && self.submit_command(Command::DeleteTopic(deletion))
    }
}
