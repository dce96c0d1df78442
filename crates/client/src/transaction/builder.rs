//! The options of a transactional producer.

use std::time::Duration;

use tidelog_record::Compression;

use super::producer::TransactionalProducer;
use super::session::Session;
use crate::client::Client;
use crate::consumer::{Consumer, Source};
use crate::error::{Error, Result};
use crate::producer::Settings;

/// The time for which a transaction may stay open, as in Kafka's clients.
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(1);

/// Options of a [`TransactionalProducer`].
#[derive(Debug)]
pub struct TransactionsBuilder {
    client: Client,
    id: String,
    timeout: Duration,
    settings: Settings,
    source: Option<Result<Source>>,
}

impl Client {
    /// Returns a builder for a producer of transactions. `transactional_id` names one running
    /// instance of a program, and should stay the same when that instance restarts.
    pub fn transactions(&self, transactional_id: impl Into<String>) -> TransactionsBuilder {
        TransactionsBuilder {
            client: self.clone(),
            id: transactional_id.into(),
            timeout: DEFAULT_TIMEOUT,
            settings: Settings::default(),
            source: None,
        }
    }
}

impl TransactionsBuilder {
    /// Makes each transaction commit the records of this group member that it
    /// [covers](super::Transaction::covers). When a transaction fails, the consumer delivers them
    /// again. Its own marks and commits are no longer used.
    #[must_use]
    pub fn consumer(mut self, consumer: &Consumer) -> Self {
        self.source = Some(consumer.source());
        self
    }

    /// Sets the time after which the cluster aborts an open transaction; 60 s by default. A crashed
    /// program holds up committed readers for this long, unless it restarts sooner.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets how long a record or a call to a coordinator is retried; 120 s by default.
    #[must_use]
    pub fn delivery_timeout(mut self, timeout: Duration) -> Self {
        self.settings.delivery_timeout = crate::duration::bounded(timeout);
        self
    }

    /// Sets the compression of batches; none by default.
    #[must_use]
    pub fn compression(mut self, compression: Compression) -> Self {
        self.settings.compression = compression;
        self
    }

    /// Sets the maximum size of a record, as
    /// [`max_request_size`](crate::producer::ProducerBuilder::max_request_size) does.
    #[must_use]
    pub fn max_request_size(mut self, bytes: usize) -> Self {
        self.settings.max_request_size = bytes;
        self
    }

    /// Begins the instance. This fences an older one with the same id, and aborts its open
    /// transaction.
    pub async fn build(self) -> Result<TransactionalProducer> {
        self.settings.check()?;
        let source = self.source.transpose()?;
        let id = self
            .id
            .parse()
            .map_err(|invalid| Error::invalid(format!("{invalid}")))?;
        let session = Session::open(self.client, id, self.timeout, self.settings.delivery_timeout).await?;
        Ok(TransactionalProducer::new(session, self.settings, source))
    }
}
