//! The reconciler task. It moves the member from its owned partitions to its target assignment, and
//! runs the application's hooks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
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
    pub(crate) closing: mpsc::Receiver<oneshot::Sender<Result<()>>>,
    /// The member's incarnation at the time its current partitions were assigned. The incarnation
    /// increases each time the member is removed from the group.
    pub(crate) incarnation: u64,
    /// The last incarnation that has an assignment in place, even an empty one.
    pub(crate) assigned: watch::Sender<u64>,
}

impl Reconciler {
    /// Runs until the consumer is closed.
    pub(crate) async fn run(mut self) {
        let mut is_alive = true;
        loop {
            tokio::select! {
                changed = self.directives.changed(), if is_alive => match changed {
                    Ok(()) => self.follow().await,
                    // The session task has ended, and has already logged the reason.
                    Err(_) => is_alive = false,
                },
                Some(reply) = self.closing.recv() => {
                    let _ = reply.send(self.leave().await);
                    return;
                }
                else => return,
            }
        }
    }

    async fn follow(&mut self) {
        let directive = self.directives.borrow_and_update().clone();
        if directive.incarnation != self.incarnation {
            self.incarnation = directive.incarnation;
            self.lose().await;
        }
        let Some(target) = directive.target else { return };
        let steps = steps(
            &self.shared.with_slots(|slots| slots.owned(self.incarnation)),
            &target,
        );
        let report = |is_whole| {
            let _ = self.commands.send(Command::Reconciled {
                stream: directive.stream,
                version: directive.version,
                is_whole,
            });
        };
        if !steps.revoke.is_empty() {
            let mut held = self.stop(&steps.revoke);
            let since = (Instant::now(), self.shared.polls().0);
            while !held.is_empty() {
                let free = self.settle(&held, since).await;
                if self.shared.identity().incarnation != self.incarnation {
                    // The next directive reports the partitions as lost.
                    return;
                }
                self.hand_over(&free).await;
                held = &held - &free;
                if !held.is_empty() {
                    report(false);
                }
            }
        }
        report(true);
        if steps.begin.is_empty() {
            self.assigned.send_replace(self.incarnation);
        } else {
            self.begin(steps.begin).await;
        }
    }

    async fn hand_over(&self, ids: &BTreeSet<SlotId>) {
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

    /// Waits until the application holds no record of some of these partitions, and returns those.
    /// Returns all if the member ends or loses them. `since` has the time and the number of polls
    /// at which they were stopped.
    async fn settle(&self, ids: &BTreeSet<SlotId>, (began, polls): (Instant, u64)) -> BTreeSet<SlotId> {
        let released = async {
            let each = ids.iter().map(|id| self.until_released(*id, polls).map(|()| *id));
            let mut each: FuturesUnordered<_> = each.collect();
            let first = each.next().await;
            let others = each.take_until(crate::runtime::sleep(GATHERING));
            futures_util::stream::iter(first).chain(others).collect().await
        };
        let mut identities = self.shared.identities();
        let is_over = async {
            while identities.borrow_and_update().incarnation == self.incarnation && !self.shared.has_ended() {
                let _ = identities.changed().await;
            }
        };
        tokio::select! {
            biased;
            free = released => return free,
            () = is_over => {}
            () = crate::runtime::sleep(self.handover_timeout.saturating_sub(began.elapsed())) => {
                let partitions: Vec<_> = self.names(ids).iter().map(ToString::to_string).collect();
                tracing::warn!(
                    group = %self.committer.group(),
                    partitions = %partitions.join(", "),
                    "a rebalance has waited {:?} for a record that the application still holds, so the \
                     partition's next owner may process it at the same time; mark or drop each record",
                    self.handover_timeout
                );
            }
        }
        ids.clone()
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
