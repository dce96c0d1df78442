//! The calls of the Queues service that create and locate queues.

use std::time::Duration;

use bytes::Bytes;
use tidelog_api::v1;
use tidelog_types::{ErrorCode, QueueId};

use super::{accepted, unary};
use crate::admin_types::queues::NewQueue;
use crate::connection::Channel;
use crate::error::{Error, ErrorKind, Result};
use crate::record::Header;

pub(crate) async fn create(channel: Channel, queue: NewQueue, id: QueueId, timeout: Duration) -> Result<()> {
    let is_job_queue = queue.topics.is_empty();
    let message = v1::CreateQueueRequest {
        queue: queue.name.clone(),
        topics: queue.topics,
        configs: queue.configs,
        create_dead_letters: queue.creates_dead_letters,
        queue_id: Bytes::copy_from_slice(id.as_bytes()),
    };
    let response = unary(channel.clone(), message, timeout).await?;
    let Err(error) = accepted(response.error) else {
        return Ok(());
    };
    if is_job_queue && is_too_old(channel, &queue.name, &error, timeout).await {
        let text = "the broker is too old to create a queue together with its topic";
        return Err(Error::new(error.kind(), text)
            .with_advice("upgrade the broker, or create a topic and specify it"));
    }
    Err(error)
}

/// True if a request was refused as invalid by a broker that knows no job queues. Such a broker
/// cannot locate a queue either.
async fn is_too_old(channel: Channel, queue: &str, error: &Error, timeout: Duration) -> bool {
    error.code() == Some(ErrorCode::InvalidRequest)
        && Box::pin(locate(channel, queue, None, timeout))
            .await
            .is_err_and(|probe| probe.kind() == ErrorKind::Unsupported)
}

/// Returns a queue's topic, whether the queue has a filter, and the cluster's time. The filter must
/// take `headers`.
pub(crate) async fn locate(
    channel: Channel,
    queue: &str,
    headers: Option<&[Header]>,
    timeout: Duration,
) -> Result<(String, bool, Option<i64>)> {
    let header = |header: &Header| v1::Header {
        key: header.key.clone(),
        value: header.value.clone(),
    };
    let message = v1::LocateQueueRequest {
        queue: queue.to_owned(),
        sample: headers.map(|headers| v1::Record {
            headers: headers.iter().map(header).collect(),
            ..v1::Record::default()
        }),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    Ok((response.topic, response.has_filter, response.now_ms))
}
