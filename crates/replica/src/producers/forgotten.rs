//! Tracks which producers' state may have been dropped (R9).
//!
//! Kafka's clients continue their sequence numbers no matter how long they were idle. So if a
//! leader may have dropped a producer's state, it has to accept a first batch with any sequence
//! number. For any other unknown producer, a sequence number other than 0 means that an earlier
//! batch is missing.

use std::collections::VecDeque;

use tidelog_types::{ProducerEpoch, ProducerId, ProducerState, TransactionTrace};

use super::ProducerChanges;

/// Ids from this value on are never used by producers, because Kafka's ids are non-negative signed
/// integers.
const FIRST_RESERVED_ID: u64 = 1 << 63;

/// The highest producer id whose state may have been dropped. The state of any lower id may have
/// been dropped too.
///
/// The value is persisted with the log's producer states, as a marker entry that has a reserved id
/// and no batches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ForgottenIds(Option<ProducerId>);

impl ForgottenIds {
    /// The highest valid producer id.
    pub(super) const MAX_ID: ProducerId = ProducerId(FIRST_RESERVED_ID - 1);

    /// Removes the marker from a log's stored producers, and returns its value.
    pub(super) fn take_from(producers: &mut Vec<ProducerState>) -> Self {
        let notes = producers.extract_if(.., |state| state.id.0 >= FIRST_RESERVED_ID);
        Self(notes.map(|note| ProducerId(note.id.0 - FIRST_RESERVED_ID)).max())
    }

    pub(super) fn may_include(self, id: ProducerId) -> bool {
        self.0.is_some_and(|highest| id <= highest)
    }

    /// Records that a producer's state was dropped, and adds any marker update to `changes`.
    pub(super) fn add(&mut self, id: ProducerId, changes: &mut ProducerChanges) {
        if self.may_include(id) {
            return;
        }
        changes.forgotten.extend(self.note());
        self.0 = Some(id);
        changes.changed.extend(self.stored());
    }

    /// Returns the marker entry.
    pub(super) fn stored(self) -> Option<ProducerState> {
        self.note().map(|id| ProducerState {
            id,
            epoch: ProducerEpoch(0),
            batches: VecDeque::new(),
            last_timestamp_ms: 0,
            transaction: TransactionTrace::default(),
        })
    }

    fn note(self) -> Option<ProducerId> {
        self.0.map(|highest| ProducerId(FIRST_RESERVED_ID + highest.0))
    }
}
