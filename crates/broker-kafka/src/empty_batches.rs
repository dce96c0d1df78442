//! Makes batches without records safe for Kafka's clients. Aborts and compaction leave them.
//!
//! - kafka-go panics at two of them in a row.
//! - kafkajs and kafka-go move on only past a record, which may be a marker.

use bytes::Bytes;
use tidelog_broker::service::log::PartitionData;
use tidelog_broker::service::log::producer_ids::UNSET_ID;
use tidelog_record::{Batch, HEADER_BYTES};
use tidelog_types::{Marker, ProducerEpoch, ProducerIdentity, TransactionNumber, TransactionOutcome};

/// A marker that ends no transaction, because its producer id is never given out.
const STAND_IN: Marker = Marker {
    producer: ProducerIdentity {
        id: UNSET_ID,
        epoch: ProducerEpoch(0),
    },
    number: TransactionNumber(0),
    outcome: TransactionOutcome::Abort,
};

/// Returns the batches to send. A run of empty batches shrinks to its last one. If the read has no
/// record and ends before its transaction's marker, a marker stands in for its last offset.
pub(crate) fn for_clients(read: PartitionData) -> Vec<Bytes> {
    let mut batches = read.batches;
    batches.dedup_by(|next, kept| {
        let is_run = is_empty(next) && is_empty(kept);
        if is_run {
            std::mem::swap(next, kept);
        }
        is_run
    });
    if let [only] = batches.as_mut_slice()
        && is_empty(only)
        && read.next_offset < read.high_watermark
        && let Some(marker) = marker_for(only)
    {
        *only = marker;
    }
    batches
}

const fn is_empty(batch: &Bytes) -> bool {
    batch.len() == HEADER_BYTES
}

fn marker_for(empty: &Bytes) -> Option<Bytes> {
    let empty = Batch::framed(empty.clone()).ok()?.info();
    let marker = Batch::marker(STAND_IN, empty.max_timestamp_ms.max(0)).ok()?;
    Some(marker.assign(empty.last_offset, empty.leader_epoch).into_bytes())
}

#[cfg(test)]
mod tests {
    use tidelog_record::{BatchBuilder, Compression, NewRecord};
    use tidelog_types::{LeaderEpoch, Offset};

    use super::*;

    /// Reads batches of two offsets each, where `-` is an empty one. Returns the last offset and
    /// kind of each batch that is sent.
    fn sent(log: &str, high_watermark: u64) -> Vec<(u64, char)> {
        let batches = (0..).step_by(2).zip(log.chars()).map(|(offset, kind)| {
            let mut builder = BatchBuilder::new(Compression::None);
            for _ in 0..2 {
                builder.append(NewRecord::new(1, None, None)).unwrap();
            }
            let batch = builder
                .build(None)
                .unwrap()
                .assign(Offset(offset), LeaderEpoch(3));
            if kind == '-' { batch.emptied() } else { batch }.into_bytes()
        });
        let read = PartitionData {
            appended: tidelog_types::AppendTimes::UNKNOWN,
            epoch_start: Offset::ZERO,
            batches: batches.collect(),
            high_watermark: Offset(high_watermark),
            stable_offset: Offset(high_watermark),
            readable_end: Offset(high_watermark),
            log_start: Offset::ZERO,
            leader_epoch: LeaderEpoch(4),
            next_offset: Offset(2 * log.len() as u64),
        };
        let describe = |bytes: Bytes| {
            let kind = if is_empty(&bytes) { '-' } else { 'r' };
            let info = Batch::framed(bytes).unwrap().info();
            assert_eq!(info.leader_epoch, LeaderEpoch(3));
            (info.last_offset.0, if info.is_marker() { 'm' } else { kind })
        };
        for_clients(read).into_iter().map(describe).collect()
    }

    #[test]
    fn run_of_empty_batches_shrinks_to_its_last() {
        assert_eq!(sent("---rr--", 20), [(5, '-'), (7, 'r'), (9, 'r'), (13, '-')]);
    }

    #[test]
    fn read_inside_an_abort_ends_with_a_marker() {
        assert_eq!(sent("---", 20), [(5, 'm')]);
        assert_eq!(sent("r", 20), [(1, 'r')]);
        assert_eq!(sent("", 20), []);
    }

    #[test]
    fn compacted_end_of_a_log_gets_no_marker() {
        assert_eq!(sent("---", 6), [(5, '-')]);
    }
}
