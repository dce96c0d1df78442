//! The idempotent producer state of a partition.

use tidelog_types::{ProducerState, Refusal};

use super::partition::Partition;

impl Partition {
    /// Returns this replica's producers, sorted by id. Works on followers too, as in Kafka.
    pub fn producers(&self) -> Result<Vec<ProducerState>, Refusal> {
        let state = self.state.lock();
        self.check(&state)?;
        Ok(state.replica().log().producers().states())
    }
}
