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

use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::Instant;

use super::lane::{Lane, record_at};
use super::{Order, ReadError, Result, Selection, Source};

/// Number of lanes that take their first step at once.
const CONCURRENT_LANES: usize = 8;
/// Maximum size of the matches at hand, in bytes. Further ones are read again when they are due.
const MAX_HELD_BYTES: usize = 8 * 1024 * 1024;
/// A response ends with the record that exceeds this size, in bytes.
const MAX_RESPONSE_BYTES: usize = 8 * 1024 * 1024;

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
    pub(crate) read_bytes: u64,
    /// The timestamp up to which all partitions have been read.
    pub(crate) reached_ms: Option<i64>,
}

pub(crate) async fn merge(
    source: &impl Source,
    lanes: &mut [Lane],
    wanted: &Selection,
    budget: Budget,
) -> Result<Page> {
    let (mut page, mut response_bytes) = (Page::default(), 0);
    for at in (0..lanes.len()).step_by(CONCURRENT_LANES) {
        let mut steps = Vec::new();
        for lane in lanes
            .iter_mut()
            .skip(at)
            .take(CONCURRENT_LANES)
            .filter(|lane| lane.needs_step())
        {
            steps.push(lane.step(source, wanted));
        }
        page.read_bytes += try_join_all(steps).await?.into_iter().sum::<u64>();
        shed(lanes);
        if lanes.iter().any(|lane| lane.is_delayed) {
            for later in lanes.iter_mut().skip(at + CONCURRENT_LANES) {
                later.is_delayed = later.needs_step();
            }
            break;
        }
    }
    let (deadline, mut has_stepped) = (Instant::now() + budget.time, false);
    // The greater rank comes first, and a lane that has shown no timestamp yet could have any.
    let rank = |ms: Option<i64>| match (ms, wanted.order) {
        (None, _) => i128::MAX,
        (Some(ms), Order::NewestFirst) => i128::from(ms),
        (Some(ms), Order::OldestFirst) => -i128::from(ms),
    };
    while page.records.len() < wanted.limit && response_bytes < MAX_RESPONSE_BYTES {
        let standing = |lane: &Lane| match lane.found.front() {
            Some(next) => Some((rank(Some(next.timestamp_ms)), true)),
            None => lane.needs_step().then(|| (rank(lane.reached_ms), false)),
        };
        let Some(lane) = lanes
            .iter_mut()
            .filter(|lane| standing(lane).is_some())
            .max_by_key(|lane| standing(lane))
        else {
            break;
        };
        if let Some(next) = lane.found.pop_front() {
            page.reached_ms = Some(next.timestamp_ms);
            let json = match next.json {
                Some(json) => Some(json),
                None => match record_at(source, lane.partition, next.offset).await {
                    Err(ReadError::Withheld) => {
                        lane.found.push_front(next);
                        lane.is_delayed = true;
                        break;
                    }
                    found => found?.as_ref().map(wanted.render),
                },
            };
            response_bytes += json.as_ref().map_or(0, Vec::len);
            page.records.extend(json);
            continue;
        }
        page.reached_ms = lane.reached_ms.or(page.reached_ms);
        if has_stepped && (page.read_bytes >= budget.bytes || Instant::now() >= deadline) {
            break;
        }
        let unread = lane.unread.clone();
        page.read_bytes += lane.step(source, wanted).await?;
        if lane.is_delayed && !page.records.is_empty() {
            break;
        }
        has_stepped |= lane.unread != unread;
        shed(lanes);
    }
    Ok(page)
}

/// Drops the texts of matches beyond the limit of memory.
fn shed(lanes: &mut [Lane]) {
    let mut held = 0;
    for found in lanes.iter_mut().flat_map(|lane| &mut lane.found) {
        held += found.json.as_ref().map_or(0, Vec::len);
        if held > MAX_HELD_BYTES {
            found.json = None;
        }
    }
}
