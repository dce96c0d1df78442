//! The settings of a worker.

use std::sync::Arc;
use std::time::Duration;

use super::driver::{Driver, STALL_TIMEOUT};
use super::ledger::Settings;
use super::shared::Shared;
use super::worker::Worker;
use crate::admin::retry::LagRetry;
use crate::client::Client;
use crate::error::{Error, Result};

const MAX_PREFETCH: usize = 2000;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Settings of a [`Worker`].
#[derive(Debug, Clone)]
pub struct WorkerBuilder {
    pub(crate) client: Client,
    pub(crate) queue: String,
    name: String,
    settings: Settings,
}

impl Client {
    /// Returns a builder for a [`Worker`] of an existing queue.
    pub fn queue(&self, queue: impl Into<String>) -> WorkerBuilder {
        WorkerBuilder {
            client: self.clone(),
            queue: queue.into(),
            name: String::new(),
            settings: Settings {
                prefetch: 0,
                lock: None,
                timeout: TIMEOUT,
            },
        }
    }
}

impl WorkerBuilder {
    /// Sets the number of messages that are fetched before [`Worker::recv`] asks for them, at most
    /// 2000. The default is 0, so that no message waits behind a slow one. Short jobs run faster
    /// with more. If the process dies, each prefetched message has used up one delivery.
    #[must_use]
    pub fn prefetch(mut self, messages: usize) -> Self {
        self.settings.prefetch = messages;
        self
    }

    /// Sets the duration of this worker's locks, at most 12 hours. The default is the queue's.
    /// Locks are renewed, so this matters only when the process hangs.
    #[must_use]
    pub fn lock(mut self, lock: Duration) -> Self {
        self.settings.lock = Some(lock);
        self
    }

    /// Sets the name under which operators see this worker. The default is the client's id and
    /// address.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets how long [`build`](Self::build) and each acknowledgement are retried; thirty seconds by
    /// default.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = crate::duration::bounded(timeout);
        self
    }

    /// Connects the worker. Fails with `GROUP_ID_NOT_FOUND` if the queue does not exist.
    pub async fn build(self) -> Result<Worker> {
        let settings = self.settings;
        if settings.prefetch > MAX_PREFETCH {
            let prefetch = settings.prefetch;
            let text = format!(
                "the worker's prefetch of {prefetch} messages is too large; use at most {MAX_PREFETCH}"
            );
            return Err(Error::invalid(text));
        }
        let shared = Arc::new(Shared::new(self.queue, settings));
        let runtime = self.client.inner.runtime.clone();
        let mut driver = Driver::new(self.client, Arc::clone(&shared), settings, self.name);
        let mut tries = LagRetry::for_queues(settings.timeout);
        let stream = loop {
            match driver.open(tries.left().min(STALL_TIMEOUT)).await {
                Ok(stream) => break stream,
                Err(error) => tries.backoff(error).await?,
            }
        };
        runtime.spawn(driver.run(stream));
        Ok(Worker::new(shared))
    }
}
