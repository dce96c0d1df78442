//! Turns a request's start and end into offsets, and what was read into cursors.
//!
//! A reader must learn of every record that it will not get. So a start that the log no longer or
//! not yet has is reported, and a partition without a leader keeps its place in the cursors.

use std::collections::BTreeMap;
use std::ops::Range;

use axum::http::StatusCode;
use serde::Serialize;
use tidelog_client::admin::{PartitionDescription, TopicDescription};
use tidelog_client::{ErrorCode, OffsetAt};
use tidelog_toolkit::position::Position;

use super::parameters::{Parameters, Start};
use super::source::TopicSource;
use crate::error::ApiError;
use crate::records::Order;
use crate::records::cursor::{self, Cursor, Place};
use crate::records::lane::Lane;
use crate::state::now_ms;

/// Maximum number of partitions that are read together.
const MAX_PARTITIONS: usize = 1_000;

/// The offsets that one request may read.
pub(super) struct Scan {
    pub(super) lanes: Vec<Lane>,
    /// The offsets of each lane before it is read.
    pub(super) planned: Vec<Range<u64>>,
    pub(super) gaps: Gaps,
    /// The cursors before and after the partitions that are not read.
    unread: (Cursor, Cursor),
}

/// The ways in which a response does not continue exactly where its request began.
#[derive(Default, Serialize)]
pub(super) struct Gaps {
    /// Partitions without a leader that answers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    partitions_missing: Vec<u32>,
    /// Partitions that are read only up to an open transaction.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    partitions_held_up: Vec<u32>,
    /// Partitions whose start was found by time, because they had no leader for the cursor.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    partitions_estimated: Vec<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    offsets_deleted: Vec<Stretch>,
    /// The offsets from a partition's end up to a start that lies beyond it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    offsets_unwritten: Vec<Stretch>,
}

/// The offsets of a partition from `start` up to `end`, which is not among them.
#[derive(Serialize)]
struct Stretch {
    partition: u32,
    start: u64,
    end: u64,
}

/// A partition whose leader answers.
struct Readable {
    offsets: Range<u64>,
    bytes_per_offset: u64,
}

impl Gaps {
    /// True if a partition could not be asked for its records.
    pub(super) const fn is_incomplete(&self) -> bool {
        !self.partitions_missing.is_empty()
    }

    /// True if a gap would not be reported again to a request that continues after this one.
    pub(super) fn is_passing(&self) -> bool {
        !self.offsets_deleted.is_empty() || !self.partitions_estimated.is_empty()
    }
}

impl Scan {
    pub(super) async fn plan(
        source: &TopicSource<'_>,
        topic: &TopicDescription,
        parameters: &Parameters,
    ) -> Result<Self, ApiError> {
        let (mut readable, missing) = readable(topic, parameters.partition)?;
        let mut held_up = source.admin.held_up_partitions(topic).await?;
        held_up.retain(|partition, _| readable.contains_key(partition));
        for (partition, Readable { offsets, .. }) in &mut readable {
            offsets.end = held_up
                .get(partition)
                .map_or(offsets.end, |stable| offsets.start.max(*stable));
        }
        let has_leader = |partition: &u32| readable.contains_key(partition);
        let now = Place::Time(now_ms());
        let lower = lower(source, parameters, (&readable, &missing), now).await?;
        let before = parameters
            .before
            .as_ref()
            .map(|text| cursor::decode(source.id, text));
        let before = before.transpose().map_err(ApiError::invalid)?;
        let until = parameters.until_ms.map(Place::Time);
        let mut ends = Vec::new();
        if let Some(before) = &before {
            // A partition that is newer than the cursor has nothing before it.
            let place = |partition: &u32| (*partition, *before.get(partition).unwrap_or(&Place::Offset(0)));
            ends.push(source.offsets(readable.keys().map(place)).await?);
        }
        if let Some(until) = until {
            ends.push(source.offsets(readable.keys().map(|key| (*key, until))).await?);
        }
        let starts = lower.iter().filter(|(partition, _)| has_leader(partition));
        let mut starts = source.offsets(starts.map(|(key, place)| (*key, *place))).await?;
        if !matches!(parameters.start, Start::At(_)) && !lower.is_empty() {
            // The reader has missed whatever was deleted from a partition that is newer than it.
            for partition in readable.keys().filter(|key| !lower.contains_key(key)) {
                starts.insert(*partition, 0);
            }
        }
        let mut gaps = gaps(source, &parameters.start, &starts, &readable).await?;
        if matches!(parameters.start, Start::After(_)) {
            let estimated = lower.iter().filter(|(_, place)| matches!(place, Place::Time(_)));
            gaps.partitions_estimated = estimated.map(|(key, _)| *key).filter(has_leader).collect();
        }
        let range = |(partition, Readable { offsets, .. }): (&u32, &Readable)| {
            let ends = ends.iter().filter_map(|ends| ends.get(partition).copied());
            // A start beyond the end stays, so that a cursor never moves back.
            let start = starts.get(partition).copied().unwrap_or(0).max(offsets.start);
            start..ends.fold(offsets.end, u64::min).max(start)
        };
        let unread = match (parameters.order, before) {
            (Order::OldestFirst, _) => (lower.clone(), lower),
            (Order::NewestFirst, Some(before)) => (before.clone(), before),
            (Order::NewestFirst, None) => {
                let (mut before, mut after) = (lower.clone(), lower);
                for partition in &missing {
                    before.insert(*partition, until.unwrap_or(Place::END));
                    // A reader that follows a cursor must still get what it has not seen.
                    if matches!(parameters.start, Start::At(_)) {
                        after.insert(*partition, until.unwrap_or(now));
                    }
                }
                (before, after)
            }
        };
        let span = (parameters.limit / readable.len() + 2) as u64;
        let lane =
            |one @ (key, own): (&u32, &Readable)| Lane::new(*key, range(one), span, own.bytes_per_offset);
        gaps.partitions_missing = missing;
        gaps.partitions_held_up = held_up.into_keys().collect();
        Ok(Self {
            lanes: readable.iter().map(lane).collect(),
            planned: readable.iter().map(range).collect(),
            gaps,
            unread,
        })
    }

    /// Returns the places before and after the offsets that were looked at.
    pub(super) fn cursors(&self, order: Order) -> (Cursor, Cursor) {
        let (mut before, mut after) = self.unread.clone();
        for (lane, planned) in self.lanes.iter().zip(&self.planned) {
            let seen = match order {
                Order::OldestFirst => planned.start..lane.rest(order).start,
                Order::NewestFirst => lane.rest(order).end..planned.end,
            };
            before.insert(lane.partition, Place::Offset(seen.start));
            after.insert(lane.partition, Place::Offset(seen.end));
        }
        (before, after)
    }
}

pub(in crate::api) fn partition(
    topic: &TopicDescription,
    number: u32,
) -> Result<&PartitionDescription, ApiError> {
    topic.partitions.get(number as usize).ok_or_else(|| {
        let text = format!(
            "topic {} has no partition {number}; its partitions are 0 to {}",
            topic.name,
            topic.partitions.len().saturating_sub(1)
        );
        ApiError::not_found(ErrorCode::UnknownTopicOrPartition, text)
    })
}

/// Returns the chosen partitions whose leader answers, and the numbers of the others.
fn readable(
    topic: &TopicDescription,
    only: Option<u32>,
) -> Result<(BTreeMap<u32, Readable>, Vec<u32>), ApiError> {
    let chosen = match only {
        Some(number) => std::slice::from_ref(partition(topic, number)?),
        None => &topic.partitions,
    };
    if chosen.len() > MAX_PARTITIONS {
        return Err(ApiError::invalid(format!(
            "topic {} has more than {MAX_PARTITIONS} partitions, the most that one request can read; \
             select a single partition with `partition`",
            topic.name
        )));
    }
    let (mut readable, mut missing) = (BTreeMap::new(), Vec::new());
    for partition in chosen {
        let Some((start, end)) = partition.log_start.zip(partition.high_watermark) else {
            missing.push(partition.partition);
            continue;
        };
        let own = Readable {
            offsets: start.min(end)..end,
            bytes_per_offset: partition.size_bytes.unwrap_or(0) / end.saturating_sub(start).max(1),
        };
        readable.insert(partition.partition, own);
    }
    if readable.is_empty() {
        let text = format!("no partition leader of topic {} is responding", topic.name);
        return Err(ApiError::unavailable(text));
    }
    Ok((readable, missing))
}

/// Returns the request's start. A partition without a place starts at its beginning.
async fn lower(
    source: &TopicSource<'_>,
    parameters: &Parameters,
    (readable, missing): (&BTreeMap<u32, Readable>, &[u32]),
    now: Place,
) -> Result<Cursor, ApiError> {
    let everywhere = |place| {
        readable
            .keys()
            .chain(missing)
            .map(|key| (*key, place))
            .collect::<Cursor>()
    };
    Ok(match &parameters.start {
        Start::At(Position::Beginning) => Cursor::new(),
        Start::At(Position::End) => {
            let ends = readable
                .iter()
                .map(|(key, own)| (*key, Place::Offset(own.offsets.end)));
            ends.chain(missing.iter().map(|key| (*key, now))).collect()
        }
        Start::At(Position::Offset(offset)) => everywhere(Place::Offset(*offset)),
        Start::At(Position::Time(ms)) => everywhere(Place::Time(*ms)),
        Start::After(text) => cursor::decode(source.id, text).map_err(ApiError::invalid)?,
        Start::Group(group) => {
            let commits = source.admin.group_offsets(group).await?.into_iter();
            commits
                .filter(|commit| commit.partition.topic == source.name)
                .filter(|commit| commit.topic_id.is_none_or(|id| id == source.id))
                .map(|commit| (commit.partition.partition.0, Place::Offset(commit.offset)))
                // A group may have committed in more partitions than a cursor can hold.
                .filter(|(key, _)| readable.contains_key(key) || missing.contains(key))
                .collect()
        }
    })
}

/// Compares the starts with the logs. A group beyond the end is refused, because committing its
/// cursor would skip records that it has never read.
async fn gaps(
    source: &TopicSource<'_>,
    start: &Start,
    starts: &BTreeMap<u32, u64>,
    readable: &BTreeMap<u32, Readable>,
) -> Result<Gaps, ApiError> {
    let (mut gaps, mut ahead) = (Gaps::default(), Vec::new());
    for (&partition, &start) in starts {
        let offsets = &readable[&partition].offsets;
        if start < offsets.start {
            gaps.offsets_deleted.push(Stretch {
                partition,
                start,
                end: offsets.start,
            });
        } else if start > offsets.end {
            ahead.push((partition, OffsetAt::Latest));
        }
    }
    // The description may be older than the start, or come from a new leader that catches up.
    for (partition, end) in source.look_up(ahead).await? {
        match (starts[&partition], start) {
            (offset, _) if offset <= end => {}
            (offset, Start::Group(group)) => {
                let text = format!(
                    "group {group} has committed offset {offset} in partition {partition}, but the \
                     partition ends at offset {end}; reset the group's offsets"
                );
                return Err(ApiError::new(
                    StatusCode::CONFLICT,
                    ErrorCode::OffsetOutOfRange,
                    text,
                ));
            }
            (offset, _) => gaps.offsets_unwritten.push(Stretch {
                partition,
                start: end,
                end: offset,
            }),
        }
    }
    Ok(gaps)
}
