//! Resets a group's offsets, for every tool.
//!
//! A [`Reset`] is computed from a [`Target`], and counts the records that it skips. It yields its
//! offsets only to a caller that allows for that many. Its [`Plan`] repeats it later with exactly
//! these offsets, unless the group or a topic has changed.

mod plan;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use crate::admin::AdminExt as _;
use tidelog_client::admin::{CommittedOffset, TopicId};
use tidelog_client::consumer::OffsetAndMetadata;
use tidelog_client::{Admin, ErrorCode, OffsetAt, TopicPartition};
use tidelog_types::{GroupLag, plural};

pub use plan::Plan;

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

/// The number of unread records that a reset may skip.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SkipLimit(u64);

impl FromStr for SkipLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let limit = if text == "all" { Ok(u64::MAX) } else { text.parse() };
        limit
            .map(Self)
            .map_err(|_| format!("{text:?} is not a number of records; use a number, or all"))
    }
}

/// The reason why a reset is not made.
#[derive(Debug)]
pub enum ResetError {
    Cluster(tidelog_client::Error),
    /// The target gives no offset in some partition.
    Impossible(String),
    /// The group or a topic has changed since the preview.
    Outdated(String),
}

impl From<tidelog_client::Error> for ResetError {
    fn from(error: tidelog_client::Error) -> Self {
        Self::Cluster(error)
    }
}

/// A refusal to skip more records than the caller allows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkipError {
    pub skipped: u64,
    description: String,
}

impl fmt::Display for SkipError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the reset would skip {}, so nothing was changed",
            self.description
        )
    }
}

/// A group's positions, as `group_positions` gives them.
pub type Positions = BTreeMap<TopicPartition, Option<CommittedOffset>>;

/// Returns a group's positions. A group that does not exist has none.
pub async fn positions(admin: &Admin, group: &str) -> tidelog_client::Result<Positions> {
    match admin.tools().group_positions(group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(Positions::new()),
        positions => positions,
    }
}

/// The offsets of a partition from which its new offset is computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionOffsets {
    pub topic_id: TopicId,
    pub committed: Option<u64>,
    /// True if the group has a position. Without a committed offset, that is the log start.
    has_position: bool,
    /// The log start offset.
    pub start: u64,
    /// The high watermark.
    pub end: u64,
    /// For a reset by time, the first offset at or after that time.
    by_time: Option<u64>,
}

impl PartitionOffsets {
    /// Returns the first offset that is not known to be read. Without a usable commit, all stored
    /// records count as unread.
    fn next(&self) -> u64 {
        self.end - GroupLag::of(self.committed, &(self.start..self.end)).lag
    }
}

/// The reset of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionReset {
    pub known: PartitionOffsets,
    /// The offset to commit.
    pub offset: u64,
    /// The unread offsets that the group will never get. Markers of transactions count too.
    pub skipped: Range<u64>,
    /// An explanation, if the offset differs from the requested one.
    pub note: Option<String>,
}

impl PartitionReset {
    fn new(known: PartitionOffsets, offset: u64, note: Option<String>) -> Self {
        Self {
            known,
            offset,
            skipped: known.next().min(offset)..offset,
            note,
        }
    }

    pub const fn skipped_count(&self) -> u64 {
        self.skipped.end - self.skipped.start
    }

    /// Returns the lag after the reset.
    pub fn lag(&self) -> u64 {
        self.known.end.saturating_sub(self.offset.max(self.known.start))
    }
}

/// The new offsets of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reset {
    pub partitions: BTreeMap<TopicPartition, PartitionReset>,
}

type OffsetsByPartition = BTreeMap<TopicPartition, PartitionOffsets>;

impl Reset {
    /// Computes the offsets of `partitions` for a target. Fails if any of them is not known.
    pub async fn to(
        admin: &Admin,
        positions: &Positions,
        partitions: &[TopicPartition],
        target: Target,
    ) -> Result<Self, ResetError> {
        let time = match target {
            Target::Time(timestamp_ms) => Some(timestamp_ms),
            _ => None,
        };
        Self::to_target(look_up(admin, positions, partitions, time).await?, target)
    }

    /// Repeats a preview.
    pub async fn as_planned(admin: &Admin, positions: &Positions, plan: &Plan) -> Result<Self, ResetError> {
        plan.repeat(look_up(admin, positions, &plan.partitions(), None).await?)
    }

    /// Commits the offsets up to which the caller has read, so nothing counts as skipped. An offset
    /// below the log start stays there, so that the next read reports the loss.
    pub async fn after_reading(
        admin: &Admin,
        positions: &Positions,
        read: &BTreeMap<TopicPartition, u64>,
    ) -> Result<Self, ResetError> {
        let partitions: Vec<_> = read.keys().cloned().collect();
        let one = |(partition, known): (TopicPartition, PartitionOffsets)| {
            let (offset, note) = within(&partition, read[&partition].into(), 0..known.end);
            let reset = PartitionReset {
                skipped: offset..offset,
                ..PartitionReset::new(known, offset, note)
            };
            (partition, reset)
        };
        let known = look_up(admin, positions, &partitions, None).await?;
        Ok(Self {
            partitions: known.into_iter().map(one).collect(),
        })
    }

    fn to_target(known: OffsetsByPartition, target: Target) -> Result<Self, ResetError> {
        let mut partitions = BTreeMap::new();
        for (partition, known) in known {
            let wanted = wanted(target, &partition, &known)?;
            let (offset, note) = within(&partition, wanted, known.start..known.end);
            partitions.insert(partition, PartitionReset::new(known, offset, note));
        }
        Ok(Self { partitions })
    }

    /// Returns the number of unread records that the reset skips.
    pub fn skipped(&self) -> u64 {
        self.partitions.values().map(PartitionReset::skipped_count).sum()
    }

    /// Names the skipped records, as in "5 unread records (offsets 3 to 7 of orders-0)".
    pub fn describe_skipped(&self) -> String {
        const MAX_NAMED: usize = 3;
        let mut skipping = self.partitions.iter().filter(|(_, one)| !one.skipped.is_empty());
        let name = |(partition, one): (&TopicPartition, &PartitionReset)| {
            format!("{} to {} of {partition}", one.skipped.start, one.skipped.end - 1)
        };
        let mut named: Vec<_> = skipping.by_ref().take(MAX_NAMED).map(name).collect();
        if let more @ 1.. = skipping.count() {
            named.push(format!("and some of {}", plural(more, "more partition")));
        }
        format!(
            "{} (offsets {})",
            plural(self.skipped(), "unread record"),
            named.join(", ")
        )
    }

    /// Returns the offsets for `commit_offsets_by_id`, unless they skip too many records.
    pub fn offsets(
        &self,
        limit: SkipLimit,
    ) -> Result<Vec<(TopicPartition, TopicId, OffsetAndMetadata)>, SkipError> {
        if self.skipped() > limit.0 {
            return Err(SkipError {
                skipped: self.skipped(),
                description: self.describe_skipped(),
            });
        }
        let offsets = self.partitions.iter();
        let offsets = offsets.map(|(partition, one)| {
            let mut at = OffsetAndMetadata::new(one.offset);
            // Brokers count the records that a tool passes as skipped, unless it adds metadata.
            if one.skipped.is_empty() && one.offset > one.known.next() {
                at.metadata.push_str("read by a cursor");
            }
            (partition.clone(), one.known.topic_id, at)
        });
        Ok(offsets.collect())
    }
}

/// Asks the partitions' leaders for their offsets. The topics' ids are learned first, so a commit
/// fails if a topic is created again at any later time.
async fn look_up(
    admin: &Admin,
    positions: &Positions,
    partitions: &[TopicPartition],
    time: Option<i64>,
) -> Result<OffsetsByPartition, ResetError> {
    let mut ids = BTreeMap::new();
    for TopicPartition { topic, .. } in partitions {
        if !ids.contains_key(topic) {
            ids.insert(topic, admin.describe_topic(topic.as_str()).await?.topic_id);
        }
    }
    let list_offsets =
        |at| admin.list_offsets(partitions.iter().map(move |partition| (partition.clone(), at)));
    let starts = list_offsets(OffsetAt::Earliest).await?;
    let by_time = match time {
        Some(timestamp_ms) => list_offsets(OffsetAt::Timestamp(timestamp_ms)).await?,
        None => BTreeMap::new(),
    };
    let ends = list_offsets(OffsetAt::Latest).await?;
    let mut known = OffsetsByPartition::new();
    for partition in partitions {
        let (start, end) = starts
            .get(partition)
            .zip(ends.get(partition))
            .ok_or_else(|| unknown(partition))?;
        let (topic_id, position) = (ids[&partition.topic], positions.get(partition));
        let commit = position.and_then(Option::as_ref);
        let commit = commit.filter(|commit| commit.topic_id.is_none_or(|id| id == topic_id));
        let offsets = PartitionOffsets {
            topic_id,
            committed: commit.map(|commit| commit.offset),
            has_position: position.is_some(),
            start: start.offset.min(end.offset),
            end: end.offset,
            by_time: by_time.get(partition).map(|found| found.offset),
        };
        known.insert(partition.clone(), offsets);
    }
    Ok(known)
}

fn unknown(partition: &TopicPartition) -> ResetError {
    ResetError::Impossible(format!(
        "the leader of {partition} did not report its offsets; check the cluster's health, and retry"
    ))
}

fn wanted(target: Target, partition: &TopicPartition, known: &PartitionOffsets) -> Result<i128, ResetError> {
    Ok(match target {
        Target::Earliest => known.start.into(),
        Target::Latest => known.end.into(),
        Target::Offset(offset) => offset.into(),
        Target::Time(_) => known.by_time.ok_or_else(|| unknown(partition))?.into(),
        Target::Shift(by) if known.has_position => {
            i128::from(known.committed.unwrap_or(known.start)) + i128::from(by)
        }
        Target::Shift(_) => {
            return Err(ResetError::Impossible(format!(
                "cannot shift the offset of {partition}: the group has no committed offset there; reset to \
                 an absolute position, or omit the partition"
            )));
        }
    })
}

/// Returns the nearest offset from the start up to the end, with a note unless it is `wanted`.
fn within(
    partition: &TopicPartition,
    wanted: i128,
    Range { start, end }: Range<u64>,
) -> (u64, Option<String>) {
    let offset = u64::try_from(wanted.clamp(start.into(), end.into())).unwrap_or(end);
    let note = (i128::from(offset) != wanted).then(|| {
        format!("offset {wanted} is out of range for {partition} (offsets {start} to {end}); using offset {offset}")
    });
    (offset, note)
}
