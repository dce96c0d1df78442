use proptest::prelude::*;
use tidelog_client::admin::PartitionIndex;

use super::*;

fn partition(topic: &str, index: u32) -> TopicPartition {
    TopicPartition {
        topic: topic.parse().unwrap(),
        partition: PartitionIndex(index),
    }
}

fn at(committed: Option<u64>) -> PartitionOffsets {
    PartitionOffsets {
        topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
        committed,
        has_position: committed.is_some(),
        start: 10,
        end: 90,
        by_time: Some(33),
    }
}

fn only(known: PartitionOffsets) -> OffsetsByPartition {
    OffsetsByPartition::from([(partition("flights", 3), known)])
}

fn one(target: Target, known: PartitionOffsets) -> Result<PartitionReset, ResetError> {
    Ok(Reset::to_target(only(known), target)?
        .partitions
        .pop_first()
        .unwrap()
        .1)
}

#[test]
fn each_target_has_its_offset() {
    for (target, expected, skipped) in [
        (Target::Earliest, 10, 0),
        (Target::Latest, 90, 40),
        (Target::Offset(42), 42, 0),
        (Target::Time(0), 33, 0),
        (Target::Shift(-7), 43, 0),
        (Target::Shift(40), 90, 40),
    ] {
        let new = one(target, at(Some(50))).unwrap();
        assert_eq!(
            (new.offset, new.skipped_count(), new.note),
            (expected, skipped, None),
            "{target:?}"
        );
    }
}

#[test]
fn out_of_range_target_is_clamped_with_note() {
    for (target, expected) in [
        (Target::Offset(3), 10),
        (Target::Offset(u64::MAX), 90),
        (Target::Shift(-41), 10),
        (Target::Shift(i64::MIN), 10),
        (Target::Shift(i64::MAX), 90),
    ] {
        let new = one(target, at(Some(50))).unwrap();
        assert_eq!(new.offset, expected, "{target:?}");
        assert!(
            new.note
                .unwrap()
                .contains("out of range for flights-3 (offsets 10 to 90)")
        );
    }
}

#[test]
fn shift_needs_a_position() {
    let refused = format!("{:?}", one(Target::Shift(1), at(None)).unwrap_err());
    assert!(refused.contains("flights-3"), "{refused}");
    let at_start = PartitionOffsets {
        has_position: true,
        ..at(None)
    };
    assert_eq!(one(Target::Shift(1), at_start).unwrap().offset, 11);
}

#[test]
fn unknown_time_gives_no_offset() {
    let known = PartitionOffsets {
        by_time: None,
        ..at(Some(50))
    };
    assert!(one(Target::Time(0), known).is_err());
}

#[test]
fn stored_records_count_as_skipped_unless_they_were_read() {
    for (committed, skipped) in [
        (Some(20), 20..33),
        (None, 10..33),
        (Some(4), 10..33),
        (Some(91), 10..33),
    ] {
        assert_eq!(
            one(Target::Time(0), at(committed)).unwrap().skipped,
            skipped,
            "{committed:?}"
        );
    }
}

#[test]
fn reset_skips_no_more_than_its_limit() {
    let reset = Reset::to_target(only(at(Some(50))), Target::Latest).unwrap();
    let refused = reset.offsets(SkipLimit::default()).unwrap_err().to_string();
    assert!(
        refused.contains("40 unread records (offsets 50 to 89 of flights-3)"),
        "{refused}"
    );
    let allows = |limit: &str| reset.offsets(limit.parse().unwrap()).is_ok();
    assert_eq!(["39", "40", "all"].map(allows), [false, true, true]);
    assert!("-1".parse::<SkipLimit>().is_err());
}

#[test]
fn plan_gives_the_previewed_offsets_or_none() {
    let plan = Reset::to_target(only(at(Some(50))), Target::Latest)
        .unwrap()
        .plan();
    let repeat = |known| {
        let reset = plan.repeat(only(known)).ok()?;
        Some((reset.partitions.values().next()?.offset, reset.skipped()))
    };
    let before = at(Some(50));
    assert_eq!(repeat(PartitionOffsets { end: 1090, ..before }), Some((90, 40)));
    assert_eq!(repeat(at(Some(90))), Some((90, 0)), "a second time");
    let topic_id = TopicId::from_slice(&[2; 16]).unwrap();
    for changed in [
        at(Some(49)),
        at(None),
        PartitionOffsets { topic_id, ..before },
        PartitionOffsets { end: 89, ..before },
    ] {
        assert_eq!(repeat(changed), None, "{changed:?}");
    }
}

#[test]
fn plan_survives_its_text() {
    let known = [("a", 0, None), ("a", 7, Some(0)), ("b.c-d", 1, Some(50))];
    let known = known.map(|(topic, index, committed)| (partition(topic, index), at(committed)));
    let plan = Reset::to_target(known.into(), Target::Latest).unwrap().plan();
    let text = plan.to_string();
    assert_eq!(text.parse(), Ok(plan));
    for bad in [
        "",
        "a",
        "a:b:0/1/2",
        &format!("{text},"),
        &format!("{text}/1"),
        &text.replace("/90", "/"),
    ] {
        assert!(bad.parse::<Plan>().is_err(), "{bad}");
    }
}

proptest! {
    #[test]
    fn offset_is_in_the_log_and_each_lost_lag_is_skipped(
        committed in proptest::option::of(0_u64..2500), start in 0_u64..1000, length in 0_u64..1000,
        shift: i64, to in 0_u64..2500,
    ) {
        let end = start + length;
        let known = PartitionOffsets { has_position: true, start, end, ..at(committed) };
        let lag = GroupLag::of(committed, &(start..end)).lag;
        for target in [Target::Earliest, Target::Latest, Target::Offset(to), Target::Time(0), Target::Shift(shift)] {
            let new = one(target, known).unwrap();
            prop_assert!((start..=end).contains(&new.offset));
            prop_assert_eq!(new.skipped_count(), lag.saturating_sub(new.lag()));
        }
    }
}
