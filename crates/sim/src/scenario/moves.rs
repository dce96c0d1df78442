//! Scenario actions of an operator who moves the scenario's partition.

use tidelog_cluster::Command;
use tidelog_types::BrokerId;

use super::Cluster;

impl Cluster {
    /// Requests a move, without waiting for the outcome.
    #[track_caller]
    pub fn move_to(&mut self, brokers: &[BrokerId]) {
        let moves = [(self.partition(), Some(brokers.to_vec()))];
        self.submit_command(Command::MovePartitions(moves.into()));
    }

    #[track_caller]
    pub fn cancel_move(&mut self) {
        self.submit_command(Command::MovePartitions([(self.partition(), None)].into()));
    }

    /// Sets the move rate, and waits until all running brokers know it.
    #[track_caller]
    pub fn set_move_rate(&mut self, bytes_per_second: Option<u64>) {
        self.submit_command(Command::SetMoveRate(bytes_per_second));
        self.until(|now| now.is_known_by_all(|image| image.move_rate == bytes_per_second));
    }

    pub fn is_moving(&self) -> bool {
        self.registration().reassignment.is_some()
    }

    /// True if exactly these brokers hold the partition, and it does not move.
    pub fn is_at(&self, brokers: &[BrokerId]) -> bool {
        let replicas = self.registration().replicas;
        !self.is_moving() && replicas.len() == brokers.len() && brokers.iter().all(|id| replicas.contains(id))
    }

    /// True if the metadata still lists a former replica of the partition.
    pub fn lists_removed_replicas(&self) -> bool {
        !self.registration().removed.is_empty()
    }

    /// Returns a broker that has no replica of the partition.
    ///
    /// # Panics
    /// If there is none.
    pub fn spare_broker(&self) -> BrokerId {
        let (replicas, mut brokers) = (self.registration().replicas, self.brokers().into_iter());
        let spare = brokers.find(|broker| !replicas.contains(broker));
        spare.expect("the scenario has more brokers than replicas")
    }
}
