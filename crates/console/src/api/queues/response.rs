//! The parts that the responses about queues share.

use std::io::{self, Write};

use crate::limits::work;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use tidelog_client::producer::EncodedRecord;
use tidelog_client::queue::QueueRecord;
use tidelog_client::{Error, ErrorCode, Header};
use tidelog_fair::Lease;
use tidelog_toolkit::schemas::JsonParts;

use crate::error::ApiError;
use crate::limits::transfer::{self, CHUNK_BYTES, THREAD_BYTES};
use crate::sessions::Session;

/// Maximum size of a body with 1,000 receipts or positions, or a message for an exchange, in bytes.
pub(in crate::api) const MAX_LIST_BYTES: usize = 320 * 1024;

/// Converts a call's error. If the queue does not exist, the error suggests a similar name.
pub(in crate::api) async fn for_queue<T>(
    session: &Session,
    name: &str,
    result: Result<T, impl Into<ApiError>>,
) -> Result<T, ApiError> {
    match result.map_err(Into::into) {
        Err(error) if error.code == ErrorCode::GroupIdNotFound => {
            let all = session.queues().await.map_err(|_: Error| error)?;
            let names = all.iter().map(|queue| queue.name.as_str());
            Err(ApiError::unknown(
                ErrorCode::GroupIdNotFound,
                "queue",
                name,
                names,
            ))
        }
        result => result,
    }
}

/// Returns the memory that a record takes, in bytes.
pub(super) fn bytes_of(record: &QueueRecord) -> usize {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record.headers.iter();
    let headers = headers.map(|one| size_of::<Header>() + one.key.len() + length(one.value));
    size_of::<QueueRecord>()
        + length(record.key.as_deref())
        + length(record.value.as_deref())
        + headers.sum::<usize>()
}

/// Decodes the records of a response, and returns the size of their JSON too. A record stays bytes
/// after a failed lookup, or once the others take `MAX_JSON_BYTES`.
pub(super) async fn decode<R: EncodedRecord + Send + 'static>(
    session: &Session,
    records: Vec<R>,
) -> (Vec<(R, JsonParts)>, usize) {
    const MAX_JSON_BYTES: usize = 4 * 1024 * 1024;
    let parts = [
        tidelog_client::admin::RecordPart::Key,
        tidelog_client::admin::RecordPart::Value,
    ];
    if records
        .iter()
        .all(|record| parts.iter().all(|part| record.frame(*part).is_none()))
    {
        return (
            records
                .into_iter()
                .map(|record| (record, JsonParts::default()))
                .collect(),
            0,
        );
    }
    let decoder = session.decoder.clone();
    work(move |_| {
        let (mut bytes, mut has_failed) = (0, false);
        let decoded = records.into_iter().map(|record| {
            let json = (!has_failed && bytes < MAX_JSON_BYTES).then(|| decoder.decode_blocking(&record));
            let json = json
                .and_then(|json| json.inspect_err(|_| has_failed = true).ok())
                .unwrap_or_default();
            bytes += json.size_bytes();
            (record, json)
        });
        (decoded.collect(), bytes)
    })
    .await
}

/// Sends JSON with records that take `bytes` of memory. Escapes can make the JSON six times as
/// large, so a thread writes a large one while it is sent. `room` is awaited only for that thread.
pub(in crate::api) async fn with_records(
    bytes: usize,
    room: impl Future<Output = Lease>,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> Response {
    let body = if bytes <= CHUNK_BYTES {
        let mut json = Vec::new();
        write(&mut json).expect("writing to memory cannot fail");
        Body::from(json)
    } else {
        let mut claim = room.await;
        claim.shrink_to(bytes.max(THREAD_BYTES));
        transfer::of_writer(claim, write)
    };
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}
