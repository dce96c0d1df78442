//! The unfinished records of one partition.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{Offset, TopicIdPartition};

use super::{Job, Turn};
use crate::quick_map::QuickMap;

type Lanes<T> = QuickMap<u64, VecDeque<Job<T>>>;

/// A turn that runs.
#[derive(Debug)]
pub(super) struct RunningTurn {
    pub(super) offset: Offset,
    pub(super) started: Duration,
    since: Duration,
    lane: Option<u64>,
    generation: u64,
}

#[derive(Debug)]
pub(super) struct Partition<T> {
    /// Differs for each time that the member owns the partition. It is 0 once that is lost.
    pub(super) generation: u64,
    pub(super) is_revoked: bool,
    /// True while it is in the scheduler's line.
    pub(super) is_queued: bool,
    pub(super) count: usize,
    pub(super) bytes: usize,
    /// The records that can start, by offset.
    ready: VecDeque<Job<T>>,
    /// The lanes that have a first record, each with its further ones.
    lanes: Lanes<T>,
    pub(super) running: VecDeque<RunningTurn>,
    /// The records that have failed, each with the time of its retry.
    pub(super) waiting: BTreeMap<Offset, (Job<T>, Option<Duration>)>,
    results: BTreeMap<Offset, Job<T>>,
    /// The first record that was dropped. No result behind it can be committed.
    dropped: Option<Offset>,
}

impl<T> Default for Partition<T> {
    fn default() -> Self {
        Self {
            generation: 0,
            is_revoked: false,
            is_queued: false,
            count: 0,
            bytes: 0,
            ready: VecDeque::new(),
            lanes: Lanes::default(),
            running: VecDeque::new(),
            waiting: BTreeMap::new(),
            results: BTreeMap::new(),
            dropped: None,
        }
    }
}

impl<T> Partition<T> {
    #[inline]
    pub(super) fn admit(&mut self, job: Job<T>) {
        self.count += 1;
        self.bytes += job.bytes;
        let lane = job.lane.filter(|_| !mutant::is_on(Mutant::StartBusyKey));
        match lane.map(|lane| self.lanes.entry(lane)) {
            Some(Entry::Occupied(lane)) => return lane.into_mut().push_back(job),
            Some(Entry::Vacant(lane)) => {
                lane.insert(VecDeque::new());
            }
            None => {}
        }
        self.ready.push_back(job);
    }

    /// Joins the line of partitions, if it has a record to start.
    pub(super) fn line_up(&mut self, id: TopicIdPartition, line: &mut VecDeque<TopicIdPartition>) {
        if !self.is_queued && !self.ready.is_empty() {
            self.is_queued = true;
            line.push_back(id);
        }
    }

    #[inline]
    pub(super) fn start(
        &mut self,
        id: TopicIdPartition,
        (max_batch, share_bytes): (usize, usize),
        now: Duration,
    ) -> Option<Turn<T>> {
        // Once results fill the memory, only the records for which they wait may start.
        let last_result = self
            .results
            .last_key_value()
            .filter(|_| self.bytes > 2 * share_bytes);
        let first = self
            .ready
            .pop_front_if(|job| last_result.is_none_or(|(last, _)| job.offset < *last))?;
        let lane = first.lane.filter(|_| max_batch > 1 && !first.is_alone);
        let rest = lane.and_then(|lane| self.lanes.get_mut(&lane));
        let rest = rest.map_or_default(|lane| lane.drain(..lane.len().min(max_batch - 1)).collect());
        self.running.push_back(RunningTurn {
            offset: first.offset,
            started: now,
            since: first.since,
            lane: first.lane,
            generation: self.generation,
        });
        Some(Turn {
            partition: id,
            first,
            rest,
            generation: self.generation,
        })
    }

    /// Notes that a turn no longer runs.
    pub(super) fn stop(&mut self, turn: &Turn<T>) {
        let is_own = |one: &RunningTurn| (one.offset, one.generation) == (turn.first.offset, turn.generation);
        if let Some(at) = self.running.iter().position(is_own) {
            self.running.remove(at);
        }
    }

    /// Lets a lane's next record start.
    pub(super) fn advance(&mut self, lane: Option<u64>) {
        if let Some(Entry::Occupied(mut lane)) = lane.map(|lane| self.lanes.entry(lane)) {
            if let Some(next) = lane.get_mut().pop_front() {
                self.make_ready(next);
            } else {
                lane.remove();
            }
        }
    }

    fn make_ready(&mut self, job: Job<T>) {
        let at = self.ready.partition_point(|other| other.offset < job.offset);
        self.ready.insert(at, job);
    }

    const fn release(&mut self, job: &Job<T>) {
        self.count -= 1;
        self.bytes -= job.bytes;
    }

    pub(super) fn finish(&mut self, turn: &Turn<T>) {
        turn.jobs().for_each(|job| self.release(job));
        self.advance(turn.first.lane);
    }

    pub(super) fn keep(&mut self, mut turn: Turn<T>, bytes: usize) {
        self.advance(turn.first.lane);
        self.bytes += bytes;
        turn.first.bytes += bytes;
        let jobs = std::iter::once(turn.first).chain(turn.rest);
        self.results.extend(jobs.map(|job| (job.offset, job)));
        self.drop_results();
    }

    /// Drops the records of a turn that has failed after the revocation.
    pub(super) fn abandon(&mut self, turn: &Turn<T>) {
        self.finish(turn);
        self.dropped = self.dropped.into_iter().chain([turn.first.offset]).min();
        self.drop_results();
    }

    fn drop_results(&mut self) {
        let dropped = self.dropped.map(|from| self.results.split_off(&from));
        dropped.iter().flatten().for_each(|(_, job)| self.release(job));
    }

    /// Lets a failed record wait in its lane, before the other records of its batch.
    pub(super) fn hold(&mut self, turn: Turn<T>, due: Option<Duration>) {
        let Turn { mut first, rest, .. } = turn;
        first.is_alone = true;
        if let Some(lane) = first.lane.and_then(|lane| self.lanes.get_mut(&lane)) {
            for mut job in rest.into_iter().rev() {
                job.is_alone = true;
                lane.push_front(job);
            }
        }
        self.waiting.insert(first.offset, (first, due));
    }

    pub(super) fn retry(&mut self, offset: Offset) {
        if let Some((job, _)) = self.waiting.remove(&offset) {
            self.make_ready(job);
        }
    }

    pub(super) fn revoke(&mut self) {
        self.is_revoked = self.generation > 0;
        let waiting = std::mem::take(&mut self.waiting).into_values();
        let followers = std::mem::take(&mut self.lanes).into_values().flatten();
        let ready = std::mem::take(&mut self.ready);
        for job in waiting.map(|(job, _)| job).chain(followers).chain(ready) {
            self.release(&job);
            self.dropped = self.dropped.into_iter().chain([job.offset]).min();
        }
        self.drop_results();
        let busy = self.running.iter().filter_map(|turn| turn.lane);
        self.lanes = busy.map(|lane| (lane, VecDeque::new())).collect();
    }

    /// Forgets a revoked partition, except the lanes of its running turns.
    pub(super) fn lose(&mut self) {
        *self = Self {
            is_queued: self.is_queued,
            lanes: std::mem::take(&mut self.lanes),
            running: std::mem::take(&mut self.running),
            ..Self::default()
        };
    }

    pub(super) fn is_gone(&self) -> bool {
        self.generation == 0 && self.running.is_empty()
    }

    /// Returns the lowest unfinished offset, and the time at which its record arrived.
    pub(super) fn first_unfinished(&self) -> Option<(Offset, Duration)> {
        let running = self
            .running
            .iter()
            .filter(|turn| turn.generation == self.generation);
        let waiting = self.waiting.first_key_value().map(|(_, (job, _))| job);
        // A record can be first in its partition and still follow a turn that was lost.
        let followers = self.lanes.values().filter_map(VecDeque::front);
        let idle = followers.chain(self.ready.front()).chain(waiting);
        let running = running.map(|turn| (turn.offset, turn.since));
        running.chain(idle.map(|job| (job.offset, job.since))).min()
    }

    pub(super) fn take_results(&mut self, values: &mut Vec<T>) {
        if self.results.is_empty() {
            return;
        }
        let end = self.first_unfinished().map_or(Offset::MAX, |(offset, _)| offset);
        let later = self.results.split_off(&end);
        for job in std::mem::replace(&mut self.results, later).into_values() {
            self.release(&job);
            values.push(job.value);
        }
    }

    pub(super) fn idle_values(&mut self) -> impl Iterator<Item = &mut T> {
        let waiting = self.waiting.values_mut().map(|(job, _)| job);
        let jobs = self.lanes.values_mut().flatten().chain(&mut self.ready);
        jobs.chain(waiting)
            .chain(self.results.values_mut())
            .map(|job| &mut job.value)
    }
}
