//! One attempt of a handler, and the settings that all runners share.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use tracing::{Instrument as _, Span};

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::failure::Failure;
use crate::record::ConsumedRecord;

/// Time after which a record that is not finished counts as stuck.
pub(super) const STUCK_AFTER: Duration = Duration::from_secs(30);
/// Time for the last commit or acknowledgements. With the default for the handlers, a stop then
/// ends within the 30 s that Kubernetes allows.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) concurrency: usize,
    pub(super) timeout: Option<Duration>,
    pub(super) stop_timeout: Duration,
}

/// Returns the span of an attempt. `service` is the group or the queue.
pub(super) fn span(client: &Client, service: &str, record: &ConsumedRecord, attempt: u32) -> Span {
    let (topic, partition, offset) = (record.topic.as_str(), record.partition, record.offset);
    let span = tracing::info_span!(parent: None, "process", service, topic, partition, offset, attempt);
    client.inner.link_span(&span, &record.headers);
    span
}

/// Runs a handler. A panic or a timeout is a failure like any other.
pub(super) async fn attempt<T>(
    handler: impl Future<Output = Result<T, Failure>>,
    span: Span,
    timeout: Option<Duration>,
) -> Result<T, Failure> {
    let handler = AssertUnwindSafe(handler.instrument(span)).catch_unwind();
    let result = match timeout {
        Some(limit) => crate::runtime::timeout(limit, handler)
            .await
            .map_err(|_| Failure::timed_out(limit))?,
        None => handler.await,
    };
    result.map_err(|panic| Failure::panicked(&*panic))?
}

/// Repeats a runner's start until it succeeds, or fails permanently.
pub(super) async fn started<T, R>(mut start: impl FnMut() -> R) -> Result<T, Error>
where
    R: Future<Output = Result<T, Error>>,
{
    loop {
        match start().await {
            Err(error) if error.is_retriable() => {
                tracing::warn!(%error, "the runner cannot start yet; retrying");
            }
            result => return result,
        }
        crate::runtime::sleep(crate::backoff::LONGEST).await;
    }
}

/// Names a record in a message.
pub(super) fn place(record: &ConsumedRecord) -> String {
    format!(
        "{}-{} at offset {}",
        record.topic, record.partition, record.offset
    )
}

pub(super) fn aborted(count: usize, limits: Limits) -> Error {
    let text = format!(
        "the stop has cancelled {} after {:?}, so their records will be delivered again; make the handler \
         quicker, or raise stop_timeout",
        tidelog_types::plural(count, "running handler"),
        limits.stop_timeout
    );
    Error::new(ErrorKind::TimedOut, text)
}
