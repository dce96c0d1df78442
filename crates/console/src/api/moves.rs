//! Lists and cancels the moves of partitions, and sets their rate.

use axum::Json;
use serde::Deserialize;
use serde_json::{Value, json};
use tidelog_toolkit::admin::{AdminExt as _, cancellation};
use tidelog_toolkit::moves::{Survey, Transfer, TransferState, cancel_all, time_to_copy};
use tidelog_toolkit::verdict::stale;

use super::Answer;
use super::input::{Object, Query, byte_rate};
use crate::error::ApiError;
use crate::sessions::Session;

pub(super) async fn list(session: Session, query: Query) -> Answer {
    let listing = query.listing(&["name", "state", "size"])?;
    let moves = session.moves().await?;
    let (survey, all) = (&moves.survey, &moves.transfers);
    let (rows, total) = listing.apply(
        all.iter(),
        |one| &one.topic,
        |one| match listing.sort {
            "size" => one.size_bytes.unwrap_or(0) as f64,
            _ => urgency(one).into(),
        },
    );
    let copies: Vec<_> = all
        .iter()
        .filter_map(|one| Some((one.to?, one.left_bytes())))
        .collect();
    let rate = survey.newest.bytes_per_second;
    Ok(Json(json!({
        "transfers": rows,
        "total": total,
        "moving": all.len(),
        "held_up": all.iter().filter(|one| urgency(one) == HELD_UP).count(),
        "left_bytes": copies.iter().map(|(_, bytes)| bytes).sum::<u64>(),
        "left_seconds": time_to_copy(copies.iter().copied(), rate).as_secs(),
        "bytes_per_second": rate,
        "retiring": survey.retiring(),
        "voter_change": survey.voter_change(),
        "stale": stale(survey.newest.answered_by.as_ref()),
    })))
}

/// The urgency of a transfer that may need an operator.
const HELD_UP: u8 = 2;

const fn urgency(transfer: &Transfer) -> u8 {
    match transfer.state {
        TransferState::Queued => 0,
        TransferState::Copying => 1,
        _ => HELD_UP,
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Alteration {
    /// Null is the default rate. The attribute makes the field required.
    #[serde(deserialize_with = "Value::deserialize")]
    bytes_per_second: Value,
}

pub(super) async fn alter(session: Session, Object(alteration): Object<Alteration>) -> Answer {
    let rate = byte_rate("bytes_per_second", &alteration.bytes_per_second)?;
    session
        .change(async move |admin| admin.tools().set_move_rate(rate).await)
        .await?;
    Ok(Json(json!({ "bytes_per_second": rate })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Cancellation {
    topic: Option<String>,
    partition: Option<u32>,
}

pub(super) async fn cancel(
    session: Session,
    Object(Cancellation { topic, partition }): Object<Cancellation>,
) -> Answer {
    if topic.is_none() && partition.is_some() {
        return Err(ApiError::invalid("`partition` needs a `topic`"));
    }
    // A cached survey could lack a move that has just begun.
    let survey = Survey::take(&session.admin(), true).await?;
    if let Some(why) = stale(survey.newest.answered_by.as_ref()) {
        return Err(ApiError::unavailable(format!("no move was cancelled: {why}")));
    }
    let moves: Vec<_> = survey
        .newest
        .placements
        .into_iter()
        .filter(|one| topic.as_ref().is_none_or(|topic| one.topic == *topic))
        .filter(|one| partition.is_none_or(|partition| one.partition == partition))
        .map(|one| cancellation(one.topic, one.partition))
        .collect();
    if let Some(topic) = topic.filter(|_| moves.is_empty()) {
        session.topic(&topic).await?;
    }
    let cancelled = session
        .change(async move |admin| cancel_all(&admin, &moves).await)
        .await?;
    Ok(Json(json!({ "cancelled": cancelled })))
}
