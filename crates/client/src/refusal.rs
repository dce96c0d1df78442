//! The public form of an error response. Programs may name all its fields, so it cannot gain any.
//! The brokers' own `Refusal` can.

use tidelog_types::{BrokerId, ErrorCode, LeaderEpoch, Offset};

use crate::error::Error;

/// An error response, from which an [`Error`] can be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct Refusal {
    /// The code, for programs.
    pub code: ErrorCode,
    /// A description of what happened, what it affects, and what to do.
    pub message: String,
    /// The leader or coordinator and its epoch, as far as the responding broker knows.
    pub leader: Option<(BrokerId, LeaderEpoch)>,
    /// Indices of a batch's invalid records.
    pub records: Vec<u32>,
    /// The log's end, with OFFSET_MISMATCH.
    pub end_offset: Option<Offset>,
}

impl Refusal {
    /// Creates a refusal without a leader hint.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            leader: None,
            records: Vec::new(),
            end_offset: None,
        }
    }

    /// Sets the broker to contact instead.
    #[must_use]
    pub fn with_leader(self, leader: Option<(BrokerId, LeaderEpoch)>) -> Self {
        Self { leader, ..self }
    }

    /// Sets the indices of the invalid records.
    #[must_use]
    pub fn with_records(self, records: Vec<u32>) -> Self {
        Self { records, ..self }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Self::from(tidelog_types::Refusal {
            end_offset: refusal.end_offset,
            ..tidelog_types::Refusal::new(refusal.code, refusal.message)
        })
    }
}
