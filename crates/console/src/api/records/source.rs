//! A topic in the cluster, as a source of records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_client::admin::{Excerpt, PartitionIndex, StoredBatch, TopicDescription, TopicId, TopicName};
use tidelog_client::{Admin, OffsetAt, TopicPartition};
use tidelog_fair::{Lease, Pool};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::ApiError;
use crate::limits::{MIB, work};
use crate::records::cursor::Place;
use crate::records::{Batch, ReadError, Source, Visitor};
use crate::sessions::Session;

/// Time for which a source waits for a leader that holds records back, and its pause meanwhile.
const PATIENCE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);
/// A batch that decompresses to more than this counts as large.
const USUAL_BATCH_BYTES: usize = 3 * MIB;

/// A topic in the cluster.
pub(in crate::api) struct TopicSource<'a> {
    session: &'a Session,
    pub(super) admin: Admin,
    pub(super) name: TopicName,
    pub(super) id: TopicId,
    /// A search's turn, and the single fetch that it may have at a time.
    search: Option<(Arc<Lease>, Pool)>,
    patient_until: Instant,
}

/// One fetch's batches on their way through a visitor. It holds its room even after its caller has
/// left, until its thread has noticed that.
struct Job<V> {
    visitor: V,
    next: Option<StoredBatch>,
    later: Excerpt,
    read_bytes: usize,
    large: Option<Lease>,
    _fetch: Lease,
    _turn: Option<Arc<Lease>>,
}

impl<'a> TopicSource<'a> {
    pub(in crate::api) fn new(session: &'a Session, name: TopicName, id: TopicId) -> Self {
        Self {
            session,
            admin: session.admin(),
            name,
            id,
            search: None,
            patient_until: Instant::now() + PATIENCE,
        }
    }

    pub(in crate::api) fn of(session: &'a Session, topic: &TopicDescription) -> Result<Self, ApiError> {
        let name = topic.name.parse().map_err(tidelog_client::Error::from)?;
        Ok(Self::new(session, name, topic.topic_id))
    }

    /// Paces the reads, and keeps them out of the way of requests without a filter.
    pub(super) fn search_in(&mut self, turn: Lease) {
        self.search = Some((Arc::new(turn), crate::limits::pool(1)));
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

    /// Returns at least one batch, with the room for it. No room is held while a quota delays it.
    async fn fetch(
        &self,
        partition: u32,
        offset: u64,
        max_bytes: u32,
    ) -> Result<(Excerpt, Lease), ReadError> {
        let (Session { limits, user, .. }, partition) = (self.session, self.partition(partition));
        let room = self.search.as_ref().map_or(&limits.fetches, |(_, own)| own);
        loop {
            let claim = room.take(user, 1).await;
            if self.search.is_some() {
                limits.pace.wait().await;
            }
            let found = self
                .admin
                .try_read(&partition, self.id, offset, max_bytes)
                .await?;
            // The offset lies below the end that was described, so a batch is due.
            match found.filter(|excerpt| !excerpt.is_empty()) {
                Some(excerpt) => return Ok((excerpt, claim)),
                None if Instant::now() >= self.patient_until => return Err(ReadError::Withheld),
                None => drop(claim),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

impl Source for TopicSource<'_> {
    async fn read<V: Visitor>(
        &self,
        partition: u32,
        offset: u64,
        max_bytes: u32,
        visitor: V,
    ) -> Result<V, ReadError> {
        let (mut later, fetch) = self.fetch(partition, offset, max_bytes).await?;
        let mut job = Job {
            visitor,
            next: later.next_stored(),
            later,
            read_bytes: 0,
            large: None,
            _fetch: fetch,
            _turn: self.search.as_ref().map(|(turn, _)| Arc::clone(turn)),
        };
        let Session { limits, user, .. } = self.session;
        job = work(move |stop| job.run(stop)).await?;
        if job.next.is_some() {
            job.large = Some(limits.large_batches.take(user, 1).await);
            job = limits.unpackers.run(move |stop| job.run(stop)).await?;
        }
        if self.search.is_some() {
            limits.pace.charge(job.read_bytes);
        }
        Ok(job.visitor)
    }
}

impl<V: Visitor> Job<V> {
    /// Visits batches up to the end, or up to a large one for which it has no room.
    fn run(mut self, stop: &CancellationToken) -> Result<Self, ReadError> {
        while let Some(stored) = &self.next {
            let records = match self.large {
                Some(_) => Some(stored.open()?),
                None => stored.open_within(USUAL_BATCH_BYTES)?,
            };
            let Some(records) = records else { break };
            let batch = Batch {
                offsets: records.offsets.clone(),
                size_bytes: records.size_bytes.max(records.opened_bytes),
                records,
            };
            self.read_bytes += batch.size_bytes;
            let goes_on = self.visitor.visit(batch, stop)?.is_continue();
            self.next = self.later.next_stored().filter(|_| goes_on);
        }
        Ok(self)
    }
}
