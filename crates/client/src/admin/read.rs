//! Reads one stretch of a partition, without a consumer.

use std::ops::Range;

use bytes::Bytes;
use tidelog_record::{Batch, CompressionError, DEFAULT_OPENED_BYTES, IntoRecords, OpenError};
use tidelog_types::advice::HasAdvice;
use tidelog_types::{TopicId, TopicPartition};
use tokio::time::Instant;

use super::Admin;
use crate::error::{Error, ErrorKind, Result};
use crate::leaders;
use crate::record::ConsumedRecord;
use crate::wire::log::{PartitionQuery, ReadAt};

/// The batches of one partition that a leader returned.
#[derive(Debug, Clone)]
pub struct Excerpt {
    origin: Origin,
    batches: std::vec::IntoIter<Bytes>,
}

/// The records of one batch.
#[derive(Debug, Clone)]
pub struct ExcerptBatch {
    /// The offsets that the batch covers. In a compacted topic, some have no record.
    pub offsets: Range<u64>,
    /// The size of the batch as it is stored, in bytes.
    pub size_bytes: usize,
    /// The records, in offset order.
    pub records: Vec<ConsumedRecord>,
}

/// A batch that has not been checked or decompressed yet.
#[derive(Debug, Clone)]
pub struct StoredBatch {
    origin: Origin,
    bytes: Bytes,
}

/// A decompressed batch, which decodes one record at a time. The records share its buffer.
#[derive(Debug)]
pub struct OpenBatch {
    /// The offsets that the batch covers. In a compacted topic, some have no record.
    pub offsets: Range<u64>,
    /// The size of the batch as it is stored, in bytes.
    pub size_bytes: usize,
    /// The size of the decompressed records, in bytes.
    pub opened_bytes: usize,
    origin: Origin,
    leader_epoch: u32,
    records: Option<IntoRecords>,
}

#[derive(Debug, Clone)]
struct Origin {
    partition: TopicPartition,
    topic_id: TopicId,
    log_start: u64,
}

impl Admin {
    /// Reads about `max_bytes` of a partition, and at least one batch, without waiting for new
    /// records. The first batch may begin below `offset`. This suits browsing; a
    /// [`Consumer`](crate::Consumer) is faster for reading in order.
    ///
    /// The excerpt is empty only at the partition's end, or at its first open transaction. Aborted
    /// records are left out. If a fetch quota holds the records back for
    /// longer than the timeout, the error is [`ErrorKind::TimedOut`].
    pub async fn read(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        offset: u64,
        max_bytes: u32,
    ) -> Result<Excerpt> {
        let deadline = Instant::now() + self.timeout;
        for pause in crate::backoff::delays() {
            if let Some(excerpt) = self.try_read(partition, topic_id, offset, max_bytes).await? {
                return Ok(excerpt);
            }
            if Instant::now() + pause >= deadline {
                break;
            }
            crate::runtime::sleep(pause).await;
        }
        let text = format!(
            "the leader of {partition} returned no records, possibly because of a fetch quota; try again"
        );
        Err(Error::new(ErrorKind::TimedOut, text))
    }

    /// Like [`read`](Self::read), but returns `None` at once if the leader holds the records back.
    pub async fn try_read(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        offset: u64,
        max_bytes: u32,
    ) -> Result<Option<Excerpt>> {
        let (inner, deadline) = (&self.client.inner, Instant::now() + self.timeout);
        if inner.metadata.topic(&partition.topic, deadline).await?.topic_id != topic_id {
            inner
                .metadata
                .refresh_topics([partition.topic.clone()], deadline)
                .await?;
        }
        let query = PartitionQuery {
            partition: partition.clone(),
            topic_id: Some(topic_id),
            leader_epoch: None,
            operation: ReadAt { offset, max_bytes },
        };
        let found = leaders::request(inner, vec![query], deadline)
            .await?
            .remove(partition)
            .filter(|(readable, batches)| !batches.is_empty() || offset >= readable.end);
        Ok(found.map(|(readable, batches)| Excerpt {
            origin: Origin {
                partition: partition.clone(),
                topic_id,
                log_start: readable.start,
            },
            batches: batches.into_iter(),
        }))
    }
}

impl Excerpt {
    /// True if no batch is left.
    pub fn is_empty(&self) -> bool {
        self.batches.len() == 0
    }

    /// Takes the next batch as it is stored. This suits a caller that must bound its memory: a
    /// small batch may hold millions of records.
    pub fn next_stored(&mut self) -> Option<StoredBatch> {
        Some(StoredBatch {
            bytes: self.batches.next()?,
            origin: self.origin.clone(),
        })
    }
}

/// Each batch is checked and decompressed when it is reached.
impl Iterator for Excerpt {
    type Item = Result<ExcerptBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.next_stored()?.open().and_then(|batch| {
            Ok(ExcerptBatch {
                offsets: batch.offsets.clone(),
                size_bytes: batch.size_bytes,
                records: batch.collect::<Result<_>>()?,
            })
        }))
    }
}

impl StoredBatch {
    /// The largest size to which a batch is decompressed, in bytes.
    pub const MAX_OPENED_BYTES: usize = DEFAULT_OPENED_BYTES;

    /// Checks and decompresses the batch. Fails with [`ErrorKind::Corrupt`] if it is damaged.
    pub fn open(&self) -> Result<OpenBatch> {
        self.decompress(Self::MAX_OPENED_BYTES)
            .map_err(|cause| self.origin.damaged(cause))
    }

    /// Like [`open`](Self::open), but returns `None` if decompression exceeds `max_bytes`.
    pub fn open_within(&self, max_bytes: usize) -> Result<Option<OpenBatch>> {
        match self.decompress(max_bytes) {
            Err(OpenError::Compression(CompressionError::TooLarge { .. })) => Ok(None),
            opened => opened.map(Some).map_err(|cause| self.origin.damaged(cause)),
        }
    }

    fn decompress(&self, max_bytes: usize) -> Result<OpenBatch, OpenError> {
        let batch = Batch::from_log(self.bytes.clone())?;
        let header = batch.header();
        let has_records = header.record_count > 0 && !header.attributes.is_control();
        let records = has_records.then(|| batch.open(max_bytes)).transpose()?;
        Ok(OpenBatch {
            offsets: header.base_offset.0.max(self.origin.log_start)..header.last_offset().next().0,
            size_bytes: self.bytes.len(),
            opened_bytes: records.as_ref().map_or(0, |records| records.payload().len()),
            origin: self.origin.clone(),
            leader_epoch: header.leader_epoch.unwrap_or_default().0,
            records: records.map(IntoIterator::into_iter),
        })
    }
}

impl Iterator for OpenBatch {
    type Item = Result<ConsumedRecord>;

    fn next(&mut self) -> Option<Self::Item> {
        let origin = &self.origin;
        let mut records = self.records.iter_mut().flatten();
        let next = records.find(|record| !matches!(record, Ok(record) if record.offset.0 < origin.log_start));
        Some(match next? {
            Ok(record) => Ok(ConsumedRecord {
                topic: origin.partition.topic.clone(),
                topic_id: origin.topic_id,
                partition: origin.partition.partition.0,
                offset: record.offset.0,
                leader_epoch: self.leader_epoch,
                timestamp_ms: record.timestamp_ms,
                key: record.key,
                value: record.value,
                headers: record.headers,
                ticket: crate::grant::Ticket::default(),
            }),
            Err(cause) => Err(origin.damaged(cause)),
        })
    }
}

impl Origin {
    fn damaged(&self, cause: impl HasAdvice) -> Error {
        let text = format!(
            "cannot read partition {}: {}; report this to the cluster's operator",
            self.partition,
            cause.fact()
        );
        Error::new(ErrorKind::Corrupt, text)
    }
}
