//! The replica's calls for [its archive](crate::archived) and for restore points.

use std::time::Duration;

use tidelog_types::Offset;
use tidelog_types::archive::Archive;

use super::{Replica, Role};
use crate::archived::{CompactionMark, CutHold, TailNeed, TailStart};
use crate::compaction::CleanerState;
use crate::effect::Effect;
use crate::messages::Assignment;

impl Replica {
    /// Like [`Replica::apply`], with the partition's archive from the same image. Call it also if
    /// only the archive has changed.
    pub fn apply_with_archive(
        &mut self,
        assignment: &Assignment<'_>,
        archive: Option<Archive>,
        is_compacted: bool,
        now: Duration,
    ) -> Vec<Effect> {
        self.log.may_be_compacted |= is_compacted;
        let before = self
            .log
            .tier
            .as_ref()
            .map(|tier| (tier.archive, tier.is_compacted));
        if before == archive.map(|archive| (archive, is_compacted)) {
            return self.apply(assignment, now);
        }
        let mut effects = vec![Effect::ArchiveWork];
        if let Some(archive) = archive {
            let tier = self.log.tier.get_or_insert_default();
            (tier.archive, tier.is_compacted) = (archive, is_compacted);
        } else if let Some(tier) = self.log.tier.take() {
            self.log
                .trim(tier.raised_start.max(tier.archive.start), &mut effects);
        }
        self.log.trim(self.log.deferred_start, &mut effects);
        effects.extend(self.apply(assignment, now));
        self.trim_to_archive(&mut effects);
        effects.extend(self.committed_start().map(Effect::CommittedStart));
        match &mut self.role {
            Role::Leader(leader) => leader.raise_delete_horizon(&mut self.log, &mut effects),
            Role::Follower(follower) => follower.settle(&mut self.log, now, &mut effects),
            Role::Offline(_) => {}
        }
        effects
    }

    /// Returns a start that retention or a trim has raised, and that the metadata lacks (R32).
    pub fn raised_start(&self) -> Option<Offset> {
        let tier = self.log.tier.as_ref()?;
        (self.is_leader() && tier.raised_start > tier.archive.start).then_some(tier.raised_start)
    }

    /// Returns a local start from before the archive existed, which the archive must adopt (R31).
    /// A follower's counts only where it would leave a hole.
    pub fn inherited_start(&self) -> Option<Offset> {
        let archive = self.log.archive().filter(|archive| !archive.is_evictable)?;
        let covered = match &self.role {
            Role::Leader(_) => archive.start,
            Role::Follower(follower) if follower.is_prefix() => archive.end,
            Role::Follower(_) | Role::Offline(_) => return None,
        };
        (self.log.local_start > covered).then_some(self.log.local_start)
    }

    /// Returns the offset up to which this replica could evict, if that is past its local start.
    pub fn evictable_end(&self) -> Option<Offset> {
        let log = &self.log;
        let archive = log.tier.as_ref().filter(|tier| !tier.keeps_all())?.archive;
        let is_prefix = matches!(&self.role, Role::Follower(follower) if follower.is_prefix());
        // A new generation needs the whole log.
        let may_evict = archive.next_generation.is_none() && (is_prefix || log.continues_archive());
        let held = log.hold.map_or(Offset::MAX, |hold| hold.kept_from);
        let end = archive.end.min(log.high_watermark).min(log.durable_end).min(held);
        (may_evict && self.inherited_start().is_none() && end > log.local_start).then_some(end)
    }

    /// Raises the local start as far as R31 allows. A leader's followers do the same.
    pub fn evict(&mut self, generation: u64, local_start: Offset) -> Vec<Effect> {
        let mut effects = Vec::new();
        let is_current =
            |archive: Archive| archive.generation == generation && archive.next_generation.is_none();
        if self.log.archive().is_some_and(is_current) {
            self.log
                .trim(local_start.min(self.log.trim_limit()), &mut effects);
        }
        effects
    }

    /// Returns this replica's use for the state at the archive's end (R34, R35).
    pub fn tail_need(&self) -> Option<TailNeed> {
        self.need_of(self.log.archive()?.live_segment()?.name.end)
    }

    /// Resets the log to a segment's end, if the replica still has a use for that.
    pub fn start_from(&mut self, tail: TailStart, now: Duration) -> Vec<Effect> {
        let mut effects = Vec::new();
        let fits = |archive: Archive| {
            archive.is_evictable && archive.generation == tail.generation && tail.end <= archive.end
        };
        if !self.log.archive().is_some_and(fits) || self.need_of(tail.end).is_none() {
            return effects;
        }
        if let Role::Follower(follower) = &mut self.role {
            follower.start_from(tail);
            follower.settle(&mut self.log, now, &mut effects);
        } else if let Some(takeover) = &mut self.takeover {
            takeover.tail = Some(tail);
            self.take_over(now, &mut effects);
        }
        effects
    }

    /// Reports the end of a compaction pass, complete or not. `erases` is true if the topic sets a
    /// deadline for removal, and `has_removed` if the pass replaced a batch.
    pub fn compacted(&mut self, cleaner: &CleanerState, erases: bool, has_removed: bool) -> Vec<Effect> {
        let before = self.log.compaction;
        let (until, deletions_end) = cleaner.last_pass(&self.cleanable_range()).unwrap_or_default();
        // A pass before the restart may have removed records.
        let may_have_removed = before.until == Offset::ZERO
            && self
                .log
                .archive()
                .is_some_and(|archive| until > archive.clean_end);
        let erasures = before.erasures + u64::from(erases && (has_removed || may_have_removed));
        self.log.compaction = CompactionMark {
            until,
            deletions_end,
            erasures,
        };
        self.archive_work().into_iter().collect()
    }

    /// Reports that a generation is swapped in whose upload began at `mark`.
    pub fn generation_swapped(&mut self, mark: CompactionMark) {
        if let Some(tier) = &mut self.log.tier {
            tier.archived_erasures = mark.erasures;
        }
    }

    /// Keeps the tail as it is now, for a restore point, until [`Replica::release_cut`] or the next
    /// leader epoch. Only a deletion that the metadata commits goes on.
    pub fn hold_at_cut(&mut self) {
        self.log.hold = None;
        let range = self.log.cleanable_range();
        self.log.hold = Some(CutHold {
            cleanable_end: range.until,
            delete_horizon: range.delete_horizon,
            kept_from: self.log.archive().map_or(range.log_start, |archive| archive.end),
        });
    }

    pub fn release_cut(&mut self) -> Vec<Effect> {
        let mut effects = Vec::new();
        if let Some(hold) = self.log.hold.take() {
            self.log.trim(self.log.deferred_start, &mut effects);
            if self
                .log
                .archive()
                .is_some_and(|archive| archive.end > hold.kept_from)
            {
                effects.push(Effect::ArchiveWork);
            }
        }
        effects
    }

    pub(super) fn archive_work(&self) -> Option<Effect> {
        self.log.tier.is_some().then_some(Effect::ArchiveWork)
    }

    /// Drops the state that holds only in one leader epoch.
    pub(super) fn end_epoch(&mut self, effects: &mut Vec<Effect>) {
        effects.extend(self.release_cut());
        self.log.deferred_start = Offset::ZERO;
        if let Some(tier) = &mut self.log.tier {
            tier.raised_start = Offset::ZERO;
        }
    }

    /// On a leader, deletes the records below the archive's start. They were committed, although a
    /// new leader's high watermark may not show that yet.
    pub(super) fn trim_to_archive(&mut self, effects: &mut Vec<Effect>) {
        let Some(tier) = &self.log.tier else { return };
        let start = tier.archive.start.min(self.log.durable_end);
        if self.is_leader() && start > self.log.local_start {
            self.log.advance_high_watermark(start, effects);
            self.log.trim(start, effects);
        }
    }

    /// True if the log must be reset before it leads (R35). A compacted log replaces the archive
    /// instead, unless all its records are deleted.
    pub(super) fn is_behind_archive(&self) -> bool {
        self.log.tier.as_ref().is_some_and(|tier| {
            !self.log.continues_archive() && (!tier.keeps_all() || self.log.log_end < tier.archive.start)
        })
    }

    /// Takes the next step of an election that waits for R5 or R35.
    pub(super) fn take_over(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let Some(mut takeover) = self.takeover.take_if(|_| self.log.is_quiet()) else {
            return;
        };
        let Some(tier) = self.log.tier.as_ref().filter(|_| self.is_behind_archive()) else {
            return self.lead(&takeover.assignment(), now, effects);
        };
        if tier.keeps_all() || tier.archive.live_segment().is_none() {
            self.log.reset(tier.archive.start, None, now, effects);
        } else if let Some(tail) = takeover.tail.take() {
            self.log.reset(tail.end, tail.producers, now, effects);
        }
        self.takeover = Some(takeover);
    }

    fn need_of(&self, end: Offset) -> Option<TailNeed> {
        let tier = self.log.tier.as_ref().filter(|tier| !tier.keeps_all())?;
        match (&self.role, &self.takeover) {
            (Role::Follower(follower), _) => follower.tail_need(&self.log, end),
            (_, Some(takeover)) if takeover.tail.is_none() && end == tier.archive.end => {
                self.is_behind_archive().then_some(TailNeed::Required)
            }
            _ => None,
        }
    }
}
