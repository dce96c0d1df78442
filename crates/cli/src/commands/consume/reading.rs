//! Reads and prints records until the run ends. In a group, the printed records are committed.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use anyhow::Result;
use futures::FutureExt;
use tidelog_client::admin::PartitionIndex;
use tidelog_client::{ConsumedRecord, Consumer, OffsetAt, TopicPartition};
use tidelog_toolkit::filter::Filter;
use tidelog_toolkit::schemas::{Decoder, JsonParts};
use tidelog_types::plural;
use tokio_util::sync::CancellationToken;

use super::ends::{Ends, EndsQuery};
use super::idle::Idle;
use super::printer::Printer;
use crate::exit::{Exit, Failure, is_broken_pipe};
use crate::{interrupt, report};

/// Interval between checks for the end while no records arrive.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of records that are read between two flushes.
const MAX_UNMARKED: usize = 1_000;
/// Grace period for flushing buffered output after a signal. Records that are not flushed by then
/// count as not written.
const WRITE_GRACE: Duration = Duration::from_millis(500);
/// Timeout for committing and leaving the group.
const CLOSE: Duration = Duration::from_secs(30);

/// A run of `tidelog consume`.
pub(super) struct ConsumeLoop<'a> {
    pub(super) consumer: Consumer,
    pub(super) printer: Printer,
    pub(super) filter: Filter,
    /// `None` if records are shown as bytes.
    pub(super) decoder: Option<Decoder>,
    pub(super) stop: Stop<'a>,
    /// Number of records that may still be shown.
    pub(super) left: u64,
    /// Records that must not be committed yet, each with the number of records that were printed up
    /// to and including it.
    pub(super) unmarked: VecDeque<(ConsumedRecord, u64)>,
    pub(super) is_member: bool,
    pub(super) idle: Idle,
    /// Number of records read, including those that were filtered out.
    pub(super) read: u64,
    pub(super) is_shown: bool,
}

/// Stop conditions other than the record limit.
pub(super) struct Stop<'a> {
    pub(super) ends: Option<Ends>,
    /// Set if `--until` is in the future.
    pub(super) until: Option<Until<'a>>,
}

/// An `--until` time that is still in the future.
pub(super) struct Until<'a> {
    pub(super) moment_ms: i64,
    /// The query for the end offsets, to be run once `moment_ms` is reached.
    pub(super) query: EndsQuery<'a>,
    /// True if the partitions that are added until then are read too.
    pub(super) has_all_partitions: bool,
    /// Partitions that have already delivered a record with a timestamp at or after `moment_ms`.
    /// This can happen early, because record timestamps may lie in the future.
    pub(super) passed: BTreeSet<TopicPartition>,
}

impl ConsumeLoop<'_> {
    /// Reads until the run ends or a signal arrives, then leaves the group.
    pub(super) async fn run(mut self, signalled: &CancellationToken) -> Result<()> {
        let too_late = async {
            signalled.cancelled().await;
            tokio::time::sleep(WRITE_GRACE).await;
        };
        let read = tokio::select! {
            biased;
            read = self.read_and_flush(signalled) => read,
            () = too_late => Ok(()),
        };
        self.finish(read, signalled).await
    }

    /// Reads and flushes. Records read before a cluster error are still printed.
    async fn read_and_flush(&mut self, signalled: &CancellationToken) -> Result<()> {
        match self.read(signalled).await {
            // Do not flush again after a failed write. That could mark records as processed that
            // were never printed.
            Err(error) if !error.is::<tidelog_client::Error>() => Err(error),
            read => read.and(self.flush().await),
        }
    }

    async fn read(&mut self, signalled: &CancellationToken) -> Result<()> {
        while self.left > 0 && !signalled.is_cancelled() {
            // Flush the buffered records before waiting for more.
            let at_hand = self.consumer.recv().now_or_never();
            let record = match at_hand {
                Some(record) => record?,
                None => {
                    self.flush().await?;
                    self.idle.check(&self.consumer, self.read > 0, self.left).await;
                    if self.at_end().await? {
                        break;
                    }
                    let polls = self.stop.is_set() || self.is_member || !self.idle.reported;
                    tokio::select! {
                        () = signalled.cancelled() => break,
                        () = tokio::time::sleep(CHECK_INTERVAL), if polls => continue,
                        record = self.consumer.recv() => record?,
                    }
                }
            };
            if self.stop.is_beyond(&record) {
                // Check for the end here too. On a topic with constant writes the next record is
                // always ready, so the check above never runs.
                self.flush().await?;
                if self.at_end().await? {
                    break;
                }
                continue;
            }
            let json = match &self.decoder {
                Some(decoder) => decoder.decode(&record).await?,
                None => JsonParts::default(),
            };
            self.print(record, &json)?;
            if self.unmarked.len() >= MAX_UNMARKED || self.printer.is_full() {
                self.flush().await?;
                self.stop.resolve_ends().await?;
            }
        }
        Ok(())
    }

    fn print(&mut self, record: ConsumedRecord, json: &JsonParts) -> Result<()> {
        if self.filter.matches(&record, json) {
            self.printer.print(&record, json)?;
            self.left -= 1;
            self.is_shown = true;
        }
        self.read += 1;
        self.unmarked.push_back((record, self.printer.printed()));
        Ok(())
    }

    async fn at_end(&mut self) -> Result<bool> {
        self.stop.resolve_ends().await?;
        match &mut self.stop.ends {
            Some(ends) => ends.are_reached(&self.consumer).await,
            None => Ok(false),
        }
    }

    async fn flush(&mut self) -> Result<()> {
        self.printer.flush().await?;
        self.mark_delivered();
        Ok(())
    }

    fn mark_delivered(&mut self) {
        let delivered = self.printer.delivered();
        while let Some((record, _)) = self.unmarked.pop_front_if(|(_, printed)| *printed <= delivered) {
            if self.is_member {
                self.consumer.mark(&record);
            }
        }
    }

    async fn finish(mut self, read: Result<()>, signalled: &CancellationToken) -> Result<()> {
        let unwritten = self.printer.printed() - self.printer.delivered();
        self.mark_delivered();
        let leaving = || "waiting for the final offset commit".to_owned();
        let closing = crate::waiting::on(leaving, self.consumer.close(CLOSE));
        let too_late = async {
            signalled.cancelled().await;
            tokio::time::sleep(interrupt::CLOSE).await;
        };
        let closed = tokio::select! {
            biased;
            closed = closing => closed.map_err(anyhow::Error::from),
            () = too_late => Err(anyhow::anyhow!(
                "leaving the group timed out; this member keeps its partitions until its session expires"
            )),
        };
        if !self.is_shown && !self.filter.is_empty() {
            report!(
                "tidelog: no record matches the filter ({} read)",
                plural(self.read, "record")
            );
        }
        match read {
            // The reader closed our output. The records that it has taken are committed.
            Err(error) if is_broken_pipe(&error) => {}
            read => read?,
        }
        if !signalled.is_cancelled() {
            return closed;
        }
        if let Err(error) = closed {
            report!("tidelog: {error}");
        }
        let committed = if self.is_member {
            "; their offsets were not committed"
        } else {
            ""
        };
        let text = match unwritten {
            0 => String::new(),
            unwritten => format!(
                "interrupted: {} may not have been written to standard output{committed}",
                plural(unwritten, "fetched record")
            ),
        };
        Err(Failure::new(Exit::Interrupted, text).into())
    }
}

impl Stop<'_> {
    fn is_set(&self) -> bool {
        self.ends.is_some() || self.until.is_some()
    }

    fn is_beyond(&mut self, record: &ConsumedRecord) -> bool {
        let until = self.until.as_mut();
        self.ends.as_ref().is_some_and(|ends| ends.is_beyond(record))
            || until.is_some_and(|until| until.is_passed_by(record))
    }

    /// Resolves the end offsets once the `--until` time has come.
    async fn resolve_ends(&mut self) -> Result<()> {
        let now = jiff::Timestamp::now().as_millisecond();
        if let Some(until) = self.until.take_if(|until| now >= until.moment_ms) {
            let partitions = until.partitions().await?;
            let query = EndsQuery {
                at: OffsetAt::Timestamp(until.moment_ms),
                partitions: &partitions,
                ..until.query
            };
            self.ends = Some(Ends::of(&query).await?);
        }
        Ok(())
    }
}

impl Until<'_> {
    /// Returns the partitions to read, with those that were added since the start.
    async fn partitions(&self) -> Result<Vec<TopicPartition>> {
        if !self.has_all_partitions {
            return Ok(self.query.partitions.to_vec());
        }
        let (admin, mut all) = (self.query.client.admin().timeout(self.query.timeout), Vec::new());
        for of_topic in self
            .query
            .partitions
            .chunk_by(|one, next| one.topic == next.topic)
        {
            let topic = &of_topic[0].topic;
            let partitions = admin.describe_topic(topic.as_str()).await?.partitions;
            all.extend(partitions.iter().map(|one| TopicPartition {
                topic: topic.clone(),
                partition: PartitionIndex(one.partition),
            }));
        }
        Ok(all)
    }

    fn is_passed_by(&mut self, record: &ConsumedRecord) -> bool {
        let partition = record.topic_partition();
        if record.timestamp_ms >= self.moment_ms {
            self.passed.insert(partition);
            return true;
        }
        self.passed.contains(&partition)
    }
}
