//! The producer's public handle.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::{BoxFuture, FutureExt as _, TryFutureExt as _};
use tidelog_record::HEADER_BYTES;
use tidelog_types::{ErrorCode, TopicName};
use tokio::sync::{SemaphorePermit, TryAcquireError};
use tokio::time::Instant;

use super::conditional::ConditionalAppend;
use super::delivery::DeliveryFuture;
use super::driver::Driver;
use super::enlistment::Enlistment;
use super::lanes::OnceFuture;
use super::once::{OnceSender, no_window};
use super::send_error::SendError;
use super::settings::Settings;
use super::shared::Shared;
use super::topics::queue::{EnqueueError, closed};
use super::topics::{Topic, goes_anywhere};
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::record::{OnceMetadata, Record, RecordMetadata};
use crate::runtime::{timeout, timeout_at};

/// Time for which a record waits for an unknown topic. Capped by the delivery timeout.
const TOPIC_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a record addressed to a nonexistent partition waits, in case the topic was just
/// recreated with more partitions. It is long enough to cover the metadata lag between brokers.
const RECREATION_TIMEOUT: Duration = Duration::from_millis(400);

/// Sends records. Cheap to clone; clones share the buffer, the connections and the ordering. By
/// default every record is stored exactly once on all in-sync replicas. Records that one task
/// enqueues for a partition keep their order, even across retries.
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
/// use std::time::Duration;
/// use tidelog_client::Record;
///
/// let producer = client.producer().build().await?;
/// let stored = producer.send(Record::to("orders").key("customer-7").value("two bolts")).await?;
/// println!("{}-{} at {}", stored.topic, stored.partition, stored.offset);
/// producer.close(Duration::from_secs(30)).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Batches
///
/// A batch is sent as soon as its partition has no batch in flight. Otherwise it grows until it is
/// full or a response arrives. A single record is therefore sent at once, and heavy load is sent in
/// large batches.
///
/// # When a record fails
///
/// Retriable errors are retried until the delivery timeout, without reordering. If a record still
/// fails, [`Error::maybe_written`] shows whether it may be in the log. If the application resends
/// such a record, it may be stored twice, unless it uses [`send_once`](Self::send_once).
///
/// When a topic is deleted, its pending records fail permanently with `UNKNOWN_TOPIC_ID`. They
/// never go to a new topic of the same name, but records enqueued afterwards do.
///
/// # Dropping
///
/// When the last clone is dropped without [`close`](Self::close), unacknowledged records are
/// abandoned. Their futures resolve to [`ErrorKind::Closed`], with `maybe_written` set for records
/// that were sent. Each sent batch is stored either completely or not at all.
#[derive(Debug)]
pub struct Producer {
    handle: Arc<Handle>,
    /// Number of the failures that flushes of this clone have returned, or that preceded it.
    seen_failures: AtomicU64,
}

impl Clone for Producer {
    fn clone(&self) -> Self {
        Self {
            handle: Arc::clone(&self.handle),
            seen_failures: self.handle.shared.room.found_count().into(),
        }
    }
}

/// Stops the driver when the last clone is dropped.
#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
    settings: Settings,
    client: Client,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.abort.cancel();
    }
}

impl Producer {
    pub(crate) fn start(client: Client, settings: Settings, enlistment: Option<Arc<Enlistment>>) -> Self {
        let metadata = Arc::clone(&client.inner.metadata);
        let shared = Arc::new(Shared::new(metadata, &settings));
        let driver = Driver::new(client.clone(), settings, Arc::clone(&shared), enlistment);
        client.inner.runtime.spawn(driver.run());
        let handle = Handle {
            shared,
            settings,
            client,
        };
        Self {
            handle: Arc::new(handle),
            seen_failures: AtomicU64::new(0),
        }
    }

    /// Sends a record and waits until it is acknowledged. To send many records, use
    /// [`enqueue`](Self::enqueue) instead, because each `send` waits for its acknowledgement before
    /// the next can start.
    ///
    /// Cancelling this call withdraws the record only while it is still waiting for buffer memory.
    /// After that the record is sent regardless.
    pub async fn send(&self, record: Record) -> Result<RecordMetadata> {
        // Yielding first would let the later sends of a `join_all` overtake this one.
        let added = self.add(record).await;
        tokio::task::coop::consume_budget().await;
        added?.await
    }

    /// Adds a record to its batch. If the buffer is full, waits up to the delivery timeout and then
    /// fails with [`ErrorKind::BufferFull`]. Waits up to ten seconds for an unknown topic, and
    /// briefly for an unknown partition. Because this call itself waits out retriable problems, a
    /// caller that retries in a loop does not busy-loop, unless the producer is closed.
    ///
    /// Cancel-safe: the record is enqueued only if this returns.
    pub async fn enqueue(&self, record: Record) -> Result<DeliveryFuture> {
        // Yield now and then: a program that enqueues in a loop may share its thread with the
        // driver.
        tokio::task::coop::consume_budget().await;
        self.add(record).await
    }

    async fn add(&self, mut record: Record) -> Result<DeliveryFuture> {
        self.handle.client.inner.add_trace(&mut record);
        let charge = self.charge(&record)?;
        let mut reserved = None;
        let mut has_refreshed = false;
        loop {
            let topic = match self.handle.shared.topics.get(&record.topic) {
                Some(topic) => topic,
                None => self.topic(&record.topic).await?,
            };
            let permit = match reserved.take() {
                Some(permit) => permit,
                None => self.reserve(charge).await?,
            };
            match self.append(&topic, &record, charge) {
                Ok(Some(delivery)) => {
                    permit.forget();
                    return Ok(delivery);
                }
                // The topic was deleted. If it was recreated, the next iteration finds the new
                // topic.
                Ok(None) => {}
                // The topic may just have been recreated with more partitions.
                Err(error) if error.is_unknown_topic() && !has_refreshed => {
                    has_refreshed = true;
                    let metadata = &self.handle.client.inner.metadata;
                    metadata
                        .wait_for_recreation(topic.name(), topic.id, RECREATION_TIMEOUT)
                        .await;
                }
                Err(error) => return Err(error),
            }
            reserved = Some(permit);
        }
    }

    /// Sends a record, which is stored unless its partition has stored the same
    /// [message id](Record::message_id) within the topic's `message.id.window.ms`. So the
    /// application may send it again after any error, or after its own restart.
    ///
    /// ```no_run
    /// # async fn example(producer: tidelog_client::Producer) -> tidelog_client::Result<()> {
    /// use tidelog_client::Record;
    ///
    /// let record = Record::to("payments").key("ada").value("12.50").message_id("order-7");
    /// let sent = producer.send_once(record).await?;
    /// println!("at {}; sent before: {}", sent.stored.offset, sent.is_duplicate);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// - A topic without a window fails with `INVALID_CONFIG`, and a record without an id with
    ///   [`ErrorKind::InvalidArgument`].
    /// - Send an id always with the same key. Without key and partition, the id chooses the
    ///   partition.
    /// - Errors are retried until the delivery timeout. A record that may be stored is retried only
    ///   within the window.
    /// - Such records keep their order among each other, but not with those of
    ///   [`send`](Self::send). They do not linger, and are not compressed.
    pub async fn send_once(&self, record: Record) -> Result<OnceMetadata> {
        self.enqueue_once(record).await?.await
    }

    /// Like [`send_once`](Self::send_once), but waits only for room in the buffer, as
    /// [`enqueue`](Self::enqueue) does. Cancel-safe: the record is enqueued only if this returns.
    pub async fn enqueue_once(&self, mut record: Record) -> Result<OnceFuture> {
        let Handle {
            shared,
            settings,
            client,
        } = &*self.handle;
        client.inner.add_trace(&mut record);
        let charge = self.charge(&record)?;
        let id = record.id().ok_or_else(|| {
            Error::invalid(format!(
                "the record for topic {} has no message id; set one",
                record.topic
            ))
        })?;
        tokio::task::coop::consume_budget().await;
        let (topic, window) = self.windowed_topic(&record.topic).await?;
        if window.is_zero() {
            return Err(no_window(topic.name()));
        }
        let queue = topic.queue_by(record.partition, Some(record.key.as_deref().unwrap_or(id)))?;
        self.reserve(charge).await?.forget();
        record.timestamp_ms.get_or_insert_with(now_ms);
        let (outcome, is_new) = shared.lanes.push(queue.id, record, charge as usize);
        if is_new {
            let producer = (client.clone(), *settings, Arc::clone(shared));
            let sender = OnceSender::new(producer, queue.id, queue.partition.clone(), topic.id);
            client.inner.runtime.spawn(sender.run());
        }
        Ok(outcome)
    }

    /// Stores a record only if it gets `offset`, that is, if its partition ends there. Of writers
    /// that expect the same offset, at most one succeeds. The others fail with `OFFSET_MISMATCH`,
    /// and [`Error::end_offset`] is the partition's end.
    ///
    /// ```no_run
    /// # async fn example(producer: tidelog_client::Producer) -> tidelog_client::Result<()> {
    /// use tidelog_client::Record;
    ///
    /// match producer.send_at(Record::to("accounts").partition(0).value("withdraw 20"), 42).await {
    ///     Ok(_) => println!("stored"),
    ///     Err(error) if error.end_offset().is_some() => println!("read the newer records, and decide again"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// - Expect your consumer's [position](crate::Consumer::position). The markers of transactions
    ///   take offsets too.
    /// - The record needs a key or a partition, unless the topic has only one.
    /// - It is always acknowledged by all in-sync replicas, and is not compressed.
    /// - It has no order with the records of other calls, and [`flush`](Self::flush) does not wait
    ///   for it. If the call is cancelled, it may still be stored.
    pub async fn send_at(&self, record: Record, offset: u64) -> Result<RecordMetadata> {
        self.send_all_at(vec![record], offset).await
    }

    /// Like [`send_at`](Self::send_at), but stores all of these records or none. They must belong
    /// to one partition and fit into one batch. Returns the place of the first.
    pub async fn send_all_at(&self, mut records: Vec<Record>, offset: u64) -> Result<RecordMetadata> {
        let Handle {
            shared,
            settings,
            client,
        } = &*self.handle;
        let first = records
            .first()
            .ok_or_else(|| Error::invalid("there are no records to send; pass at least one"))?;
        let topic = self.topic(&first.topic).await?;
        let partition = topic.queue_for(first)?.partition.clone();
        let (has_choice, mut charge) = (topic.queues().len() > 1, 0_usize);
        for record in &mut records {
            let is_elsewhere =
                record.topic != topic.name().as_str() || topic.queue_for(record)?.partition != partition;
            if is_elsewhere || (has_choice && goes_anywhere(record)) {
                return Err(Error::invalid(format!(
                    "the records for offset {offset} of topic {} do not name one partition; give all of them \
                     the same key or partition",
                    topic.name()
                )));
            }
            client.inner.add_trace(record);
            charge += self.charge(record)? as usize;
            record.timestamp_ms.get_or_insert_with(now_ms);
        }
        let limit = settings.max_request_size.min(settings.buffer_memory);
        if charge > limit {
            return Err(Error::invalid(format!(
                "the records for {partition} have {charge} bytes, and one batch may have {limit}; send \
                 fewer, or raise max_request_size and buffer_memory"
            )));
        }
        let _room = self.reserve(charge as u32).await?;
        let stored = RecordMetadata {
            topic: partition.topic.clone(),
            partition: partition.partition.0,
            offset,
            timestamp_ms: records[0].timestamp_ms.unwrap_or_default(),
        };
        let append = ConditionalAppend {
            partition,
            topic_id: topic.id,
            expected: offset,
            records,
        };
        shared
            .writers
            .append(&client.inner, &append, settings.delivery_timeout)
            .await?;
        Ok(stored)
    }

    /// Returns the size to which brokers have limited this producer's batches, in bytes.
    pub(crate) fn batch_limit(&self) -> usize {
        self.handle.shared.topics.batch_limit()
    }

    /// Returns the topic's `message.id.window.ms`. Zero means that it has none, which a broker has
    /// then just confirmed. This needs only the right to describe the topic.
    pub async fn message_id_window(&self, topic: &str) -> Result<Duration> {
        Ok(self.windowed_topic(topic).await?.1)
    }

    async fn windowed_topic(&self, name: &str) -> Result<(Arc<Topic>, Duration)> {
        let metadata = &self.handle.client.inner.metadata;
        let mut is_fresh = false;
        loop {
            let topic = match self.handle.shared.topics.get(name) {
                Some(topic) => topic,
                None => self.topic(name).await?,
            };
            let snapshot = metadata.snapshot();
            let window = snapshot
                .entry(topic.name(), topic.id)
                .map(|entry| entry.id_window);
            let window = window.unwrap_or_default();
            if is_fresh || !window.is_zero() {
                return Ok((topic, window));
            }
            metadata.refresh_topics([], self.topic_deadline()).await?;
            is_fresh = true;
        }
    }

    /// Waits for room in the buffer.
    async fn reserve(&self, charge: u32) -> Result<SemaphorePermit<'_>> {
        let room = &self.handle.shared.room;
        match room.try_acquire_many(charge) {
            Ok(permit) => Ok(permit),
            Err(TryAcquireError::Closed) => Err(closed()),
            Err(TryAcquireError::NoPermits) => {
                let waited = timeout(self.handle.settings.delivery_timeout, room.acquire_many(charge)).await;
                waited
                    .map_err(|_| self.buffer_full(charge))?
                    .map_err(|_| closed())
            }
        }
    }

    /// Adds a record to its batch without waiting. On failure the record is handed back in the
    /// error. The error is [`ErrorKind::BufferFull`] if the buffer is full. If this producer does
    /// not know the topic yet, the call requests its metadata and fails with a retriable error. If
    /// the topic is still unknown ten seconds later, the error is no longer retriable. This call
    /// never waits, so a caller that retries must add its own backoff.
    pub fn try_enqueue(&self, mut record: Record) -> Result<DeliveryFuture, SendError> {
        self.handle.client.inner.add_trace(&mut record);
        match self.try_append(&record) {
            Ok(delivery) => Ok(delivery),
            Err(error) => Err(SendError::new(record, error)),
        }
    }

    /// Waits until every previously enqueued record is acknowledged or has failed. Lingering
    /// batches are sent at once. Returns the first error among those records. A batch that failed
    /// before this call counts too, unless its futures or an earlier flush of this clone have
    /// returned its error. So the error may be that of another clone's record.
    ///
    /// Cancelling this does not affect the records.
    pub async fn flush(&self) -> Result<()> {
        let mut outcome = Ok(());
        for settled in self.pending(false) {
            outcome = outcome.and(settled.await);
        }
        self.handle
            .shared
            .room
            .take_failure(&self.seen_failures)
            .and(outcome)
    }

    /// Makes lingering batches due, and returns the outcomes of everything that is pending.
    fn pending(&self, closing: bool) -> Vec<BoxFuture<'static, Result<()>>> {
        let shared = &self.handle.shared;
        let batches = shared.flush(closing).into_iter();
        let batches = batches.map(|batch| async move { batch.settled().await }.boxed());
        let once = shared.lanes.outcomes().into_iter();
        batches
            .chain(once.map(|outcome| outcome.map_ok(drop).boxed()))
            .collect()
    }

    /// Stops accepting records, and waits until the enqueued records are acknowledged or have
    /// failed. Records still pending after `deadline` fail with [`ErrorKind::TimedOut`]. Returns
    /// the first error, as [`flush`](Self::flush) does. This closes all clones of the producer;
    /// closing again is harmless.
    pub async fn close(&self, deadline: Duration) -> Result<()> {
        let shared = &self.handle.shared;
        let end = Instant::now() + crate::duration::bounded(deadline);
        shared.room.close();
        let mut outcome = Ok(());
        for settled in self.pending(true) {
            let Ok(settled) = timeout_at(end, settled).await else {
                let message = format!(
                    "closing the producer timed out after {deadline:?}, before the record was acknowledged"
                );
                let error = Error::new(ErrorKind::TimedOut, message);
                let _ = shared.abort_reason.set(error.clone());
                outcome = outcome.and(Err(error.with_maybe_written(true)));
                break;
            };
            outcome = outcome.and(settled);
        }
        shared.abort.cancel();
        shared.ended.cancelled().await;
        outcome.and(shared.room.take_failure(&self.seen_failures))
    }

    fn try_append(&self, record: &Record) -> Result<DeliveryFuture> {
        let charge = self.charge(record)?;
        let shared = &self.handle.shared;
        let topic = match shared.topics.get(&record.topic) {
            Some(topic) => topic,
            None => self.known_topic(&record.topic)?,
        };
        let permit = shared
            .room
            .try_acquire_many(charge)
            .map_err(|error| match error {
                TryAcquireError::Closed => closed(),
                TryAcquireError::NoPermits => self.buffer_full(charge),
            })?;
        let delivery = self.append(&topic, record, charge)?;
        let delivery = delivery.ok_or_else(|| not_known_yet(&record.topic))?;
        permit.forget();
        Ok(delivery)
    }

    /// Returns the buffer memory that a record needs, in bytes. Fails if the record can never be
    /// sent.
    fn charge(&self, record: &Record) -> Result<u32> {
        let Settings {
            max_request_size,
            buffer_memory,
            ..
        } = self.handle.settings;
        let size = record.size_bytes();
        if size + HEADER_BYTES > max_request_size {
            let message = format!(
                "a record of {size} bytes for topic {}, plus a {HEADER_BYTES}-byte batch header, exceeds \
                 max_request_size = {max_request_size}; raise max_request_size, and check the topic's \
                 max.message.bytes",
                record.topic
            );
            return Err(Error::new(
                ErrorKind::Refused(ErrorCode::MessageTooLarge),
                message,
            ));
        }
        if size > buffer_memory {
            let message = format!(
                "a record of {size} bytes for topic {} exceeds buffer_memory = {buffer_memory}; raise \
                 buffer_memory",
                record.topic
            );
            return Err(Error::invalid(message));
        }
        Ok(size as u32)
    }

    /// Copies a record into a batch. Its buffer memory must already be reserved. Returns `None` if
    /// the topic was deleted.
    fn append(&self, topic: &Arc<Topic>, record: &Record, charge: u32) -> Result<Option<DeliveryFuture>> {
        let shared = &self.handle.shared;
        let timestamp_ms = record.timestamp_ms.unwrap_or_else(now_ms);
        loop {
            let queue = topic.queue_for(record)?;
            let appended = queue.append(record, timestamp_ms, &shared.room, charge as usize, topic);
            match appended {
                Ok(enqueued) => {
                    if enqueued.wake {
                        shared.schedule(queue, topic);
                    }
                    return Ok(Some(enqueued.delivery));
                }
                Err(EnqueueError::Elsewhere { wake }) => {
                    topic.move_on(queue.partition.partition);
                    if wake {
                        shared.schedule(queue, topic);
                    }
                }
                Err(EnqueueError::Retired) => return Ok(None),
                Err(EnqueueError::Failed(error)) => return Err(error),
            }
        }
    }

    async fn topic(&self, name: &str) -> Result<Arc<Topic>> {
        let name: TopicName = name.parse()?;
        let metadata = &self.handle.client.inner.metadata;
        metadata
            .topic(&name, self.topic_deadline())
            .await
            .map_err(|error| error.about_topic(&name))?;
        self.known_topic(name.as_str())
    }

    fn topic_deadline(&self) -> Instant {
        Instant::now() + TOPIC_TIMEOUT.min(self.handle.settings.delivery_timeout)
    }

    fn known_topic(&self, name: &str) -> Result<Arc<Topic>> {
        let name: TopicName = name.parse()?;
        let shared = &self.handle.shared;
        if shared.room.is_closed() {
            return Err(closed());
        }
        if let Some(topic) = shared.topics.open(&name) {
            return Ok(topic);
        }
        let metadata = &self.handle.client.inner.metadata;
        metadata.check_cluster()?;
        metadata.want(&name);
        if let Some(denied) = metadata.snapshot().denial(&name) {
            metadata.request_refresh();
            return Err(denied.clone());
        }
        let error = not_known_yet(name.as_str());
        let unknown_since = metadata.snapshot().unknown_since(&name);
        Err(match unknown_since {
            Some(since) if since.elapsed() >= TOPIC_TIMEOUT => error.into_final(),
            _ => error,
        })
    }

    fn buffer_full(&self, charge: u32) -> Error {
        let memory = self.handle.settings.buffer_memory;
        Error::new(
            ErrorKind::BufferFull,
            format!(
                "the producer's buffer (buffer_memory = {memory}) is full of unacknowledged records, so \
                 {charge} more bytes do not fit; send more slowly, raise buffer_memory, or check the \
                 cluster's health"
            ),
        )
    }
}

fn not_known_yet(topic: &str) -> Error {
    Error::new(
        ErrorKind::Refused(ErrorCode::UnknownTopicOrPartition),
        format!("topic {topic} was not found; create it, or retry shortly if it already exists"),
    )
}

fn now_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_millis() as i64)
}
