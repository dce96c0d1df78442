//! Makes kafka-python give up its positions after its group has removed it.
//!
//! A group removes the members of a topic that was created again, and they learn of it in
//! SyncGroup. kafka-python 3 then joins as a new member with all of its old positions. It drops
//! them only if a heartbeat or a commit fails after a completed join.

use parking_lot::Mutex;
use tidelog_types::{ErrorCode, Refusal};

const KAFKA_PYTHON: &str = "kafka-python";

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Stage {
    #[default]
    OtherClient,
    Current,
    Removed,
    Rejoined,
    Refused,
}

/// The state of the positions of the member on one connection.
#[derive(Default)]
pub(crate) struct KeptPositions(Mutex<Stage>);

impl KeptPositions {
    fn change(&self, from: Stage, to: Stage) {
        let mut stage = self.0.lock();
        if *stage == from {
            *stage = to;
        }
    }

    pub(crate) fn note_software(&self, name: &str) {
        if name == KAFKA_PYTHON {
            self.change(Stage::OtherClient, Stage::Current);
        }
    }

    pub(crate) fn note_join(&self) {
        self.change(Stage::Refused, Stage::Current);
    }

    /// Notes the response to a SyncGroup.
    pub(crate) fn note_sync(&self, error: Option<ErrorCode>) {
        match error {
            None => self.change(Stage::Removed, Stage::Rejoined),
            Some(ErrorCode::UnknownMemberId) => self.change(Stage::Current, Stage::Removed),
            Some(_) => {}
        }
    }

    /// Refuses a heartbeat or a commit of a member that has kept its positions.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        self.change(Stage::Rejoined, Stage::Refused);
        if *self.0.lock() != Stage::Refused {
            return Ok(());
        }
        let text = "the member has kept its positions from before it was removed from the group";
        Err(Refusal::new(ErrorCode::IllegalGeneration, text).with_advice("rejoin the group"))
    }
}
