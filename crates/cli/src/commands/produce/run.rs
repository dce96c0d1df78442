//! Sends the input lines and counts the acknowledgements. After a signal, reports what was not
//! sent.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use futures::future::Either;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tidelog_client::admin::QueueRoute;
use tidelog_client::producer::{DeliveryFuture, OnceFuture, RecordMetadata};
use tidelog_client::{Client, Error, ErrorCode, ErrorKind, Producer, Record};
use tidelog_toolkit::schemas::Encoder;
use tidelog_types::plural;
use tokio_util::sync::CancellationToken;

use super::Destination;
use super::acks::Acks;
use super::input::InputFlags;
use super::line::{InvalidRecord, Line};
use super::lines::Source;
use super::tally::Tally;
use crate::exit::{Exit, Failure};
use crate::waiting::{self, TopicLookup};
use crate::{interrupt, report};

/// Maximum number of records awaiting acknowledgement. With fewer, thousands of partitions would
/// get tiny batches.
const MAX_AWAITED: usize = 50_000;
/// Timeout for closing a producer that has no pending records.
const END: Duration = Duration::from_millis(200);

/// The settings of a run.
pub(super) struct RunSettings<'a> {
    pub(super) topic: String,
    /// Set if a queue must get every record.
    pub(super) route: Option<QueueRoute>,
    pub(super) to: Destination<'a>,
    /// False if brokers do not report where they store the records.
    pub(super) has_offsets: bool,
    pub(super) input: &'a InputFlags,
    pub(super) encoder: Encoder,
    pub(super) rate: Option<u32>,
    pub(super) producer: Producer,
    pub(super) client: Client,
    /// Prints acknowledgements, if the command line requests them.
    pub(super) acks: Option<Acks>,
    pub(super) sources: VecDeque<Source>,
}

/// A run of `tidelog produce`.
pub(super) struct Run<'a> {
    settings: RunSettings<'a>,
    began: Instant,
    awaited: FuturesUnordered<PendingRecord>,
    sent: u64,
    /// Lines that were read but not yet handed to the producer.
    unsent: u64,
    tally: Tally,
    /// True if a record failed with an unknown-topic error, and the topic has not been looked up
    /// again yet.
    topic_in_doubt: bool,
}

/// A record that awaits its acknowledgement.
struct PendingRecord {
    record: u64,
    bytes: u64,
    delivery: Either<DeliveryFuture, OnceFuture>,
}

/// A record whose delivery has ended.
struct FinishedRecord {
    record: u64,
    bytes: u64,
    /// The record's place and, if its message id was checked, whether it is a duplicate.
    outcome: tidelog_client::Result<(RecordMetadata, Option<bool>)>,
}

/// The work that was unfinished when a signal arrived.
#[derive(Debug, Default)]
struct Leftovers {
    /// Records that were sent and may have been stored.
    unacknowledged: u64,
    unsent: u64,
    failed: u64,
}

impl Leftovers {
    fn error(&self) -> anyhow::Error {
        let Self {
            unacknowledged,
            unsent,
            failed,
        } = self;
        let mut text = if unacknowledged + unsent == 0 {
            "interrupted: all input read so far was sent, and no record is waiting for an acknowledgement"
                .to_owned()
        } else {
            format!(
                "interrupted: {} sent but not acknowledged (possibly stored); {} read but not sent",
                plural(unacknowledged, "record"),
                plural(unsent, "record")
            )
        };
        if *failed > 0 {
            text = format!("{text}; {} failed", plural(failed, "record"));
        }
        Failure::new(Exit::Interrupted, text).into()
    }
}

impl Future for PendingRecord {
    type Output = FinishedRecord;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<FinishedRecord> {
        let outcome = match &mut self.delivery {
            Either::Left(plain) => plain.poll_unpin(context).map_ok(|stored| (stored, None)),
            Either::Right(once) => once
                .poll_unpin(context)
                .map_ok(|sent| (sent.stored, Some(sent.is_duplicate))),
        };
        outcome.map(|outcome| FinishedRecord {
            record: self.record,
            bytes: self.bytes,
            outcome,
        })
    }
}

impl<'a> Run<'a> {
    pub(super) fn new(settings: RunSettings<'a>) -> Self {
        Self {
            settings,
            began: Instant::now(),
            awaited: FuturesUnordered::new(),
            sent: 0,
            unsent: 0,
            tally: Tally::default(),
            topic_in_doubt: false,
        }
    }

    /// Sends until the input ends or a signal arrives, then waits for the acknowledgements.
    pub(super) async fn run(mut self, signalled: &CancellationToken) -> Result<()> {
        let input = tokio::select! {
            biased;
            () = signalled.cancelled() => Ok(()),
            drained = self.drain() => drained,
        };
        let settled = tokio::select! {
            biased;
            settled = self.settle() => Some(settled),
            () = signalled.cancelled() => None,
        };
        let Some(settled) = settled else {
            return self.leave().await;
        };
        // Every record has been acknowledged or has failed, so closing the producer loses nothing.
        let _ = self.settings.producer.close(END).await;
        self.report_figures();
        if signalled.is_cancelled() {
            return Err(self.left().error());
        }
        let unsent = self.left().unsent;
        if input.is_err() && unsent > 0 {
            report!("tidelog: {} read but not sent", plural(unsent, "record"));
        }
        let gone = self.check_topic_exists().await;
        input.and(settled).and(gone)?;
        if self.tally.failed > 0 {
            let text = format!(
                "{} of {} not acknowledged",
                self.tally.failed,
                plural(self.sent, "record")
            );
            return Err(Failure::new(Exit::Failed, text).into());
        }
        Ok(())
    }

    async fn drain(&mut self) -> Result<()> {
        let mut has_key = false;
        while let Some(source) = self.settings.sources.front_mut() {
            let name = source.name.clone();
            while let Some(lines) = self.next_lines().await? {
                self.unsent += lines.len() as u64;
                for line in lines {
                    match record_of(
                        line,
                        (
                            self.settings.input,
                            self.settings.topic.as_str(),
                            &self.settings.encoder,
                        ),
                        &name,
                    )? {
                        Some(record) => {
                            has_key |= record.key.is_some();
                            self.send(record).await?;
                        }
                        None => self.unsent -= 1,
                    }
                }
            }
            self.settings.sources.pop_front();
        }
        if let Some(delimiter) = self
            .settings
            .input
            .key_delimiter
            .as_ref()
            .filter(|_| !has_key && self.sent > 0)
        {
            report!(
                "tidelog: warning: no record has a key; check that the input uses the key delimiter '{}'",
                delimiter.escape_ascii()
            );
        }
        Ok(())
    }

    /// Returns the next lines of the first source, or `None` at its end. Counts acknowledgements
    /// while waiting.
    async fn next_lines(&mut self) -> Result<Option<Vec<Line>>> {
        loop {
            let Some(source) = self.settings.sources.front_mut() else {
                return Ok(None);
            };
            let settled = tokio::select! {
                biased;
                lines = source.lines.recv() => return lines.transpose(),
                Some(settled) = self.awaited.next() => settled,
            };
            self.count(settled)?;
            while let Some(Some(settled)) = self.awaited.next().now_or_never() {
                self.count(settled)?;
            }
            self.check_topic_exists().await?;
            self.show().await?;
        }
    }

    async fn send(&mut self, mut record: Record) -> Result<()> {
        if self.sent > 0 && self.settings.input.id.is_some() {
            let text = "--id names one record, so only the first was sent; use --id-header for several";
            return Err(Failure::usage(text).into());
        }
        if let Some(route) = &self.settings.route {
            route.check(&record).await?;
        }
        if let Some(rate) = self.settings.rate {
            self.until(self.began + Duration::from_secs_f64(self.sent as f64 / f64::from(rate)))
                .await?;
        }
        let route = self.settings.route.as_ref();
        record.timestamp_ms = record.timestamp_ms.or_else(|| route?.now_ms());
        while self.awaited.len() >= MAX_AWAITED
            && let Some(settled) = self.awaited.next().await
        {
            self.count(settled)?;
        }
        if self.settings.acks.as_ref().is_some_and(Acks::should_flush) {
            self.show().await?;
        }
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len) as u64;
        let bytes = length(&record.key) + length(&record.value);
        if self.sent == 0 && !self.settings.input.has_ids() && record.id().is_some() {
            report!("tidelog: warning: message ids are not checked without --id-header tidelog.message-id");
        }
        let producer = &self.settings.producer;
        let enqueued = if self.settings.input.has_ids() {
            producer.enqueue_once(record).await.map(Either::Right)
        } else {
            producer.enqueue(record).await.map(Either::Left)
        };
        self.sent += 1;
        self.unsent -= 1;
        match enqueued {
            Ok(delivery) => self.awaited.push(PendingRecord {
                record: self.sent,
                bytes,
                delivery,
            }),
            Err(error) => self.fail(&error)?,
        }
        self.check_topic_exists().await
    }

    /// Fails if the topic no longer exists, because every further record would only time out.
    async fn check_topic_exists(&mut self) -> Result<()> {
        if !std::mem::take(&mut self.topic_in_doubt) {
            return Ok(());
        }
        // The error can also occur while the topic exists: a record may have named a missing
        // partition, or the topic was recreated. In both cases later records may succeed.
        match waiting::look_up_topic(&self.settings.client, &self.settings.topic).await {
            TopicLookup::Missing(missing) => {
                let text = format!("{}: {missing}", ErrorCode::UnknownTopicOrPartition);
                Err(Failure::new(Exit::NotFound, text).into())
            }
            TopicLookup::Exists | TopicLookup::Unsure(_) => Ok(()),
        }
    }

    /// Counts acknowledgements until the next record is due.
    async fn until(&mut self, due: Instant) -> Result<()> {
        loop {
            let settled = tokio::select! {
                () = tokio::time::sleep_until(due.into()) => return Ok(()),
                Some(settled) = self.awaited.next() => settled,
            };
            self.count(settled)?;
            self.check_topic_exists().await?;
            self.show().await?;
        }
    }

    /// Waits until every sent record is acknowledged or has failed.
    async fn settle(&mut self) -> Result<()> {
        let mut shown = Ok(());
        while let Some(settled) = self.awaited.next().await {
            shown = shown.and(self.count(settled));
            if self.settings.acks.as_ref().is_some_and(Acks::should_flush) {
                shown = shown.and(self.show().await);
            }
        }
        shown.and(self.show().await)
    }

    /// Ends the run after a signal: waits briefly for pending records, then reports what was not
    /// sent.
    async fn leave(mut self) -> Result<()> {
        let waited = tokio::time::timeout(interrupt::CLOSE, self.settle()).await;
        let mut unacknowledged = 0;
        if waited.is_err() {
            // Close the producer, which fails all pending records. Each error shows whether its
            // record may have been written.
            let _ = tokio::time::timeout(END, self.settings.producer.close(Duration::ZERO)).await;
            while let Some(Some(settled)) = self.awaited.next().now_or_never() {
                match settled.outcome {
                    Err(error) if error.maybe_written() => unacknowledged += 1,
                    Err(_) => self.unsent += 1,
                    Ok(_) => self.tally.acknowledge(settled.bytes),
                }
            }
            unacknowledged += self.awaited.len() as u64;
        }
        let left = Leftovers {
            unacknowledged,
            ..self.left()
        };
        self.report_figures();
        Err(left.error())
    }

    /// Counts the unsent lines and the failed records. Drains the queued lines.
    fn left(&mut self) -> Leftovers {
        for source in &mut self.settings.sources {
            while let Ok(Ok(lines)) = source.lines.try_recv() {
                self.unsent += lines.len() as u64;
            }
        }
        Leftovers {
            unacknowledged: 0,
            unsent: self.unsent,
            failed: self.tally.failed,
        }
    }

    fn count(&mut self, settled: FinishedRecord) -> Result<()> {
        match settled.outcome {
            Ok((stored, duplicate)) => {
                self.tally.duplicates += u64::from(duplicate == Some(true));
                self.tally.acknowledge(settled.bytes);
                if let Some(acks) = &mut self.settings.acks {
                    acks.note(settled.record, &stored, duplicate)?;
                }
                self.tally.last = self.settings.has_offsets.then_some(stored);
            }
            Err(error) => self.fail(&error)?,
        }
        Ok(())
    }

    /// Counts a failure. Returns it as the run's error if all further records would fail too.
    fn fail(&mut self, error: &Error) -> Result<()> {
        let message = self.tally.fail(error);
        if error.is_denied() || error.code() == Some(ErrorCode::InvalidConfig) {
            return Err(error.clone().into());
        }
        if let Some(message) = message {
            report!(
                "tidelog: a record was not acknowledged (further errors of this kind are only counted): {}",
                crate::exit::in_flags(&message)
            );
        }
        self.topic_in_doubt |= is_topic_gone(error);
        match error.kind() {
            ErrorKind::ForeignCluster => Err(error.clone().into()),
            _ => Ok(()),
        }
    }

    async fn show(&mut self) -> Result<()> {
        match &mut self.settings.acks {
            Some(acks) => acks.flush().await,
            None => Ok(()),
        }
    }

    fn report_figures(&self) {
        for kind in self.tally.kinds() {
            report!("tidelog: {}", crate::exit::in_flags(&kind));
        }
        if self.tally.duplicates > 0 {
            let duplicates = plural(self.tally.duplicates, "duplicate");
            report!("tidelog: {duplicates} acknowledged without being stored again");
        }
        let summary = match self.settings.to {
            Destination::Topic(_) => self.tally.figures(self.began.elapsed()),
            Destination::Queue(queue) => self.tally.sent_to(queue),
        };
        report!("{summary}");
    }
}

/// Parses a line of the source `name`. Returns `None` if the line is to be skipped.
pub(super) fn record_of(
    line: Line,
    (input, topic, encoder): (&InputFlags, &str, &Encoder),
    name: &str,
) -> Result<Option<Record>, Failure> {
    input
        .record(topic, line.bytes, encoder)
        .map_err(|InvalidRecord { why, after }| {
            let text = format!(
                "line {} of {name} is not a valid record: {why}",
                line.number + after
            );
            Failure::new(Exit::Failed, text)
        })
}

/// True if a record failed permanently because its topic or partition no longer exists.
fn is_topic_gone(error: &Error) -> bool {
    let codes = [ErrorCode::UnknownTopicOrPartition, ErrorCode::UnknownTopicId];
    !error.is_retriable() && error.code().is_some_and(|code| codes.contains(&code))
}
