use tidelog_record::{BatchBuilder, Compression, NewRecord};
use tidelog_types::ErrorCode;

use super::super::options::OffsetReset;
use super::*;
use crate::error::ErrorKind;
use crate::fake::{assigned, batch, partition};
use crate::offsets::OffsetAt;

fn slots(partitions: u32) -> Slots {
    let mut slots = Slots::new(FetchOptions::default());
    for index in 0..partitions {
        let id = slots.add(assigned("t", index), None);
        slots.begin(id, Some(StartAt::Offset(0)));
    }
    slots
}

fn respond(slots: &mut Slots, slot: u64, batches: Vec<Batch>) {
    let id = SlotId(slot);
    slots.by_id.get_mut(&id).unwrap().in_flight = Some(9);
    let verified = VerifiedFetch {
        epoch_start: None,
        leader_epoch: LeaderEpoch(1),
        high_watermark: Offset(100),
        batches,
        damaged: None,
    };
    slots.fetched(id, 9, verified);
}

fn hand_out_all(slots: &mut Slots, ends: Option<&Ends>) -> Vec<(u32, u64)> {
    std::iter::from_fn(|| slots.hand_out(ends, Instant::now()).record)
        .map(|record| record.unwrap())
        .map(|record| (record.partition, record.offset))
        .collect()
}

#[test]
fn partitions_take_turns_by_batch() {
    let mut slots = slots(2);
    respond(&mut slots, 0, vec![batch(0, 2), batch(2, 2)]);
    respond(&mut slots, 1, vec![batch(0, 1), batch(1, 1)]);
    assert_eq!(
        hand_out_all(&mut slots, None),
        [(0, 0), (0, 1), (1, 0), (0, 2), (0, 3), (1, 1)]
    );
    assert_eq!(slots.buffered_bytes(), 0);
}

/// Returns the partitions and offsets of up to `limit` records that are taken at once.
fn hand_out_more(slots: &mut Slots, limit: usize, ends: Option<&Ends>) -> Vec<(u32, u64)> {
    let mut records = Vec::new();
    slots.hand_out_more(&mut records, limit, ends, Instant::now());
    records
        .iter()
        .map(|record| (record.partition, record.offset))
        .collect()
}

#[test]
fn many_at_once_come_in_the_order_of_single_records() {
    let filled = || {
        let mut slots = slots(3);
        respond(&mut slots, 0, vec![batch(0, 3), batch(3, 4)]);
        respond(&mut slots, 1, vec![batch(0, 1), batch(1, 2)]);
        respond(&mut slots, 2, vec![batch(0, 2)]);
        slots.with(SlotId(2), |slot| slot.paused = true);
        slots
    };
    let ends = Ends::from([(partition("t", 0), 5)]);
    for ends in [None, Some(&ends)] {
        let mut singly = filled();
        let expected = hand_out_all(&mut singly, ends);
        for limit in 1..12 {
            let mut slots = filled();
            for chunk in expected.chunks(limit) {
                assert_eq!(hand_out_more(&mut slots, limit, ends), chunk);
            }
            assert_eq!(hand_out_more(&mut slots, limit, ends), []);
            assert_eq!(slots.buffered_bytes(), singly.buffered_bytes());
        }
    }
}

#[test]
fn many_at_once_are_limited_by_their_decompressed_size() {
    let value = vec![b'a'; MANY_BYTES / 4];
    let compressed = |offset| {
        let mut builder = BatchBuilder::new(Compression::Lz4);
        builder.append(NewRecord::new(0, None, Some(&value))).unwrap();
        builder
            .build(None)
            .unwrap()
            .assign(Offset(offset), LeaderEpoch(1))
    };
    let mut slots = slots(1);
    respond(&mut slots, 0, (0..6).map(compressed).collect());
    assert_eq!(hand_out_more(&mut slots, 500, None).len(), 4);
    assert_eq!(hand_out_more(&mut slots, 500, None).len(), 2);
}

#[test]
fn many_at_once_stop_before_an_error() {
    let mut slots = slots(2);
    respond(&mut slots, 0, vec![batch(0, 2), batch(2, 1)]);
    slots.with(SlotId(1), |slot| {
        slot.fail(Error::new(ErrorKind::Corrupt, "because"));
    });
    assert_eq!(hand_out_more(&mut slots, 9, None), [(0, 0), (0, 1)]);
    let error = slots.hand_out(None, Instant::now()).record.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupt);
    assert_eq!(hand_out_more(&mut slots, 9, None), [(0, 2)]);
}

#[test]
fn paused_partition_keeps_buffered_records() {
    let mut slots = slots(2);
    respond(&mut slots, 0, vec![batch(0, 2)]);
    respond(&mut slots, 1, vec![batch(0, 1)]);
    slots.with(SlotId(0), |slot| slot.paused = true);
    assert_eq!(hand_out_all(&mut slots, None), [(1, 0)]);
    slots.with(SlotId(0), |slot| slot.paused = false);
    assert_eq!(hand_out_all(&mut slots, None), [(0, 0), (0, 1)]);
}

#[test]
fn records_at_or_beyond_end_are_not_delivered() {
    let mut slots = slots(2);
    let ends = Ends::from([(partition("t", 0), 1), (partition("t", 1), 0)]);
    respond(&mut slots, 0, vec![batch(0, 3)]);
    respond(&mut slots, 1, vec![batch(0, 1)]);
    assert!(!slots.have_reached(&ends));
    assert_eq!(hand_out_all(&mut slots, Some(&ends)), [(0, 0)]);
    assert!(slots.have_reached(&ends));
    assert_eq!(hand_out_all(&mut slots, None).len(), 3);
}

#[test]
fn revoked_partition_stops_delivery_and_keeps_marks() {
    let mut slots = slots(1);
    respond(&mut slots, 0, vec![batch(0, 2)]);
    slots.hand_out(None, Instant::now()).record.unwrap().unwrap();
    slots.get_mut(&partition("t", 0)).unwrap().marks.mark(Offset(0));
    slots.leave(SlotId(0));
    assert!(hand_out_all(&mut slots, None).is_empty());
    assert_eq!(slots.committable(None)[0].2.offset, Offset(1));
    slots.remove(SlotId(0));
    assert_eq!((slots.buffered_bytes(), slots.todo.len()), (0, 0));
}

#[test]
fn response_from_before_seek_is_ignored() {
    let mut slots = slots(1);
    slots.by_id.get_mut(&SlotId(0)).unwrap().in_flight = Some(1);
    slots.with(SlotId(0), |slot| slot.seek(StartAt::Offset(50)));
    let late = VerifiedFetch {
        epoch_start: None,
        leader_epoch: LeaderEpoch(1),
        high_watermark: Offset(9),
        batches: vec![batch(0, 3)],
        damaged: None,
    };
    slots.fetched(SlotId(0), 1, late);
    assert!(hand_out_all(&mut slots, None).is_empty());
    assert_eq!(slots.get(&partition("t", 0)).unwrap().position, Offset(50));
}

#[test]
fn out_of_range_position_is_reset_or_reported() {
    let now = Instant::now();
    let gone = || Error::new(ErrorKind::Refused(ErrorCode::OffsetOutOfRange), "gone");
    for reset in [OffsetReset::Earliest, OffsetReset::Latest, OffsetReset::None] {
        let mut slots = slots(1);
        slots.options.auto_offset_reset = reset;
        slots.by_id.get_mut(&SlotId(0)).unwrap().in_flight = Some(1);
        slots.refused(SlotId(0), 1, gone(), now, false);
        if reset == OffsetReset::None {
            let error = slots.hand_out(None, Instant::now()).record.unwrap().unwrap_err();
            assert_eq!(error.code(), Some(ErrorCode::OffsetOutOfRange));
            assert!(error.message().contains("t-0 at offset 0"), "{error}");
        } else {
            let log_start = Start::Needed(Lookup::Log(OffsetAt::Earliest));
            assert_eq!(slots.by_id[&SlotId(0)].start, log_start);
        }
    }
}

/// Simulates `OFFSET_OUT_OF_RANGE` at offset 5, followed by a lookup that finds the log start at
/// `log_start`. Returns the slot's resulting `Start` state, or its error.
fn reset_result(log_start: u64, set: impl FnOnce(&mut FetchOptions)) -> Result<Start, Error> {
    const EARLIEST: Lookup = Lookup::Log(OffsetAt::Earliest);
    let (mut slots, now) = (slots(1), Instant::now());
    set(&mut slots.options);
    slots.with(SlotId(0), |slot| {
        slot.seek(StartAt::Offset(5));
        slot.in_flight = Some(1);
    });
    let gone = Error::new(ErrorKind::Refused(ErrorCode::OffsetOutOfRange), "gone");
    slots.refused(SlotId(0), 1, gone, now, false);
    slots.with(SlotId(0), |slot| slot.start = Start::InFlight(EARLIEST));
    slots.on_lookup_result(SlotId(0), EARLIEST, Offset(log_start), None);
    match slots.hand_out(None, now).record {
        Some(reported) => Err(reported.unwrap_err()),
        None => Ok(slots.by_id[&SlotId(0)].start),
    }
}

#[test]
fn reading_resumes_at_log_start_after_deletion() {
    let latest = Start::Needed(Lookup::Log(OffsetAt::Latest));
    assert_eq!(
        reset_result(8, |_| ()),
        Ok(Start::Known),
        "whatever auto_offset_reset says"
    );
    assert_eq!(
        reset_result(8, |options| options.on_trimmed = Some(OffsetReset::Latest)),
        Ok(latest)
    );
    let reported = reset_result(8, |options| options.on_trimmed = Some(OffsetReset::None)).unwrap_err();
    assert!(
        reported.message().contains("offset 5") && reported.message().contains("below offset 8"),
        "{reported}"
    );
    assert_eq!(reset_result(0, |_| ()), Ok(latest), "beyond the end");
}

#[test]
fn corruption_is_reported_after_preceding_records() {
    let mut slots = slots(1);
    slots.by_id.get_mut(&SlotId(0)).unwrap().in_flight = Some(1);
    let verified = VerifiedFetch {
        epoch_start: None,
        leader_epoch: LeaderEpoch(1),
        high_watermark: Offset(9),
        batches: vec![batch(0, 1)],
        damaged: Some((Offset(1), "a wrong CRC".to_owned())),
    };
    slots.fetched(SlotId(0), 1, verified);
    assert_eq!(
        slots
            .hand_out(None, Instant::now())
            .record
            .unwrap()
            .unwrap()
            .offset,
        0
    );
    let now = Instant::now();
    let error = slots.hand_out(None, now).record.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupt);
    assert!(error.message().contains("t-0 is damaged at offset 1"), "{error}");
    let again = slots.hand_out(None, now);
    assert!(again.record.is_none());
    let again = slots.hand_out(None, again.repeats_at.unwrap());
    assert!(again.record.unwrap().is_err());
}

#[test]
fn reported_error_does_not_block_other_partitions() {
    let mut slots = slots(2);
    let now = Instant::now();
    slots.with(SlotId(0), |slot| slot.fail(Error::new(ErrorKind::Corrupt, "bad")));
    respond(&mut slots, 1, vec![batch(0, 2), batch(2, 2)]);
    let mut seen = Vec::new();
    loop {
        let taken = slots.hand_out(None, now);
        match taken.record {
            Some(record) => seen.push(record.map(|record| record.offset).ok()),
            None => break assert!(taken.repeats_at.is_some_and(|at| at > now)),
        }
    }
    assert_eq!(seen, [None, Some(0), Some(1), Some(2), Some(3)]);
}

#[test]
fn paused_partitions_leave_memory_for_the_others() {
    let mut slots = slots(3);
    let budget_bytes = slots.options.budget_bytes();
    let mut builder = BatchBuilder::new(Compression::None);
    builder
        .append(NewRecord::new(0, None, Some(&vec![0; budget_bytes / 3])))
        .unwrap();
    let large = builder.build(None).unwrap();
    (0..3).for_each(|slot| respond(&mut slots, slot, vec![large.clone()]));
    assert_eq!(slots.room_bytes(), 0);
    slots.pause(&[0, 1, 2].map(SlotId));
    assert!(slots.room_bytes() > budget_bytes / 2);
    let next: Vec<_> = slots.by_id.values().map(|slot| slot.fetch_offset.0).collect();
    assert_eq!(next, [1, 0, 0]);
}

#[test]
fn partitions_at_their_ends_leave_memory_for_the_others() {
    let mut slots = slots(2);
    let ends: Ends = [(partition("t", 0), 1), (partition("t", 1), 1)].into();
    respond(&mut slots, 0, vec![batch(0, 1), batch(1, 5)]);
    slots.starved = true;
    assert_eq!(hand_out_all(&mut slots, Some(&ends)), [(0, 0)]);
    let wants_fetch = |slots: &Slots| slots.by_id[&SlotId(0)].wants_fetch(1000);
    assert_eq!((slots.buffered_bytes(), wants_fetch(&slots)), (0, false));
    assert!(slots.hand_out(None, Instant::now()).should_fetch && wants_fetch(&slots));
    respond(&mut slots, 0, vec![batch(1, 1)]);
    assert_eq!(hand_out_all(&mut slots, None), [(0, 1)]);
}

#[test]
fn committed_epoch_that_no_leader_reaches_is_given_up() {
    let (mut slots, began) = (slots(1), Instant::now());
    slots.with(SlotId(0), |slot| slot.see_epoch(LeaderEpoch(7)));
    let epochs = [0, 14, 15].map(|seconds| {
        slots.with(SlotId(0), |slot| slot.in_flight = Some(9));
        let error = Error::new(ErrorKind::Refused(ErrorCode::UnknownLeaderEpoch), "unknown");
        slots.refused(
            SlotId(0),
            9,
            error,
            began + std::time::Duration::from_secs(seconds),
            false,
        );
        slots.by_id[&SlotId(0)].seen_epoch.is_some()
    });
    assert_eq!(epochs, [true, true, false]);
}

#[test]
fn repeated_and_looked_up_seeks_still_wait_for_an_earlier_task() {
    let time = Lookup::Log(OffsetAt::Timestamp(1));
    for seeks in [&[Some(5), Some(5)][..], &[Some(5), Some(6)], &[None]] {
        let (mut slots, id) = (slots(1), SlotId(0));
        respond(&mut slots, 0, vec![batch(0, 8)]);
        hand_out_all(&mut slots, None);
        slots.with(id, |slot| {
            for offset in [0, 2, 3, 4] {
                slot.marks.mark(Offset(offset));
            }
            for to in seeks {
                slot.seek_with_marks(
                    to.map_or(StartAt::At(OffsetAt::Timestamp(1)), StartAt::Offset),
                    true,
                );
            }
            if slot.start == Start::Needed(time) {
                slot.start = Start::InFlight(time);
            }
        });
        slots.on_lookup_result(id, time, Offset(5), None);
        respond(&mut slots, 0, vec![batch(0, 8)]);
        hand_out_all(&mut slots, None);
        let marks = &mut slots.by_id.get_mut(&id).unwrap().marks;
        (5..8).for_each(|offset| marks.mark(Offset(offset)));
        assert_eq!(marks.committable().unwrap().offset, Offset(1), "{seeks:?}");
        marks.mark(Offset(1));
        assert_eq!(marks.committable().unwrap().offset, Offset(8), "{seeks:?}");
    }
}
