//! Finds the work that a queue starts by itself, and the time of its next.

use std::time::Duration;

use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::queue::QueueSettings;
use tidelog_cluster::security::SecurityImage;
use tidelog_coordinator::Now;
use tidelog_types::TopicIdPartition;
use tidelog_types::mutant::{self, Mutant};

use crate::command::Task;
use crate::limits::{CREDIT_TERM, Limits};
use crate::lookahead::Lookahead;
use crate::partition::{Partition, Source};
use crate::queue::Queue;
use crate::record::{TimeRule, monotonic_at};

/// Pause after the log refused a queue's own write.
const WRITE_RETRY: Duration = Duration::from_millis(250);
/// Number of partitions with a task above which a queue notes them, instead of searching for each.
const FEW_PARTITIONS: usize = 16;

/// The inputs of the schedule beside the queue.
#[derive(Clone, Copy)]
pub(crate) struct Circumstances {
    pub(crate) now: Now,
    pub(crate) limits: Limits,
    pub(crate) ahead: Lookahead,
    pub(crate) metadata_index: MetadataIndex,
    /// True if every broker's reads observe the scan's epoch (W13).
    pub(crate) may_scan_ahead: bool,
    /// True if every broker keeps a partition's timing (W20), and a dead record's duty (W23).
    pub(crate) is_level_six: bool,
    /// True if every broker keeps a record's releases (W4), and spared records (W20).
    pub(crate) is_level_seven: bool,
}

impl Queue {
    /// Ends the locks, delays and pauses that are over.
    pub(crate) fn advance(&mut self, now: Duration) {
        if std::mem::take(&mut self.was_refused) {
            self.unwritable_until = Some(now + WRITE_RETRY);
        }
        self.should_grant |= self.consumers.advance(now);
        let has_grace = self.consumers.are_changing() && (self.consumers.are_missing() || self.room() > 0);
        if !has_grace {
            self.consumers.expect_at_most(0);
        }
        for (id, partition) in &mut self.partitions {
            partition.has_grace = has_grace;
            self.should_grant |= partition.advance(now);
            for (tenant, usage) in partition.list.take_changed_tenants() {
                self.tenants.set_usage(tenant, *id, usage);
            }
        }
        self.renew_promises(now);
    }

    /// A promise lasts for as long as consumers have room (W16).
    fn renew_promises(&mut self, now: Duration) {
        let is_due = |own: &Partition| own.promised.is_some_and(|(_, until)| until <= now);
        if self.partitions.values().any(is_due) {
            let lasts = self.available() > 0 && self.amqp_room() > 0;
            for own in self.partitions.values_mut().filter(|own| is_due(own)) {
                own.promised = own
                    .promised
                    .filter(|_| lasts)
                    .map(|(end, _)| (end, now + CREDIT_TERM));
            }
        }
    }

    /// Returns the most urgent task. Dead records go before a grant, and a grant goes before a scan
    /// because it makes room.
    pub(crate) fn next_task(&self, at: Circumstances, security: &SecurityImage) -> Option<Task> {
        let now = at.now.monotonic;
        let is_overdue = self.waiters.overdue(now).next().is_some();
        if self.unwritable_until.is_some_and(|until| until > now) {
            return is_overdue.then_some(Task::Grant);
        }
        let settings = self.image.as_ref().map(|image| &image.settings);
        let mut partitions = self.partitions.iter();
        if let Some(task) = partitions.find_map(|(id, partition)| partition.upkeep(*id, settings, at)) {
            return Some(task);
        }
        if let Some(id) = settings.and_then(|_| self.with_orphaned_lock(at, security)) {
            return Some(Task::Revoke(id));
        }
        if is_overdue || (self.should_grant && self.waiters.count() > 0) {
            return Some(Task::Grant);
        }
        if let Some((id, _)) = self.surplus() {
            return Some(Task::Shorten(id));
        }
        let (settings, mut partitions) = (settings?, self.partitions.iter());
        partitions.find_map(|(id, partition)| self.job(*id, partition, settings, at))
    }

    /// Notes the partitions with a task, if they are many. Each search for the most urgent task
    /// visits all partitions, so a wide queue would take the square of their number to start.
    pub(crate) fn plan(&mut self, at: Circumstances) {
        if self.partitions.len() > FEW_PARTITIONS {
            let due = self
                .partitions
                .iter()
                .filter(|(id, own)| self.task_of(**id, own, at).is_some());
            let agenda: Vec<_> = due.rev().map(|(id, _)| *id).collect();
            if agenda.len() > FEW_PARTITIONS {
                self.agenda = agenda;
            }
        }
    }

    /// Takes the next task of the agenda.
    pub(crate) fn next_planned(&mut self, at: Circumstances) -> Option<Task> {
        while !self.was_refused
            && let Some(id) = self.agenda.pop()
        {
            let Some(partition) = self.partitions.get_mut(&id) else {
                continue;
            };
            self.should_grant |= partition.advance(at.now.monotonic);
            if let Some(task) = self.task_of(id, &self.partitions[&id], at) {
                return Some(task);
            }
        }
        self.agenda = Vec::new();
        None
    }

    fn task_of(&self, id: TopicIdPartition, partition: &Partition, at: Circumstances) -> Option<Task> {
        let settings = self.image.as_ref().map(|image| &image.settings);
        let upkeep = partition.upkeep(id, settings, at);
        upkeep.or_else(|| self.job(id, partition, settings?, at))
    }

    /// Returns a partition in which a deleted user has a lock.
    fn with_orphaned_lock(&self, at: Circumstances, security: &SecurityImage) -> Option<TopicIdPartition> {
        self.partitions.iter().find_map(|(id, partition)| {
            let locks = &partition.list.index().user_locks;
            locks.orphaned(security, at.metadata_index).next().map(|_| *id)
        })
    }

    /// True if a poll waits until the queue has scanned more of this partition (W11).
    pub(crate) fn is_awaited(&self, id: TopicIdPartition, partition: &Partition) -> bool {
        let waiters = self.waiters.catching_up();
        let mut ends = waiters.flat_map(|waiter| waiter.acquire.catch_up.iter().flatten());
        ends.any(|(own, end)| *own == id && partition.bounds.is_some_and(|bounds| bounds.end < *end))
    }

    fn job(
        &self,
        id: TopicIdPartition,
        partition: &Partition,
        settings: &QueueSettings,
        at: Circumstances,
    ) -> Option<Task> {
        if !partition.is_usable() {
            return None;
        }
        let now = at.now.monotonic;
        let is_wanted = || {
            at.ahead.wants_records(partition, settings)
                || partition.has_new_leader()
                || partition.stale_from().is_some()
                || partition.must_change_filter(settings, at.metadata_index)
        };
        let is_too_slow =
            || partition.scan.running.is_some() && partition.is_scan_lazy && self.is_awaited(id, partition);
        if (partition.scan.may_start(now) || is_too_slow()) && is_wanted() {
            return Some(Task::Scan(id));
        }
        let copies = settings.forwards_dead() && partition.copy.may_start(now);
        let has_dead = partition.list.index().counts.dead > 0;
        if copies && has_dead && partition.uncopied().next().is_some() {
            return Some(Task::CopyDeadLetters(id));
        }
        partition
            .next_audit(at)
            .is_some_and(|due| due <= now)
            .then_some(Task::Audit(id))
    }

    /// Returns the time at which there may be a task again. Call it only when there is none.
    pub(crate) fn next_wake(&self, at: Circumstances) -> Option<Duration> {
        let (now, deadline) = (at.now, self.waiters.next_deadline());
        if let Some(until) = self.unwritable_until.filter(|until| *until > now.monotonic) {
            return Some(deadline.map_or(until, |deadline| deadline.min(until)));
        }
        let times = self.partitions.values().flat_map(|partition| {
            let expiry = partition.list.index().expiries.first();
            [
                partition.list.next_timer(),
                expiry.map(|(at_ms, _)| monotonic_at(*at_ms, now)),
                partition.unread_until,
                partition
                    .promised
                    .filter(|_| expiry.is_some())
                    .map(|(_, until)| until),
                partition.next_audit(at),
                Some(partition.scan.not_before),
                Some(partition.copy.not_before),
                partition.retries.next_round(),
            ]
        });
        times
            .chain([
                deadline,
                self.consumers.next_check.filter(|_| self.available() > 0),
            ])
            .flatten()
            .filter(|at| *at > now.monotonic)
            .min()
    }
}

impl Partition {
    /// Returns true if records may have become available.
    fn advance(&mut self, now: Duration) -> bool {
        let has_woken = !mutant::is_on(Mutant::ForgetToWake) && self.list.advance(now);
        self.retries.advance(&self.list, now);
        self.unread_until.take_if(|until| *until <= now).is_some() || has_woken
    }

    fn next_audit(&self, at: Circumstances) -> Option<Duration> {
        self.audit
            .due(&self.list, self.list.entries().len() >= at.ahead.max_entries())
    }

    fn upkeep(
        &self,
        id: TopicIdPartition,
        settings: Option<&QueueSettings>,
        at: Circumstances,
    ) -> Option<Task> {
        let is_gone = self.source == Source::Absent
            && self
                .bounds
                .is_some_and(|bounds| bounds.known_at <= at.metadata_index);
        if is_gone {
            return Some(Task::Drop(id));
        }
        if self.has_void_entries() {
            return Some(Task::Clean(id));
        }
        let (settings, index) = (settings?, self.list.index());
        if self.is_closed && self.list.entries().len() > index.unsent.len() {
            return Some(Task::Clear(id));
        }
        let is_outdated = |own: TimeRule| own.is_outdated(settings, at.metadata_index);
        if self.bounds.is_some() && self.timing().map_or(at.is_level_six, is_outdated) {
            return Some(Task::Retime(id));
        }
        // Older configs may lack the dead-letter exchange that came with the time to live.
        let is_current = self.timing().is_none_or(|own| own.known_at <= at.metadata_index);
        if is_current && (self.expired(at.now.wall_ms).next().is_some() || !index.spent.is_empty()) {
            return Some(Task::Expire(id));
        }
        if !index.to_drop.is_empty() {
            return Some(Task::DropDead(id));
        }
        if is_current && !index.to_revive.is_empty() {
            return Some(Task::Revive(id));
        }
        let keeps_dead = settings.holds_retention || settings.forwards_dead();
        let is_full = self.list.entries().len() >= at.limits.list_entries;
        (is_full && !keeps_dead && !index.dead.is_empty()).then_some(Task::MakeRoom(id))
    }
}
