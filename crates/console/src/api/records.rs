//! Lists, searches and follows the records of a topic.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::json;
use tidelog_client::ConsumedRecord;
use tidelog_toolkit::position::Position;
use tidelog_toolkit::record_output::ShownRecord;
use tokio::time::Instant;

use self::scan::Scan;
pub(super) use self::scan::partition;
pub(super) use self::source::TopicSource;
use self::wish::{Start, Wish};
use super::input::{PathParts, Query};
use super::{ApiError, Console};
use crate::records::cursor;
use crate::records::lane::Lane;
use crate::records::merge::{Budget, Page, merge};
use crate::sessions::Session;

mod scan;
mod source;
mod wish;

/// The work of one request. A search is a series of requests, so it ends when its caller stops.
const BUDGET: Budget = Budget {
    time: Duration::from_secs(1),
    bytes: 64 * 1024 * 1024,
};
/// Time after which a request is answered although the leaders hold all its records back.
const MAX_DELAY: Duration = Duration::from_secs(10);
/// Interval at which a waiting request looks for new records.
const POLL: Duration = Duration::from_millis(200);
/// Number of bytes of a key or value in a preview.
const PREVIEW_BYTES: usize = 300;

pub(super) async fn list(
    State(console): State<Arc<Console>>,
    session: Session,
    PathParts(name): PathParts<String>,
    query: Query,
) -> Result<Response, ApiError> {
    let mut wish = Wish::read(&query)?;
    let (deadline, is_search) = (Instant::now() + wish.wait, !wish.wanted.filter.is_empty());
    let (mut searched_records, mut searched_bytes) = (0, 0);
    let (mut is_delayed, delayed_until) = (false, Instant::now() + MAX_DELAY);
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
        if is_delayed {
            scan.lanes.iter_mut().for_each(Lane::shorten);
        }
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
        let delayed = scan.lanes.iter().filter(|lane| lane.is_delayed);
        let delayed: Vec<_> = delayed.map(|lane| lane.partition).collect();
        is_delayed = !delayed.is_empty();
        if is_delayed && searched_records == 0 && Instant::now() < delayed_until {
            continue;
        }
        let is_idle = page.records.is_empty() && remaining == 0 && !scan.gaps.is_passing();
        if is_idle && Instant::now() + POLL < deadline {
            // A time that no record has reached yet is not a place in the log.
            if searched_records > 0 || !matches!(wish.start, Start::At(Position::Time(_))) {
                wish.start = Start::After(after);
            }
            tokio::time::sleep(POLL).await;
            continue;
        }
        let mut rest = json!(scan.gaps);
        (rest["before"], rest["after"]) = (before.into(), after.into());
        (rest["more"], rest["remaining"]) = ((remaining > 0).into(), remaining.into());
        if is_search {
            rest["searched"] =
                json!({"records": searched_records, "bytes": searched_bytes, "reached": page.reached_ms});
        }
        if is_delayed {
            rest["partitions_delayed"] = json!(delayed);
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
