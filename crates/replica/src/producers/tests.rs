use std::assert_matches;

use tidelog_types::{LeaderEpoch, ProducerEpoch, Sequence};

use super::*;

const OURS: IfForgotten = IfForgotten::BumpsEpoch;
const KAFKAS: IfForgotten = IfForgotten::Continues;

fn stamp(id: u64, epoch: u16, sequence: i32) -> ProducerStamp {
    ProducerStamp {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
        base_sequence: Sequence::from_wire(sequence).unwrap(),
    }
}

fn batch(base: u64, count: u64, producer: ProducerStamp) -> BatchInfo {
    BatchInfo {
        producer: Some(producer),
        leader_epoch: LeaderEpoch(1),
        ..crate::log::tests::batch(base, count, 1)
    }
}

/// Returns a table with `batches` two-record batches from producer 7, epoch 0.
fn table(batches: u64) -> ProducerTable {
    let mut table = ProducerTable::default();
    for n in 0..batches {
        table.replay(&batch(2 * n, 2, stamp(7, 0, 2 * n as i32)), Duration::ZERO);
    }
    table
}

#[test]
fn r9_last_five_batches_are_recognised_as_duplicates() {
    let table = table(7);
    for n in 2..7 {
        let SequenceCheck::Duplicate(original) = table.check(stamp(7, 0, 2 * n), 2, OURS) else {
            panic!("batch {n} is not recognised")
        };
        assert_eq!(original.base_offset, Offset(2 * n as u64));
    }
    let too_old = SequenceCheck::Refused(ErrorCode::DuplicateSequenceNumber);
    assert_eq!(table.check(stamp(7, 0, 2), 2, OURS), too_old);
}

#[test]
fn r9_a_gap_is_out_of_order() {
    let table = table(3);
    assert_eq!(table.check(stamp(7, 0, 6), 1, OURS), SequenceCheck::Next);
    let gap = SequenceCheck::Refused(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(table.check(stamp(7, 0, 7), 1, OURS), gap);
    assert_eq!(
        table.check(stamp(7, 0, 5), 3, OURS),
        gap,
        "an overlap is no duplicate"
    );
}

#[test]
fn r9_epochs_fence_and_begin_at_zero() {
    let mut table = table(1);
    table.replay(&batch(2, 1, stamp(7, 3, 0)), Duration::ZERO);
    let refused = SequenceCheck::Refused;
    assert_eq!(
        table.check(stamp(7, 2, 0), 1, OURS),
        refused(ErrorCode::InvalidProducerEpoch)
    );
    assert_eq!(table.check(stamp(7, 4, 0), 1, OURS), SequenceCheck::Next);
    assert_eq!(
        table.check(stamp(7, 4, 1), 1, OURS),
        refused(ErrorCode::OutOfOrderSequenceNumber)
    );
    assert_eq!(table.check(stamp(8, 0, 0), 1, OURS), SequenceCheck::Next);
    assert_eq!(
        table.check(stamp(8, 0, 1), 1, OURS),
        refused(ErrorCode::OutOfOrderSequenceNumber)
    );
}

#[test]
fn kafka_w18_r9_forgotten_producer_continues() {
    let day = Duration::from_hours(24);
    let mut table = table(3);
    table.replay(&batch(6, 1, stamp(9, 0, 0)), day);
    table.committed(Offset(7));
    let missing = SequenceCheck::Refused(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(
        table.check(stamp(6, 0, 4), 1, KAFKAS),
        missing,
        "nobody is forgotten"
    );

    let changes = table.expire(day, day);
    assert_eq!(changes.forgotten, [ProducerId(7)]);
    let stored = [changes.changed, table.states()].concat();
    for table in [table, ProducerTable::recovered(stored, Offset(7), day)] {
        assert_eq!((table.len(), table.states().len()), (1, 1));
        assert_eq!(table.check(stamp(7, 0, 6), 1, KAFKAS), SequenceCheck::Next);
        let unknown = SequenceCheck::Refused(ErrorCode::UnknownProducerId);
        assert_eq!(table.check(stamp(7, 0, 6), 1, OURS), unknown);
        assert_eq!(table.check(stamp(7, 0, 6), 1, IfForgotten::MustWait), missing);
        assert_eq!(table.check(stamp(8, 0, 6), 1, KAFKAS), missing, "it is newer");
        assert_eq!(
            table.check(stamp(9, 0, 6), 1, KAFKAS),
            missing,
            "it is remembered"
        );
    }
}

/// Kafka's clients track sequence numbers by topic name, so they continue their sequence in a topic
/// that was deleted and recreated.
#[test]
fn kafka_w18_r9_producer_continues_in_recreated_topic() {
    let mut table = ProducerTable::default();
    let gap = SequenceCheck::Refused(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(table.check(stamp(7, 0, 4), 2, KAFKAS), gap);
    let always = IfForgotten::AlwaysContinues;
    assert_eq!(table.check(stamp(7, 0, 4), 2, always), SequenceCheck::Next);
    table.replay(&batch(0, 2, stamp(7, 0, 4)), Duration::ZERO);
    assert_eq!(table.check(stamp(7, 0, 6), 2, KAFKAS), SequenceCheck::Next);
    assert_eq!(table.check(stamp(7, 0, 8), 2, always), gap, "it is known by now");
}

#[test]
fn kafka_w18_r9_batch_before_first_known_is_refused() {
    let mut table = ProducerTable::default();
    table.reset(Offset(40));
    assert_eq!(table.check(stamp(7, 0, 8), 2, KAFKAS), SequenceCheck::Next);
    table.replay(&batch(40, 2, stamp(7, 0, 8)), Duration::ZERO);
    let missing = SequenceCheck::Refused(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(table.check(stamp(7, 0, 6), 2, KAFKAS), missing);
    // The earlier batch is still refused as out of order after more batches have been stored than
    // the table remembers.
    let mut later = table.clone();
    for n in 1..7 {
        later.replay(
            &batch(40 + 2 * n, 2, stamp(7, 0, 8 + 2 * n as i32)),
            Duration::ZERO,
        );
    }
    assert_eq!(later.check(stamp(7, 0, 6), 2, KAFKAS), missing);
    // A producer that bumps its epoch when its state is dropped leaves no gaps in its sequence. So
    // its earlier batch must have been stored, and deleted since.
    let stored = SequenceCheck::Refused(ErrorCode::DuplicateSequenceNumber);
    assert_eq!(table.check(stamp(7, 0, 6), 2, OURS), stored);
}

#[test]
fn kafka_w18_r9_one_marker_covers_all_forgotten() {
    let mut table = ProducerTable::default();
    let mut stored = std::collections::BTreeMap::new();
    for id in [5, 3, 8] {
        let now = Duration::from_secs(id);
        table.replay(&batch(id, 1, stamp(id, 0, 0)), now);
        table.committed(Offset(id + 1));
        let changes = table.expire(now, Duration::ZERO);
        stored.extend(changes.changed.into_iter().map(|state| (state.id, state)));
        stored.retain(|id, _| !changes.forgotten.contains(id));
        assert_eq!(stored.len(), 1);
    }
    let stored = stored.into_values().collect();
    let table = ProducerTable::recovered(stored, Offset(9), Duration::ZERO);
    assert_eq!(table.check(stamp(8, 0, 1), 1, KAFKAS), SequenceCheck::Next);
}

#[test]
fn kafka_w19_r9_sequences_wrap() {
    let mut table = ProducerTable::default();
    table.replay(&batch(0, 2, stamp(7, 0, i32::MAX - 1)), Duration::ZERO);
    assert_eq!(table.check(stamp(7, 0, 0), 1, OURS), SequenceCheck::Next);
    table.replay(&batch(2, 1, stamp(7, 0, 0)), Duration::ZERO);
    assert_matches!(
        table.check(stamp(7, 0, i32::MAX - 1), 2, OURS),
        SequenceCheck::Duplicate(_)
    );
}

#[test]
fn p25_truncation_equals_replay_of_remainder() {
    for left in 0..8 {
        let mut truncated = table(8);
        truncated.truncate(Offset(2 * left), Duration::ZERO);
        assert_eq!(truncated.states(), table(left).states(), "{left} batches left");
    }
}

#[test]
fn p25_truncation_returns_changes() {
    let mut table = table(1);
    table.replay(&batch(2, 2, stamp(7, 0, 2)), Duration::ZERO);
    table.replay(&batch(4, 1, stamp(9, 0, 0)), Duration::ZERO);
    let changes = table.truncate(Offset(2), Duration::ZERO);
    let changed = vec![table.get(ProducerId(7)).unwrap().clone()];
    assert_eq!(
        changes,
        ProducerChanges {
            changed,
            forgotten: vec![ProducerId(9)]
        }
    );
}

#[test]
fn p25_recovered_tail_needs_scan() {
    let states = table(3).states();
    let mut recovered = ProducerTable::recovered(states, Offset(6), Duration::ZERO);
    assert!(recovered.can_truncate(Offset(6)));
    assert!(!recovered.can_truncate(Offset(4)));
    let changes = recovered.rebuilt(table(2).states(), Offset(4), Duration::ZERO);
    assert_eq!(changes.changed, table(2).states());
    assert!(recovered.can_truncate(Offset(4)));
}

#[test]
fn p25_scan_affects_only_truncated_producers() {
    let mut states = table(3).states();
    let mut other = ProducerTable::default();
    other.replay(&batch(6, 1, stamp(8, 0, 3)), Duration::ZERO);
    other.replay(&batch(7, 1, stamp(9, 0, 0)), Duration::ZERO);
    states.extend(other.states());
    let mut recovered = ProducerTable::recovered(states, Offset(8), Duration::ZERO);
    // Everything below the new end was deleted, so the scan finds no producers.
    let changes = recovered.rebuilt(vec![], Offset(6), Duration::ZERO);
    assert_eq!(changes.forgotten, [ProducerId(8), ProducerId(9)]);
    assert_eq!(recovered.states(), table(3).states());
    let missing = SequenceCheck::Refused(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(recovered.check(stamp(8, 0, 3), 1, KAFKAS), SequenceCheck::Next);
    assert_eq!(recovered.check(stamp(9, 0, 3), 1, KAFKAS), missing);
}

#[test]
fn p25_trimmed_batches_stay_remembered() {
    let mut recovered = ProducerTable::recovered(table(4).states(), Offset(8), Duration::ZERO);
    let changes = recovered.rebuilt(vec![], Offset(6), Duration::ZERO);
    assert_eq!(changes.changed, table(3).states());
    assert_eq!(recovered.states(), table(3).states());
}

#[test]
fn p25_replay_without_unneeded_stamps_is_equal() {
    let batches: Vec<_> = (0..14)
        .map(|n| batch(2 * n, 2, stamp(7 + n % 2, 0, n as i32)))
        .collect();
    let replayed = |batches: &[BatchInfo]| {
        let mut table = ProducerTable::default();
        for batch in batches {
            table.replay(batch, Duration::ZERO);
        }
        table
    };
    for (high_watermark, until) in (0..=14).flat_map(|high| (0..=high).map(move |until| (high, until))) {
        let mut table = replayed(&batches);
        table.committed(Offset(2 * high_watermark));
        let needed = table.needed_stamps(Offset(2 * until));
        let mut left = batches.clone();
        for batch in &mut left[..until as usize] {
            batch.producer = batch.producer.filter(|_| needed.has(batch));
        }
        for end in until as usize..=14 {
            assert_eq!(
                replayed(&left[..end]).states(),
                replayed(&batches[..end]).states(),
                "compacted up to {until} below {high_watermark}, and cut at {end}"
            );
        }
        if until == high_watermark {
            let stamps = left[..until as usize]
                .iter()
                .filter(|batch| batch.producer.is_some());
            assert!(stamps.count() <= 10, "those of both producers' last five batches");
        }
    }
}

#[test]
fn r9_only_a_crowded_topic_forgets_its_producers_early() {
    let seconds = |share, total| crowded_expiration(share, (total, 1000)).map(|time| time.as_secs());
    assert_eq!(
        [seconds((300, 400), 300), seconds((400, 300), 400)],
        [None, Some(600)]
    );
    assert_eq!(seconds((1600, 0), 1600), Some(30));
}

#[test]
fn r9_idle_producer_expires_unless_uncommitted() {
    let day = Duration::from_hours(24);
    let mut table = table(1);
    assert_eq!(table.expire(day, day).forgotten, []);
    table.committed(Offset(2));
    assert_eq!(table.expire(Duration::from_hours(23), day).forgotten, []);
    assert_eq!(table.expire(day, day).forgotten, [ProducerId(7)]);
    assert!(table.is_empty());
}
