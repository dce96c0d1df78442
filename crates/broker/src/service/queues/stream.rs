//! Reads a stream for one consumer, at any broker. Only that consumer knows its position.

use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::queue::{Precedence, QueueImage};
use tidelog_fair::Lease;
use tidelog_share::Span;
use tidelog_share::report::{Counts, Density, PartitionReport, QueueReport};
use tidelog_share::scan::{Scan, ScanStart};
use tidelog_types::{ErrorCode, Offset, QueueId, Refusal, TopicIdPartition};

use super::{QueueRecord, QueueService, Readable, authorize_topics, invalid};
use crate::partition::FetchPermit;
use crate::service::Caller;
use crate::service::access::Operation;
use crate::service::access::authorizer::Direction;
use crate::share::calls::Read;
use crate::share::dispatcher::SMALL_BYTES;

/// Maximum size of one read, in bytes.
const READ_BYTES: usize = 1024 * 1024;
/// Maximum time for which one read waits for its quota.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// The first record that a consumer gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamStart {
    /// Beyond the log's end, the consumer waits until this offset is reached.
    Offset(Offset),
    Last,
    /// The first record that is not written yet.
    Next,
    /// The first record with at least this timestamp, in milliseconds since 1970.
    Time(i64),
}

/// Records in offset order. Their memory counts until the permit is dropped.
pub type Chunk = (Vec<QueueRecord>, FetchPermit);

pub struct StreamReader {
    service: QueueService,
    caller: Caller,
    queue: QueueId,
    partition: TopicIdPartition,
    /// The offset of the next record.
    pub position: Offset,
    /// Earlier records are passed over.
    floor: Offset,
    /// Set if the last read found no memory for this many bytes. The next one waits for them.
    lacking_bytes: Option<usize>,
    slot: Lease,
}

/// Adds a stream's logs to its coordinator's report, in which all their records are then available.
pub(super) fn add_logs(report: &mut QueueReport, queue: &QueueImage, readable: &Readable) {
    let own = queue.is_stream().then_some(readable).into_iter().flatten();
    let logs = own.filter(|(id, _)| queue.has_topic(id.topic_id));
    report.partitions.extend(logs.map(|(id, log)| PartitionReport {
        partition: *id,
        offsets: Some((log.start, log.start)),
        start: log.start,
        counts: Counts::default(),
        entries: 0,
        hindrance: None,
        density: Density::ALL,
        is_filter_pending: false,
    }));
}

/// Returns a stream's only partition. Offsets could not name a place in several.
fn partition_of(image: &ClusterImage, queue: &QueueImage) -> Result<TopicIdPartition, Refusal> {
    let topics = queue.topics.iter().filter_map(|own| image.topic(own.id));
    let mut all = topics.flat_map(|topic| topic.iter().map(|(id, _)| id));
    let (problem, advice) = match (all.next(), all.next()) {
        (Some(only), None) => return Ok(only),
        (Some(_), Some(_)) => ("has several partitions", "read it with a consumer group"),
        (None, _) => ("is deleted", "restore the topic, or delete the stream"),
    };
    Err(invalid(format!(
        "stream '{}' cannot be read, because its topic {problem}",
        queue.name
    ))
    .with_advice(advice))
}

impl QueueService {
    /// Finds a consumer's first offset. That needs the rights of a worker.
    pub async fn read_stream(
        &self,
        caller: &Caller,
        queue: &Arc<QueueImage>,
        start: StreamStart,
    ) -> Result<StreamReader, Refusal> {
        let image = self.image();
        let mut reader = StreamReader {
            service: self.clone(),
            caller: caller.clone(),
            queue: queue.id,
            partition: partition_of(&image, queue)?,
            position: Offset::ZERO,
            floor: Offset::ZERO,
            lacking_bytes: None,
            slot: self.poll_slot(caller)?,
        };
        reader.authorize()?;
        let log = self.all_readable(&image, queue).await?.remove(&reader.partition);
        let log = log.unwrap_or_default();
        let wanted = match start {
            StreamStart::Offset(offset) => {
                reader.floor = offset;
                offset
            }
            StreamStart::Next => log.end,
            StreamStart::Last => Offset(log.end.0.saturating_sub(1)),
            StreamStart::Time(at_ms) => reader.scan(ScanStart::Time(at_ms.max(0))).await?.0,
        };
        reader.position = wanted.min(log.end).max(log.start);
        Ok(reader)
    }
}

impl StreamReader {
    pub const fn queue(&self) -> QueueId {
        self.queue
    }

    /// Returns the records among the next `max_records` offsets, or else waits for a new one and
    /// returns none. Cancel-safe.
    pub async fn next(&mut self, max_records: u32) -> Result<Chunk, Refusal> {
        self.authorize()?;
        let (mut wait, mut max_bytes) = (MAX_WAIT, READ_BYTES);
        let meter = self.caller.meter(Direction::Fetch);
        if let Some(meter) = &meter
            && !meter.admit_delivery(&mut wait, &mut max_bytes).await
        {
            return Ok(Chunk::default());
        }
        let (shared, party) = (&self.service.shared, self.slot.party());
        let budget = shared.replicas.fetch_budget();
        let reserved = OptionFuture::from(self.lacking_bytes.map(|bytes| budget.wait_for(party, bytes)));
        let (mut permit, turn) = match reserved.await {
            Some(None) => return Ok(Chunk::default()),
            Some(Some(permit)) => (permit, None),
            None => {
                let turn = shared.stream_reads.take(party, 1).await;
                (budget.reserve(party, max_bytes).await, Some(turn))
            }
        };
        let span = Span::new(self.position, self.position + u64::from(max_records.max(1) - 1));
        let read = Read::new(
            self.partition,
            vec![span],
            max_bytes.min(permit.granted_bytes.max(SMALL_BYTES)),
        );
        let mut found = shared.dispatcher.leaders().read(read).await?;
        drop(turn);
        found.records.retain(|record| record.offset >= self.floor);
        let size_bytes: usize = found.records.iter().map(QueueRecord::size_bytes).sum();
        let is_reserved = self.lacking_bytes.take().is_some_and(|bytes| bytes >= size_bytes);
        if !budget.resize(party, &mut permit, size_bytes) && size_bytes > SMALL_BYTES && !is_reserved {
            self.lacking_bytes = Some(size_bytes);
            return Ok(Chunk::default());
        }
        // A right may have been taken away during the read.
        self.authorize()?;
        let content_bytes: usize = found.records.iter().map(QueueRecord::content_bytes).sum();
        meter.inspect(|meter| meter.pay_delivery(content_bytes));
        shared.metrics.fetched_bytes.inc_by(content_bytes as u64);
        let end = found
            .coverage
            .until
            .min(span.last.next())
            .max(found.coverage.log_start);
        if end > self.position {
            self.position = end;
            return Ok((found.records, permit));
        }
        drop(permit);
        // After an unclean election, the log can end before the position.
        let (_, next) = self.scan(ScanStart::Offset(self.position, None)).await?;
        self.position = self.position.min(next);
        Ok(Chunk::default())
    }

    /// Returns the first offset of a scan, and the one behind it. From an offset, the leader waits
    /// until it has a record there.
    async fn scan(&self, start: ScanStart) -> Result<(Offset, Offset), Refusal> {
        let image = self.service.image();
        let own = image.partition(self.partition);
        let Some((leader, leader_epoch)) = own.and_then(|own| Some((own.leader?, own.leader_epoch))) else {
            return Err(Refusal::new(
                ErrorCode::LeaderNotAvailable,
                "the stream's partition has no leader",
            ));
        };
        let scan = Scan {
            partition: self.partition,
            leader,
            leader_epoch,
            metadata_index: image.index,
            start,
            max_records: 1,
            max_runs: 1,
            delay: Duration::ZERO,
            time_to_live: None,
            filter: Arc::default(),
            until: None,
            ranking: Precedence::default(),
            spared: None,
            weighs: false,
            is_lazy: false,
            is_eager: false,
        };
        let found = self
            .service
            .shared
            .dispatcher
            .leaders()
            .scan_while_leading(scan)
            .await?;
        Ok((found.from, found.next))
    }

    fn authorize(&self) -> Result<(), Refusal> {
        self.service.check_current()?;
        let image = self.service.image();
        let Some(queue) = image.live_queue(self.queue) else {
            return Err(Refusal::new(
                ErrorCode::GroupIdNotFound,
                "the stream has been deleted",
            ));
        };
        self.caller.authorize_group(Operation::Read, &queue.name)?;
        authorize_topics(&self.caller, Operation::Read, &image, queue)?;
        partition_of(&image, queue).map(drop)
    }
}
