//! The leader's part in queues: it describes, returns and appends records. It knows no queue.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tidelog_fair::Party;
use tidelog_metadata::Metadata;
use tidelog_record::Batch;
use tidelog_replica::{Conditions, IfForgotten};
use tidelog_share::Span;
use tidelog_share::dispatch::Coverage;
use tidelog_share::limits::REPLICATION_WAIT;
use tidelog_share::scan::{Scan, ScanResult, ScanStart};
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tidelog_types::{
    BatchKind, ErrorCode, Isolation, LeaderEpoch, Offset, ProducerId, RecordOffset, Refusal,
    TopicIdPartition, TransactionOutcome,
};
use tokio::time::{Instant, timeout};

use super::batches::{OpenBatch, Opener, STEP_BYTES, Shelf, are_quick, open_each};
use super::calls::{QueueRecord, Read, ReadResult};
use super::scans::{Scans, grows, log_of, log_until};
use super::selection::Selection;
use super::turns::{Turn, Turns};
use crate::partition::{
    Acks, DiskUse, OffsetQuery, Partition, Produce, ProduceOnce, ReplicaManager, id_window,
};
use crate::validator::BatchValidator;

/// Time that a call waits for this broker's metadata to reach the caller's.
const METADATA_WAIT: Duration = Duration::from_secs(1);
pub(super) const PUBLISH_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which a read of scattered records returns those that it has.
const LONG_READ: Duration = Duration::from_secs(1);

type Source = (TopicIdPartition, ProducerId);

pub(super) struct Leader {
    pub(super) replicas: Arc<ReplicaManager>,
    metadata: Metadata,
    kept: Mutex<Shelf<OpenBatch>>,
    opener: Arc<Opener>,
    scans: Scans,
    turns: Turns<Source>,
    validator: Arc<BatchValidator>,
}

impl Leader {
    pub(super) fn new(
        replicas: Arc<ReplicaManager>,
        metadata: Metadata,
        validator: Arc<BatchValidator>,
    ) -> Self {
        let opener = Arc::new(Opener::new(Arc::clone(&replicas)));
        Self {
            scans: Scans::new(Arc::clone(&opener), replicas.resources()),
            replicas,
            metadata,
            kept: Mutex::default(),
            opener,
            turns: Turns::default(),
            validator,
        }
    }

    fn party(&self, partition: TopicIdPartition) -> Party {
        let image = self.metadata.image();
        image
            .topic(partition.topic_id)
            .map_or(Party::Brokers, |topic| Party::Topic(topic.name.clone()))
    }

    /// Closes the batches that have been open for long enough.
    pub(super) fn expire_batches(&self) {
        self.kept.lock().expire();
        self.scans.expire_digests();
    }

    /// Describes the records from an offset on, once there are some.
    pub(super) async fn scan(&self, scan: Scan) -> Result<ScanResult, Refusal> {
        if self.metadata.applied_index() < scan.metadata_index {
            let applied = timeout(METADATA_WAIT, self.metadata.wait_for_index(scan.metadata_index));
            if applied.await != Ok(true) {
                let text = format!("its leader, broker {}, has outdated metadata", scan.leader);
                return Err(
                    Refusal::new(ErrorCode::LeaderNotAvailable, text).with_advice("check that broker")
                );
            }
        }
        if !matches!(scan.start, ScanStart::Offset(..)) {
            // A queue's first scan can overtake the creation of its topic's replica.
            let _ = timeout(METADATA_WAIT, self.replicas.await_image(scan.metadata_index)).await;
        }
        let (partition, epoch) = (self.replicas.target(scan.partition)?, scan.leader_epoch);
        let party = &self.party(scan.partition);
        let query = match scan.start {
            ScanStart::Offset(from, since) => {
                return self.scans.serve(party, &partition, scan, (from, since)).await;
            }
            ScanStart::Earliest => OffsetQuery::Earliest,
            ScanStart::Latest | ScanStart::HighWatermark => OffsetQuery::Latest,
            ScanStart::Time(at_ms) => OffsetQuery::Timestamp(at_ms),
        };
        self.replicas.discard_holds(scan.partition);
        let isolation = match scan.start {
            ScanStart::HighWatermark => Isolation::Uncommitted,
            _ => Isolation::Committed,
        };
        let start = Box::pin(partition.list_offset(party, Some(epoch), query, isolation))
            .await?
            .offset;
        Ok(ScanResult::empty(start, log_of(&partition, epoch, None)?))
    }

    /// Returns records by their offsets.
    pub(super) async fn read(&self, read: Read) -> Result<ReadResult, Refusal> {
        let (id, epoch) = (read.partition, read.leader_epoch);
        let (partition, party) = (self.replicas.target(id)?, &self.party(id));
        if read.discards_holds {
            self.replicas.discard_holds(id);
        }
        let until = read.spans.last().map_or(Offset::ZERO, |span| span.last.next());
        let mut log = log_until(party, &partition, (epoch, read.scan_epoch), until).await?;
        let deadline = Instant::now() + REPLICATION_WAIT;
        while read.scan_epoch.is_some()
            && log.is_replicating(&read.spans)
            && grows(&partition, log, false, deadline).await?
        {
            log = log_until(party, &partition, (epoch, read.scan_epoch), until).await?;
        }
        if let Some(span) = read.spans.first().filter(|_| read.seeks_committed) {
            let is_full = self.may_have_committed(party, &partition, epoch, *span).await?;
            let coverage = Coverage {
                log_start: log.log_start,
                until: span.first,
                is_full,
            };
            return Ok(ReadResult {
                records: Vec::new(),
                coverage,
            });
        }
        let mut selection = Selection::new(read, log.log_start, log.read_end());
        let began = Instant::now();
        while let Some(span) = selection.wanted() {
            let kept = self.kept.lock().get(id, epoch, span.first);
            if let Some(batch) = kept {
                selection.take(&batch)?;
                continue;
            }
            if let Err(error) = partition.await_block(party, span.first).await {
                // The records before an unreadable block are still delivered.
                selection.hurry();
                if selection.wanted().is_some() {
                    return Err(error);
                }
                break;
            }
            let _reader = self.opener.admit(party).await;
            let max_bytes = selection.room_bytes().clamp(1, STEP_BYTES);
            let data = partition
                .read_range(
                    party,
                    epoch,
                    span.first..span.last.next(),
                    Isolation::Committed,
                    max_bytes,
                )
                .await?;
            if data.batches.is_empty() {
                break;
            }
            let (batches, rest) = (data.batches, selection);
            let partly_read;
            (selection, partly_read) = self
                .opener
                .run(party, are_quick(&batches), move || select(rest, batches))
                .await?;
            if let Some(batch) = partly_read {
                self.kept.lock().keep(id, epoch, batch);
            }
            if began.elapsed() > LONG_READ && selection.wanted().is_some() {
                selection.hurry();
            }
        }
        let result = selection.finish();
        partition.count_fetched(result.records.iter().map(QueueRecord::content_bytes).sum());
        Ok(result)
    }

    /// False if these offsets have neither a plain batch nor a commit. A long search gives true.
    async fn may_have_committed(
        &self,
        party: &Party,
        partition: &Arc<Partition>,
        epoch: LeaderEpoch,
        span: Span,
    ) -> Result<bool, Refusal> {
        let (mut next, began) = (span.first, Instant::now());
        while next <= span.last && began.elapsed() < LONG_READ {
            partition.await_block(party, next).await?;
            let _reader = self.opener.admit(party).await;
            let data = partition
                .read_range(
                    party,
                    epoch,
                    next..span.last.next(),
                    Isolation::Uncommitted,
                    STEP_BYTES,
                )
                .await?;
            if data.next_offset <= next {
                break;
            }
            for bytes in data.batches {
                match Batch::framed(bytes)?.info().kind {
                    BatchKind::Transactional => {}
                    BatchKind::Marker(marker) if marker.outcome == TransactionOutcome::Abort => {}
                    BatchKind::Plain | BatchKind::Marker(_) => return Ok(true),
                }
            }
            next = data.next_offset;
        }
        Ok(next <= span.last)
    }

    /// Puts a batch behind the earlier ones of its producer, if it has one.
    pub(super) fn line_up(&self, partition: TopicIdPartition, batch: &Bytes) -> Option<Turn<Source>> {
        let producer = Batch::framed(batch.clone()).ok()?.info().producer?;
        Some(self.turns.take((partition, producer.id)))
    }

    /// Appends a batch that a broker has built, and returns its base offset once it is replicated.
    pub(super) async fn publish(
        &self,
        partition: TopicIdPartition,
        batch: Bytes,
        mut turn: Option<Turn<Source>>,
    ) -> Result<Offset, Refusal> {
        if let Some(turn) = &mut turn {
            turn.wait().await;
        }
        let party = &self.party(partition);
        let batch = self.checked(party, partition, batch).await?;
        let produce = Produce {
            permit: self.replicas.reserve(party, batch.bytes().len()).await,
            leader_epoch: None,
            batch,
            acks: Acks::All,
            if_forgotten: IfForgotten::BumpsEpoch,
            conditions: Conditions::default(),
            purpose: DiskUse::Produce,
        };
        let completion = self.replicas.append(partition, produce)?;
        drop(turn);
        Ok(completion.wait(PUBLISH_TIMEOUT).await?.base_offset)
    }

    /// Applies the topic's checks of records. The sender has applied its limit of size.
    pub(super) async fn checked(
        &self,
        party: &Party,
        partition: TopicIdPartition,
        batch: Bytes,
    ) -> Result<Batch, Refusal> {
        let batch = Batch::from_producer(batch, MAX_MAX_MESSAGE_BYTES)?;
        let Some(topic) = self.metadata.image().topic(partition.topic_id).cloned() else {
            let text = "the partition's leader does not know the topic yet, or it was deleted";
            return Err(Refusal::new(ErrorCode::UnknownTopicId, text).with_advice("retry"));
        };
        self.validator
            .check_built(party, &topic, batch, Instant::now())
            .await
    }

    /// Like [`Self::publish`], but leaves out duplicates. Returns the place of each record.
    pub(super) async fn publish_once(
        &self,
        partition: TopicIdPartition,
        batch: Bytes,
    ) -> Result<Vec<RecordOffset>, Refusal> {
        let party = &self.party(partition);
        let produce = ProduceOnce {
            leader_epoch: None,
            batch: self.checked(party, partition, batch).await?,
            acks: Acks::All,
            window: id_window(&self.metadata.image(), partition.topic_id),
            needs_ids: true,
            began: Instant::now(),
        };
        let completion = self.replicas.append_once(party, partition, produce).await?;
        Ok(completion.wait(PUBLISH_TIMEOUT).await?.records)
    }
}

/// Takes the wanted records of consecutive batches. Also returns the last batch if it is to stay
/// open.
fn select(mut selection: Selection, batches: Vec<Bytes>) -> Result<(Selection, Option<OpenBatch>), Refusal> {
    let mut partly_read = None;
    open_each(batches, |mut batch| {
        if selection.take(&batch)? && batch.is_worth_keeping() {
            batch.mark();
            partly_read = Some(batch);
        }
        Ok(partly_read.is_none() && selection.wanted().is_some())
    })?;
    Ok((selection, partly_read))
}
