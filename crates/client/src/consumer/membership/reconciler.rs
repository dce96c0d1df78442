//! The reconciler task. It moves the member from its owned partitions to its target assignment, and
//! runs the application's hooks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tidelog_member::reconcile::steps;
use tidelog_types::{ErrorCode, TopicPartition};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Command, Commands, Directive};
use crate::client::Client;
use crate::consumer::committer::Committer;
use crate::consumer::listener::Hooks;
use crate::consumer::shared::Shared;
use crate::consumer::slots::SlotId;
use crate::consumer::store::Store;
use crate::error::Result;
use crate::wire::session::AssignedPartition;

/// Time for which a partition that can move waits for others, so that they share one commit.
const GATHERING: Duration = Duration::from_secs(1);

/// State of the reconciler task.
pub(crate) struct Reconciler {
    pub(crate) client: Client,
    pub(crate) shared: Arc<Shared>,
    pub(crate) committer: Committer,
    pub(crate) listener: Arc<dyn Hooks>,
    pub(crate) store: Option<Store>,
    /// The store's lookups that are under way.
    pub(crate) lookups: JoinSet<()>,
    /// Maximum time that a revocation waits for the records that the application holds.
    pub(crate) handover_timeout: Duration,
    pub(crate) directives: watch::Receiver<Directive>,
    pub(crate) commands: Commands,
    /// The revoked partitions that are still owned, with the time and the number of polls at which
    /// each was stopped.
    pub(crate) leaving: BTreeMap<SlotId, (Instant, u64)>,
    /// The member's incarnation at the time its current partitions were assigned. The incarnation
    /// increases each time the member is removed from the group.
    pub(crate) incarnation: u64,
    /// The last incarnation that has an assignment in place, even an empty one.
    pub(crate) assigned: watch::Sender<u64>,
}

impl Reconciler {
    /// Runs until the consumer is closed.
    pub(crate) async fn run(mut self, mut closing: mpsc::Receiver<oneshot::Sender<Result<()>>>) {
        let (mut directives, mut is_alive) = (self.directives.clone(), true);
        let (mut has_freed, mut has_arrivals) = (false, false);
        loop {
            tokio::select! {
                // After an error, the session task has ended, and has already logged the reason.
                changed = directives.changed(), if is_alive => is_alive = changed.is_ok(),
                free = self.settle(has_arrivals), if !self.leaving.is_empty() => {
                    has_freed |= !free.is_empty();
                    self.hand_over(&free).await;
                }
                Some(reply) = closing.recv() => {
                    let _ = reply.send(self.leave().await);
                    return;
                }
                else => return,
            }
            has_arrivals = self.follow(has_freed).await;
            has_freed &= !self.leaving.is_empty();
        }
    }

    /// Takes the steps towards the latest assignment that need no waiting. Returns true if new
    /// partitions wait a moment, so that `revoked` usually comes before `assigned`.
    async fn follow(&mut self, has_freed: bool) -> bool {
        let directive = self.directives.borrow_and_update().clone();
        if directive.incarnation != self.incarnation {
            self.incarnation = directive.incarnation;
            self.leaving.clear();
            self.lose().await;
        }
        let Some(target) = directive.target else {
            return false;
        };
        let mut steps = steps(
            &self.shared.with_slots(|slots| slots.owned(self.incarnation)),
            &target,
        );
        let (since, known) = ((Instant::now(), self.shared.polls().0), self.leaving.len());
        for id in self.stop(&steps.revoke) {
            self.leaving.entry(id).or_insert(since);
        }
        let has_stopped = self.leaving.len() > known;
        // The result of a handler no longer counts once its topic has been created again.
        let replaced: BTreeSet<SlotId> = self.shared.with_slots(|slots| {
            let old = steps.begin.iter().filter_map(|new| slots.id(&new.partition));
            old.filter(|id| slots.by_id[id].is_for_handlers).collect()
        });
        if !replaced.is_empty() {
            self.hand_over(&replaced).await;
        }
        if has_freed || !replaced.is_empty() || self.leaving.is_empty() {
            let _ = self.commands.send(Command::Reconciled {
                stream: directive.stream,
                version: directive.version,
                is_whole: self.leaving.is_empty(),
            });
        }
        if has_stopped && !self.leaving.is_empty() {
            return !steps.begin.is_empty();
        }
        // A partition of a topic that was created again waits until its namesake has left.
        self.shared
            .with_slots(|slots| steps.begin.retain(|new| slots.id(&new.partition).is_none()));
        if steps.begin.is_empty() {
            self.assigned.send_replace(self.incarnation);
        } else {
            self.begin(steps.begin).await;
        }
        false
    }

    async fn hand_over(&mut self, ids: &BTreeSet<SlotId>) {
        if self.shared.identity().incarnation != self.incarnation {
            // The next directive reports the partitions as lost.
            return tokio::task::yield_now().await;
        }
        self.leaving.retain(|id, _| !ids.contains(id));
        if let Err(error) = self.revoke(ids).await {
            let error = match error.code() {
                // The log line states the consequence itself.
                Some(ErrorCode::FencedMemberEpoch) => error.fact(),
                _ => error.to_string(),
            };
            tracing::warn!(%error, "cannot commit offsets for revoked partitions, so their next owner may read some \
                 records again");
        }
    }

    /// Stops delivering the records of these partitions.
    fn stop(&self, partitions: &BTreeSet<AssignedPartition>) -> BTreeSet<SlotId> {
        self.shared.change(|slots| {
            let ids: BTreeSet<SlotId> = partitions
                .iter()
                .filter_map(|assigned| slots.id_of(&assigned.partition, assigned.topic_id))
                .collect();
            for id in &ids {
                slots.leave(*id);
            }
            ids
        })
    }

    /// Waits until the application holds no record of some leaving partitions, or their time is up.
    /// Returns those. With `has_arrivals`, it waits only briefly, and may return none.
    async fn settle(&self, has_arrivals: bool) -> BTreeSet<SlotId> {
        let free = async |(id, (since, polls)): (SlotId, (Instant, u64))| {
            let left = self.handover_timeout.saturating_sub(since.elapsed());
            tokio::select! {
                biased;
                () = self.until_released(id, polls) => {}
                () = crate::runtime::sleep(left) => tracing::warn!(
                    group = %self.committer.group(),
                    partition = self.names(&[id].into()).first().map(ToString::to_string),
                    "a rebalance has waited {:?} for a record that the application still holds, so the \
                     partition's next owner may process it at the same time; mark or drop each record",
                    self.handover_timeout
                ),
            }
            id
        };
        let mut each: FuturesUnordered<_> = self.leaving.clone().into_iter().map(free).collect();
        let first = if has_arrivals { None } else { each.next().await };
        let others = each.take_until(crate::runtime::sleep(GATHERING));
        futures_util::stream::iter(first).chain(others).collect().await
    }

    /// A record is held until its mark. Without that, it is held until it is dropped if other tasks
    /// work on records, and otherwise until the next poll.
    async fn until_released(&self, id: SlotId, polls: u64) {
        loop {
            let progress = self.shared.progress();
            let Some(grant) = self
                .shared
                .with_slots(|slots| Some(Arc::clone(&slots.by_id.get(&id)?.grant)))
            else {
                return;
            };
            let released = grant.released.notified();
            let (now, is_waiting) = self.shared.polls();
            let is_held = self.shared.with_slots(|slots| {
                let is_for_handlers = slots.by_id.get(&id).is_some_and(|slot| slot.is_for_handlers);
                let has_moved_on = if slots.has_marker || is_for_handlers {
                    !grant.is_held()
                } else {
                    is_waiting || now > polls
                };
                !has_moved_on && slots.by_id.get(&id).is_some_and(|slot| !slot.marks.is_settled())
            });
            if !is_held {
                return;
            }
            tokio::select! {
                () = progress => {}
                () = released => {}
            }
        }
    }

    /// Calls the listener, commits the marked records, and removes the partitions.
    async fn revoke(&self, ids: &BTreeSet<SlotId>) -> Result<()> {
        let partitions = self.names(ids);
        if partitions.is_empty() {
            return Ok(());
        }
        self.listener.revoked(&partitions, &self.committer).await;
        let committed = self.committer.commit_marked(Some(ids)).await;
        self.remove(ids);
        tracing::debug!(?partitions, "released partitions");
        committed
    }

    async fn lose(&self) {
        let incarnation = self.incarnation;
        let ids: BTreeSet<SlotId> = self.shared.with_slots(|slots| {
            let all: Vec<SlotId> = slots.by_id.keys().copied().collect();
            all.into_iter()
                .filter(|id| !slots.is_of_incarnation(*id, incarnation))
                .collect()
        });
        let partitions = self.names(&ids);
        self.remove(&ids);
        if !partitions.is_empty() {
            self.listener.lost(&partitions).await;
        }
    }

    async fn begin(&mut self, partitions: BTreeSet<AssignedPartition>) {
        for assigned in &partitions {
            self.client.inner.metadata.want(&assigned.partition.topic);
        }
        let incarnation = self.incarnation;
        let add = |slots: &mut crate::consumer::slots::Slots| {
            // A newer directive may have taken these partitions back, and is applied next.
            if self.directives.has_changed().unwrap_or(true) {
                return None;
            }
            let add = |assigned: AssignedPartition| slots.add(assigned, Some(incarnation));
            Some(partitions.into_iter().map(add).collect::<BTreeSet<SlotId>>())
        };
        let Some(ids) = self.shared.change(add) else {
            return;
        };
        self.assigned.send_replace(self.incarnation);
        // Restart the `max_poll_interval` timer. If it were about to expire, the member would leave
        // the group right after receiving these partitions.
        self.shared.reset_poll_timer();
        let names = self.names(&ids);
        self.listener.assigned(&names).await;
        let Some(store) = self.store.clone() else {
            return self
                .shared
                .change(|slots| ids.into_iter().for_each(|id| slots.begin(id, None)));
        };
        let open = self.shared.with_slots(|slots| {
            let read = |id| Some((id, slots.by_id.get(&id)?.as_assigned()));
            ids.into_iter().filter_map(read).collect()
        });
        while self.lookups.try_join_next().is_some() {}
        let member = (Arc::clone(&self.shared), self.committer.clone());
        self.lookups.spawn(store.begin(member, open));
    }

    /// Revokes all partitions and leaves the group. Returns the commit's error, if any; the member
    /// leaves regardless.
    async fn leave(&mut self) -> Result<()> {
        let all = self.shared.with_slots(|slots| slots.owned(self.incarnation));
        let ids = self.stop(&all);
        let committed = self.revoke(&ids).await;
        let _ = self.commands.send(Command::Leave);
        committed
    }

    fn names(&self, ids: &BTreeSet<SlotId>) -> Vec<TopicPartition> {
        self.shared.with_slots(|slots| {
            let mut names: Vec<TopicPartition> = ids
                .iter()
                .filter_map(|id| Some(slots.by_id.get(id)?.partition.clone()))
                .collect();
            names.sort_unstable();
            names
        })
    }

    fn remove(&self, ids: &BTreeSet<SlotId>) {
        self.shared.change(|slots| {
            for id in ids {
                slots.remove(*id);
            }
        });
    }
}
