//! Handles produce requests: appends and acknowledgements.

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::{Command, CommandOutput};
use tidelog_history::EventKind;
use tidelog_history::event::Entry;
use tidelog_replica::{AppendOutcome, AppendRequest, Conditions, IfForgotten, NewBatch};
use tidelog_types::{
    BatchInfo, BatchKind, ErrorCode, LeaderEpoch, Offset, ProducerId, Refusal, TopicIdPartition,
};

use super::Process;
use super::metadata::{MaybeOutcome, Purpose};
use super::partition::Waiter;
use crate::context::Context;
use crate::disk::{Batch, BatchIds, CoordinatorRecords, Write};
use crate::message::{Address, ClientResponse, Message, Payload};
use crate::network::Handle;

/// An incoming produce request.
#[derive(Debug)]
pub(super) struct Produce {
    pub(super) handle: Handle,
    pub(super) attempt: u64,
    pub(super) partition: TopicIdPartition,
    pub(super) leader_epoch: Option<LeaderEpoch>,
    pub(super) payload: Arc<Payload>,
    pub(super) timeout: Duration,
}

/// The block of producer ids that this broker may hand out.
#[derive(Debug, Default)]
pub(super) struct ProducerIds {
    next: u64,
    end: u64,
    waiting: Vec<(Address, u64)>,
}

impl Process {
    /// Appends a client's batch, or recognizes it as a duplicate.
    pub(super) fn produce(&mut self, produce: Produce, context: &mut Context) {
        let request = AppendRequest {
            leader_epoch: produce.leader_epoch,
            batch: NewBatch {
                offset_count: produce.payload.values.len() as u64,
                max_timestamp_ms: (context.now.as_millis() as i64) + 1,
                size_bytes: 100,
                producer: produce.payload.stamp,
                kind: BatchKind::Plain,
            },
            acks_all: true,
            if_forgotten: IfForgotten::BumpsEpoch,
            conditions: Conditions::default(),
        };
        let (attempt, handle) = (produce.attempt, produce.handle);
        match self.append(produce.partition, &request, context) {
            Ok(appended) => self.appended(produce, &appended, context),
            Err(error) => {
                if error.code == ErrorCode::NotEnoughReplicas {
                    context.history.stats.under_min_isr += 1;
                }
                let result = Err(error);
                context.send_on(handle, Message::Produced { attempt, result });
            }
        }
    }

    pub(super) fn append(
        &mut self,
        id: TopicIdPartition,
        request: &AppendRequest,
        context: &Context,
    ) -> Result<AppendOutcome, Refusal> {
        let now = self.local(context);
        self.target(id)?;
        self.check_serving(context)?;
        let partition = self.replicas.get_mut(&id);
        let partition = partition.ok_or_else(|| Refusal::new(ErrorCode::NotLeaderOrFollower, "gone"))?;
        let appended = partition.replica.append(request, now);
        self.tick_later(id);
        appended
    }

    fn appended(&mut self, produce: Produce, appended: &AppendOutcome, context: &mut Context) {
        let id = produce.partition;
        let (base_offset, end, leader_epoch) = match appended {
            AppendOutcome::New { info, .. } => {
                let entry = Arc::new(Entry {
                    base_offset: info.base_offset,
                    leader_epoch: info.leader_epoch,
                    values: produce.payload.values.clone(),
                    producer: info.producer,
                    kind: info.kind,
                });
                self.store(id, appended, entry, (None, None), context);
                (info.base_offset, info.end_offset(), info.leader_epoch)
            }
            AppendOutcome::Duplicate {
                base_offset,
                end,
                leader_epoch,
            } => {
                context.history.stats.duplicates += 1;
                (*base_offset, *end, *leader_epoch)
            }
        };
        let waiter = Waiter {
            end,
            handle: produce.handle,
            attempt: produce.attempt,
            base_offset,
            payload: produce.payload,
            leader_epoch,
            deadline: context.now + produce.timeout,
        };
        let Some(partition) = self.replicas.get_mut(&id) else {
            return;
        };
        if partition.replica.log().high_watermark() >= end {
            self.acknowledge(id, &waiter, context);
        } else {
            partition.wait(waiter);
        }
    }

    /// Enqueues the disk write for an appended batch, with its epoch and producer changes.
    pub(super) fn store(
        &mut self,
        id: TopicIdPartition,
        appended: &AppendOutcome,
        entry: Arc<Entry>,
        (records, ids): (Option<CoordinatorRecords>, Option<Arc<BatchIds>>),
        context: &mut Context,
    ) {
        let AppendOutcome::New {
            info,
            epoch,
            producer,
            abort,
        } = appended
        else {
            return;
        };
        let append_ms = self.append_ms(context);
        let batch = Batch {
            info: *info,
            entry: Arc::clone(&entry),
            records,
            append_ms,
            ids,
            topic: Some(id.topic_id),
        };
        let write = Write::Append {
            batches: vec![batch],
            epochs: epoch.iter().copied().collect(),
            producers: producer.iter().cloned().collect(),
            append_ms,
            aborts: abort.iter().copied().collect(),
        };
        self.disk.enqueue(id, write);
        context.record(EventKind::Appended {
            broker: self.broker,
            partition: id,
            entry,
            leading: true,
        });
    }

    /// Appends a coordinator's records, provided that this broker is still the leader in `epoch`.
    /// Returns the offset after the last record.
    pub(super) fn append_records(
        &mut self,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        records: Vec<impl Send + Sync + 'static>,
        context: &mut Context,
    ) -> Result<Offset, Refusal> {
        let request = AppendRequest {
            leader_epoch: Some(epoch),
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
            let message = "records without a producer are no duplicates";
            return Err(Refusal::new(ErrorCode::UnknownServerError, message));
        };
        let info: BatchInfo = *info;
        let entry = Arc::new(Entry {
            base_offset: info.base_offset,
            leader_epoch: info.leader_epoch,
            values: records.iter().map(|_| context.internal_value()).collect(),
            producer: None,
            kind: info.kind,
        });
        self.store(id, &appended, entry, (Some(Arc::new(records)), None), context);
        Ok(info.end_offset())
    }

    /// Acknowledges a committed produce.
    pub(super) fn acknowledge(&mut self, id: TopicIdPartition, waiter: &Waiter, context: &mut Context) {
        context.record(EventKind::Acknowledges {
            broker: self.broker,
            partition: id,
            base_offset: waiter.base_offset,
            values: waiter.payload.values.clone(),
        });
        let response = Message::Produced {
            attempt: waiter.attempt,
            result: Ok((waiter.base_offset, waiter.leader_epoch)),
        };
        context.send_on(waiter.handle, response);
    }

    /// Fails the produces that have timed out.
    pub(super) fn expire_produces(&mut self, context: &mut Context) {
        for partition in self.replicas.values_mut() {
            let late: Vec<_> = partition
                .waiters
                .extract_if(.., |waiter| waiter.deadline <= context.now)
                .collect();
            for waiter in late {
                let error = Refusal::new(ErrorCode::RequestTimedOut, "not acknowledged in time");
                let (attempt, result) = (waiter.attempt, Err(error));
                context.send_on(waiter.handle, Message::Produced { attempt, result });
            }
        }
    }

    /// Allocates a producer id for a client.
    pub(super) fn init_producer(&mut self, caller: Address, id: u64, context: &mut Context) {
        self.producer_ids.waiting.push((caller, id));
        if self.producer_ids.next < self.producer_ids.end {
            self.give_producer_ids(context);
        } else if self.producer_ids.waiting.len() == 1
            && let Some(incarnation) = self.incarnation()
        {
            let (command, timeout) = (Command::AllocateProducerIds(incarnation), Duration::from_secs(5));
            self.propose(command, Purpose::ProducerIds, timeout, context);
        } else if self.incarnation().is_none() {
            self.refuse_producer_ids(context);
        }
    }

    pub(super) fn producer_ids_proposal_ended(&mut self, maybe_outcome: MaybeOutcome, context: &mut Context) {
        if let Some(Ok(CommandOutput::ProducerIdsAllocated { first, count })) =
            maybe_outcome.map(|outcome| outcome.result)
        {
            (self.producer_ids.next, self.producer_ids.end) = (first.0, first.0 + count);
            self.give_producer_ids(context);
        } else {
            self.refuse_producer_ids(context);
        }
    }

    fn give_producer_ids(&mut self, context: &mut Context) {
        for (caller, id) in std::mem::take(&mut self.producer_ids.waiting) {
            let producer = ProducerId(self.producer_ids.next);
            self.producer_ids.next += 1;
            self.reply(caller, id, ClientResponse::Producer(producer), context);
        }
    }

    fn refuse_producer_ids(&mut self, context: &mut Context) {
        for (caller, id) in std::mem::take(&mut self.producer_ids.waiting) {
            let error = Refusal::new(ErrorCode::LeaderNotAvailable, "no producer id can be had now");
            self.reply(caller, id, ClientResponse::Refused(error), context);
        }
    }
}
