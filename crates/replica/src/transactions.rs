//! A leader's checks of transactional batches and markers (R20, R21), and the filter of aborted
//! batches (R23).
//!
//! A marker, a permit or the word of a replaced coordinator may come late. One question settles all
//! three: is its number above the last one that ended in this log?

use std::collections::BTreeMap;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{
    Abort, BatchInfo, BatchKind, ErrorCode, LeaderEpoch, Marker, Offset, ProducerId, ProducerStamp,
    TransactionNumber,
};

use crate::producers::ProducerTable;

/// A coordinator's word that a partition belongs to a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permit {
    pub number: TransactionNumber,
    /// The leadership that asked. A later one may have lost the marker that voids the permit.
    pub leader_epoch: LeaderEpoch,
}

/// The conditions of an append, besides its producer's sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Conditions {
    /// Needed for the first batch of a transaction in this log.
    pub permit: Option<Permit>,
    /// The offset at which the batch must begin (R25).
    pub expected_offset: Option<Offset>,
}

/// True if the stamp's producer has a transaction open here, in the stamp's epoch.
pub(crate) fn is_open(producers: &ProducerTable, stamp: ProducerStamp) -> bool {
    let state = producers.get(stamp.id);
    state.is_some_and(|state| state.epoch == stamp.epoch && state.transaction.open_from().is_some())
}

/// Checks a batch of records against its producer's transaction (R20).
pub(crate) fn check(
    producers: &ProducerTable,
    stamp: ProducerStamp,
    kind: BatchKind,
    permit: Option<Permit>,
) -> Result<(), ErrorCode> {
    let trace = producers.get(stamp.id).map(|state| state.transaction);
    let trace = trace.unwrap_or_default();
    if kind == BatchKind::Plain {
        return trace
            .open_from()
            .map_or(Ok(()), |_| Err(ErrorCode::InvalidTxnState));
    }
    let is_valid = |permit: Permit| permit.number > trace.ended || mutant::is_on(Mutant::TakeLateJoin);
    let is_admitted = match permit {
        // A late permit is void even if the producer's next transaction is open here.
        Some(permit) => is_valid(permit),
        None => is_open(producers, stamp) || mutant::is_on(Mutant::JoinWithoutAsking),
    };
    is_admitted.then_some(()).ok_or(ErrorCode::TransactionAbortable)
}

/// Returns the offset of the marker that stands for this one, if the log has one (R21).
pub(crate) fn written_at(producers: &ProducerTable, marker: Marker) -> Option<Offset> {
    let trace = producers.get(marker.producer.id)?.transaction;
    let is_over = trace.ended >= marker.number && !mutant::is_on(Mutant::WriteMarkerTwice);
    trace.marker.filter(|_| is_over)
}

/// The aborted transactions of a part of a log.
#[derive(Debug, Clone, Default)]
pub struct AbortedBatches {
    /// The first offset of each, by producer and marker.
    notes: BTreeMap<(ProducerId, Offset), Offset>,
}

impl AbortedBatches {
    pub fn new(notes: impl IntoIterator<Item = Abort>) -> Self {
        let notes = notes.into_iter();
        Self {
            notes: notes
                .map(|note| ((note.producer, note.marker), note.from))
                .collect(),
        }
    }

    /// True if the batch belongs to an aborted transaction.
    pub fn covers(&self, batch: &BatchInfo) -> bool {
        let (BatchKind::Transactional, Some(stamp)) = (batch.kind, batch.producer) else {
            return false;
        };
        let mut later = self
            .notes
            .range((stamp.id, batch.base_offset)..=(stamp.id, Offset::MAX));
        later.next().is_some_and(|(_, from)| *from <= batch.last_offset)
    }
}
