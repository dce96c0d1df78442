//! Admin calls for queues, single polls, and acknowledgements by receipt.

use std::collections::HashMap;
use std::time::Duration;

use tidelog_types::QueueId;
use tokio::time::Instant;

use super::Admin;
use super::retry::{LagRetry, QUEUE_ATTEMPT_TIMEOUT, is_unknown_queue};
use crate::admin_types::queues::{
    DeadLetterPage, NewQueue, PeekPage, PeekState, QueueChange, QueueDeletion, QueueDescription,
    QueueDetails, QueueOverview, QueueSummary, RecordStatus, Redrive, RedriveCounts, RedriveStep,
};
use crate::connection::Channel;
use crate::error::{Error, Result};
use crate::queue_types::{
    Acknowledgement, MAX_ACKNOWLEDGEMENTS, ReceiveOptions, ReceivedMessages, RecordPosition,
};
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

    /// Changes a queue's configs atomically.
    pub async fn alter_queue(&self, queue: &str, change: QueueChange) -> Result<()> {
        let call = |channel, left| wire::alter(channel, queue, change.clone(), left);
        self.call_for_queue(self.timeout, call).await
    }

    /// Returns a queue's counts, partitions, workers and configs.
    pub async fn describe_queue(&self, queue: &str) -> Result<QueueDescription> {
        Ok(self.queue_details(queue).await?.description)
    }

    /// Like [`describe_queue`](Self::describe_queue), with rates, owner and related queues.
    pub async fn queue_details(&self, queue: &str) -> Result<QueueDetails> {
        let call = |channel, left| wire::describe(channel, queue, left);
        self.call_for_queue(QUEUE_ATTEMPT_TIMEOUT, call).await
    }

    /// Lists the queues that this client may describe, sorted by name. With a `topic`, lists only
    /// that topic's queues.
    pub async fn list_queues(&self, topic: Option<&str>) -> Result<Vec<QueueSummary>> {
        let queues = self.list_queue_overviews(topic).await?;
        Ok(queues.into_iter().map(|queue| queue.summary).collect())
    }

    /// Like [`list_queues`](Self::list_queues), with each queue's rates.
    pub async fn list_queue_overviews(&self, topic: Option<&str>) -> Result<Vec<QueueOverview>> {
        self.list_queue_pages(topic, false).await
    }

    /// Like [`list_queues`](Self::list_queues), but returns only names, and waits for no
    /// coordinator.
    pub async fn list_queue_names(&self, topic: Option<&str>) -> Result<Vec<String>> {
        let queues = self.list_queue_pages(topic, true).await?;
        Ok(queues.into_iter().map(|queue| queue.summary.name).collect())
    }

    async fn list_queue_pages(&self, topic: Option<&str>, names_only: bool) -> Result<Vec<QueueOverview>> {
        let (mut queues, mut next) = (Vec::new(), String::new());
        loop {
            let page = |channel, left| wire::list(channel, topic, names_only, next.clone(), left);
            let (more, token) = self.call_any_broker(QUEUE_ATTEMPT_TIMEOUT, page).await?;
            queues.extend(more);
            if token.is_empty() {
                return Ok(queues);
            }
            next = token;
        }
    }

    /// Returns the state of one record in a queue. It changes nothing.
    pub async fn inspect_record(&self, queue: &str, position: &RecordPosition) -> Result<RecordStatus> {
        let call = |channel, left| wire::inspect(channel, queue, position, "", left);
        self.call_for_queue(QUEUE_ATTEMPT_TIMEOUT, call).await
    }

    /// Like [`inspect_record`](Self::inspect_record), by the MessageId that SQS's SendMessage
    /// returned. An id of another queue fails with `UNKNOWN_TOPIC_OR_PARTITION`. Older brokers
    /// refuse the call with `INVALID_REQUEST`.
    pub async fn inspect_sqs_message(&self, queue: &str, message_id: &str) -> Result<RecordStatus> {
        // Older brokers ignore the id, and refuse this offset.
        let nowhere = &RecordPosition {
            topic: None,
            partition: 0,
            offset: u64::MAX,
        };
        let call = |channel, left| wire::inspect(channel, queue, nowhere, message_id, left);
        self.call_for_queue(QUEUE_ATTEMPT_TIMEOUT, call).await
    }

    /// Returns a page of a queue's unfinished messages. It locks nothing and changes no count, but
    /// counts against the fetch quota. Empty `states` select all. `token` is `None` for the first
    /// page.
    pub async fn peek(&self, queue: &str, states: &[PeekState], token: Option<&str>) -> Result<PeekPage> {
        let call = |channel, left| wire::peek(channel, queue, states, token, left);
        self.call_for_queue(self.timeout, call).await
    }

    /// Releases the messages that the workers of this name hold, and returns their number. The
    /// deliveries count, and their receipts become invalid. The number leaves out the messages of
    /// an attempt whose response was lost.
    pub async fn free_locks(&self, queue: &str, worker: &str) -> Result<u64> {
        let call = |channel, left| wire::free_locks(channel, queue, worker, left);
        self.call_for_queue(self.timeout, call).await
    }

    /// Returns a page of a queue's dead records: those that stay in it, then those that wait in its
    /// dead-letter queue. `token` is `None` for the first page.
    pub async fn list_dead_letters(&self, queue: &str, token: Option<&str>) -> Result<DeadLetterPage> {
        self.list_dead_letters_by_reason(queue, None, token).await
    }

    /// Like [`list_dead_letters`](Self::list_dead_letters), for those whose reason contains the
    /// text `reason`, in the same case. `None` selects all.
    pub async fn list_dead_letters_by_reason(
        &self,
        queue: &str,
        reason: Option<&str>,
        token: Option<&str>,
    ) -> Result<DeadLetterPage> {
        self.dead_letters(queue).with_reason(reason).page(token).await
    }

    /// Gives a queue's dead records new attempts, or discards them. `progress` gets the counts so
    /// far after each step. The timeout applies to each step.
    ///
    /// After an error the finished steps stay in effect, and another call handles the rest. The
    /// counts leave out the records of a step whose response was lost.
    pub async fn redrive(
        &self,
        queue: &str,
        redrive: &Redrive,
        progress: impl FnMut(RedriveCounts),
    ) -> Result<RedriveCounts> {
        self.redrive_by_reason(queue, redrive, None, progress).await
    }

    /// Like [`redrive`](Self::redrive), for the dead records whose reason contains the text
    /// `reason`, which must not be empty. `None` selects all. Older brokers refuse a reason.
    pub async fn redrive_by_reason(
        &self,
        queue: &str,
        redrive: &Redrive,
        reason: Option<&str>,
        progress: impl FnMut(RedriveCounts),
    ) -> Result<RedriveCounts> {
        self.dead_letters(queue)
            .with_reason(reason)
            .redrive(redrive, progress)
            .await
    }

    /// Does one step of [`redrive`](Self::redrive). `token` is `None` for the first step.
    pub async fn redrive_step(
        &self,
        queue: &str,
        redrive: &Redrive,
        token: Option<&str>,
    ) -> Result<RedriveStep> {
        self.redrive_step_by_reason(queue, redrive, None, token).await
    }

    /// Does one step of [`redrive_by_reason`](Self::redrive_by_reason).
    pub async fn redrive_step_by_reason(
        &self,
        queue: &str,
        redrive: &Redrive,
        reason: Option<&str>,
        token: Option<&str>,
    ) -> Result<RedriveStep> {
        self.dead_letters(queue)
            .with_reason(reason)
            .redrive_step(redrive, token)
            .await
    }

    /// Finishes every record that the queue's topics have now, and returns how many were
    /// unfinished, dead ones in the queue included. The topics do not change.
    pub async fn purge_queue(&self, queue: &str) -> Result<u64> {
        let call = |channel, left| wire::purge(channel, queue, false, left);
        self.call_for_queue(self.timeout, call).await
    }

    /// Returns the number of records that [`purge_queue`](Self::purge_queue) would finish.
    pub async fn preview_purge(&self, queue: &str) -> Result<u64> {
        let call = |channel, left| wire::purge(channel, queue, true, left);
        self.call_for_queue(QUEUE_ATTEMPT_TIMEOUT, call).await
    }

    /// Deletes a queue and its state. The topics do not change.
    pub async fn delete_queue(&self, queue: &str) -> Result<()> {
        self.remove_queue(queue, false).await.map(drop)
    }

    /// Deletes a queue with the topic and the dead-letter queue that were created for it. A topic
    /// that other queues or groups use stays. Older brokers delete only the queue. The result
    /// leaves out the deletions of an attempt whose response was lost.
    pub async fn delete_queue_with_own(&self, queue: &str) -> Result<QueueDeletion> {
        self.remove_queue(queue, true).await
    }

    async fn remove_queue(&self, queue: &str, with_own: bool) -> Result<QueueDeletion> {
        let mut tries = LagRetry::for_queues(self.timeout);
        let mut is_unclear = false;
        loop {
            match wire::delete(self.client.inner.any_channel()?, queue, with_own, tries.left()).await {
                Ok(deletion) => return Ok(deletion),
                // An earlier attempt, whose response was lost, has deleted the queue.
                Err(error) if is_unclear && is_unknown_queue(&error) => return Ok(QueueDeletion::default()),
                Err(error) => {
                    is_unclear |= error.is_outcome_unknown();
                    tries.backoff(error).await?;
                }
            }
        }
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
