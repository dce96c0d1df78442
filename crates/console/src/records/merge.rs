//! Merges partitions by timestamp.
//!
//! 1. Every lane takes a first, small step.
//! 2. The best match at hand is returned once every lane without a match has been read up to its
//!    timestamp. Within a partition, the order of offsets always holds.
//! 3. Otherwise the lane that is furthest behind takes a step.
//! 4. That ends at the limit, or when the budget is spent. Each request moves at least one lane, so
//!    a series of requests reaches the end.
//!
//! A lane whose leader holds records back is left behind. Under a quota, waiting for the first
//! steps of all lanes could outlast every request.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::Instant;

use super::lane::Lane;
use super::sweep::{first_from, rendered};
use super::{Order, ReadError, Result, Selection, Source};

/// Number of lanes that take their first step at once.
const CONCURRENT_LANES: usize = 8;
/// Time after which the lanes that have not taken their first step are left behind.
const MAX_FIRST_STEPS: Duration = Duration::from_secs(8);
/// Maximum size of the matches at hand, in bytes. Larger ones are read again when they are due.
const MAX_HELD_BYTES: usize = 8 * 1024 * 1024;
/// A response ends with the record that exceeds this size, in bytes, or before it.
const MAX_RESPONSE_BYTES: usize = 8 * 1024 * 1024;
/// The memory that a merge takes, besides the batches that it is looking at.
pub(crate) const MERGE_BYTES: usize = MAX_HELD_BYTES + MAX_RESPONSE_BYTES;

/// The work that one request may do after its first steps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    pub(crate) time: Duration,
    pub(crate) bytes: u64,
}

/// The result of one request. The lanes show where the next one continues.
#[derive(Debug, Default)]
pub(crate) struct Page {
    /// Each record as JSON.
    pub(crate) records: Vec<Vec<u8>>,
    /// The partition and offset of the page's only record, if the caller must read that itself.
    pub(crate) single: Option<(u32, u64)>,
    pub(crate) read_bytes: u64,
    /// The timestamp up to which all partitions have been read.
    pub(crate) reached_ms: Option<i64>,
}

pub(crate) async fn merge(
    source: &impl Source,
    lanes: &mut [Lane],
    wanted: &Arc<Selection>,
    budget: Budget,
) -> Result<Page> {
    let room_bytes = MAX_HELD_BYTES / lanes.iter().filter(|lane| lane.needs_step()).count().max(1);
    let (mut page, mut response_bytes) = (Page::default(), 0);
    page.read_bytes = first_steps(source, lanes, wanted, room_bytes).await?;
    let deadline = Instant::now() + budget.time;
    let mut has_stepped = false;
    while page.records.len() < wanted.limit && response_bytes < MAX_RESPONSE_BYTES {
        let Some(lane) = next_lane(lanes, wanted.order) else {
            break;
        };
        let is_spent = page.read_bytes >= budget.bytes || Instant::now() >= deadline;
        let Some(mut next) = lane.found.pop_front() else {
            page.reached_ms = lane.reached_ms.or(page.reached_ms);
            if has_stepped && is_spent {
                break;
            }
            let unread = lane.unread.clone();
            page.read_bytes += lane.step(source, wanted, room_bytes).await?;
            if lane.is_delayed && !page.records.is_empty() {
                break;
            }
            has_stepped |= lane.unread != unread;
            continue;
        };
        let place = (lane.partition, next.offset);
        if next.json.is_none() && (page.records.is_empty() || !is_spent) {
            next.json = read_again(source, place, wanted, MAX_RESPONSE_BYTES - response_bytes).await?;
        }
        if next.json.is_none() && !page.records.is_empty() {
            lane.found.push_front(next);
            break;
        }
        page.reached_ms = Some(next.timestamp_ms);
        let Some(json) = next.json else {
            page.single = Some(place);
            break;
        };
        response_bytes += json.len();
        page.records.push(json);
    }
    Ok(page)
}

/// Returns the number of bytes that were read.
async fn first_steps(
    source: &impl Source,
    lanes: &mut [Lane],
    wanted: &Arc<Selection>,
    room_bytes: usize,
) -> Result<u64> {
    let (deadline, mut bytes, mut is_late) = (Instant::now() + MAX_FIRST_STEPS, 0, false);
    for some in lanes.chunks_mut(CONCURRENT_LANES) {
        let mut steps = Vec::new();
        for lane in some.iter_mut().filter(|lane| lane.needs_step()) {
            if is_late {
                lane.is_delayed = true;
            } else {
                steps.push(lane.step(source, wanted, room_bytes));
            }
        }
        bytes += try_join_all(steps).await?.into_iter().sum::<u64>();
        is_late |= some.iter().any(|lane| lane.is_delayed) || Instant::now() >= deadline;
    }
    Ok(bytes)
}

/// Returns the lane whose match is due, or else the one that must take a step first.
fn next_lane(lanes: &mut [Lane], order: Order) -> Option<&mut Lane> {
    // The greater rank comes first, and a lane that has shown no timestamp yet could have any.
    let rank = |ms: Option<i64>| match (ms, order) {
        (None, _) => i128::MAX,
        (Some(ms), Order::NewestFirst) => i128::from(ms),
        (Some(ms), Order::OldestFirst) => -i128::from(ms),
    };
    let standing = |lane: &Lane| match lane.found.front() {
        Some(next) => Some((rank(Some(next.timestamp_ms)), true)),
        None => lane.needs_step().then(|| (rank(lane.reached_ms), false)),
    };
    lanes
        .iter_mut()
        .filter(|lane| standing(lane).is_some())
        .max_by_key(|lane| standing(lane))
}

/// Returns a match's JSON, unless it exceeds `max_bytes`, is held back or is gone.
async fn read_again(
    source: &impl Source,
    place: (u32, u64),
    wanted: &Arc<Selection>,
    max_bytes: usize,
) -> Result<Option<Vec<u8>>> {
    let wanted = Arc::clone(wanted);
    let read = first_from(source, place, move |record, _| {
        let json = (record.offset == place.1).then(|| wanted.decode(&record).ok())??;
        rendered(wanted.render, (&record, &json), max_bytes)
    });
    match read.await {
        Err(ReadError::Withheld) => Ok(None),
        result => result,
    }
}
