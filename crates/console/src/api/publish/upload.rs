//! Receives a body of records within the room for uploads.
//!
//! A small body needs no room, so it never waits. A larger one takes room only once that much of it
//! has arrived, and loses it if it then stalls while others wait.

use std::io::Read;
use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, StatusCode, header};
use flate2::bufread::MultiGzDecoder;
use futures::StreamExt;
use tidelog_fair::Lease;

use super::lines::{Lines, MAX_RECORDS};
use crate::api::input::too_large;
use crate::error::ApiError;
use crate::limits::MIB;
use crate::limits::transfer::Transfer;
use crate::sessions::Session;

/// Maximum size of a body, also after decompression, in bytes.
const MAX_BODY_BYTES: usize = 16 * MIB;
/// The size and the number of records up to which a body needs no room.
pub(super) const SMALL_BYTES: usize = 64 * 1024;
const SMALL_RECORDS: usize = 100;
/// The memory for a record's delivery and its part of the response, in bytes.
const RECORD_BYTES: usize = 512;

/// A body whose records are all valid.
pub(super) struct Upload {
    pub(super) lines: Arc<Lines>,
    pub(super) claim: Option<Lease>,
}

impl Upload {
    pub(super) async fn receive(
        session: &Session,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Self, ApiError> {
        let is_gzip = is_gzip(headers)?;
        let announced = body.size_hint().exact().unwrap_or(MAX_BODY_BYTES as u64);
        if announced > MAX_BODY_BYTES as u64 {
            return Err(too_large(MAX_BODY_BYTES));
        }
        let announced = announced as usize;
        let most = if is_gzip {
            announced + cost(MAX_BODY_BYTES, MAX_RECORDS)
        } else {
            cost(announced, MAX_RECORDS)
        };
        let take = |bytes| session.limits.uploads.take(&session.user, bytes);
        let (bytes, claim) = collect(body, announced, || take(most)).await?;
        let mut claim = match claim {
            Some(claim) => claim,
            None if is_gzip => take(most).await,
            None => {
                let lines = Arc::new(Lines::check(bytes)?);
                let claim = match lines.count() {
                    ..=SMALL_RECORDS => None,
                    count => Some(take(cost(lines.size_bytes(), count)).await),
                };
                return Ok(Self { lines, claim });
            }
        };
        session
            .limits
            .parser
            .run(move |_| {
                let lines = Lines::check(if is_gzip { inflate(&bytes)? } else { bytes })?;
                claim.shrink_to(cost(lines.size_bytes(), lines.count()));
                Ok(Self {
                    lines: Arc::new(lines),
                    claim: Some(claim),
                })
            })
            .await
    }
}

/// Returns the memory for a body. Its bytes are held once more, in the producer's batches.
const fn cost(body_bytes: usize, records: usize) -> usize {
    2 * body_bytes + records * RECORD_BYTES
}

fn is_gzip(headers: &HeaderMap) -> Result<bool, ApiError> {
    let encoding = headers.get(header::CONTENT_ENCODING);
    match encoding
        .map(|name| name.as_bytes().to_ascii_lowercase())
        .as_deref()
    {
        None | Some(b"identity") => Ok(false),
        Some(b"gzip" | b"x-gzip") => Ok(true),
        Some(_) => Err(ApiError::invalid(
            "the request's Content-Encoding is not supported; use gzip, or omit the header",
        )
        .with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE)),
    }
}

/// Reads a body. Returns the claim from `take` too, unless the body is small.
async fn collect<F: Future<Output = Lease>>(
    body: Body,
    announced: usize,
    take: impl Fn() -> F,
) -> Result<(Vec<u8>, Option<Lease>), ApiError> {
    let (mut chunks, mut bytes) = (body.into_data_stream(), Vec::new());
    let mut transfer: Option<Transfer> = None;
    loop {
        let chunk = match &transfer {
            None => chunks.next().await,
            Some(transfer) => transfer.step(chunks.next()).await.ok_or_else(|| {
                ApiError::unavailable(
                    "nothing was published, because the request body arrived too slowly; try again, or \
                     send smaller requests",
                )
            })?,
        };
        let Some(chunk) = chunk else {
            return Ok((bytes, transfer.map(|transfer| transfer.claim)));
        };
        let chunk = chunk.ok().filter(|chunk| bytes.len() + chunk.len() <= announced);
        let chunk = chunk.ok_or_else(|| too_large(MAX_BODY_BYTES))?;
        match &mut transfer {
            Some(transfer) => transfer.credit(chunk.len()),
            None if bytes.len() + chunk.len() > SMALL_BYTES => {
                transfer = Some(Transfer::begin(take().await));
                bytes.reserve_exact(announced - bytes.len());
            }
            None => {}
        }
        bytes.extend_from_slice(&chunk);
    }
}

fn inflate(compressed: &[u8]) -> Result<Vec<u8>, ApiError> {
    let mut bytes = Vec::new();
    let mut decoder = MultiGzDecoder::new(compressed).take(MAX_BODY_BYTES as u64 + 1);
    let read = decoder.read_to_end(&mut bytes);
    match read.map_err(|error| ApiError::invalid(format!("the body is not valid gzip: {error}")))? {
        ..=MAX_BODY_BYTES => Ok(bytes),
        _ => Err(too_large(MAX_BODY_BYTES)),
    }
}
