//! Lists, searches and follows the records of a topic.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde_json::{Value, json};
use tidelog_client::admin::TopicDescription;
use tidelog_fair::Lease;
use tidelog_toolkit::filter::Filter;
use tidelog_toolkit::position::Position;
use tokio::time::Instant;

#[cfg(test)]
pub(super) use self::parameters::PARAMETERS;
use self::parameters::{Parameters, Start};
pub(super) use self::render::whole;
use self::scan::Scan;
pub(super) use self::scan::partition;
use self::single::MAX_DELAY;
pub(super) use self::single::SingleRecord;
pub(super) use self::source::TopicSource;
use super::input::{PathParts, Query};
use crate::error::ApiError;
use crate::limits::{transfer, work};
use crate::records::lane::Lane;
use crate::records::merge::{Budget, MERGE_BYTES, Page, merge};
use crate::records::{Selection, cursor};
use crate::sessions::Session;

mod parameters;
mod render;
mod scan;
mod single;
mod source;

/// The work of one request. A search is a series of requests, so it ends when its caller stops.
const BUDGET: Budget = Budget {
    time: Duration::from_secs(1),
    bytes: 64 * 1024 * 1024,
};
/// Interval at which a waiting request looks for new records.
const POLL: Duration = Duration::from_millis(200);

/// One attempt to find records. A request that waits makes several, and holds nothing in between.
struct Round {
    topic: TopicDescription,
    scan: Scan,
    page: Page,
    claim: Lease,
}

pub(super) async fn list(
    session: Session,
    PathParts(name): PathParts<String>,
    query: Query,
) -> Result<Response, ApiError> {
    let mut parameters = Parameters::read(&query)?;
    let (began, mut previous, mut place) = (Instant::now(), None, None);
    let (mut searched_records, mut searched_bytes) = (0, 0);
    loop {
        let round = Round::run(&session, &name, &parameters, previous).await?;
        let Round { scan, page, .. } = &round;
        let [before, after] = <[_; 2]>::from(scan.cursors(parameters.order))
            .map(|one| cursor::encode(round.topic.topic_id, &one));
        let remaining = count(scan.lanes.iter().map(|lane| lane.rest(parameters.order)));
        searched_records += count(scan.planned.iter().cloned()) - remaining;
        searched_bytes += page.read_bytes;
        let delayed = scan.lanes.iter().filter(|lane| lane.is_delayed);
        let delayed: Vec<_> = delayed.map(|lane| lane.partition).collect();
        if !delayed.is_empty() && searched_records == 0 && began.elapsed() < MAX_DELAY {
            previous = Some(Outcome::Delay);
            continue;
        }
        let is_idle = page.records.is_empty() && page.single.is_none() && remaining == 0;
        // A caller asks again at once for a partition without a leader.
        let wait = parameters.wait.max(if scan.gaps.is_incomplete() {
            2 * POLL
        } else {
            Duration::ZERO
        });
        if is_idle && !scan.gaps.is_passing() && began.elapsed() + POLL < wait {
            // A time that no record has reached yet is not a place in the log.
            if searched_records > 0 || !matches!(parameters.start, Start::At(Position::Time(_))) {
                parameters.start = Start::After(after);
            }
            drop(round);
            if place.is_none() {
                place = Some(session.limits.wait(&session.user)?);
            }
            previous = Some(Outcome::Idle);
            tokio::time::sleep(POLL).await;
            continue;
        }
        let mut rest = json!(scan.gaps);
        (rest["before"], rest["after"]) = (before.into(), after.into());
        (rest["more"], rest["remaining"]) = (
            (remaining > 0 || scan.gaps.is_incomplete()).into(),
            remaining.into(),
        );
        if !parameters.filters.is_empty() {
            rest["searched"] =
                json!({"records": searched_records, "bytes": searched_bytes, "reached": page.reached_ms});
        }
        if !delayed.is_empty() {
            rest["partitions_delayed"] = json!(delayed);
        }
        let body = round.into_body(&session, &parameters, &rest).await?;
        return Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response());
    }
}

/// The reason why a round is followed by another.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Idle,
    Delay,
}

impl Round {
    async fn run(
        session: &Session,
        name: &str,
        parameters: &Parameters,
        previous: Option<Outcome>,
    ) -> Result<Self, ApiError> {
        let (limits, is_search) = (&session.limits, !parameters.filters.is_empty());
        let turn = if is_search {
            Some(limits.searches.take(&session.user, 1).await)
        } else {
            None
        };
        let claim = limits.downloads.take(&session.user, MERGE_BYTES).await;
        let topic = session.topic(name).await?;
        let mut source = TopicSource::of(session, &topic)?;
        let mut scan = Scan::plan(&source, &topic, parameters).await?;
        if previous == Some(Outcome::Delay) {
            scan.lanes.iter_mut().for_each(Lane::shorten);
        }
        let mut filter = Filter::default();
        // Compiled filters are large, so they last for one round. The first one reports mistakes.
        if let Some(turn) = turn.filter(|_| previous.is_none() || scan.lanes.iter().any(Lane::needs_step)) {
            let filters = parameters.filters.clone();
            let (compiled, turn) = work(move |_| (filters.compile(), turn)).await;
            filter = compiled?;
            source.search_in(turn);
        }
        let wanted = Arc::new(Selection {
            order: parameters.order,
            filter,
            limit: parameters.limit,
            render: parameters.render,
            decoder: Some(session.decoder.clone()),
        });
        let page = merge(&source, &mut scan.lanes, &wanted, BUDGET).await?;
        Ok(Self {
            topic,
            scan,
            page,
            claim,
        })
    }

    /// Puts the records in front of the fields of the object `rest`.
    async fn into_body(
        mut self,
        session: &Session,
        parameters: &Parameters,
        rest: &Value,
    ) -> Result<Body, ApiError> {
        drop(self.scan);
        let head = Bytes::from_static(br#"{"records":["#);
        let tail = Bytes::from(format!("],{}", &rest.to_string()[1..]));
        if let Some(place) = self.page.single {
            drop(self.claim);
            return Ok(match SingleRecord::read(session, &self.topic, place).await? {
                Some(single) => single.json(session, parameters.render, [head, tail]).await?,
                None => [head, tail].concat().into(),
            });
        }
        let records = self.page.records.into_iter();
        let records = records
            .flat_map(|json| [Bytes::from_static(b","), json.into()])
            .skip(1);
        let parts: Vec<_> = [head].into_iter().chain(records).chain([tail]).collect();
        self.claim.shrink_to(parts.iter().map(Bytes::len).sum());
        Ok(transfer::of_parts(self.claim, parts))
    }
}

fn count(ranges: impl Iterator<Item = Range<u64>>) -> u64 {
    ranges.map(|range| range.end - range.start).sum()
}
