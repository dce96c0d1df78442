//! Sends the records with message ids of one partition.
//!
//! They go as plain records, because a leader cannot leave out a part of a client's batch. One
//! request is in flight, so retries keep their order. It is a call of its own, so a leader that
//! cannot take ids yet holds up no batch on the producer's stream.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tidelog_producer::is_indeterminate;
use tidelog_types::limits::MAX_IDS_PER_BATCH;
use tidelog_types::limits::travel_time;
use tidelog_types::{ErrorCode, RecordOffset, TopicId, TopicName, TopicPartition};
use tokio::time::{Instant, sleep_until};

use super::lanes::PendingRecord;
use super::settings::Settings;
use super::shared::Shared;
use super::stall::WARN_AFTER;
use super::topics::queue::closed;
use crate::backoff;
use crate::client::Client;
use crate::connection::Lane;
use crate::error::{Error, ErrorKind, Result};
use crate::leaders::missing_leader;
use crate::record::{OnceMetadata, Record, RecordMetadata};
use crate::wire::produce::{OnceRequest, produce_once};

/// The task of one lane.
pub(super) struct OnceSender {
    client: Client,
    settings: Settings,
    shared: Arc<Shared>,
    queue: u64,
    partition: TopicPartition,
    topic_id: TopicId,
    /// Limit on the records of a request. It is halved to find a record that the topic refuses.
    max_records: usize,
    /// Number of attempts that failed since the last outcome, and the last one's error.
    failures: Option<(u32, Error)>,
    /// The number of records in the running request, and its start.
    in_flight: Option<(usize, Instant)>,
    /// True once the lane is removed. A later lane of the partition has another task.
    has_ended: bool,
}

/// Fails the lane's records if the runtime ends.
impl Drop for OnceSender {
    fn drop(&mut self) {
        while !self.has_ended {
            self.doubt();
            self.fail(usize::MAX, &crate::runtime::ended());
            self.has_ended = self.shared.lanes.ends(self.queue);
        }
    }
}

impl OnceSender {
    pub(super) fn new(
        (client, settings, shared): (Client, Settings, Arc<Shared>),
        queue: u64,
        partition: TopicPartition,
        topic_id: TopicId,
    ) -> Self {
        Self {
            client,
            settings,
            shared,
            queue,
            partition,
            topic_id,
            max_records: MAX_IDS_PER_BATCH,
            failures: None,
            in_flight: None,
            has_ended: false,
        }
    }

    /// Runs until the lane is empty.
    pub(super) async fn run(mut self) {
        let abort = self.shared.abort.clone();
        while !self.shared.lanes.ends(self.queue) {
            if abort.run_until_cancelled(self.step()).await.is_none() {
                self.doubt();
                let error = self.shared.abort_reason.get().cloned().unwrap_or_else(closed);
                self.fail(usize::MAX, &error);
            }
        }
        self.has_ended = true;
    }

    /// Makes one attempt with the oldest records, or fails those that have no time left.
    async fn step(&mut self) {
        let Some((enqueued, deadline)) = self.oldest_in_time() else {
            return;
        };
        let records = self.next_records();
        let count = records.len();
        let error = match self.attempt(records, enqueued, deadline).await {
            Ok(places) => return self.succeed(&places),
            Err(error) => error,
        };
        let is_unknown = error.code().is_some_and(is_indeterminate);
        if is_unknown || error.is_outcome_unknown() || error.maybe_written() {
            self.doubt();
        }
        self.in_flight = None;
        // The leader's metadata may be older than this client's, or newer.
        let lacks_window = error.code() == Some(ErrorCode::InvalidConfig);
        if lacks_window {
            self.client.inner.metadata.request_refresh();
        }
        let blames_record = matches!(
            error.code(),
            Some(ErrorCode::MessageTooLarge | ErrorCode::InvalidRecord)
        );
        if blames_record && count > 1 {
            self.max_records = count / 2;
        } else if error.is_retriable()
            || (lacks_window && self.window().is_some_and(|window| !window.is_zero()))
        {
            let failures = self.failures.as_ref().map_or(1, |(failures, _)| failures + 1);
            self.failures = Some((failures, error));
            self.warn_of_stall(enqueued);
            sleep_until(deadline.min(Instant::now() + backoff::after(failures))).await;
        } else {
            self.fail(count, &error);
        }
    }

    /// Returns when the oldest record was enqueued, and its deadline. Fails it if that has passed.
    /// A record that may be stored is not sent after the window, where it would be stored again.
    fn oldest_in_time(&mut self) -> Option<(Instant, Instant)> {
        let times = |lane: &mut VecDeque<PendingRecord>| {
            lane.front().map(|first| (first.enqueued, first.in_doubt_since))
        };
        let (enqueued, in_doubt_since) = self.shared.lanes.with(self.queue, times)?;
        let timeout = enqueued + self.settings.delivery_timeout;
        let window_end = in_doubt_since
            .zip(self.window())
            .map(|(since, window)| since + window);
        let (deadline, limit) = match window_end {
            Some(end) if end < timeout => (end, "the topic's message.id.window.ms"),
            _ => (timeout, "the delivery timeout"),
        };
        if Instant::now() < deadline {
            return Some((enqueued, deadline));
        }
        let text = format!("the record was not acknowledged within {limit}: {}", self.cause());
        self.fail(1, &Error::new(ErrorKind::TimedOut, text));
        None
    }

    fn next_records(&self) -> Vec<Record> {
        let mut room = self.settings.batches().batch_size;
        self.shared.lanes.with(self.queue, |lane| {
            let fitting = lane
                .iter()
                .take(self.max_records)
                .enumerate()
                .take_while(|(index, pending)| {
                    let fits = *index == 0 || pending.charge <= room;
                    room = room.saturating_sub(pending.charge);
                    fits
                });
            fitting.map(|(_, pending)| pending.record.clone()).collect()
        })
    }

    async fn attempt(
        &mut self,
        records: Vec<Record>,
        enqueued: Instant,
        deadline: Instant,
    ) -> Result<Vec<RecordOffset>> {
        let client = Arc::clone(&self.client.inner);
        client.metadata.check_cluster()?;
        let (snapshot, partition, id) = (client.metadata.snapshot(), &self.partition, self.topic_id);
        let Some((_, leader_epoch, address)) = snapshot.leader(&partition.topic, id, partition.partition)
        else {
            client.metadata.request_refresh();
            return Err(missing_leader(&snapshot, partition, Some(id)));
        };
        let (channel, now) = (
            client.connections.in_lane(Lane::Records, address)?,
            Instant::now(),
        );
        self.in_flight = Some((records.len(), now));
        let allowed =
            self.settings.request_timeout + travel_time(records.iter().map(Record::size_bytes).sum());
        let request = OnceRequest {
            partition: partition.clone(),
            topic_id: id,
            leader_epoch,
            acks: self.settings.acks,
            timeout: allowed.min(deadline.saturating_duration_since(now)),
            records,
        };
        let partitions = [(partition.clone(), id)];
        let call = produce_once(channel, request);
        let mut call = std::pin::pin!(client.metadata.unless_moved(address, &partitions, call));
        loop {
            if let Ok(result) = tokio::time::timeout(WARN_AFTER, &mut call).await {
                return result.map_err(|refusal| {
                    client.apply_leader_hint(partition, Some(id), &refusal);
                    refusal.error
                });
            }
            self.warn_of_stall(enqueued);
        }
    }

    fn succeed(&mut self, places: &[RecordOffset]) {
        (self.in_flight, self.failures) = (None, None);
        self.max_records = MAX_IDS_PER_BATCH.min(self.max_records * 2);
        self.settle(places.len(), |index, pending| {
            let stored = RecordMetadata {
                topic: self.partition.topic.clone(),
                partition: self.partition.partition.0,
                offset: places[index].offset.0,
                timestamp_ms: pending.record.timestamp_ms.unwrap_or_default(),
            };
            let is_duplicate = places[index].is_duplicate;
            Ok(OnceMetadata { stored, is_duplicate })
        });
    }

    fn fail(&self, count: usize, error: &Error) {
        let error = error.clone().context(&self.partition);
        self.settle(count, |_, pending| {
            Err(error.clone().with_maybe_written(pending.in_doubt_since.is_some()))
        });
    }

    /// Gives the oldest records their outcomes, and frees their buffer memory. The lane stays
    /// locked meanwhile, so that a flush misses no record that has no outcome yet.
    fn settle(&self, count: usize, outcome: impl Fn(usize, &PendingRecord) -> Result<OnceMetadata>) {
        self.shared.lanes.with(self.queue, |lane| {
            let count = count.min(lane.len());
            let charge = lane.range(..count).map(|pending| pending.charge).sum();
            self.shared.room.add_permits(charge);
            for (index, pending) in lane.drain(..count).enumerate() {
                let outcome = outcome(index, &pending);
                if let Err(error) = &outcome
                    && pending.is_abandoned()
                {
                    self.shared.room.note_failure(error);
                }
                let _ = pending.settle.send(outcome);
            }
        });
    }

    /// Notes that the running request may have stored its records.
    fn doubt(&mut self) {
        let Some((count, since)) = self.in_flight.take() else {
            return;
        };
        self.shared.lanes.with(self.queue, |lane| {
            for pending in lane.iter_mut().take(count) {
                pending.in_doubt_since.get_or_insert(since);
            }
        });
    }

    fn window(&self) -> Option<Duration> {
        let snapshot = self.client.inner.metadata.snapshot();
        Some(snapshot.entry(&self.partition.topic, self.topic_id)?.id_window)
    }

    fn cause(&self) -> String {
        let error = self.failures.as_ref().map(|(_, error)| error.to_string());
        error.unwrap_or_else(|| "no broker has responded yet".to_owned())
    }

    fn warn_of_stall(&self, enqueued: Instant) {
        let since = |at: Instant| at.saturating_duration_since(self.shared.started);
        let due = since(enqueued) + WARN_AFTER;
        self.shared
            .lanes
            .stalls
            .lock()
            .check(due, since(Instant::now()), || {
                tracing::warn!(
                    "records for {} are not delivered yet; retrying. Cause: {}",
                    self.partition,
                    self.cause()
                );
            });
    }
}

/// Returns the error for a topic that cannot detect duplicates.
pub(super) fn no_window(topic: &TopicName) -> Error {
    let text = format!(
        "topic {topic} has no message.id.window.ms, so it cannot detect duplicates and nothing was sent; \
         set that config, such as to 300000 for five minutes"
    );
    Error::new(ErrorKind::Refused(ErrorCode::InvalidConfig), text)
}
