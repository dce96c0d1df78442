//! Receives and acknowledges messages. These calls leave the cached figures alone, because workers
//! make them all the time.

use std::io::Write;
use std::time::Duration;

use super::response::decode;
use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tidelog_client::queue::{Acknowledgement, Outcome, ReceiveOptions};
use tidelog_fair::{Lease, Party};
use tidelog_toolkit::queue::json::{ShownHindrance, ShownMessage};
use tidelog_toolkit::units;
use tokio::time::{Instant, timeout};

use super::response::{MAX_LIST_BYTES, bytes_of, for_queue, with_records};
use crate::api::input::{MAX_ROWS, MAX_WAIT, Object, PathParts};
use crate::error::ApiError;
use crate::limits::transfer::THREAD_BYTES;
use crate::limits::{Limits, MIB};
use crate::sessions::{CHANGE_TIMEOUT, Session};
use crate::state::now_ms;

/// Size of a poll's messages, in bytes. A first message is returned even if it is larger.
const POLL_BYTES: u32 = 512 * 1024;
/// Time that a poll gets beyond its wait. The HTTP listener allows 30 s in all.
const POLL_TIMEOUT: Duration = Duration::from_secs(4);
/// Time for which a poll without a wait waits for its turn.
const MIN_TURN_WAIT: Duration = Duration::from_secs(1);
/// Size up to which the number of polls bounds the memory of their messages, in bytes.
const SMALL_BYTES: usize = 2 * MIB;
/// A user's room for large messages that must be free before a poll begins, in bytes.
const SPARE_BYTES: usize = 16 * MIB;
/// Number of receipts up to which an acknowledgement needs no turn.
const FEW_RECEIPTS: usize = 100;

fn duration(field: &str, text: Option<&str>) -> Result<Option<Duration>, ApiError> {
    let parsed = text.map(units::duration).transpose();
    parsed.map_err(|error| ApiError::invalid(format!("{field}: {error}")))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct Poll {
    limit: Option<u32>,
    wait: Option<String>,
    lock: Option<String>,
    worker: Option<String>,
}

impl Poll {
    fn into_options(self) -> Result<ReceiveOptions, ApiError> {
        let max_messages = self.limit.unwrap_or(1);
        if !(1..=MAX_ROWS).contains(&(max_messages as usize)) {
            return Err(ApiError::invalid("`limit` must be a number from 1 to 1000"));
        }
        let wait = duration("wait", self.wait.as_deref())?.unwrap_or_default();
        if wait > MAX_WAIT {
            return Err(ApiError::invalid(format!(
                "`wait` must be at most {}s",
                MAX_WAIT.as_secs()
            )));
        }
        Ok(ReceiveOptions {
            max_messages,
            wait,
            lock: duration("lock", self.lock.as_deref())?,
            max_bytes: POLL_BYTES,
            // The default would be the console's own address.
            worker: self.worker.unwrap_or_else(|| "HTTP API".to_owned()),
        })
    }
}

#[derive(Serialize)]
struct PollResult<'a> {
    messages: Vec<ShownMessage<'a>>,
    hindrance: Option<ShownHindrance<'a>>,
}

/// Waits until a poll may begin. While large messages pile up, it would only have to return one.
async fn admit(limits: &Limits, user: &Party) -> Lease {
    let turn = limits.polls.take(user, 1).await;
    if limits.large_messages.held_by(user) > 0 {
        drop(limits.large_messages.take(user, SPARE_BYTES).await);
    }
    turn
}

/// Counts a poll's messages if they are large. They are in memory already, so they cannot wait.
fn hold(limits: &Limits, user: &Party, bytes: usize) -> Result<Option<Lease>, ApiError> {
    if bytes <= SMALL_BYTES {
        return Ok(None);
    }
    let claim = limits.large_messages.try_take(user, bytes);
    claim.map(Some).ok_or_else(|| {
        ApiError::unavailable(
            "this broker's HTTP API has no memory for another large message, and has returned it to its \
             queue; use fewer polls at once, or another broker",
        )
    })
}

pub(in crate::api) async fn receive(
    session: Session,
    PathParts(name): PathParts<String>,
    Object(poll): Object<Poll>,
) -> Result<Response, ApiError> {
    let (mut options, began) = (poll.into_options()?, Instant::now());
    let (limits, user) = (&session.limits, &session.user);
    let _place = limits.wait(user)?;
    let turn = timeout(options.wait.max(MIN_TURN_WAIT), admit(limits, user)).await;
    let _turn = turn.map_err(|_| {
        ApiError::unavailable(
            "this broker's HTTP API has too many queue polls in progress; try again, or use another broker",
        )
    })?;
    options.wait = options.wait.saturating_sub(began.elapsed());
    let admin = session.client.admin().timeout(POLL_TIMEOUT);
    let received = for_queue(&session, &name, admin.receive(&name, &options).await).await?;
    let received_ms = now_ms();
    let bytes: usize = received.messages.iter().map(|one| bytes_of(&one.record)).sum();
    let _held = match hold(limits, user, bytes) {
        Ok(held) => held,
        Err(no_room) => {
            let unused = received.messages.into_iter().map(|message| Acknowledgement {
                receipt: message.receipt,
                outcome: Outcome::Unused,
            });
            let unused: Vec<_> = unused.collect();
            // If this fails, the messages return when their locks end.
            let _ = admin.acknowledge(Some(&name), &unused).await;
            return Err(no_room);
        }
    };
    let (messages, json_bytes) = decode(&session, received.messages).await;
    let bytes = bytes + json_bytes;
    let write = move |out: &mut dyn Write| {
        let result = PollResult {
            messages: messages
                .iter()
                .map(|(one, json)| ShownMessage::new(one, json, received_ms))
                .collect(),
            hindrance: received.hindrance.as_ref().map(Into::into),
        };
        Ok(serde_json::to_writer(out, &result)?)
    };
    // A poll that waits holds no bytes, or idle workers would keep others from reading records.
    let room = limits.downloads.take(user, bytes.max(THREAD_BYTES));
    Ok(with_records(bytes, room, write).await)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct Report {
    receipts: Vec<String>,
    outcome: String,
    delay: Option<String>,
    reason: Option<String>,
    lock: Option<String>,
}

impl Report {
    /// Takes the outcome's fields. A field of another outcome is an error, because it has no
    /// effect.
    fn take_outcome(&mut self) -> Result<Outcome, ApiError> {
        let outcome = match self.outcome.as_str() {
            "accept" => Outcome::Accept,
            "release" => Outcome::Release {
                delay: duration("delay", self.delay.take().as_deref())?,
                reason: self.reason.take().unwrap_or_default(),
            },
            "reject" => Outcome::Reject {
                reason: self.reason.take().unwrap_or_default(),
            },
            "renew" => Outcome::Renew {
                lock: duration("lock", self.lock.take().as_deref())?,
            },
            _ => {
                return Err(ApiError::invalid(
                    "`outcome` must be accept, release, reject or renew",
                ));
            }
        };
        let fields = [
            ("delay", &self.delay),
            ("reason", &self.reason),
            ("lock", &self.lock),
        ];
        match fields.iter().find(|(_, value)| value.is_some()) {
            Some((field, _)) => Err(ApiError::invalid(format!(
                "the field `{field}` is not allowed with the outcome {}; omit the field",
                self.outcome
            ))),
            None => Ok(outcome),
        }
    }
}

/// The status is that of the first receipt that failed.
pub(in crate::api) async fn acknowledge(
    session: Session,
    PathParts(name): PathParts<String>,
    Object(mut report): Object<Report, MAX_LIST_BYTES>,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let mut outcome = report.take_outcome()?;
    if let Outcome::Release { reason, .. } | Outcome::Reject { reason } = &mut outcome {
        // Each receipt gets a copy, and brokers keep less than this anyway.
        reason.truncate(reason.floor_char_boundary(1024));
    }
    if report.receipts.len() > MAX_ROWS {
        return Err(ApiError::invalid(
            "the request acknowledges more than 1000 messages; split it",
        ));
    }
    let _turn = if report.receipts.len() > FEW_RECEIPTS {
        Some(session.limits.turns.take(&session.user, 1).await)
    } else {
        None
    };
    let with_outcome = |receipt| Acknowledgement {
        receipt,
        outcome: outcome.clone(),
    };
    let all: Vec<_> = report.receipts.into_iter().map(with_outcome).collect();
    let admin = session.client.admin().timeout(CHANGE_TIMEOUT);
    let results = for_queue(&session, &name, admin.acknowledge(Some(&name), &all).await).await?;
    let errors: Vec<_> = results
        .into_iter()
        .map(|result| result.err().map(ApiError::from))
        .collect();
    let status = errors
        .iter()
        .flatten()
        .next()
        .map_or(StatusCode::OK, |error| error.status);
    let results = all.iter().zip(&errors).map(|(one, error)| {
        let mut result = error.as_ref().map_or_else(|| json!({}), ApiError::to_json);
        result["receipt"] = one.receipt.as_str().into();
        result
    });
    Ok((status, Json(json!({"results": results.collect::<Vec<_>>()}))))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn waiting_large_messages_stop_only_their_users_polls() {
        let limits = Limits::new();
        let [eve, ada] = ["eve", "ada"].map(|name| Party::User(name.parse().unwrap()));
        let held: Vec<_> = (0..96)
            .filter_map(|_| hold(&limits, &eve, 15 * MIB).ok())
            .collect();
        assert_eq!(held.len(), 4);
        assert!(hold(&limits, &eve, SMALL_BYTES).is_ok());
        assert!(admit(&limits, &eve).now_or_never().is_none());
        assert!(admit(&limits, &ada).now_or_never().is_some());
        drop(held);
        assert!(admit(&limits, &eve).now_or_never().is_some());
    }
}
