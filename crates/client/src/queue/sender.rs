//! Sends messages to a queue by its name.

use crate::admin::route::QueueRoute;
use crate::client::Client;
use crate::error::Result;
use crate::producer::Producer;
use crate::record::{IntoBytes, Record, RecordMetadata};

/// Sends messages to one queue. Cheap to clone; concurrent sends share requests.
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
/// let jobs = client.sender("payment").await?;
/// jobs.send(jobs.message("12.50").key("ada")).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct QueueSender {
    route: QueueRoute,
    producer: Producer,
}

impl Client {
    /// Returns a sender for an existing queue, with a default producer. It fails like
    /// [`Admin::queue_route`](crate::Admin::queue_route).
    pub async fn sender(&self, queue: &str) -> Result<QueueSender> {
        let route = self.admin().queue_route(queue).await?;
        Ok(QueueSender::new(route, self.producer().build().await?))
    }
}

impl QueueSender {
    /// Creates a sender with a producer that has other settings, or that several queues share.
    pub fn new(route: QueueRoute, producer: Producer) -> Self {
        Self { route, producer }
    }

    /// Returns a record for this queue. Its methods set key, headers, delay, priority and id.
    pub fn message(&self, value: impl IntoBytes) -> Record {
        Record::to(self.route.topic()).value(value)
    }

    /// Sends a message, and waits until it is stored. A message that the queue's filter would pass
    /// over is refused. A message with an id is sent by [`Producer::send_once`].
    pub async fn send(&self, message: Record) -> Result<RecordMetadata> {
        self.route.check(&message).await?;
        if message.id().is_some() {
            return Ok(self.producer.send_once(message).await?.stored);
        }
        self.producer.send(message).await
    }
}
