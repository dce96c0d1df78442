//! Makes calls at the leaders of partitions and the owners of memory queues, at any broker.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tidelog_cluster::image::ClusterImage;
use tidelog_record::Batch;
use tidelog_share::Span;
use tidelog_share::command::AuditResult;
use tidelog_share::scan::{Scan, ScanResult};
use tidelog_types::advice::Explanation;
use tidelog_types::limits::{MAX_MAX_MESSAGE_BYTES, TRANSFER_TIMEOUT};
use tidelog_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, RecordOffset, Refusal, TopicIdPartition};
use tokio::time::timeout;

use super::brokers::Brokers;
use super::calls::{Answer, Call, Content, Parcel, QueueRecord, Read, ReadResult, Reception, unexpected};
use super::forwarding::Forwarder;
use super::leader::PUBLISH_TIMEOUT;
use super::mailboxes::Mailboxes;
use super::scans::MAX_SCAN_WAIT;
use crate::coordinator::unless_replaced;
use crate::partition::id_window;

/// Time that a leader gets to answer, beyond what the call itself waits for.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The leaders of all partitions. Cheap to clone.
#[derive(Clone)]
pub struct PartitionLeaders {
    pub(super) brokers: Arc<Brokers>,
}

impl PartitionLeaders {
    /// Returns the cluster's time, in milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> i64 {
        self.brokers.leader.replicas.clock().stamp_ms()
    }

    /// Applies a topic's checks to a batch, as its leader would, and stores nothing.
    pub(crate) async fn check(&self, partition: TopicIdPartition, batch: Batch) -> Result<(), Refusal> {
        let checking =
            (self.brokers.leader).checked(&tidelog_fair::Party::Brokers, partition, batch.into_bytes());
        checking.await.map(drop)
    }

    pub(crate) async fn scan(&self, scan: Scan) -> Result<ScanResult, Refusal> {
        match self.call(scan.leader, Call::Scan(scan), MAX_SCAN_WAIT).await? {
            Answer::Scan(found) => Ok(found),
            _ => Err(unexpected()),
        }
    }

    /// Like [`Self::scan`], but fails as soon as the partition has another leader.
    pub(crate) async fn scan_while_leading(&self, scan: Scan) -> Result<ScanResult, Refusal> {
        let (leader, partition) = (scan.leader, scan.partition);
        match self
            .call_while_leading(leader, partition, Call::Scan(scan), MAX_SCAN_WAIT)
            .await?
        {
            Answer::Scan(found) => Ok(found),
            _ => Err(unexpected()),
        }
    }

    /// Reads records at the partition's current leader, or at one that replaces it meanwhile.
    pub async fn read(&self, read: Read) -> Result<ReadResult, Refusal> {
        let mut leader = self.leader_of(read.partition)?;
        loop {
            let error = match self.read_at(leader, read.clone()).await {
                Err(error) if error.code.is_retriable() => error,
                result => return result,
            };
            let next = self.leader_of(read.partition).ok();
            leader = next.filter(|next| *next != leader).ok_or(error)?;
        }
    }

    async fn read_at(
        &self,
        (leader, epoch): (BrokerId, LeaderEpoch),
        mut read: Read,
    ) -> Result<ReadResult, Refusal> {
        read.leader_epoch = epoch;
        match self
            .call_while_leading(leader, read.partition, Call::Read(read), Duration::ZERO)
            .await?
        {
            Answer::Read(found) => Ok(found),
            _ => Err(unexpected()),
        }
    }

    /// Finds the log start, and the offsets among these that have no record.
    pub(super) async fn audit(
        &self,
        partition: TopicIdPartition,
        offsets: Vec<Offset>,
    ) -> Result<AuditResult, Refusal> {
        let spans = offsets.iter().copied().map(Span::of).collect();
        let read = Read {
            content: Content::Nothing,
            ..Read::new(partition, spans, usize::MAX)
        };
        let result = self.read(read).await?;
        let found: Vec<_> = result.records.iter().map(|record| record.offset).collect();
        Ok(result.coverage.audit(offsets, &found))
    }

    /// Makes a leader forget which records its queues allowed it to delete (Q12).
    pub async fn discard_holds(&self, partition: TopicIdPartition) -> Result<(), Refusal> {
        let read = Read {
            discards_holds: true,
            ..Read::new(partition, Vec::new(), 0)
        };
        self.read(read).await.map(drop)
    }

    /// Makes a leader delete finished records early. Returns its log start.
    pub(crate) async fn trim_finished(&self, partition: TopicIdPartition) -> Result<Offset, Refusal> {
        let ((leader, _), call) = (self.leader_of(partition)?, Call::TrimFinished(partition));
        match self
            .call_while_leading(leader, partition, call, Duration::ZERO)
            .await?
        {
            Answer::Offset(start) => Ok(start),
            _ => Err(unexpected()),
        }
    }

    /// Reads until every offset of `read` is covered. An offset without a result has no record. The
    /// caller must keep the sum of the records small.
    pub async fn read_all(&self, mut read: Read) -> Result<Vec<QueueRecord>, Refusal> {
        let mut records = Vec::new();
        while !read.spans.is_empty() {
            let found = self.read(read.clone()).await?;
            records.extend(found.records);
            let covered = found.coverage.until.max(found.coverage.log_start);
            let rest = read.spans.iter();
            read.spans = rest
                .filter_map(|span| span.overlap(Span::new(covered, Offset::MAX)))
                .collect();
            if !found.coverage.is_full && !read.spans.is_empty() {
                let text = "the partition's leader cannot serve all requested records yet";
                return Err(Refusal::new(ErrorCode::OffsetNotAvailable, text).with_advice("retry"));
            }
        }
        Ok(records)
    }

    /// Appends a batch, and returns its base offset once it is replicated. After a timeout the
    /// batch may be stored.
    pub async fn publish(&self, partition: TopicIdPartition, batch: Batch) -> Result<Offset, Refusal> {
        let ((leader, _), batch) = (self.leader_of(partition)?, batch.into_bytes());
        match self
            .call_while_leading(
                leader,
                partition,
                Call::Publish(partition, batch),
                PUBLISH_TIMEOUT,
            )
            .await?
        {
            Answer::Publish(offset) => Ok(offset),
            _ => Err(unexpected()),
        }
    }

    /// Like [`Self::publish`], but returns the offset of each record.
    pub async fn publish_each(
        &self,
        partition: TopicIdPartition,
        batch: Batch,
    ) -> Result<Vec<Offset>, Refusal> {
        let count = batch.info().end_offset().0;
        let base = self.publish(partition, batch).await?;
        Ok((0..count).map(|number| base + number).collect())
    }

    /// Like [`Self::publish`], but leaves out the records whose message id is already stored, and
    /// returns the place of each record. Each needs an id, and the topic a window for them. The
    /// call may be repeated after any retriable error.
    pub async fn publish_once(
        &self,
        partition: TopicIdPartition,
        batch: Batch,
    ) -> Result<Vec<RecordOffset>, Refusal> {
        let ((leader, _), batch) = (self.leader_of(partition)?, batch.into_bytes());
        let has_window = || {
            !id_window(&self.brokers.metadata.image(), partition.topic_id)
                .length
                .is_zero()
        };
        let call = Call::PublishOnce(partition, batch);
        match self
            .call_while_leading(leader, partition, call, PUBLISH_TIMEOUT)
            .await
        {
            Ok(Answer::PublishOnce(records)) => Ok(records),
            Ok(_) => Err(unexpected()),
            Err(error) if error.code == ErrorCode::InvalidConfig && has_window() => {
                let text = format!("broker {leader}, the partition's leader, has outdated metadata");
                Err(Refusal::new(ErrorCode::LeaderNotAvailable, text).with_advice("retry"))
            }
            Err(error) => Err(error),
        }
    }

    pub(crate) fn mailboxes(&self) -> &Mailboxes {
        &self.brokers.mailboxes
    }

    /// Sends a parcel once. After an error it may have arrived.
    pub(crate) async fn deliver(&self, parcel: Parcel) -> Result<Vec<Reception>, Refusal> {
        let (owner, count) = (parcel.owner.broker, parcel.mail.len());
        let Ok(answer) = timeout(TIMEOUT, self.brokers.call(owner, Call::Deliver(parcel))).await else {
            let text = format!("broker {owner}, which has the exclusive queue, did not answer in time");
            return Err(Refusal::new(ErrorCode::RequestTimedOut, text).with_advice("check its health"));
        };
        match answer? {
            Answer::Deliver(receptions) if receptions.len() == count => Ok(receptions),
            _ => Err(unexpected()),
        }
    }

    /// Names the way to dead-letter exchanges. Only the first call counts.
    pub(crate) fn forward_by(&self, forwarder: Weak<dyn Forwarder>) {
        let _ = self.brokers.forwarder.set(forwarder);
    }

    fn leader_of(&self, partition: TopicIdPartition) -> Result<(BrokerId, LeaderEpoch), Refusal> {
        let image = self.brokers.metadata.image();
        let found = image.partition(partition);
        found
            .and_then(|found| Some((found.leader?, found.leader_epoch)))
            .ok_or_else(|| {
                let text = match image.topic(partition.topic_id) {
                    Some(topic) => Explanation::new(
                        format!("{}-{} has no leader", topic.name, partition.partition),
                        "check the cluster's health",
                    ),
                    None => "the topic has been deleted".into(),
                };
                Refusal::explained(ErrorCode::LeaderNotAvailable, text)
            })
    }

    /// Like [`Self::call`], but times out as soon as the leader is replaced and stays silent.
    async fn call_while_leading(
        &self,
        leader: BrokerId,
        partition: TopicIdPartition,
        call: Call,
        wait: Duration,
    ) -> Result<Answer, Refusal> {
        let is_replaced = |image: &ClusterImage| {
            image
                .partition(partition)
                .is_some_and(|now| now.leader != Some(leader))
        };
        let images = self.brokers.metadata.subscribe();
        let calling = std::pin::pin!(self.call(leader, call, wait));
        unless_replaced(images, is_replaced, calling)
            .await
            .unwrap_or_else(|| {
                let text =
                    format!("broker {leader}, the partition's leader, was replaced before it answered");
                Err(Refusal::new(ErrorCode::RequestTimedOut, text).with_advice("retry"))
            })
    }

    /// Makes a call that itself waits for up to `wait`.
    async fn call(&self, leader: BrokerId, call: Call, wait: Duration) -> Result<Answer, Refusal> {
        let transfer = match &call {
            Call::Read(read) if !matches!(read.content, Content::Nothing) => TRANSFER_TIMEOUT,
            Call::Publish(_, batch) | Call::PublishOnce(_, batch) => {
                TRANSFER_TIMEOUT * batch.len() as u32 / MAX_MAX_MESSAGE_BYTES
            }
            _ => Duration::ZERO,
        };
        let calling = self.brokers.call(leader, call);
        timeout(wait + transfer + TIMEOUT, calling)
            .await
            .unwrap_or_else(|_| {
                let text = format!("broker {leader}, the partition's leader, did not answer in time");
                Err(Refusal::new(ErrorCode::RequestTimedOut, text).with_advice("check its health"))
            })
    }
}
