//! The state of a producer after one more of its batches (P25, T9).

use std::collections::VecDeque;

use tidelog_types::{
    BatchInfo, BatchKind, Marker, ProducerIdentity, ProducerStamp, ProducerState, RememberedBatch, Sequence,
    TransactionTrace,
};

/// Returns the state of the batch's producer, which had the state `before`. Returns `None` for a
/// batch without a producer.
pub(super) fn next_state(before: Option<ProducerState>, batch: &BatchInfo) -> Option<ProducerState> {
    match batch.kind {
        BatchKind::Marker(marker) => Some(after_marker(before, batch, marker)),
        BatchKind::Plain | BatchKind::Transactional => Some(after_records(before, batch, batch.producer?)),
    }
}

fn after_records(before: Option<ProducerState>, batch: &BatchInfo, stamp: ProducerStamp) -> ProducerState {
    let mut state = in_epoch(before, stamp.identity(), batch);
    // A topic's copy makes its producers begin again, by a batch that jumps to the last sequence.
    let next = state
        .batches
        .back()
        .map(|newest| newest.last_sequence().advanced_by(1));
    if stamp.base_sequence == Sequence::LAST && next != Some(Sequence::LAST) {
        state.batches.clear();
    }
    if state.batches.len() == ProducerState::REMEMBERED_BATCHES {
        state.batches.pop_front();
    }
    state.batches.push_back(RememberedBatch {
        base_sequence: stamp.base_sequence,
        base_offset: batch.base_offset,
        last_offset: batch.last_offset,
        timestamp_ms: batch.max_timestamp_ms,
    });
    if batch.kind == BatchKind::Transactional && state.transaction.open_from().is_none() {
        state.transaction.from = Some(batch.base_offset);
    }
    state
}

/// A marker of the producer's own epoch keeps the remembered batches, because its sequence goes on.
fn after_marker(before: Option<ProducerState>, batch: &BatchInfo, marker: Marker) -> ProducerState {
    let mut producer = marker.producer;
    if let Some(before) = &before {
        producer.epoch = producer.epoch.max(before.epoch);
    }
    let mut state = in_epoch(before, producer, batch);
    state.transaction = TransactionTrace {
        ended: marker.number,
        from: state.transaction.open_from(),
        marker: Some(batch.base_offset),
    };
    state
}

fn in_epoch(before: Option<ProducerState>, producer: ProducerIdentity, batch: &BatchInfo) -> ProducerState {
    let transaction = before.as_ref().map(|state| state.transaction);
    let batches = match before {
        Some(state) if state.epoch == producer.epoch => state.batches,
        _ => VecDeque::with_capacity(ProducerState::REMEMBERED_BATCHES),
    };
    ProducerState {
        id: producer.id,
        epoch: producer.epoch,
        batches,
        last_timestamp_ms: batch.max_timestamp_ms,
        transaction: transaction.unwrap_or_default(),
    }
}
