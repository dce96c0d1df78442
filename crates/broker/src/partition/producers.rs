//! The idempotent producers that a partition remembers.

use tidelog_types::{ProducerState, Refusal};

use super::partition::Partition;

impl Partition {
    /// This replica's producers, by id. A follower answers, too, as in Kafka.
    pub fn producers(&self) -> Result<Vec<ProducerState>, Refusal> {
        let state = self.state.lock();
        self.check(&state)?;
        Ok(state.replica().log().producers().states())
    }
}
