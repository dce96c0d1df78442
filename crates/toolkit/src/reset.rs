//! Computes the offsets to which a group is reset.

use std::collections::BTreeMap;

use tidelog_client::{Admin, OffsetAt, TopicPartition};

/// The position to which a group is reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Earliest,
    Latest,
    Offset(u64),
    /// A time in milliseconds since 1970.
    Time(i64),
    Shift(i64),
}

/// The offsets of a partition from which its new offset is computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionOffsets {
    pub committed: Option<u64>,
    /// The log start offset.
    pub start: u64,
    /// The high watermark.
    pub end: u64,
    /// For a reset by time, the first offset at or after that time.
    pub by_time: Option<u64>,
}

/// An offset to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewOffset {
    pub offset: u64,
    /// An explanation, if the offset differs from the requested one.
    pub note: Option<String>,
}

/// Asks the partitions' leaders for the offsets that [`plan`] needs.
pub async fn look_up(
    admin: &Admin,
    partitions: &[TopicPartition],
    committed: &BTreeMap<TopicPartition, u64>,
    target: Target,
) -> tidelog_client::Result<BTreeMap<TopicPartition, PartitionOffsets>> {
    let list_offsets =
        |at| admin.list_offsets(partitions.iter().map(move |partition| (partition.clone(), at)));
    let starts = list_offsets(OffsetAt::Earliest).await?;
    let by_time = match target {
        Target::Time(timestamp_ms) => list_offsets(OffsetAt::Timestamp(timestamp_ms)).await?,
        _ => BTreeMap::new(),
    };
    let ends = list_offsets(OffsetAt::Latest).await?;
    let known = |(partition, end): (TopicPartition, tidelog_client::PartitionOffset)| {
        let known = PartitionOffsets {
            committed: committed.get(&partition).copied(),
            start: starts.get(&partition).map_or(0, |start| start.offset),
            end: end.offset,
            by_time: by_time.get(&partition).map(|found| found.offset),
        };
        (partition, known)
    };
    Ok(ends.into_iter().map(known).collect())
}

/// Computes the offset to commit for each partition. Fails if the offset of any partition cannot be
/// computed.
pub fn plan(
    target: Target,
    partitions: &BTreeMap<TopicPartition, PartitionOffsets>,
) -> Result<BTreeMap<TopicPartition, NewOffset>, String> {
    let one = |(partition, known): (&TopicPartition, &PartitionOffsets)| {
        let wanted = wanted(target, partition, known)?;
        let bounds = i128::from(known.start)..=i128::from(known.end);
        let offset = wanted.clamp(*bounds.start(), *bounds.end());
        let note = (!bounds.contains(&wanted)).then(|| {
            format!(
                "offset {wanted} is out of range for {partition} (offsets {} to {}); using offset {offset}",
                known.start, known.end
            )
        });
        let offset = u64::try_from(offset).unwrap_or(known.end);
        Ok((partition.clone(), NewOffset { offset, note }))
    };
    partitions.iter().map(one).collect()
}

fn wanted(target: Target, partition: &TopicPartition, known: &PartitionOffsets) -> Result<i128, String> {
    Ok(match target {
        Target::Earliest => known.start.into(),
        Target::Latest => known.end.into(),
        Target::Offset(offset) => offset.into(),
        Target::Time(_) => known.by_time.unwrap_or(known.end).into(),
        Target::Shift(by) => {
            let committed = known.committed.ok_or_else(|| {
                format!(
                    "cannot shift the offset of {partition}: the group has no committed offset there; \
                     reset to an absolute position, or omit the partition"
                )
            })?;
            i128::from(committed) + i128::from(by)
        }
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tidelog_client::PartitionIndex;

    use super::*;

    fn one(target: Target, known: PartitionOffsets) -> Result<NewOffset, String> {
        let partition = TopicPartition {
            topic: "flights".parse().unwrap(),
            partition: PartitionIndex(3),
        };
        let new = plan(target, &BTreeMap::from([(partition.clone(), known)]))?;
        Ok(new[&partition].clone())
    }

    const KNOWN: PartitionOffsets = PartitionOffsets {
        committed: Some(50),
        start: 10,
        end: 90,
        by_time: Some(33),
    };

    #[test]
    fn each_target_has_its_offset() {
        let offset = |target| one(target, KNOWN).unwrap();
        for (target, expected) in [
            (Target::Earliest, 10),
            (Target::Latest, 90),
            (Target::Offset(42), 42),
            (Target::Time(0), 33),
            (Target::Shift(-7), 43),
            (Target::Shift(40), 90),
        ] {
            assert_eq!(
                offset(target),
                NewOffset {
                    offset: expected,
                    note: None
                },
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
            let new = one(target, KNOWN).unwrap();
            assert_eq!(new.offset, expected, "{target:?}");
            assert!(
                new.note
                    .unwrap()
                    .contains("out of range for flights-3 (offsets 10 to 90)")
            );
        }
    }

    #[test]
    fn shift_without_committed_offset_fails() {
        let known = PartitionOffsets {
            committed: None,
            ..KNOWN
        };
        assert!(one(Target::Shift(1), known).unwrap_err().contains("flights-3"));
        assert!(one(Target::Earliest, known).is_ok());
    }

    proptest! {
        #[test]
        fn the_outcome_is_always_in_the_log(
            committed: u64, start in 0_u64..1000, length in 0_u64..1000, shift: i64, to: u64,
        ) {
            let known = PartitionOffsets { committed: Some(committed), start, end: start + length, by_time: None };
            for target in [Target::Earliest, Target::Latest, Target::Offset(to), Target::Time(0), Target::Shift(shift)] {
                let new = one(target, known).unwrap();
                prop_assert!((start..=start + length).contains(&new.offset));
            }
        }
    }
}
