//! Lists, searches and follows the records of a topic.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::json;
use tidelog_client::{
    Admin, ConsumedRecord, ErrorCode, ExcerptBatch, OffsetAt, PartitionDescription, PartitionIndex,
    TopicDescription, TopicId, TopicName, TopicPartition,
};
use tidelog_toolkit::position::Position;
use tidelog_toolkit::record_output::ShownRecord;
use tokio::time::Instant;

use self::wish::{Start, Wish};
use super::input::{PathParts, Query};
use super::{ApiError, Console};
use crate::records::cursor::{self, Cursor};
use crate::records::lane::Lane;
use crate::records::merge::{Budget, Page, merge};
use crate::records::pace::Pace;
use crate::records::{Order, Source};
use crate::sessions::Session;

mod wish;

/// The work of one request. A search is a series of requests, so it ends when its caller stops.
const BUDGET: Budget = Budget {
    time: Duration::from_secs(1),
    bytes: 64 * 1024 * 1024,
};
/// Maximum number of partitions that are read together.
const MAX_PARTITIONS: usize = 1_000;
/// Interval at which a waiting request looks for new records.
const POLL: Duration = Duration::from_millis(200);
/// Number of bytes of a key or value in a preview.
const PREVIEW_BYTES: usize = 300;

/// A topic in the cluster.
pub(super) struct TopicSource<'a> {
    admin: Admin,
    name: TopicName,
    id: TopicId,
    /// Only searches are paced.
    pace: Option<&'a Pace>,
}

impl<'a> TopicSource<'a> {
    pub(super) fn new(
        session: &Session,
        topic: &TopicDescription,
        pace: Option<&'a Pace>,
    ) -> Result<Self, ApiError> {
        let name = topic.name.parse().map_err(tidelog_client::Error::from)?;
        Ok(Self {
            admin: session.admin(),
            name,
            id: topic.topic_id,
            pace,
        })
    }

    fn partition(&self, number: u32) -> TopicPartition {
        TopicPartition {
            topic: self.name.clone(),
            partition: PartitionIndex(number),
        }
    }

    /// Returns the first offset at or after a time, in each of these partitions.
    async fn offsets_at(&self, ms: i64, partitions: &[Readable]) -> Result<Cursor, ApiError> {
        let queries: Vec<_> = partitions
            .iter()
            .map(|readable| (self.partition(readable.partition), OffsetAt::Timestamp(ms)))
            .collect();
        let found = self.admin.list_offsets(queries).await?;
        Ok(found
            .into_iter()
            .map(|(partition, found)| (partition.partition.0, found.offset))
            .collect())
    }
}

impl Source for TopicSource<'_> {
    async fn read(
        &self,
        partition: u32,
        offset: u64,
        max_bytes: u32,
    ) -> tidelog_client::Result<impl Iterator<Item = tidelog_client::Result<ExcerptBatch>> + Send> {
        if let Some(pace) = self.pace {
            pace.wait().await;
        }
        let excerpt = self
            .admin
            .read(&self.partition(partition), self.id, offset, max_bytes)
            .await?;
        Ok(excerpt.inspect(|batch| {
            if let (Some(pace), Ok(batch)) = (self.pace, batch) {
                pace.charge(batch.size_bytes);
            }
        }))
    }
}

/// A partition whose leader answers.
struct Readable {
    partition: u32,
    offsets: Range<u64>,
    bytes_per_offset: u64,
}

pub(super) fn partition(topic: &TopicDescription, number: u32) -> Result<&PartitionDescription, ApiError> {
    topic.partitions.get(number as usize).ok_or_else(|| {
        let text = format!(
            "topic {} has the partitions 0 to {}, and no partition {number}",
            topic.name,
            topic.partitions.len().saturating_sub(1)
        );
        ApiError::not_found(ErrorCode::UnknownTopicOrPartition, text)
    })
}

pub(super) async fn list(
    State(console): State<Arc<Console>>,
    session: Session,
    PathParts(name): PathParts<String>,
    query: Query,
) -> Result<Response, ApiError> {
    let mut wish = Wish::read(&query)?;
    let (deadline, is_search) = (Instant::now() + wish.wait, !wish.wanted.filter.is_empty());
    let (mut searched_records, mut searched_bytes) = (0, 0);
    loop {
        let turns = if is_search {
            &console.pace.searches
        } else {
            &console.pace.reads
        };
        let turn = turns.acquire().await;
        let topic = session.topic(&name).await?;
        let source = TopicSource::new(&session, &topic, is_search.then_some(&console.pace))?;
        let mut scan = Scan::plan(&source, &topic, &wish).await?;
        let page = merge(&source, &mut scan.lanes, &wish.wanted, BUDGET).await?;
        drop(turn);
        let (before, after) = scan.cursors(wish.wanted.order);
        let (before, after) = (
            cursor::encode(source.id, &before),
            cursor::encode(source.id, &after),
        );
        let remaining = count(scan.lanes.iter().map(|lane| lane.rest(wish.wanted.order)));
        searched_records += count(scan.planned.iter().cloned()) - remaining;
        searched_bytes += page.read_bytes;
        if page.records.is_empty() && remaining == 0 && Instant::now() + POLL < deadline {
            // A time that no record has reached yet is not a place in the log.
            if searched_records > 0 || !matches!(wish.start, Start::At(Position::Time(_))) {
                wish.start = Start::After(after);
            }
            tokio::time::sleep(POLL).await;
            continue;
        }
        let mut rest =
            json!({"before": before, "after": after, "more": remaining > 0, "remaining": remaining});
        if is_search {
            rest["searched"] =
                json!({"records": searched_records, "bytes": searched_bytes, "reached": page.reached_ms});
        }
        if !scan.missing.is_empty() {
            rest["partitions_missing"] = json!(scan.missing);
        }
        return Ok(respond(&page, &rest.to_string()));
    }
}

fn count(ranges: impl Iterator<Item = Range<u64>>) -> u64 {
    ranges.map(|range| range.end - range.start).sum()
}

/// Puts the records in front of the fields of the object `rest`.
fn respond(page: &Page, rest: &str) -> Response {
    let body = [
        br#"{"records":["#,
        &page.records.join(&b',')[..],
        b"],",
        &rest.as_bytes()[1..],
    ]
    .concat();
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// The offsets that one request may read.
struct Scan {
    lanes: Vec<Lane>,
    /// The offsets of each lane before it is read.
    planned: Vec<Range<u64>>,
    /// Partitions without a leader that answers.
    missing: Vec<u32>,
    /// The request's cursor, which still holds for the partitions that are not read.
    unmoved: Cursor,
}

impl Scan {
    async fn plan(source: &TopicSource<'_>, topic: &TopicDescription, wish: &Wish) -> Result<Self, ApiError> {
        let chosen = match wish.partition {
            Some(number) => std::slice::from_ref(partition(topic, number)?),
            None => &topic.partitions,
        };
        if chosen.len() > MAX_PARTITIONS {
            return Err(ApiError::invalid(format!(
                "topic {} has more than {MAX_PARTITIONS} partitions: choose one",
                topic.name
            )));
        }
        let (mut readable, mut missing) = (Vec::new(), Vec::new());
        for partition in chosen {
            match partition.log_start.zip(partition.high_watermark) {
                Some((start, end)) => readable.push(Readable {
                    partition: partition.partition,
                    offsets: start.min(end)..end,
                    bytes_per_offset: partition.size_bytes.unwrap_or(0) / end.saturating_sub(start).max(1),
                }),
                None => missing.push(partition.partition),
            }
        }
        if readable.is_empty() {
            return Err(ApiError::unavailable(format!(
                "no leader of topic {} answers",
                topic.name
            )));
        }
        let decode = |text: &String| cursor::decode(source.id, text).map_err(ApiError::invalid);
        let everywhere = |offset| {
            chosen
                .iter()
                .map(|partition| (partition.partition, offset))
                .collect()
        };
        let lower: Cursor = match &wish.start {
            Start::At(Position::Beginning) => Cursor::new(),
            Start::At(Position::End) => readable
                .iter()
                .map(|one| (one.partition, one.offsets.end))
                .collect(),
            Start::At(Position::Offset(offset)) => everywhere(*offset),
            Start::At(Position::Time(ms)) => source.offsets_at(*ms, &readable).await?,
            Start::After(text) => decode(text)?,
            Start::Group(group) => {
                let commits = source
                    .admin
                    .group_offsets(group)
                    .await?
                    .into_iter()
                    .filter(|commit| commit.partition.topic == source.name);
                commits
                    .map(|commit| (commit.partition.partition.0, commit.offset))
                    .collect()
            }
        };
        let before = wish.before.as_ref().map(decode).transpose()?;
        let until = match wish.until_ms {
            Some(ms) => source.offsets_at(ms, &readable).await?,
            None => Cursor::new(),
        };
        let span = (wish.wanted.limit / readable.len() + 2) as u64;
        let range = |Readable {
                         partition, offsets, ..
                     }: &Readable| {
            // A partition that is newer than the cursor has nothing before it.
            let ends = [
                before.as_ref().map(|before| *before.get(partition).unwrap_or(&0)),
                until.get(partition).copied(),
            ];
            let end = ends.into_iter().flatten().fold(offsets.end, u64::min);
            // A start beyond the end stays, so that a cursor never moves back.
            let start = lower.get(partition).copied().unwrap_or(0).max(offsets.start);
            start..end.max(start)
        };
        let mut unmoved = if wish.wanted.order == Order::NewestFirst {
            before.clone().unwrap_or_else(|| lower.clone())
        } else {
            lower.clone()
        };
        if matches!(wish.start, Start::Group(_)) {
            // A group may have committed in more partitions than a cursor can hold.
            unmoved.retain(|partition, _| missing.contains(partition));
        }
        Ok(Self {
            lanes: readable
                .iter()
                .map(|one| Lane::new(one.partition, range(one), span, one.bytes_per_offset))
                .collect(),
            planned: readable.iter().map(range).collect(),
            missing,
            unmoved,
        })
    }

    /// Returns the places before and after the offsets that were looked at.
    fn cursors(&self, order: Order) -> (Cursor, Cursor) {
        let (mut before, mut after) = (self.unmoved.clone(), self.unmoved.clone());
        for (lane, planned) in self.lanes.iter().zip(&self.planned) {
            let seen = match order {
                Order::OldestFirst => planned.start..lane.rest(order).start,
                Order::NewestFirst => lane.rest(order).end..planned.end,
            };
            before.insert(lane.partition, seen.start);
            after.insert(lane.partition, seen.end);
        }
        (before, after)
    }
}

fn whole(record: &ConsumedRecord) -> Vec<u8> {
    serde_json::to_vec(&ShownRecord::from(record)).expect("a record's keys are texts")
}

/// Returns the beginnings of a record's key and value, without its headers.
fn preview(record: &ConsumedRecord) -> Vec<u8> {
    #[derive(Serialize)]
    struct Preview<'a> {
        #[serde(flatten)]
        record: ShownRecord<'a>,
        value_bytes: Option<usize>,
    }
    fn beginning(bytes: &[u8]) -> &[u8] {
        let cut = &bytes[..bytes.len().min(PREVIEW_BYTES)];
        match std::str::from_utf8(cut) {
            // A character that the cut has split must not turn a text into bytes.
            Err(error) if error.error_len().is_none() && cut.len() < bytes.len() => {
                &cut[..error.valid_up_to()]
            }
            _ => cut,
        }
    }
    let shown = ShownRecord::from(record);
    let preview = Preview {
        value_bytes: shown.value.map(<[u8]>::len),
        record: ShownRecord {
            key: shown.key.map(beginning),
            value: shown.value.map(beginning),
            headers: Vec::new(),
            ..shown
        },
    };
    serde_json::to_vec(&preview).expect("a record's keys are texts")
}
