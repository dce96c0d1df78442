//! A topic in the cluster, as a source of records.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_client::{
    Admin, ExcerptBatch, OffsetAt, PartitionIndex, TopicDescription, TopicId, TopicName, TopicPartition,
};
use tokio::time::Instant;

use crate::api::ApiError;
use crate::records::cursor::Place;
use crate::records::pace::Pace;
use crate::records::{ReadError, Source};
use crate::sessions::Session;

/// Time for which a source waits for a leader that holds records back, and its pause meanwhile.
const PATIENCE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);

/// A topic in the cluster.
pub(in crate::api) struct TopicSource<'a> {
    pub(super) admin: Admin,
    pub(super) name: TopicName,
    pub(super) id: TopicId,
    /// Only searches are paced.
    pace: Option<&'a Pace>,
    patient_until: Instant,
}

impl<'a> TopicSource<'a> {
    pub(in crate::api) fn new(
        session: &Session,
        topic: &TopicDescription,
        pace: Option<&'a Pace>,
    ) -> Result<Self, ApiError> {
        let name = topic.name.parse().map_err(tidelog_client::Error::from)?;
        Ok(Self {
            admin: session.admin(),
            name,
            id: topic.topic_id,
            pace,
            patient_until: Instant::now() + PATIENCE,
        })
    }

    /// Returns the offset of each place.
    pub(in crate::api) async fn offsets(
        &self,
        places: impl IntoIterator<Item = (u32, Place)>,
    ) -> Result<BTreeMap<u32, u64>, ApiError> {
        let (mut offsets, mut times) = (BTreeMap::new(), Vec::new());
        for (partition, place) in places {
            match place {
                Place::Offset(offset) => drop(offsets.insert(partition, offset)),
                Place::Time(ms) => times.push((partition, OffsetAt::Timestamp(ms))),
            }
        }
        offsets.extend(self.look_up(times).await?);
        Ok(offsets)
    }

    pub(super) async fn look_up(
        &self,
        queries: Vec<(u32, OffsetAt)>,
    ) -> Result<BTreeMap<u32, u64>, ApiError> {
        if queries.is_empty() {
            return Ok(BTreeMap::new());
        }
        let queries: Vec<_> = queries
            .into_iter()
            .map(|(number, at)| (self.partition(number), at))
            .collect();
        let found = self.admin.list_offsets(queries).await?;
        Ok(found
            .into_iter()
            .map(|(partition, found)| (partition.partition.0, found.offset))
            .collect())
    }

    fn partition(&self, number: u32) -> TopicPartition {
        TopicPartition {
            topic: self.name.clone(),
            partition: PartitionIndex(number),
        }
    }
}

impl Source for TopicSource<'_> {
    async fn read(
        &self,
        partition: u32,
        offset: u64,
        max_bytes: u32,
    ) -> Result<impl Iterator<Item = tidelog_client::Result<ExcerptBatch>> + Send, ReadError> {
        if let Some(pace) = self.pace {
            pace.wait().await;
        }
        let partition = self.partition(partition);
        let excerpt = loop {
            let found = self
                .admin
                .try_read(&partition, self.id, offset, max_bytes)
                .await?;
            // The offset lies below the end that was described, so a batch is due.
            match found.filter(|excerpt| !excerpt.is_empty()) {
                Some(excerpt) => break excerpt,
                None if Instant::now() >= self.patient_until => return Err(ReadError::Withheld),
                None => tokio::time::sleep(PAUSE).await,
            }
        };
        Ok(excerpt.inspect(|batch| {
            if let (Some(pace), Ok(batch)) = (self.pace, batch) {
                pace.charge(batch.size_bytes);
            }
        }))
    }
}
