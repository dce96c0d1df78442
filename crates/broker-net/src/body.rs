//! Reads an HTTP request's body within limits of size and time.

use std::time::Duration;

use axum::body::{Body, HttpBody};
use futures::StreamExt;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The reason why a body was not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("the request's body is larger than {} MiB", .0 / 1024 / 1024)]
    TooLarge(usize),
    #[error("the request's body did not arrive completely within 30 s; retry")]
    Incomplete,
}

pub async fn read(body: Body, max_bytes: usize) -> Result<Vec<u8>, BodyError> {
    let check_size = |bytes| {
        (bytes <= max_bytes)
            .then_some(())
            .ok_or(BodyError::TooLarge(max_bytes))
    };
    check_size(body.size_hint().lower() as usize)?;
    let mut bytes = Vec::new();
    let reading = async {
        let mut chunks = body.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|_| BodyError::Incomplete)?;
            check_size(bytes.len() + chunk.len())?;
            bytes.extend_from_slice(&chunk);
        }
        Ok(())
    };
    timeout(TIMEOUT, reading)
        .await
        .map_err(|_| BodyError::Incomplete)??;
    Ok(bytes)
}
