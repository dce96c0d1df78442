//! A member's handlers, which the client's [`Scheduler`] and [`Marks`] drive. They take their time,
//! fail, and now and then give up. Each process draws its own settings.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_history::EventKind;
use tidelog_history::event::{Name, ReadRecord};
use tidelog_history::handler_event::{HandlerEvent, Lane};
use tidelog_member::marks::Marks;
use tidelog_member::reconcile::steps;
use tidelog_member::scheduler::{Job, Order, Outcome, Scheduler, Settings, Turn};
use tidelog_types::{LeaderEpoch, Offset, TopicIdPartition};

use super::{Commit, Member};
use crate::context::Context;

/// The handlers of one process.
pub(super) struct Handlers {
    /// Each record carries its lane, as the checker expects it.
    scheduler: Scheduler<Lane>,
    order: Order,
    key_count: u64,
    failures_per_mille: u64,
    marks: BTreeMap<TopicIdPartition, Marks>,
    /// The turns that run, each with the time of its end.
    running: Vec<(Duration, Turn<Lane>)>,
}

impl Handlers {
    /// Draws a process's handlers, if the run has any.
    pub(super) fn of_run(context: &mut Context) -> Option<Box<Self>> {
        if !context.config.has_handlers {
            return None;
        }
        let random = &mut context.random;
        let order = random.pick(&[Order::Key, Order::Key, Order::Key, Order::Partition, Order::None])?;
        Some(Box::new(Self {
            scheduler: Scheduler::new(Settings {
                concurrency: random.pick(&[1, 2, 8, 32])?,
                order,
                max_batch: random.pick(&[1, 1, 5])?,
                first_pause: Duration::from_millis(100),
                max_pause: random.millis(100, 3000),
                max_bytes: random.pick(&[1000, 10_000, 1 << 20])?,
            }),
            order,
            key_count: random.pick(&[2, 5, 40])?,
            failures_per_mille: random.pick(&[10, 100, 400])?,
            marks: BTreeMap::new(),
            running: Vec::new(),
        }))
    }

    /// Begins a partition at a commit.
    pub(super) fn begin(&mut self, id: TopicIdPartition, offset: Offset, metadata: &str) {
        let mut marks = Marks::from(offset);
        marks.inherit(metadata);
        self.marks.insert(id, marks);
        self.scheduler.set_partition_count(self.marks.len());
    }

    pub(super) fn lose(&mut self, id: TopicIdPartition) {
        self.marks.remove(&id);
        self.scheduler.lose(id);
        self.scheduler.set_partition_count(self.marks.len());
    }

    pub(super) fn wants_more(&self, id: TopicIdPartition) -> bool {
        self.scheduler.wants_more(id)
    }

    pub(super) fn frontier(&self, id: TopicIdPartition) -> Option<Offset> {
        self.marks.get(&id).map(Marks::frontier)
    }

    pub(super) fn committable(&self, id: TopicIdPartition) -> Option<Commit> {
        let marks = self.marks.get(&id)?;
        let offset = marks.at_frontier().offset;
        Some((offset, marks.metadata_at(offset)))
    }

    pub(super) fn skip_to(&mut self, id: TopicIdPartition, offset: Offset) {
        if let Some(marks) = self.marks.get_mut(&id) {
            marks.skip_to(offset);
        }
    }

    /// Takes a fetch's records until the scheduler is full, and returns the offset to fetch next.
    pub(super) fn admit(
        &mut self,
        member: &Name,
        partition: TopicIdPartition,
        (records, next): (impl Iterator<Item = (ReadRecord, LeaderEpoch)>, Offset),
        context: &mut Context,
    ) -> Offset {
        let marks = self.marks.get_mut(&partition).expect("a fetch follows the start");
        for (ReadRecord { offset, value }, epoch) in records {
            if marks.handed_out(offset, epoch) {
                context.history.stats.inherited_records += 1;
                continue;
            }
            let key = (!value.0.is_multiple_of(11)).then_some(value.0 % self.key_count);
            let lane = Lane {
                member: member.clone(),
                partition,
                key: match self.order {
                    Order::Partition => Some(0),
                    Order::Key => key,
                    Order::None => None,
                },
            };
            context.record_of_handlers(HandlerEvent::Admitted(lane.clone(), offset));
            let bytes = context.random.between(1, 200) as usize;
            let job = Job::new(offset, key, bytes, lane, context.now);
            if !self.scheduler.admit(partition, job) {
                return offset.next();
            }
        }
        marks.skip_to(next);
        next
    }

    /// Ends the turns that are due, and starts others.
    fn run(&mut self, has_lease: bool, is_calm: bool, context: &mut Context) {
        let now = context.now;
        self.scheduler.retry_due(now);
        loop {
            while let Some(at) = self.running.iter().position(|(end, _)| *end <= now) {
                let (_, turn) = self.running.swap_remove(at);
                self.end(turn, is_calm, context);
            }
            let Some(turn) = self.scheduler.start(has_lease, now) else {
                return;
            };
            let lane = &turn.first.value;
            context.record_of_handlers(HandlerEvent::Started(lane.clone(), offsets_of(&turn)));
            for job in turn.jobs() {
                context.record(EventKind::Delivered {
                    group: Member::group(),
                    member: lane.member.clone(),
                    partition: lane.partition,
                    offset: job.offset,
                });
            }
            let duration = match context.random.below(100) {
                _ if is_calm => Duration::ZERO,
                0..60 => Duration::ZERO,
                60..95 => context.random.millis(1, 100),
                95..99 => context.random.millis(100, 2000),
                _ => context.random.millis(2000, 15_000),
            };
            self.running.push((now + duration, turn));
        }
    }

    fn end(&mut self, turn: Turn<Lane>, is_calm: bool, context: &mut Context) {
        let outcome = if is_calm || !context.random.per_mille(self.failures_per_mille) {
            Outcome::Finished
        } else if context.random.per_mille(20) {
            Outcome::Blocked
        } else {
            Outcome::Failed
        };
        let is_finished = outcome == Outcome::Finished;
        context.record_of_handlers(HandlerEvent::Ended {
            lane: turn.first.value.clone(),
            offsets: offsets_of(&turn),
            is_finished,
        });
        let stats = &mut context.history.stats;
        if !self.scheduler.is_current(&turn) {
            stats.lost_turns += 1;
        } else if is_finished {
            stats.finished_turns += 1;
            let marks = self.marks.get_mut(&turn.partition);
            let marks = marks.expect("a current turn's partition is owned");
            turn.jobs().for_each(|job| marks.mark(job.offset));
        } else {
            stats.failed_turns += 1;
        }
        self.scheduler.end(turn, outcome, context.now);
    }

    fn is_running(&self, id: TopicIdPartition) -> bool {
        let mut turns = self.running.iter().map(|(_, turn)| turn);
        turns.any(|turn| turn.partition == id && self.scheduler.is_current(turn))
    }
}

fn offsets_of(turn: &Turn<Lane>) -> Vec<Offset> {
    turn.jobs().map(|job| job.offset).collect()
}

impl Member {
    pub(super) fn run_handlers(&mut self, context: &mut Context) {
        let Some(handlers) = &mut self.handlers else {
            return;
        };
        handlers.run(self.contact.lease.holds(context.now), self.is_calm, context);
        // Only another process gets past a record that was given up.
        if self.is_calm && handlers.scheduler.failed().any(|(_, is_retried)| !is_retried) {
            self.leave(context);
        }
    }

    /// Gives up each partition that a due assignment takes away, once its handlers have ended and
    /// one commit was tried. Returns true if it has given up any.
    pub(super) fn hand_over(&mut self, context: &mut Context) -> bool {
        let Some(handlers) = &mut self.handlers else {
            return false;
        };
        let due = self.directive.as_ref().filter(|due| due.at <= context.now);
        let taken =
            due.map_or_default(|due| steps(&self.owned.keys().copied().collect(), &due.target).revoke);
        let (mut to_commit, mut done) = (Vec::new(), BTreeSet::new());
        for (id, owned) in &mut self.owned {
            if owned.handover.is_none() && taken.contains(id) {
                owned.handover = Some(false);
                handlers.scheduler.revoke(*id);
            }
            match owned.handover {
                Some(_) if owned.committing.is_some() || handlers.is_running(*id) => {}
                Some(false) => {
                    owned.handover = Some(true);
                    to_commit.push(*id);
                }
                Some(true) => {
                    done.insert(*id);
                }
                None => {}
            }
        }
        for id in to_commit {
            self.commit(id, context);
        }
        self.give_up(&done, context);
        !done.is_empty()
    }
}
