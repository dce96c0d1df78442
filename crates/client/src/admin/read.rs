//! Reads one stretch of a partition, without a consumer.

use bytes::Bytes;
use tidelog_record::{Batch, DEFAULT_OPENED_BYTES, RecordError};
use tidelog_types::{TopicId, TopicPartition};
use tokio::time::Instant;

use super::Admin;
use crate::error::{Error, ErrorKind, Result};
use crate::leaders::{self, PartitionQuery};
use crate::record::ConsumedRecord;
use crate::wire::log::ReadAt;

/// The batches of one partition that a leader returned.
#[derive(Debug, Clone)]
pub struct Excerpt {
    partition: TopicPartition,
    topic_id: TopicId,
    log_start: u64,
    batches: std::vec::IntoIter<Bytes>,
}

/// The records of one batch.
#[derive(Debug, Clone)]
pub struct ExcerptBatch {
    /// The offsets that the batch covers. In a compacted topic, some have no record.
    pub offsets: std::ops::Range<u64>,
    /// The size of the batch as it is stored, in bytes.
    pub size_bytes: usize,
    /// The records, in offset order.
    pub records: Vec<ConsumedRecord>,
}

impl Admin {
    /// Reads about `max_bytes` of a partition, and at least one batch, without waiting for new
    /// records. The first batch may begin below `offset`. This suits browsing; a
    /// [`Consumer`](crate::Consumer) is faster for reading in order.
    pub async fn read(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        offset: u64,
        max_bytes: u32,
    ) -> Result<Excerpt> {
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
        let (log_start, batches) = leaders::request(inner, vec![query], deadline)
            .await?
            .remove(partition)
            .unwrap_or_default();
        Ok(Excerpt {
            partition: partition.clone(),
            topic_id,
            log_start,
            batches: batches.into_iter(),
        })
    }
}

/// Each batch is checked and decompressed when it is reached.
impl Iterator for Excerpt {
    type Item = Result<ExcerptBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        let bytes = self.batches.next()?;
        Some(self.open(bytes).map_err(|cause| {
            Error::new(
                ErrorKind::Corrupt,
                format!("a batch of {} is damaged: {cause}", self.partition),
            )
        }))
    }
}

impl Excerpt {
    fn open(&self, bytes: Bytes) -> Result<ExcerptBatch, String> {
        let size_bytes = bytes.len();
        let batch = Batch::from_log(bytes).map_err(|error| error.to_string())?;
        let (header, mut records) = (batch.header(), Vec::new());
        if header.record_count > 0 && !header.attributes.is_control() {
            for record in batch
                .open(DEFAULT_OPENED_BYTES)
                .map_err(|error| error.to_string())?
            {
                let record = record.map_err(|error: RecordError| error.to_string())?;
                records.extend((record.offset.0 >= self.log_start).then(|| ConsumedRecord {
                    topic: self.partition.topic.clone(),
                    topic_id: self.topic_id,
                    partition: self.partition.partition.0,
                    offset: record.offset.0,
                    leader_epoch: header.leader_epoch.unwrap_or_default().0,
                    timestamp_ms: record.timestamp_ms,
                    key: record.key,
                    value: record.value,
                    headers: record.headers,
                }));
            }
        }
        Ok(ExcerptBatch {
            offsets: header.base_offset.0.max(self.log_start)..header.last_offset().next().0,
            size_bytes,
            records,
        })
    }
}
