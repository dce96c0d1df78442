//! Admin calls for queues, single polls, and acknowledgements by receipt.

use std::collections::HashMap;
use std::time::Duration;

use tidelog_types::QueueId;
use tokio::time::Instant;

use super::retry::{LagRetry, QUEUE_ATTEMPT_TIMEOUT, is_unknown_queue};
use super::{Admin, Route, v1};
use crate::admin_types::queues::NewQueue;
use crate::connection::Channel;
use crate::error::{Error, Result};
use crate::queue_types::{Acknowledgement, MAX_ACKNOWLEDGEMENTS, ReceiveOptions, ReceivedMessages};
use crate::wire::{queue_messages, queues as wire};

/// A call for a queue that does not exist fails with `GROUP_ID_NOT_FOUND`.
impl Admin {
    /// Creates a queue, and returns its id once its start is stored. The queue then gets every
    /// record that is produced afterwards. Fails with `DUPLICATE_RESOURCE` if a queue or a consumer
    /// group has the name.
    pub async fn create_queue(&self, queue: NewQueue) -> Result<QueueId> {
        // With the id, a broker recognizes the repetition of an attempt whose response was lost.
        let id = QueueId(uuid::Uuid::new_v4());
        let call = |channel, left| wire::create(channel, queue.clone(), id, left);
        self.call_any_broker(self.timeout, call).await?;
        Ok(id)
    }

    /// Deletes a queue and its state. The topics do not change.
    pub async fn delete_queue(&self, queue: &str) -> Result<()> {
        let request = v1::DeleteQueueRequest {
            queue: queue.to_owned(),
            with_own: false,
        };
        let mut is_unclear = false;
        let review = |_: &mut _, outcome| match outcome {
            // An earlier attempt, whose response was lost, has deleted the queue.
            Err(error) if is_unclear && is_unknown_queue(&error) => Ok(()),
            outcome => outcome
                .map(drop)
                .inspect_err(|error| is_unclear |= error.is_outcome_unknown()),
        };
        self.call_with(Route::Any, request, review).await
    }

    /// Polls a queue once. Each message stays locked until it is
    /// [acknowledged](Self::acknowledge) or its lock ends. The wait is added to the timeout.
    ///
    /// This suits scripts and tools. A [`Worker`](crate::Worker) is faster, and renews its locks.
    pub async fn receive(&self, queue: &str, options: &ReceiveOptions) -> Result<ReceivedMessages> {
        let longest_wait = options.wait.min(ReceiveOptions::MAX_WAIT);
        let mut tries = LagRetry::for_queues(self.timeout + longest_wait);
        let (began, mut attempt) = (Instant::now(), options.clone());
        // A broker that freezes keeps its polls' messages until their locks end. So a caller that
        // has chosen one broker, as the HTTP API has, is not exposed to the others.
        let inner = &self.client.inner;
        let mut chosen = inner.metadata.sole_bootstrap();
        loop {
            inner.metadata.check_cluster()?;
            let channel = chosen
                .take()
                .map_or_else(|| inner.any_channel(), |address| inner.connections.to(address))?;
            let timeout = tries.left().min(longest_wait + QUEUE_ATTEMPT_TIMEOUT);
            match queue_messages::receive(channel, queue, attempt.clone(), timeout).await {
                Ok(received) => return Ok(received),
                Err(error) => tries.backoff(error).await?,
            }
            attempt.wait = options.wait.saturating_sub(began.elapsed());
        }
    }

    /// Stores the outcomes of deliveries, and returns one result for each, in their order. With a
    /// `queue`, receipts of other queues are refused. A receipt that is no longer valid gets
    /// `INVALID_RECORD_STATE`. After a retriable error the outcome may or may not be stored.
    pub async fn acknowledge(&self, queue: Option<&str>, all: &[Acknowledgement]) -> Result<Vec<Result<()>>> {
        let mut results = Vec::with_capacity(all.len());
        for some in all.chunks(MAX_ACKNOWLEDGEMENTS) {
            results.extend(self.acknowledge_some(queue.unwrap_or_default(), some).await?);
        }
        Ok(results)
    }

    /// Repeats the acknowledgements that fail with a retriable error, until the timeout.
    async fn acknowledge_some(&self, queue: &str, some: &[Acknowledgement]) -> Result<Vec<Result<()>>> {
        let mut tries = LagRetry::for_queues(self.timeout);
        let mut results = vec![Ok(()); some.len()];
        let mut open: Vec<usize> = (0..some.len()).collect();
        let mut is_answered = false;
        loop {
            let channel = self.client.inner.any_channel()?;
            let request = open.iter().map(|at| some[*at].clone()).collect();
            let timeout = tries.left().min(QUEUE_ATTEMPT_TIMEOUT);
            let call = |channel| queue_messages::acknowledge(channel, queue, request, timeout);
            let error = match self.client.inner.metadata.unless_sick(channel, call).await {
                Ok(failures) => {
                    is_answered = true;
                    let mut failures: HashMap<_, _> = failures.into_iter().collect();
                    for (index, at) in open.iter().enumerate() {
                        results[*at] = failures.remove(&index).map_or(Ok(()), Err);
                    }
                    open.retain(|at| results[*at].as_ref().is_err_and(Error::is_retriable));
                    match open.first().and_then(|at| results[*at].clone().err()) {
                        Some(error) => error,
                        None => return Ok(results),
                    }
                }
                Err(error) => error,
            };
            if let Err(error) = tries.backoff(error).await {
                return if is_answered { Ok(results) } else { Err(error) };
            }
        }
    }

    pub(super) async fn call_for_queue<T, F>(
        &self,
        attempt: Duration,
        call: impl Fn(Channel, Duration) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let tries = LagRetry::for_queues(self.timeout);
        tries.call_any_broker(&self.client, attempt, call).await
    }
}
