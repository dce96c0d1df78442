//! Records with message ids, driven as in the real broker. A request does not wait for a new leader
//! to recall its ids.

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::ClusterImage;
use tidelog_history::event::{Entry, Value};
use tidelog_replica::ids::{IdRead, IdReadResult, IdWindow, LoggedId};
use tidelog_replica::{AppendOutcome, AppendRequest, Conditions, IfForgotten, NewBatch};
use tidelog_types::{BatchKind, ErrorCode, Offset, Refusal, TopicIdPartition};

use super::Process;
use super::partition::IdWaiter;
use crate::context::Context;
use crate::disk::{Batch, BatchIds};
use crate::message::{Address, ClientResponse};

impl Process {
    /// Appends the records that are no duplicates, and responds once all of them are committed.
    pub(super) fn produce_once(
        &mut self,
        id: TopicIdPartition,
        records: &[(Value, u64)],
        caller: (Address, u64),
        context: &mut Context,
    ) -> Result<(), Refusal> {
        self.target(id)?;
        self.check_serving(context)?;
        let not_yet = |what| Refusal::new(ErrorCode::OffsetNotAvailable, what);
        self.expiry_ms(context)
            .ok_or_else(|| not_yet("the cluster time is unknown"))?;
        let (now, window) = (self.local(context), window_of(&self.applied.image, id));
        let ids: Vec<_> = records.iter().map(|(_, id)| Some((*id, 0))).collect();
        let replica = &mut self.replicas.get_mut(&id).expect("it was just found").replica;
        let plan = replica.check_ids(None, &ids, window, now)?;
        let plan = plan.ok_or_else(|| not_yet("the ids are being recalled"))?;
        let window = replica.id_window();
        let new = records.iter().zip(&plan.records);
        let new: Vec<_> = new
            .filter(|(_, place)| !place.is_duplicate)
            .map(|(record, _)| *record)
            .collect();
        if !new.is_empty() {
            self.append_with_ids(id, &new, window, context)?;
        }
        context.history.stats.duplicate_ids += plan.duplicates() as u64;
        let partition = self.replicas.get_mut(&id).expect("it was just found");
        partition.replica.remember_ids(&plan, now);
        partition.id_waiters.push(IdWaiter {
            caller,
            end: plan.end,
            records: plan.records,
        });
        let high_watermark = partition.replica.log().high_watermark();
        self.acknowledge_ids(id, high_watermark, context);
        Ok(())
    }

    fn append_with_ids(
        &mut self,
        id: TopicIdPartition,
        records: &[(Value, u64)],
        window: Duration,
        context: &mut Context,
    ) -> Result<(), Refusal> {
        let request = AppendRequest {
            leader_epoch: None,
            batch: NewBatch {
                offset_count: records.len() as u64,
                max_timestamp_ms: (context.now.as_millis() as i64) + 1,
                size_bytes: 100,
                producer: None,
                kind: BatchKind::Plain,
            },
            acks_all: true,
            if_forgotten: IfForgotten::BumpsEpoch,
            conditions: Conditions::default(),
        };
        let appended = self.append(id, &request, context)?;
        let AppendOutcome::New { info, .. } = &appended else {
            unreachable!("a batch without a producer is no duplicate");
        };
        let (values, ids) = records.iter().copied().unzip();
        let entry = Arc::new(Entry {
            base_offset: info.base_offset,
            leader_epoch: info.leader_epoch,
            values,
            producer: None,
            kind: info.kind,
        });
        let expiry_ms = self.stamp_ms(context) + window.as_millis() as i64;
        self.store(
            id,
            &appended,
            entry,
            (None, Some(Arc::new(BatchIds { ids, expiry_ms }))),
            context,
        );
        Ok(())
    }

    /// Responds to the requests whose records lie below the high watermark.
    pub(super) fn acknowledge_ids(
        &mut self,
        id: TopicIdPartition,
        high_watermark: Offset,
        context: &mut Context,
    ) {
        let Some(partition) = self.replicas.get_mut(&id) else {
            return;
        };
        let reached = partition
            .id_waiters
            .extract_if(.., |waiter| waiter.end <= high_watermark);
        for IdWaiter { caller, records, .. } in reached.collect::<Vec<_>>() {
            self.reply(caller.0, caller.1, ClientResponse::ProducedOnce(records), context);
        }
    }

    /// Frees expired ids, and makes a few of the reads that new leaders need.
    pub(super) fn tick_ids(&mut self, context: &mut Context) {
        let (now, now_ms) = (self.local(context), self.expiry_ms(context));
        for (id, partition) in &mut self.replicas {
            let replica = &mut partition.replica;
            if replica.remembered_ids() > 0 {
                replica.maintain_ids(window_of(&self.applied.image, *id), now);
            }
            while let Some((read, now_ms)) = replica.next_id_read().zip(now_ms)
                && replica.log().written_end() >= read.range.until
                && context.random.per_mille(850)
            {
                let max_batches = if read.is_probe {
                    1
                } else {
                    context.random.between(1, 200)
                };
                let batches = self
                    .disk
                    .read(*id, read.range.from, read.range.until, max_batches as usize);
                let (result, before) = (result_of(read, &batches), replica.remembered_ids());
                replica.ids_read(replica.leader().1, (read, &result), now_ms, now);
                context.history.stats.recalled_ids += (replica.remembered_ids() - before) as u64;
            }
        }
    }
}

fn window_of(image: &ClusterImage, id: TopicIdPartition) -> IdWindow {
    let length = image
        .topic(id.topic_id)
        .map(|topic| topic.configs.message_id_window());
    IdWindow {
        length: length.unwrap_or_default(),
        metadata_index: image.index.0,
    }
}

fn result_of(read: IdRead, batches: &[Batch]) -> IdReadResult {
    let mut ids = Vec::new();
    for batch in batches {
        let Some(known) = &batch.ids else { continue };
        ids.extend(batch.entry.records().map(|record| LoggedId {
            id: (
                known.ids[record.offset.distance_from(batch.entry.base_offset) as usize],
                0,
            ),
            offset: record.offset,
            expiry_ms: known.expiry_ms,
        }));
    }
    IdReadResult {
        next: batches
            .last()
            .map_or(read.range.from, |last| last.info.end_offset()),
        append_ms: batches.last().map(|last| last.append_ms),
        ids,
    }
}
