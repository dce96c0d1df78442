//! The texts of a replica's errors.

use tidelog_types::{ErrorCode, Offset, Refusal};

/// Builds the error for an append at another offset than the log's end. The driver must hold it
/// back until the high watermark has reached that end (R25).
pub(super) fn mismatch(expected: Offset, end: Offset) -> Refusal {
    let text = format!(
        "the partition ends at offset {end}, not at the expected offset {expected}, so nothing was appended"
    );
    Refusal {
        end_offset: Some(end),
        ..Refusal::new(ErrorCode::OffsetMismatch, text).with_advice("read up to that end, then decide again")
    }
}

pub(super) fn refusal(code: ErrorCode) -> Refusal {
    let (what, advice) = match code {
        ErrorCode::TransactionAbortable => (
            "the batch's transaction has already ended in this partition",
            "abort it, and begin another",
        ),
        ErrorCode::InvalidTxnState => (
            "the producer has an open transaction in this partition, but the batch is not part of it",
            "end the transaction first",
        ),
        ErrorCode::NotEnoughReplicas => (
            "the partition has fewer in-sync replicas than min.insync.replicas, so nothing was appended",
            "retry later",
        ),
        ErrorCode::NotEnoughReplicasAfterAppend => (
            "the batch was written, but to fewer in-sync replicas than min.insync.replicas, so it may be \
             lost",
            "retry",
        ),
        ErrorCode::UnknownProducerId => (
            "the broker has no state for this producer, and the batch does not begin at sequence 0",
            "start a new producer epoch",
        ),
        ErrorCode::InvalidProducerEpoch => ("this producer was fenced by a newer instance and must stop", ""),
        ErrorCode::OutOfOrderSequenceNumber => (
            "the batch's sequence number is out of order: an earlier batch is missing",
            "",
        ),
        ErrorCode::DuplicateSequenceNumber => (
            "the batch is a duplicate: it was already written, but the broker no longer knows at which \
             offset",
            "",
        ),
        ErrorCode::StaleBrokerEpoch => ("the fetching broker's epoch is stale", ""),
        ErrorCode::NotLeaderOrFollower => ("the fetching broker is not a replica of the partition", ""),
        _ => ("refused", ""),
    };
    Refusal::new(code, what).with_advice(advice)
}
