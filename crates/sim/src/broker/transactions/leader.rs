//! Serves the calls about transactions: it gets permits, appends batches and markers, and reads.

use std::sync::Arc;

use tidelog_group::OffsetPermit;
use tidelog_history::event::{Entry, Owner, TransactionEvent, Value};
use tidelog_replica::{
    AbortedBatches, AppendOutcome, AppendRequest, Conditions, IfForgotten, NewBatch, Permit,
};
use tidelog_transaction::{Command, Join, Reply, Request, RequestId};
use tidelog_types::{
    BatchKind, ErrorCode, Isolation, Offset, ProducerStamp, Refusal, TopicIdPartition, TransactionNumber,
};

use super::calls::{Asker, HeldCall, Purpose};
use super::coordinator::Transactions;
use crate::broker::Process;
use crate::broker::groups::{Groups, partition_of};
use crate::broker::partition::IdWaiter;
use crate::broker::serve::not_downloaded;
use crate::config::transactions::{group, transactional_id};
use crate::context::Context;
use crate::message::{Address, ClientResponse, TransactionCall};

/// Maximum number of batches in a response to a reader.
const READ_BATCHES: usize = 20;

impl Process {
    pub(in crate::broker) fn transaction_call(
        &mut self,
        caller: (Address, u64),
        call: TransactionCall,
        context: &mut Context,
    ) {
        if let Err(error) = self.serve_transaction(caller, call, None, context) {
            self.reply(caller.0, caller.1, ClientResponse::Refused(error), context);
        }
    }

    /// Serves a call. One that needs a permit comes a second time, with that.
    fn serve_transaction(
        &mut self,
        caller: (Address, u64),
        call: TransactionCall,
        permit: Option<(Asker, TransactionNumber)>,
        context: &mut Context,
    ) -> Result<(), Refusal> {
        let offsets_topic = context.config.offsets_topic;
        match call.clone() {
            TransactionCall::Decide(owner, body) => {
                let shard = context.config.transactions().coordinator(owner).partition;
                let command = |request| Command::Request(RequestId(request), transactional_id(owner), body);
                self.request_of_shard::<Transactions>(shard, caller, command, context);
            }
            TransactionCall::Produce {
                owner,
                adds,
                partition,
                stamp,
                values,
            } => {
                let batch = new_batch(BatchKind::Transactional, Some(stamp), values.len(), context);
                let permit = match (permit, self.target(partition)?.replica.needs_permit(&batch)) {
                    (Some((Asker::Leader(leader_epoch), number)), _) => Some(Permit { number, leader_epoch }),
                    (_, Some(epoch)) => {
                        let join = Join {
                            producer: stamp.identity(),
                            partitions: vec![partition],
                            adds,
                            actor: None,
                            origin: None,
                        };
                        let asker = Asker::Leader(epoch);
                        return self.ask_for_permit(owner, join, HeldCall { caller, call, asker }, context);
                    }
                    _ => None,
                };
                self.append_and_wait(caller, partition, (batch, values), permit, context)?;
            }
            TransactionCall::Offset {
                owner,
                adds,
                producer,
                offset,
            } => {
                let shard = partition_of(&group(owner), offsets_topic.partitions);
                let Some((Asker::Groups(run), number)) = permit else {
                    let asker = Asker::Groups(self.machine::<Groups>(shard, context)?.run());
                    let partitions = vec![TopicIdPartition {
                        topic_id: offsets_topic.id,
                        partition: shard,
                    }];
                    let join = Join {
                        producer,
                        partitions,
                        adds,
                        actor: None,
                        origin: None,
                    };
                    return self.ask_for_permit(owner, join, HeldCall { caller, call, asker }, context);
                };
                let offsets = vec![context.config.transactions().to_commit(offset)];
                let command = |request| tidelog_group::Command::CommitPending {
                    request: tidelog_group::RequestId(request),
                    group: group(owner),
                    member: None,
                    instance_id: None,
                    offsets,
                    permit: OffsetPermit {
                        producer: producer.id,
                        number,
                        run,
                    },
                };
                self.request_of_shard::<Groups>(shard, caller, command, context);
            }
            TransactionCall::Marker(partition, marker) if partition.topic_id == offsets_topic.id => {
                let command = |request| tidelog_group::Command::EndTransaction {
                    request: tidelog_group::RequestId(request),
                    marker,
                };
                self.request_of_shard::<Groups>(partition.partition, caller, command, context);
            }
            TransactionCall::Marker(partition, marker) => {
                let batch = new_batch(BatchKind::Marker(marker), None, 1, context);
                self.append_and_wait(caller, partition, (batch, vec![Value::GONE]), None, context)?;
            }
            TransactionCall::Read(partition, from) => {
                let (values, next) = self.read_committed(partition, from, READ_BATCHES, context)?;
                self.reply(
                    caller.0,
                    caller.1,
                    ClientResponse::ReadCommitted(values, next),
                    context,
                );
            }
        }
        Ok(())
    }

    fn ask_for_permit(
        &mut self,
        owner: Owner,
        join: Join,
        waiting: HeldCall,
        context: &mut Context,
    ) -> Result<(), Refusal> {
        let known = self
            .applied
            .image
            .partition(context.config.transactions().coordinator(owner));
        let leader = known.and_then(|known| known.leader);
        let leader =
            leader.ok_or_else(|| Refusal::new(ErrorCode::NotEnoughReplicas, "there is no coordinator"))?;
        let call = TransactionCall::Decide(owner, Request::Join(join));
        self.transactions
            .call((self.address, leader), call, Purpose::Permit(waiting), context);
        Ok(())
    }

    /// Appends a batch or a marker, and responds when the high watermark covers it.
    fn append_and_wait(
        &mut self,
        caller: (Address, u64),
        id: TopicIdPartition,
        (batch, values): (NewBatch, Vec<Value>),
        permit: Option<Permit>,
        context: &mut Context,
    ) -> Result<(), Refusal> {
        let request = AppendRequest {
            leader_epoch: None,
            batch,
            acks_all: true,
            if_forgotten: IfForgotten::BumpsEpoch,
            conditions: Conditions {
                permit,
                expected_offset: None,
            },
        };
        let appended = self.append(id, &request, context)?;
        let end = match &appended {
            AppendOutcome::Duplicate { end, .. } => *end,
            AppendOutcome::New { info, .. } => {
                let entry = Entry {
                    base_offset: info.base_offset,
                    leader_epoch: info.leader_epoch,
                    values,
                    producer: info.producer,
                    kind: info.kind,
                };
                self.store(id, &appended, Arc::new(entry), (None, None), context);
                if let (Some(Permit { number, .. }), Some(stamp)) = (permit, info.producer) {
                    let (broker, producer) = (self.broker, stamp.id);
                    context.record_of_transactions(TransactionEvent::Admitted {
                        broker,
                        partition: id,
                        producer,
                        number,
                    });
                }
                info.end_offset()
            }
        };
        if let Some(partition) = self.replicas.get_mut(&id) {
            partition.id_waiters.push(IdWaiter {
                caller,
                end,
                records: Vec::new(),
            });
            let high_watermark = partition.replica.log().high_watermark();
            self.acknowledge_ids(id, high_watermark, context);
        }
        Ok(())
    }

    /// Returns the committed records of up to `max` batches, and the offset to go on from.
    pub(crate) fn read_committed(
        &mut self,
        partition: TopicIdPartition,
        from: Offset,
        max: usize,
        context: &mut Context,
    ) -> Result<(Vec<Value>, Offset), Refusal> {
        let replica = &self.target(partition)?.replica;
        self.check_serving(context)?;
        let read = replica.consumer_read(None, from, Isolation::Committed)?;
        context.record_of_transactions(TransactionEvent::Stable {
            partition,
            epoch: read.leader_epoch,
            stable: read.stable_offset,
            high_watermark: read.high_watermark,
        });
        let (batches, notes) = self
            .read_any(partition, read.from..read.until, max, context)
            .ok_or_else(not_downloaded)?;
        let next = batches.last().map_or(from, |last| last.info.end_offset());
        let notes = read.has_aborts.then_some(notes);
        let aborted = AbortedBatches::new(notes.into_iter().flatten());
        let committed = batches.iter().filter(|batch| !aborted.covers(&batch.info));
        let records = committed.flat_map(|batch| batch.entry.records());
        Ok((records.map(|record| record.value).collect(), next))
    }

    /// True if this broker leads the partition, and committed readers can read its whole log.
    pub(crate) fn is_stable(&self, partition: TopicIdPartition, context: &Context) -> bool {
        let known = self
            .target(partition)
            .ok()
            .filter(|_| self.check_serving(context).is_ok());
        known.is_some_and(|known| {
            let read = known
                .replica
                .consumer_read(None, Offset::ZERO, Isolation::Committed);
            read.is_ok_and(|read| read.until == known.replica.log().log_end())
        })
    }

    /// Records the notes of aborts on this broker's disk, unless a write is under way.
    pub(crate) fn note_aborts(&self, partition: TopicIdPartition, context: &mut Context) {
        if self.replicas.contains_key(&partition) && !self.disk.may_write() && !self.disk.is_held_up() {
            let (broker, aborts) = (
                self.broker,
                self.disk.aborts(partition, Offset::ZERO, Offset::MAX),
            );
            context.record_of_transactions(TransactionEvent::Noted {
                broker,
                partition,
                aborts,
            });
        }
    }

    pub(in crate::broker) fn transaction_call_ended(
        &mut self,
        id: u64,
        response: ClientResponse,
        context: &mut Context,
    ) {
        match (
            self.transactions.calls.remove(&id).map(|(_, purpose)| purpose),
            response,
        ) {
            (Some(Purpose::Permit(waiting)), ClientResponse::Transaction(Reply::Number(number))) => {
                // On a busy broker, the request's task may run much later.
                let is_late = context.random.per_mille(20);
                let after = context.random.millis(0, if is_late { 3_000 } else { 0 });
                self.transactions
                    .granted
                    .push((context.now + after, waiting, number));
                self.tick_transactions(context);
            }
            (Some(Purpose::Permit(HeldCall { caller, .. })), refusal) => {
                self.reply(caller.0, caller.1, refusal, context);
            }
            (
                Some(Purpose::Marker(shard, (id, number, partition))),
                ClientResponse::Done | ClientResponse::ProducedOnce(_),
            ) => {
                let written = Command::Written {
                    id,
                    number,
                    partitions: vec![partition],
                };
                self.submit_to_shard::<Transactions>(shard, written, context);
            }
            _ => {}
        }
    }

    /// Forgets lost calls, and goes on with the requests that have their permits.
    pub(in crate::broker) fn tick_transactions(&mut self, context: &mut Context) {
        let now = context.now;
        self.transactions.calls.retain(|_, (deadline, _)| *deadline > now);
        if context
            .config
            .transactions
            .as_ref()
            .is_some_and(|own| own.holds_permits)
        {
            return;
        }
        let due: Vec<_> = self
            .transactions
            .granted
            .extract_if(.., |(at, ..)| *at <= now)
            .collect();
        for (_, HeldCall { caller, call, asker }, number) in due {
            if let Err(error) = self.serve_transaction(caller, call, Some((asker, number)), context) {
                self.reply(caller.0, caller.1, ClientResponse::Refused(error), context);
            }
        }
    }
}

fn new_batch(kind: BatchKind, producer: Option<ProducerStamp>, count: usize, context: &Context) -> NewBatch {
    NewBatch {
        offset_count: count as u64,
        max_timestamp_ms: (context.now.as_millis() as i64) + 1,
        size_bytes: 100,
        producer,
        kind,
    }
}
