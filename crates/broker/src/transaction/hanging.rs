//! Finds the transactions that no coordinator will end. Only an unclean election or a recovery
//! leaves one.
//!
//! Nothing is ended by a guess. A transaction hangs if it is open in a log both before and after
//! every coordinator has denied knowing it. An operator aborts it then, unless a recovery left it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_group::Coordinator as GroupCoordinator;
use tidelog_transaction::{Coordinator, IdQuery, IdState};
use tidelog_types::{
    Marker, ProducerEpoch, ProducerId, ProducerIdentity, Refusal, TopicIdPartition, TopicName,
    TransactionNumber, TransactionOutcome,
};
use tokio::time::timeout;

use super::coordinators::TransactionCoordinators;
use super::markers::{MARKER_TIMEOUT, Markers};
use crate::partition::OpenInLog;
use crate::ticks;

/// Interval of the search, and of the gauges' updates.
const INTERVAL: Duration = Duration::from_secs(5);
/// Time without a change after which the coordinators are asked about a transaction.
const SUSPECT_AFTER: Duration = Duration::from_secs(20);
/// Maximum number of producers in one question.
const MAX_PRODUCERS: usize = 10_000;

/// Cheap to clone.
#[derive(Clone)]
pub struct HangingTransactions(pub(super) TransactionCoordinators);

impl HangingTransactions {
    fn markers(&self) -> &Markers {
        &self.0.router.local.kind().markers
    }

    /// Returns those of the selected transactions that hang, in the logs that this broker leads.
    pub async fn find(&self, is_selected: impl Fn(&OpenInLog) -> bool) -> Result<Vec<OpenInLog>, Refusal> {
        let replicas = &self.markers().replicas;
        replicas.check_current()?;
        let mut open = Vec::new();
        replicas
            .each(|partition| open.extend(partition.open_transactions().into_iter().filter(&is_selected)));
        self.unknown(open).await
    }

    /// Returns the transactions that hang in one log, or only that of `producer`.
    pub async fn find_in(
        &self,
        partition: TopicIdPartition,
        producer: Option<ProducerId>,
    ) -> Result<Vec<OpenInLog>, Refusal> {
        let replicas = &self.markers().replicas;
        replicas.check_current()?;
        let mut open = replicas.target(partition)?.open_transactions();
        open.retain(|open| producer.is_none_or(|id| id == open.transaction.producer.id));
        self.unknown(open).await
    }

    /// Keeps the transactions that no coordinator knows, and that are still open.
    async fn unknown(&self, mut open: Vec<OpenInLog>) -> Result<Vec<OpenInLog>, Refusal> {
        let replicas = &self.markers().replicas;
        let known = self
            .known(open.iter().map(|open| open.transaction.producer.id).collect())
            .await?;
        open.retain(|open| {
            let is_open = replicas.partition(open.partition);
            !will_end(&known, open.partition, open.transaction.producer.id)
                && is_open.is_some_and(|partition| partition.has_open(&open.transaction))
        });
        Ok(open)
    }

    /// Aborts a transaction that [`Self::find`] has returned.
    pub async fn abort(&self, open: &OpenInLog) -> Result<(), Refusal> {
        let appended = self.markers().replicas.abort_hanging(open).await?;
        appended.wait(MARKER_TIMEOUT).await.map(drop)
    }

    /// Returns the unfinished states of these producers.
    async fn known(&self, producers: BTreeSet<ProducerId>) -> Result<Vec<Arc<IdState>>, Refusal> {
        let mut known = Vec::new();
        for producers in Vec::from_iter(producers).chunks(MAX_PRODUCERS) {
            let mut query = IdQuery {
                after: None,
                max: usize::MAX,
                only_unfinished: true,
                producers: producers.iter().copied().collect(),
            };
            loop {
                let (page, has_more) = self.0.list(&query).await?;
                query.after = page.last().map(|(id, _)| id.clone());
                known.extend(page.into_iter().map(|(_, state)| state));
                if !has_more {
                    break;
                }
            }
        }
        Ok(known)
    }

    /// Keeps the gauges up to date, reports what hangs, and ends what a recovery left.
    pub(super) async fn watch(self) {
        let (mut ticks, mut reported) = (ticks::every(INTERVAL), BTreeSet::new());
        loop {
            ticks.tick().await;
            if TransactionCoordinators::exist(&self.0.router.metadata.image()) {
                self.count().await;
                // A coordinator that is missing has its own alert.
                let _ = self.check_logs(&mut reported).await;
                let _ = self.check_groups().await;
            }
        }
    }

    async fn count(&self) {
        let (mut open, mut owed, mut oldest_ms) = (0, 0, i64::MAX);
        for shard in self
            .0
            .router
            .local
            .shards()
            .into_values()
            .filter(|shard| shard.check().is_ok())
        {
            let read =
                shard.read(|coordinator: &Coordinator| coordinator.unfinished().cloned().collect::<Vec<_>>());
            let image = self.0.router.metadata.image();
            for state in read.await.unwrap_or_default() {
                open += i64::from(state.open.is_some());
                owed += state
                    .owed
                    .iter()
                    .map(|debt| debt.partitions.len() as i64)
                    .sum::<i64>();
                // A deleted topic has no readers to hold up.
                if state
                    .partitions()
                    .any(|partition| image.topic(partition.topic_id).is_some())
                {
                    oldest_ms = oldest_ms.min(state.since_ms().unwrap_or(i64::MAX));
                }
            }
        }
        let (metrics, now_ms) = (
            &self.0.router.local.kind().metrics,
            self.markers().replicas.clock().stamp_ms(),
        );
        metrics.open.set(open);
        metrics.owed.set(owed);
        metrics
            .oldest_seconds
            .set(now_ms.saturating_sub(oldest_ms).max(0) / 1000);
    }

    async fn check_logs(&self, reported: &mut BTreeSet<TopicIdPartition>) -> Result<(), Refusal> {
        let mut hanging = Vec::new();
        for open in self
            .find(|open| open.is_inherited || open.idle >= SUSPECT_AFTER)
            .await?
        {
            if !open.is_inherited || self.abort(&open).await.is_err() {
                hanging.push(open);
            }
        }
        self.0
            .router
            .local
            .kind()
            .metrics
            .hanging
            .set(hanging.len() as i64);
        let before = std::mem::take(reported);
        for open in hanging {
            if reported.insert(open.partition)
                && !before.contains(&open.partition)
                && let Some(partition) = self.markers().replicas.partition(open.partition)
            {
                let (partition, offset) = (partition.name(), open.transaction.from);
                tracing::error!(
                    %partition, %offset,
                    "a transaction hangs in {partition}, so committed readers wait at offset {offset}; end it \
                     with: tidelog transaction abort --hanging {partition}"
                );
            }
        }
        Ok(())
    }

    /// Drops the pending offsets whose marker will never come. They would block their group's
    /// members, and no marker can tell their outcome any more.
    async fn check_groups(&self) -> Result<(), Refusal> {
        let Markers { groups, replicas, .. } = self.markers();
        let image = self.0.router.metadata.image();
        let Some(topic) = image.topic_by_name(&TopicName::consumer_offsets()) else {
            return Ok(());
        };
        let before_ms = replicas.clock().stamp_ms() - SUSPECT_AFTER.as_millis() as i64;
        for (index, shard) in groups
            .runtime()
            .shards()
            .into_iter()
            .filter(|(_, shard)| shard.check().is_ok())
        {
            let old = shard
                .read(move |coordinator| pending_before(coordinator, before_ms))
                .await?;
            let known = self.known(old.keys().copied().collect()).await?;
            let partition = TopicIdPartition {
                topic_id: topic.id,
                partition: index,
            };
            for (id, number) in old
                .into_iter()
                .filter(|(id, _)| !will_end(&known, partition, *id))
            {
                // If the real marker has come meanwhile, this one finds nothing to drop.
                let marker = Marker {
                    producer: ProducerIdentity {
                        id,
                        epoch: ProducerEpoch(0),
                    },
                    number,
                    outcome: TransactionOutcome::Abort,
                };
                let _ = timeout(MARKER_TIMEOUT, groups.end_transaction(index, marker)).await;
            }
        }
        Ok(())
    }
}

fn will_end(known: &[Arc<IdState>], partition: TopicIdPartition, producer: ProducerId) -> bool {
    let mut unfinished = known.iter().flat_map(|state| state.unfinished_in(partition));
    unfinished.any(|other| other.id == producer)
}

/// Returns the producers that have had pending offsets since before a time, with their numbers.
fn pending_before(coordinator: &GroupCoordinator, before_ms: i64) -> BTreeMap<ProducerId, TransactionNumber> {
    let pending = coordinator.committed().pending();
    let number = |producer| {
        let old = pending
            .of_producer(producer)
            .filter(|(.., one)| one.offset.committed_ms < before_ms);
        Some((producer, old.map(|(.., one)| one.number).max()?))
    };
    pending.producers().filter_map(number).collect()
}
