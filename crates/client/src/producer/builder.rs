//! Producer options. The names and defaults match Kafka's, except where an option's documentation
//! explains a difference.

use std::time::Duration;

use tidelog_record::Compression;

use super::Producer;
use super::settings::Settings;
use crate::acks::Acks;
use crate::client::Client;
use crate::error::Result;

/// Options of a [`Producer`], with Kafka's names.
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
/// use std::time::Duration;
/// use tidelog_client::producer::Compression;
///
/// let producer = client
///     .producer()
///     .compression(Compression::Lz4)
///     .linger(Duration::from_millis(5))
///     .delivery_timeout(Duration::from_secs(30))
///     .build()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct ProducerBuilder {
    client: Client,
    settings: Settings,
}

impl Client {
    /// Returns a builder for a producer.
    pub fn producer(&self) -> ProducerBuilder {
        ProducerBuilder {
            client: self.clone(),
            settings: Settings::default(),
        }
    }
}

impl ProducerBuilder {
    /// Sets when a record is acknowledged; [`Acks::All`] by default. Weaker levels require
    /// [`enable_idempotence(false)`](Self::enable_idempotence).
    #[must_use]
    pub fn acks(mut self, acks: Acks) -> Self {
        self.settings.acks = acks;
        self
    }

    /// Sets whether records carry sequence numbers, so that a retry never duplicates or reorders
    /// them; true by default.
    #[must_use]
    pub fn enable_idempotence(mut self, idempotent: bool) -> Self {
        self.settings.idempotent = idempotent;
        self
    }

    /// Sets how long a batch waits for more records before it is sent; zero by default. With zero,
    /// a single record is sent at once. Heavy load still produces large batches, because a batch
    /// grows while earlier batches of its partition are in flight.
    #[must_use]
    pub fn linger(mut self, linger: Duration) -> Self {
        self.settings.linger = crate::duration::bounded(linger);
        self
    }

    /// Sets the maximum uncompressed size of a batch, in bytes; 256 KiB by default. A larger record
    /// gets its own batch.
    #[must_use]
    pub fn batch_size(mut self, bytes: usize) -> Self {
        self.settings.batch_size = bytes;
        self
    }

    /// Sets the memory for unacknowledged records, in bytes; 32 MiB by default. When it is full,
    /// enqueueing waits.
    #[must_use]
    pub fn buffer_memory(mut self, bytes: usize) -> Self {
        self.settings.buffer_memory = bytes;
        self
    }

    /// Sets the maximum size of a record including its batch framing, in bytes; 1 MiB by default. A
    /// larger record is refused when it is enqueued.
    #[must_use]
    pub fn max_request_size(mut self, bytes: usize) -> Self {
        self.settings.max_request_size = bytes;
        self
    }

    /// Sets the maximum number of unacknowledged batches per partition. The default is 5, which is
    /// also the maximum with idempotence. Without idempotence, a value above 1 lets retries reorder
    /// records.
    #[must_use]
    pub fn max_in_flight_requests_per_partition(mut self, batches: usize) -> Self {
        self.settings.max_in_flight = batches;
        self
    }

    /// Sets how long a record is retried after it is enqueued; 120 s by default. The record then
    /// fails with [`ErrorKind::TimedOut`](crate::ErrorKind::TimedOut).
    #[must_use]
    pub fn delivery_timeout(mut self, timeout: Duration) -> Self {
        self.settings.delivery_timeout = crate::duration::bounded(timeout);
        self
    }

    /// Sets how long a broker may take to respond; 30 s by default. Every 16 KiB in flight add a
    /// second. After that the connection counts as lost, and its in-flight batches are resent.
    #[must_use]
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.settings.request_timeout = crate::duration::bounded(timeout);
        self
    }

    /// Sets the compression of batches; none by default.
    #[must_use]
    pub fn compression(mut self, compression: Compression) -> Self {
        self.settings.compression = compression;
        self
    }

    /// Validates the options and starts the producer. Does not wait for the cluster: records
    /// enqueued before the producer has its id are sent once the id arrives.
    #[expect(
        clippy::unused_async,
        reason = "so that a later version may ask the cluster here"
    )]
    pub async fn build(self) -> Result<Producer> {
        self.settings.check()?;
        Ok(Producer::start(self.client, self.settings, None))
    }
}
