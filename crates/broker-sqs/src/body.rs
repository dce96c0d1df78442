//! Reads a request's body within limits of size, time and memory.

use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use futures::StreamExt as _;
use tidelog_broker_net::Usage;
use tidelog_sqs::limits::MAX_REQUEST_BYTES;
use tidelog_sqs::{Error, ErrorKind};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Counts a request's bytes against the memory for unfinished requests, until it is dropped.
pub(crate) struct Charge<'a> {
    usage: &'a Usage,
    bytes: usize,
}

impl Drop for Charge<'_> {
    fn drop(&mut self) {
        self.usage.unfinished(self.bytes, 0);
    }
}

pub(crate) async fn read(body: Body, usage: &Usage) -> Result<(Vec<u8>, Charge<'_>), Error> {
    check_size(body.size_hint().lower() as usize)?;
    let (mut bytes, mut charge) = (Vec::new(), Charge { usage, bytes: 0 });
    let reading = async {
        let mut chunks = body.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|_| incomplete())?;
            check_size(bytes.len() + chunk.len())?;
            bytes.extend_from_slice(&chunk);
            usage.unfinished(charge.bytes, bytes.len());
            charge.bytes = bytes.len();
        }
        Ok(())
    };
    timeout(TIMEOUT, reading).await.map_err(|_| incomplete())??;
    Ok((bytes, charge))
}

fn check_size(bytes: usize) -> Result<(), Error> {
    if bytes <= MAX_REQUEST_BYTES {
        return Ok(());
    }
    let text = "the request's body is larger than 8 MiB; send messages of at most 1 MiB";
    Err(Error::new(ErrorKind::RequestEntityTooLarge, text))
}

fn incomplete() -> Error {
    let text = "the request's body did not arrive completely within 30 s; retry";
    Error::new(ErrorKind::RequestTimeout, text)
}
