//! Performs the effects that a replica returns.

use std::time::Duration;

use tidelog_history::{EventKind, Invariant};
use tidelog_replica::link::LinkWork;
use tidelog_replica::{Effect, IsrProposal, LostProduces, ProducerScan};
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, Refusal, TopicIdPartition};

use tidelog_cluster::command::AlterPartition;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::{Command, CommandOutput};
use tidelog_replica::IsrChangeOutcome;

use super::coordinators::CoordinatorEvent;
use super::metadata::{MaybeOutcome, Purpose};
use super::partition::Deletion;
use super::{Process, Timer};
use crate::config::bucket::UNCLEAN_TOPIC;
use crate::context::Context;
use crate::disk::Write;
use crate::message::{ClientResponse, Message};

/// Time after which the outcome of an uncommitted ISR change counts as unknown.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Probability, in thousandths, that an eviction follows one read of a scan.
const EVICTIONS_PER_MILLE: u64 = 300;

/// A log scan that rebuilds the producer state for a pending truncation.
#[derive(Debug)]
pub(crate) struct Rebuild {
    partition: TopicIdPartition,
    until: Offset,
    scan: ProducerScan,
}

impl Process {
    /// Performs effects in order.
    pub(super) fn perform(&mut self, id: TopicIdPartition, effects: Vec<Effect>, context: &mut Context) {
        let truncates = effects
            .iter()
            .any(|effect| matches!(effect, Effect::Truncate { .. } | Effect::ResetLog { .. }));
        for effect in effects {
            if context.config.bucket.is_some() {
                self.note_effect(id, &effect, context);
            }
            self.perform_one(id, effect, context);
        }
        self.tick_later(id);
        self.note_maximal_isr(id, context);
        if truncates {
            self.note_derived(id, context);
        }
    }

    fn perform_one(&mut self, id: TopicIdPartition, effect: Effect, context: &mut Context) {
        match effect {
            Effect::BecameLeader { epoch, start_offset } => {
                self.became_leader(id, epoch, start_offset, context);
            }
            Effect::BecameFollower { .. } => {
                self.retention_schedule.forget(id);
                self.role_changed(id, context);
                self.notify_coordinators(CoordinatorEvent::Resigned(id), context);
                self.notify_leader(id, LinkWork::Fetch, context);
            }
            Effect::WentOffline => {
                self.retention_schedule.forget(id);
                self.role_changed(id, context);
                self.notify_coordinators(CoordinatorEvent::Resigned(id), context);
            }
            Effect::Written(_) => {
                self.wake_followers(id, context);
                self.serve_parked(Some(id), context);
            }
            Effect::Durable(_) => self.notify_leader(id, LinkWork::Durable, context),
            Effect::HighWatermark(end) => self.high_watermark_moved(id, end, context),
            Effect::DurableStart(_) | Effect::CleanEnd(_) => {
                self.notify_leader(id, LinkWork::Durable, context);
            }
            Effect::DeleteHorizon(_) => self.notify_followers(id, context),
            Effect::CommittedStart(log_start) => self.start_committed(id, log_start, context),
            Effect::FailProduces(reason) => {
                let what = match reason {
                    LostProduces::LeadershipLost => "the leadership moved before the answer",
                    LostProduces::NotEnoughReplicas => "the in-sync replicas became too few",
                };
                self.fail_produces(id, what, context);
                if reason == LostProduces::LeadershipLost {
                    self.refuse_deletions(id, context);
                }
            }
            Effect::ProposeIsr(proposal) => self.propose_isr(id, proposal, context),
            Effect::Truncate {
                to,
                producers,
                forgotten,
            } => {
                self.disk.enqueue(
                    id,
                    Write::Truncate {
                        to,
                        producers,
                        forgotten,
                    },
                );
                context.history.stats.truncations += 1;
                context.record(EventKind::Truncated {
                    broker: self.broker,
                    partition: id,
                    to,
                });
            }
            Effect::Trim { log_start } => {
                self.disk.enqueue(id, Write::Trim(log_start));
                context.history.stats.trims += 1;
                context.record(EventKind::Trimmed {
                    broker: self.broker,
                    partition: id,
                    log_start,
                });
                self.wake_followers(id, context);
            }
            Effect::ResetLog { start, producers } => {
                self.disk.enqueue(id, Write::ResetLog { start, producers });
                context.history.stats.truncations += 1;
                context.history.stats.trims += 1;
                context.record(EventKind::LogReset {
                    broker: self.broker,
                    partition: id,
                    start,
                });
            }
            Effect::RebuildProducers { from, until } => {
                let rebuild = Rebuild {
                    partition: id,
                    until,
                    scan: ProducerScan::new(from..until),
                };
                let after = context.random.micros(50, 10_000);
                self.schedule(after, Timer::Rebuild(Box::new(rebuild)), context);
            }
            Effect::ArchiveWork => {}
            Effect::FetchAgain => self.notify_leader(id, LinkWork::Fetch, context),
            Effect::TruncatedCommitted { .. }
                if self
                    .applied
                    .image
                    .topic(id.topic_id)
                    .is_some_and(|topic| topic.name.as_str() == UNCLEAN_TOPIC) => {}
            Effect::TruncatedCommitted {
                new_end,
                high_watermark,
            } => {
                let broker = self.broker;
                let why = format!("broker {broker} cut {id} off from {high_watermark} to {new_end}");
                context.history.fail(Invariant::P23, &why);
            }
        }
    }

    fn became_leader(
        &mut self,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        start: Offset,
        context: &mut Context,
    ) {
        context.history.stats.leaderships += 1;
        if let Some(partition) = self.replicas.get_mut(&id) {
            partition.maximal_isr.clear();
        }
        let newest = context.led.entry(id).or_insert(epoch);
        *newest = epoch.max(*newest);
        context.record(EventKind::Leads {
            broker: self.broker,
            incarnation: self.address.incarnation,
            partition: id,
            epoch,
        });
        self.retention_schedule.soon(id);
        self.role_changed(id, context);
        self.notify_coordinators(CoordinatorEvent::Leads { id, epoch, start }, context);
    }

    fn role_changed(&mut self, id: TopicIdPartition, context: &mut Context) {
        self.wake_readers_soon(id, context);
        self.wake_followers(id, context);
    }

    fn high_watermark_moved(&mut self, id: TopicIdPartition, end: Offset, context: &mut Context) {
        let Some(partition) = self.replicas.get_mut(&id) else {
            return;
        };
        partition.to_checkpoint = true;
        let leading = partition.replica.is_leader();
        let epoch = partition.replica.leader().1;
        let reached = partition.reached(end);
        context.record(EventKind::HighWatermark {
            broker: self.broker,
            partition: id,
            epoch,
            to: end,
            leading,
        });
        for waiter in reached {
            self.acknowledge(id, &waiter, context);
        }
        self.acknowledge_ids(id, end, context);
        self.wake_readers_soon(id, context);
        self.serve_parked(Some(id), context);
        self.notify_followers(id, context);
        self.notify_coordinators(CoordinatorEvent::Progress(id), context);
    }

    /// Sends the leader's progress to every follower.
    fn notify_followers(&mut self, id: TopicIdPartition, context: &mut Context) {
        let partition = self.replicas.get(&id);
        let streams: Option<Vec<_>> =
            partition.map(|partition| partition.followers.streams().copied().collect());
        for handle in streams.unwrap_or_default() {
            self.progressed(handle, id, context);
        }
    }

    pub(super) fn fail_produces(&mut self, id: TopicIdPartition, what: &str, context: &mut Context) {
        let Some(partition) = self.replicas.get_mut(&id) else {
            return;
        };
        let (leader, epoch) = partition.replica.leader();
        let error = indeterminate(what).with_leader(leader.map(|leader| (leader, epoch)));
        for waiter in std::mem::take(&mut partition.waiters) {
            let response = Message::Produced {
                attempt: waiter.attempt,
                result: Err(error.clone()),
            };
            context.send_on(waiter.handle, response);
        }
        for waiter in std::mem::take(&mut partition.id_waiters) {
            let (caller, request) = waiter.caller;
            self.reply_or_refuse(caller, request, Err(error.clone()), context);
        }
    }

    /// Fails pending `DeleteRecords` requests after the loss of leadership. Clients retry at the
    /// new leader.
    fn refuse_deletions(&mut self, id: TopicIdPartition, context: &mut Context) {
        let partition = self.replicas.get_mut(&id);
        let waiting = partition.map(|partition| std::mem::take(&mut partition.deletions));
        for deletion in waiting.into_iter().flatten() {
            let refused = Refusal::new(ErrorCode::NotLeaderOrFollower, "the leadership moved");
            self.reply(
                deletion.caller,
                deletion.id,
                ClientResponse::Refused(refused),
                context,
            );
        }
    }

    /// Responds to the `DeleteRecords` requests that were waiting for `log_start` to be committed.
    /// No record below that offset can reappear now.
    fn start_committed(&mut self, id: TopicIdPartition, log_start: Offset, context: &mut Context) {
        let Some(partition) = self.replicas.get_mut(&id) else {
            return;
        };
        let reached = |deletion: &mut Deletion| deletion.log_start <= log_start;
        let reached: Vec<_> = partition.deletions.extract_if(.., reached).collect();
        for deletion in reached {
            self.deleted(id, &deletion, context);
        }
    }

    pub(super) fn deleted(&self, partition: TopicIdPartition, deletion: &Deletion, context: &mut Context) {
        context.history.stats.deletions += 1;
        context.record(EventKind::RecordsDeleted {
            partition,
            log_start: deletion.log_start,
            leader_epoch: deletion.leader_epoch,
        });
        self.reply(deletion.caller, deletion.id, ClientResponse::Done, context);
    }

    fn propose_isr(&mut self, id: TopicIdPartition, proposal: IsrProposal, context: &mut Context) {
        let incarnation = |&(broker, epoch): &(_, _)| BrokerIncarnation { broker, epoch };
        let leader = proposal.isr.iter().find(|(broker, _)| *broker == self.broker);
        let Some(leader) = leader.map(incarnation) else {
            self.isr_proposal_ended(id, &proposal, None, context);
            return;
        };
        let command = Command::AlterPartition(AlterPartition {
            partition: id,
            leader,
            leader_epoch: proposal.leader_epoch,
            partition_epoch: proposal.partition_epoch,
            isr: proposal.isr.iter().map(incarnation).collect(),
        });
        self.propose(command, Purpose::Isr(id, proposal), PROPOSE_TIMEOUT, context);
    }

    pub(super) fn isr_proposal_ended(
        &mut self,
        id: TopicIdPartition,
        proposal: &IsrProposal,
        maybe_outcome: MaybeOutcome,
        context: &mut Context,
    ) {
        let outcome = match maybe_outcome.map(|outcome| outcome.result) {
            Some(Ok(CommandOutput::PartitionAltered { registration })) => {
                IsrChangeOutcome::Committed(registration)
            }
            Some(Err(refused)) => IsrChangeOutcome::Rejected(refused.code),
            Some(Ok(_)) | None => IsrChangeOutcome::Unknown,
        };
        let now = self.local(context);
        if let Some(partition) = self.replicas.get_mut(&id) {
            let effects = partition.replica.isr_changed(proposal, &outcome, now);
            self.perform(id, effects, context);
        }
    }

    /// Rebuilds the producer state by scanning a range of the log (P25). The result is delivered by
    /// a later timer, to model a background thread that reads while the replica keeps running.
    pub(super) fn rebuild(&mut self, mut rebuild: Rebuild, context: &mut Context) {
        if let Some(wanted) = rebuild.scan.wanted() {
            // Only an eviction can come between two reads.
            let max = if context.config.bucket.is_some() {
                2
            } else {
                usize::MAX
            };
            let read = self.disk.read(rebuild.partition, wanted.start, wanted.end, max);
            let Some(partition) = self.replicas.get(&rebuild.partition) else {
                return;
            };
            let infos: Vec<_> = read.iter().map(|batch| batch.info).collect();
            rebuild.scan.took(&infos, partition.replica.log().local_start());
            self.evict_by_chance(rebuild.partition, EVICTIONS_PER_MILLE, context);
            let after = context.random.micros(50, 10_000);
            return self.schedule(after, Timer::Rebuild(Box::new(rebuild)), context);
        }
        context.history.stats.rebuilds += 1;
        let now = self.local(context);
        if let Some(partition) = self.replicas.get_mut(&rebuild.partition) {
            let effects = partition
                .replica
                .producers_rebuilt(rebuild.until, rebuild.scan.states(), now);
            self.perform(rebuild.partition, effects, context);
        }
    }

    /// Records the leader's maximal ISR in the history, if it has changed.
    fn note_maximal_isr(&mut self, id: TopicIdPartition, context: &mut Context) {
        let Some(partition) = self.replicas.get_mut(&id) else {
            return;
        };
        let members = partition.replica.maximal_isr();
        if !members.is_empty() && members != partition.maximal_isr {
            partition.maximal_isr.clone_from(&members);
            let epoch = partition.replica.leader().1;
            context.record(EventKind::MaximalIsrChanged {
                broker: self.broker,
                partition: id,
                epoch,
                members,
            });
        }
    }

    /// Records the replica's leader-epoch cache and producer state in the history, so that the
    /// checker can compare them with the log.
    pub(super) fn note_derived(&self, id: TopicIdPartition, context: &mut Context) {
        if let Some(partition) = self.replicas.get(&id) {
            let log = partition.replica.log();
            context.record(EventKind::Derived {
                broker: self.broker,
                partition: id,
                epochs: log.epochs().entries().to_vec(),
                producers: log.producers().states(),
            });
        }
    }
}

/// Returns the error for a produce request whose batch was appended but may still be lost.
pub(super) fn indeterminate(what: &str) -> Refusal {
    Refusal::new(ErrorCode::NotEnoughReplicasAfterAppend, what)
}
