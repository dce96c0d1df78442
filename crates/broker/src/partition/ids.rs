//! The driver of [message ids](tidelog_replica::ids): appends the records that are no duplicates.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tidelog_cluster::image::ClusterImage;
use tidelog_fair::{Party, Reading};
use tidelog_record::{Batch, BatchBuilder, DEFAULT_OPENED_BYTES, HeaderRef, NewRecord, Records};
use tidelog_replica::Conditions;
use tidelog_replica::IfForgotten;
use tidelog_replica::compaction::KeyHash;
use tidelog_replica::ids::IdWindow;
use tidelog_types::advice::Explanation;
use tidelog_types::limits::MAX_IDS_PER_BATCH;
use tidelog_types::{ErrorCode, LeaderEpoch, MESSAGE_ID_HEADER, Refusal, TopicId, TopicIdPartition};
use tokio::time::Instant;

use super::context::DiskUse;
use super::key_hasher::KeyHasher;
use super::manager::ReplicaManager;
use super::partition::Partition;
use super::produce::{AppendInfo, AppendPermit, Produce, ProduceCompletion};
use super::state::Acks;

/// Records to append, except for those whose message id is already stored.
#[derive(Debug)]
pub struct ProduceOnce {
    /// The leader epoch that the client expects. `None` skips the check.
    pub leader_epoch: Option<LeaderEpoch>,
    /// A validated batch that a broker has built, without a producer.
    pub batch: Batch,
    /// The acknowledgement level. A batch with duplicates always waits for all replicas.
    pub acks: Acks,
    /// From [`id_window`].
    pub window: IdWindow,
    /// True if a record without an id is an error.
    pub needs_ids: bool,
    /// Time when the request arrived. It waits only briefly for a new leader to recall its ids.
    pub began: Instant,
}

/// Returns a topic's window for message ids.
pub fn id_window(image: &ClusterImage, topic: TopicId) -> IdWindow {
    let length = image.topic(topic).map(|topic| topic.configs.message_id_window());
    IdWindow {
        length: length.unwrap_or_default(),
        metadata_index: image.index.0,
    }
}

impl ReplicaManager {
    /// Appends the records that are no duplicates. The completion has an offset for each record.
    /// After an error, this call has appended nothing.
    pub async fn append_once(
        &self,
        party: &Party,
        id: TopicIdPartition,
        produce: ProduceOnce,
    ) -> Result<ProduceCompletion, Refusal> {
        let partition = self.target(id)?;
        let records = produce.batch.open(DEFAULT_OPENED_BYTES)?;
        let ids = ids_of(&records, &self.context.ids.hasher, produce.needs_ids)?;
        loop {
            let permit = self.reserve(party, records.payload().len()).await;
            if let Some(completion) = partition.append_new(&produce, &records, &ids, permit)? {
                return Ok(completion);
            }
            partition.recall_ids(produce.began).await?;
        }
    }

    /// Returns the number of message ids that this broker's leaders have in memory.
    pub fn remembered_ids(&self) -> u64 {
        self.context.ids.counts.total() as u64
    }

    /// Returns the topics' shares of the message ids.
    pub fn id_shares(&self) -> Reading {
        self.context.ids.reading(self.context.limits.message_ids)
    }

    /// Returns a sentence for operators if this broker has no room for more message ids.
    pub fn id_shortage(&self) -> Option<Explanation> {
        self.context.ids.shortage(self.context.limits.message_ids)
    }

    /// Returns the number of records that this broker has left out for their message ids.
    pub fn duplicate_records(&self) -> u64 {
        self.context.ids.duplicates.load(Ordering::Relaxed)
    }

    /// Frees the ids that have expired, or whose topic no longer has a window.
    pub(super) fn expire_ids(&self) {
        let partitions = self.context.ids.counts.partitions();
        let applied = self.applied.try_lock();
        let Some(image) = applied.and_then(|applied| applied.image().cloned()) else {
            return;
        };
        for id in partitions {
            let Some(partition) = self.partition(id) else {
                self.context.ids.counts.set(id, None, 0);
                continue;
            };
            let mut state = partition.state.lock();
            let replica = state.replica_mut();
            replica.maintain_ids(id_window(&image, id.topic_id), self.context.now());
            self.context
                .ids
                .counts
                .set(id, partition.topic.get(), replica.remembered_ids());
        }
    }
}

impl Partition {
    /// Returns `None` if the leader must first recall its ids.
    fn append_new(
        self: &Arc<Self>,
        produce: &ProduceOnce,
        records: &Records,
        ids: &[Option<KeyHash>],
        permit: AppendPermit,
    ) -> Result<Option<ProduceCompletion>, Refusal> {
        let (context, leader_epoch) = (&self.context, produce.leader_epoch);
        let mut state = self.state.lock();
        self.check(&state)?;
        self.check_unmirrored()?;
        self.cluster_time_ms()?;
        let (now, replica) = (context.now(), state.replica_mut());
        let Some(plan) = replica.check_ids(leader_epoch, ids, produce.window, now)? else {
            return Ok(None);
        };
        context.ids.check(
            (self.id().topic_id, self.topic.get()),
            plan.new_ids(),
            context.limits.message_ids,
        )?;
        let (window, duplicates) = (replica.id_window(), plan.duplicates());
        let acks = if duplicates > 0 { Acks::All } else { produce.acks };
        let mut append_time_ms = None;
        if duplicates < ids.len() {
            let is_new = plan.records.iter().map(|record| !record.is_duplicate);
            let new = Produce {
                leader_epoch,
                batch: batch_of(records, is_new, context.hooks.clock().stamp_ms(), window)?,
                acks,
                if_forgotten: IfForgotten::BumpsEpoch,
                conditions: Conditions::default(),
                purpose: DiskUse::Produce,
                permit,
            };
            append_time_ms = self.enqueue(&mut state, new)?.0.append_time_ms;
            state.replica_mut().remember_ids(&plan, now);
            context
                .ids
                .counts
                .set(self.id(), self.topic.get(), state.replica().remembered_ids());
        }
        context
            .ids
            .duplicates
            .fetch_add(duplicates as u64, Ordering::Relaxed);
        let produced = AppendInfo {
            base_offset: plan.records.first().map_or_default(|first| first.offset),
            leader_epoch: state.replica().leader().1,
            log_start: state.replica().log().log_start(),
            duplicate: duplicates == ids.len(),
            records: plan.records,
            append_time_ms,
        };
        Ok(Some(ProduceCompletion::new(
            produced,
            state.acknowledgement(acks, plan.end),
        )))
    }
}

fn ids_of(records: &Records, hasher: &KeyHasher, needs_ids: bool) -> Result<Vec<Option<KeyHash>>, Refusal> {
    let ids = records.iter().map(|record| Ok(hasher.message_id(&record?)));
    let ids = ids.collect::<Result<Vec<_>, Refusal>>()?;
    if let Some(index) = ids.iter().position(Option::is_none).filter(|_| needs_ids) {
        let text = format!("record {index} has no message id");
        return Err(Refusal::new(ErrorCode::InvalidRecord, text)
            .with_advice(format!("give each record the header {MESSAGE_ID_HEADER}")));
    }
    let count = ids.iter().flatten().count();
    if count > MAX_IDS_PER_BATCH {
        let text = format!("the batch has {count} records with message ids");
        return Err(Refusal::new(ErrorCode::MessageTooLarge, text)
            .with_advice(format!("send at most {MAX_IDS_PER_BATCH} per request")));
    }
    Ok(ids)
}

/// Builds the batch of the new records, whose ids count for `window` from `now_ms` on.
fn batch_of(
    records: &Records,
    is_new: impl Iterator<Item = bool>,
    now_ms: i64,
    window: Duration,
) -> Result<Batch, Refusal> {
    let mut builder = BatchBuilder::with_id_expiry(now_ms.saturating_add(window.as_millis() as i64));
    for (record, _) in records.iter().zip(is_new).filter(|(_, is_new)| *is_new) {
        let record = record?;
        let headers = record.headers().map(|header| HeaderRef {
            // A broker has built the batch, so the names are text.
            key: str::from_utf8(header.key).unwrap_or_default(),
            value: header.value,
        });
        builder
            .append(NewRecord::new(record.timestamp_ms, record.key, record.value).with_headers(headers))?;
    }
    Ok(builder.build(None)?)
}

#[cfg(test)]
mod tests;
