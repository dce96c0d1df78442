//! Producer options. The names and defaults match Kafka's, except where an option's documentation
//! explains a difference.

use std::time::Duration;

use tidelog_producer::SendQueueSettings;
use tidelog_record::{Compression, HEADER_BYTES};
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;

use super::Producer;
use super::queue::BatchSettings;
use crate::client::Client;
use crate::error::{Error, Result};

/// Number of batches per partition that a broker remembers for an idempotent producer (R9).
const MAX_IN_FLIGHT_IDEMPOTENT: usize = 5;
/// Maximum number of in-flight batches per partition without idempotence.
const MAX_IN_FLIGHT: usize = 1_000;
/// Upper limit for the buffer memory, in bytes.
const MAX_BUFFER_MEMORY: usize = u32::MAX as usize;

/// The condition under which the cluster acknowledges a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Acks {
    /// The record is acknowledged when every in-sync replica has it on stable storage. There must
    /// be at least min.insync.replicas in-sync replicas.
    #[default]
    All,
    /// The record is acknowledged when the leader has it on stable storage. It may be lost if the
    /// leader fails.
    Leader,
    /// The record is acknowledged when the leader has received it. It may be lost.
    None,
}

/// Options of a [`Producer`], with Kafka's names.
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
/// use std::time::Duration;
/// use tidelog_client::Compression;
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

/// The validated producer options.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) acks: Acks,
    pub(crate) idempotent: bool,
    pub(crate) linger: Duration,
    pub(crate) batch_size: usize,
    pub(crate) buffer_memory: usize,
    pub(crate) max_request_size: usize,
    pub(crate) max_in_flight: usize,
    pub(crate) delivery_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) compression: Compression,
}

impl ProducerBuilder {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            client,
            settings: Settings::default(),
        }
    }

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
        self.settings.linger = linger;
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
        self.settings.delivery_timeout = timeout;
        self
    }

    /// Sets how long a broker may take to respond; 30 s by default. After that the connection
    /// counts as lost, and its in-flight batches are resent.
    #[must_use]
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.settings.request_timeout = timeout;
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
        Ok(Producer::start(self.client, self.settings))
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            idempotent: true,
            linger: Duration::ZERO,
            batch_size: 256 * 1024,
            buffer_memory: 32 * 1024 * 1024,
            max_request_size: 1024 * 1024,
            max_in_flight: MAX_IN_FLIGHT_IDEMPOTENT,
            delivery_timeout: Duration::from_mins(2),
            request_timeout: Duration::from_secs(30),
            compression: Compression::None,
        }
    }
}

impl Settings {
    fn check(&self) -> Result<()> {
        let bound = |name: &str, value: usize, min: usize, max: usize| {
            if (min..=max).contains(&value) {
                return Ok(());
            }
            Err(Error::invalid(format!(
                "{name} is {value}: choose {min} to {max}"
            )))
        };
        if self.idempotent && self.acks != Acks::All {
            return Err(Error::invalid(
                "acks below All lose records that a broker acknowledged, so they do not go with idempotence: \
                 choose Acks::All, or enable_idempotence(false)",
            ));
        }
        let in_flight_limit = if self.idempotent {
            MAX_IN_FLIGHT_IDEMPOTENT
        } else {
            MAX_IN_FLIGHT
        };
        let min_bytes = HEADER_BYTES + 1;
        bound(
            "max_in_flight_requests_per_partition",
            self.max_in_flight,
            1,
            in_flight_limit,
        )?;
        bound(
            "max_request_size",
            self.max_request_size,
            min_bytes,
            MAX_MAX_MESSAGE_BYTES as usize,
        )?;
        bound("batch_size", self.batch_size, 0, MAX_MAX_MESSAGE_BYTES as usize)?;
        bound("buffer_memory", self.buffer_memory, min_bytes, MAX_BUFFER_MEMORY)?;
        if self.request_timeout.is_zero() {
            return Err(Error::invalid(
                "request_timeout is zero: nothing is answered in no time",
            ));
        }
        if self.delivery_timeout <= self.linger {
            return Err(Error::invalid(format!(
                "delivery_timeout is {:?} and linger is {:?}: records would be given up before they are sent",
                self.delivery_timeout, self.linger
            )));
        }
        Ok(())
    }

    pub(crate) fn send_queue(&self) -> SendQueueSettings {
        SendQueueSettings {
            idempotent: self.idempotent,
            max_in_flight: self.max_in_flight as u64,
        }
    }

    pub(crate) fn batches(&self) -> BatchSettings {
        BatchSettings {
            compression: self.compression,
            // `max_request_size` limits batches as well as single records.
            batch_size: self.batch_size.min(self.max_request_size),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(change: fn(&mut Settings)) -> String {
        let mut settings = Settings::default();
        change(&mut settings);
        settings.check().unwrap_err().message().to_owned()
    }

    #[test]
    fn conflicting_options_are_refused_by_name() {
        Settings::default().check().unwrap();
        assert!(refused(|options| options.acks = Acks::Leader).contains("enable_idempotence(false)"));
        assert!(
            refused(|options| options.max_in_flight = 6)
                .contains("max_in_flight_requests_per_partition is 6: choose 1 to 5")
        );
        assert!(refused(|options| options.max_request_size = 0).contains("max_request_size is 0"));
        assert!(refused(|options| options.linger = Duration::from_secs(200)).contains("delivery_timeout"));
        assert!(refused(|options| options.request_timeout = Duration::ZERO).contains("request_timeout"));
        assert!(refused(|options| options.buffer_memory = 1).contains("buffer_memory"));
        let leader = Settings {
            acks: Acks::Leader,
            idempotent: false,
            max_in_flight: 100,
            ..Settings::default()
        };
        leader.check().unwrap();
    }
}
