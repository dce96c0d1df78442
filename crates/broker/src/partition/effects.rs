//! Performs a replica's effects on a real broker.

use std::ops::Range;
use std::sync::Arc;

use tidelog_archive::tier::Change;
use tidelog_fair::Party;
use tidelog_log::{LogStore, ResetLog, StoreError, Truncate};
use tidelog_record::BatchView;
use tidelog_replica::link::LinkWork;
use tidelog_replica::{Effect, IsrProposal, LostProduces, ProducerScan};
use tidelog_types::{BrokerId, LocalPartition, Offset, ProducerState};

use super::context::{Role, RoleChange};
use super::event_log::PartitionEvent;
use super::partition::Partition;
use super::stage_times::ProduceStage;
use super::state::{State, indeterminate};

/// Size of one read when producer state is rebuilt from the log, in bytes.
const SCAN_BYTES: usize = 1024 * 1024;

impl Partition {
    /// Performs effects in order, under the partition's lock.
    pub(super) fn perform(self: &Arc<Self>, state: &mut State, effects: Vec<Effect>) {
        for effect in effects {
            self.perform_one(state, effect);
        }
        self.tick_later(state);
    }

    /// Adds the partition to the timer's list if it needs ticks.
    pub(super) fn tick_later(&self, state: &mut State) {
        if state.begins_ticking() {
            self.context.ticking.lock().push(self.id());
        }
    }

    fn perform_one(self: &Arc<Self>, state: &mut State, effect: Effect) {
        let store = &self.context.store;
        match effect {
            Effect::BecameLeader { epoch, start_offset } => {
                self.role_changed(state, Role::Leader { epoch, start_offset });
            }
            Effect::BecameFollower { leader, epoch } => {
                self.role_changed(state, Role::Follower { leader, epoch });
                self.notify_leader(state, LinkWork::Fetch);
            }
            Effect::WentOffline => self.role_changed(state, Role::Offline),
            Effect::Written(end) => {
                self.passed(state, ProduceStage::Write, end);
                if state.written(end) {
                    self.notify_leader(state, LinkWork::Fetch);
                }
            }
            Effect::Durable(end) => {
                self.passed(state, ProduceStage::Sync, end);
                state.durable(end);
                self.notify_leader(state, LinkWork::Durable);
            }
            Effect::HighWatermark(end) => {
                self.passed(state, ProduceStage::Replicate, end);
                if state.committed(end) {
                    self.context.to_checkpoint.lock().push(self.id());
                }
                if state.replica().is_leader() {
                    self.note_change(state, Change::Growth);
                }
                if state.latest_became_known() {
                    self.context.serving.send_replace(());
                }
            }
            Effect::DurableStart(_) | Effect::CleanEnd(_) => self.notify_leader(state, LinkWork::Durable),
            Effect::DeleteHorizon(_) => state.notify_followers(),
            Effect::CommittedStart(log_start) => state.start_committed(log_start),
            Effect::FailProduces(why) => {
                let error = indeterminate(match why {
                    LostProduces::LeadershipLost => {
                        "the partition leader changed before the write was acknowledged"
                    }
                    LostProduces::NotEnoughReplicas => "the ISR shrank below min.insync.replicas",
                });
                let (leader, epoch) = state.replica().leader();
                state.lost(why, &error.with_leader(leader.map(|leader| (leader, epoch))));
            }
            Effect::ProposeIsr(proposal) => self.propose(proposal, &state.replica().maximal_isr()),
            Effect::Truncate {
                to,
                producers,
                forgotten,
            } => {
                tracing::debug!(partition = %self.name(), %to, "truncating this replica's log");
                state.truncated(to);
                store.truncate(Truncate {
                    partition: self.local,
                    to,
                    producers,
                    forgotten,
                });
            }
            Effect::Trim { log_start } => {
                store.trim(self.local, log_start);
                state.trimmed();
                self.note_change(state, Change::State);
            }
            Effect::ResetLog { start, producers } => {
                tracing::debug!(partition = %self.name(), %start, "discarding this replica's log, which \
                                                                   continues empty from a new start offset");
                state.truncated(start);
                store.reset_log(ResetLog {
                    partition: self.local,
                    start,
                    producers,
                });
            }
            Effect::RebuildProducers { from, until } => self.rebuild_producers(from, until),
            Effect::ArchiveWork => self.context.tier.note(self.id(), Change::State),
            Effect::FetchAgain => self.notify_leader(state, LinkWork::Fetch),
            Effect::TruncatedCommitted {
                new_end,
                high_watermark,
            } => {
                tracing::error!(
                    partition = %self.name(), %new_end, %high_watermark,
                    "this replica discarded committed records to match its leader's log, so they may be \
                     lost; check for an unclean leader election"
                );
            }
        }
    }

    fn passed(&self, state: &mut State, stage: ProduceStage, end: Offset) {
        let context = &self.context;
        state
            .timed()
            .passed((stage, end), || context.now(), &context.stages);
    }

    fn role_changed(&self, state: &mut State, role: Role) {
        state.timed().forget();
        self.note_change(state, Change::State);
        tracing::debug!(partition = %self.name(), ?role, "replica role changed");
        let leads = matches!(role, Role::Leader { .. });
        {
            let mut schedule = self.context.retention.schedule.lock();
            if leads {
                schedule.soon(self.id());
            } else {
                schedule.forget(self.id());
            }
        }
        match (state.role_changed(leads), leads) {
            (false, true) => self.context.note(PartitionEvent::BecameLeader, self.id()),
            (true, false) => self.context.note(PartitionEvent::LostLeadership, self.id()),
            _ => {}
        }
        self.context.hooks.role_changed(RoleChange {
            partition: self.id(),
            role,
        });
    }

    /// Signals to the replication link that this follower has something to send to its leader. Does
    /// nothing if this replica is not a follower.
    pub(super) fn notify_leader(&self, state: &State, work: LinkWork) {
        if let Some(leader) = state.follows()
            && let Some(links) = self.context.links.get()
        {
            links.queue(leader, self.id(), work);
        }
    }

    /// Sends an ISR proposal. `maximal_isr` holds the members of the current and the proposed ISR.
    fn propose(self: &Arc<Self>, proposal: IsrProposal, maximal_isr: &[BrokerId]) {
        tracing::debug!(partition = %self.name(), isr = ?proposal.isr, "proposing an ISR update");
        let event = if proposal.isr.len() < maximal_isr.len() {
            PartitionEvent::IsrShrinking
        } else {
            PartitionEvent::IsrExpanding
        };
        let is_leaving = |member: &BrokerId| proposal.isr.iter().all(|(broker, _)| broker != member);
        let mut events = self.context.events.lock();
        events.note_leaving(maximal_isr.iter().copied().filter(is_leaving));
        events.note(event, self.id(), self.context.now());
        drop(events);
        let partition = Arc::clone(self);
        let answer = self.context.hooks.propose_isr(self.id(), proposal.clone());
        let task = async move {
            let outcome = answer.await;
            tracing::debug!(partition = %partition.name(), ?outcome, "ISR update finished");
            partition.drive(|replica, now| replica.isr_changed(&proposal, &outcome, now));
        };
        self.context.tasks.spawn_on(task, &self.context.runtime);
    }

    fn rebuild_producers(self: &Arc<Self>, from: Offset, until: Offset) {
        tracing::debug!(partition = %self.name(), %from, %until, "rebuilding producer state from the log");
        let partition = Arc::clone(self);
        let task = async move {
            let own = Arc::clone(&partition);
            let scan = move || {
                scan(&*own.context.store, own.local, from..until, || {
                    own.tiers().local_start
                })
            };
            let scanned = partition.context.readers.run(&Party::Brokers, scan).await;
            match scanned {
                Ok(producers) => {
                    partition.drive(|replica, now| replica.producers_rebuilt(until, producers, now));
                }
                // The follower stays stuck. Its log is unreadable, so every other read of the log
                // also returns an error.
                Err(error) => {
                    tracing::error!(
                        partition = %partition.name(),
                        error = error.to_string(),
                        "cannot rebuild producer state from the log, so this replica has stopped \
                         following its leader; check the disk"
                    );
                }
            }
        };
        self.context.tasks.spawn_on(task, &self.context.runtime);
    }
}

/// Rebuilds producer state by replaying a range of the log (P25).
fn scan(
    store: &dyn LogStore,
    partition: LocalPartition,
    offsets: Range<Offset>,
    mut local_start: impl FnMut() -> Offset,
) -> Result<Vec<ProducerState>, StoreError> {
    let mut scan = ProducerScan::new(offsets);
    while let Some(wanted) = scan.wanted() {
        let read = store.read(partition, wanted.start, wanted.end, SCAN_BYTES)?;
        let infos = read
            .batches
            .iter()
            .map(|bytes| BatchView::new(bytes).map(|view| view.info()));
        let infos = infos
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| StoreError::Corrupt {
                partition,
                offset: wanted.start,
                what: error.to_string(),
            })?;
        scan.took(&infos, local_start());
    }
    Ok(scan.states())
}

#[cfg(test)]
mod tests {
    use tidelog_types::{ProducerEpoch, ProducerId, ProducerStamp, Sequence};

    use super::*;
    use crate::partition::Acks;
    use crate::partition::testing::{Rig, batch};

    #[tokio::test]
    async fn r33_scan_keeps_no_producer_from_before_an_eviction() {
        let mut rig = Rig::new();
        let id = rig.topic("t", 1, 1);
        for (producer, sequence) in [(1, 0), (1, 1), (2, 0)] {
            let stamp = ProducerStamp {
                id: ProducerId(producer),
                epoch: ProducerEpoch(0),
                base_sequence: Sequence::from_wire(sequence).unwrap(),
            };
            let produce = rig
                .produce(batch(SCAN_BYTES * 2 / 3).stamped(Some(stamp)), Acks::None)
                .await;
            let _appended = rig.manager.append(id, produce).unwrap();
        }
        let store = rig.store.upgrade().unwrap();
        while store.step_write() || store.step_sync() {}
        let found = |later_start| {
            let mut start = Offset(0);
            let starts = || std::mem::replace(&mut start, later_start);
            let states = scan(&*store, rig.partition(id).local, Offset(0)..Offset(3), starts);
            states.unwrap().iter().map(|state| state.id.0).collect::<Vec<_>>()
        };
        assert_eq!(found(Offset(1)), [1, 2]);
        assert_eq!(found(Offset(2)), [2]);
        assert!(found(Offset(3)).is_empty());
    }
}
