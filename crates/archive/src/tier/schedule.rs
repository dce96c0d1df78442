//! Runs the jobs of all partitions. Each kind of job has a *lane*, in which partitions take turns.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _, select_biased};
use tidelog_replica::archived::TailNeed;
use tidelog_types::{Offset, TopicIdPartition};

use super::host::{Change, Host};
use super::job::{Job, Memory};
use super::space::{Shortage, Space};
use super::status::Status;
use super::tail;
use super::upload::Hints;
use super::view::{Fault, View, Wake};

/// The delay after a failure starts at two ticks, and doubles up to this power of two.
const MAX_BACKOFF: u32 = 6;
/// Number of pauses after which a transaction that holds up a segment is reported.
const HELD_PAUSES: u32 = 120;

/// Runs tiered storage on a broker until the future is dropped.
pub async fn run<H: Host>(host: &H) {
    let (mut schedule, settings) = (Schedule::new(host), *host.settings());
    let mut running = FuturesUnordered::new();
    let mut tick = pin!(host.sleep(settings.tick).fuse());
    let mut round = pin!(next_round(host, Space::default()).fuse());
    let mut publish_at = Duration::ZERO;
    loop {
        select_biased! {
            () = tick => {
                tick.set(host.sleep(settings.tick).fuse());
                schedule.take_changes();
                if publish_at <= host.now() {
                    publish_at = host.now() + settings.pause();
                    host.publish(schedule.status());
                }
            }
            (space, shortage) = round => {
                round.set(next_round(host, space).fuse());
                schedule.set_shortage(shortage);
            }
            (turn, result) = running.select_next_some() => schedule.finish(turn, result),
        }
        for job in Job::ALL {
            while let Some(turn) = schedule.next_turn(job) {
                running.push(turn.take());
            }
        }
    }
}

async fn next_round(host: &impl Host, mut space: Space) -> (Space, Shortage) {
    host.sleep(host.settings().pause() / 2).await;
    let shortage = space.round(host).await;
    (space, shortage)
}

/// One run of a job.
struct Turn<'a, H> {
    job: Job,
    view: View<'a, H>,
    memory: Memory,
    hints: Hints,
}

impl<H: Host> Turn<'_, H> {
    async fn take(mut self) -> (Self, Result<Wake, Fault>) {
        let result = self.job.run(&self.view, &mut self.memory, self.hints).await;
        (self, result)
    }
}

/// One partition's place in a lane.
#[derive(Default)]
struct Slot {
    memory: Memory,
    /// Its time in the lane's line.
    due: Option<Duration>,
    not_before: Duration,
    at_bytes: u64,
    /// The replica's count at its last change.
    appended_bytes: u64,
}

#[derive(Default)]
struct Lane {
    slots: BTreeMap<TopicIdPartition, Slot>,
    line: BTreeSet<(Duration, TopicIdPartition)>,
    /// The running jobs, each with its replica's change since it began.
    running: BTreeMap<TopicIdPartition, Option<Change>>,
    /// A failing bucket pauses the lane, so that many partitions do not read their logs in vain.
    not_before: Duration,
}

impl Lane {
    /// Lets a job run at `at`, unless it is due earlier.
    fn wake(&mut self, id: TopicIdPartition, at: Duration) {
        let Some(slot) = self.slots.get_mut(&id) else {
            return;
        };
        let at = at.max(slot.not_before);
        if at < slot.due.unwrap_or(Duration::MAX) {
            if let Some(before) = slot.due.replace(at) {
                self.line.remove(&(before, id));
            }
            self.line.insert((at, id));
        }
    }

    fn note(&mut self, id: TopicIdPartition, change: Change, now: Duration) {
        if let Some(missed) = self.running.get_mut(&id) {
            *missed = Some(change).max(*missed);
        } else if change == Change::State
            || self
                .slots
                .get(&id)
                .is_some_and(|slot| slot.appended_bytes >= slot.at_bytes)
        {
            self.wake(id, now);
        }
    }
}

struct Schedule<'a, H> {
    host: &'a H,
    lanes: [Lane; Job::ALL.len()],
    holes: BTreeMap<TopicIdPartition, Range<Offset>>,
    shortage: Shortage,
}

impl<'a, H: Host> Schedule<'a, H> {
    fn new(host: &'a H) -> Self {
        Self {
            host,
            lanes: Default::default(),
            holes: BTreeMap::new(),
            shortage: Shortage::default(),
        }
    }

    fn take_changes(&mut self) {
        let now = self.host.now();
        for (id, change) in self.host.take_changes() {
            let view = View::of(self.host, id);
            match view.as_ref().filter(|view| view.is_leader).and_then(View::hole) {
                Some(hole) => self.holes.insert(id, hole),
                None => self.holes.remove(&id),
            };
            for (job, lane) in Job::ALL.into_iter().zip(&mut self.lanes) {
                if change == Change::State && view.as_ref().is_some_and(|view| job.applies(view)) {
                    lane.slots.entry(id).or_default();
                }
                if let Some((view, slot)) = view.as_ref().zip(lane.slots.get_mut(&id)) {
                    slot.appended_bytes = view.appended_bytes;
                    if slot.memory.rescope(view) {
                        slot.not_before = Duration::ZERO;
                    }
                }
                lane.note(id, change, now);
            }
        }
    }

    fn next_turn(&mut self, job: Job) -> Option<Turn<'a, H>> {
        let (lane, now) = (&mut self.lanes[job as usize], self.host.now());
        while lane.not_before <= now && lane.running.len() < job.max_running() && lane.line.first()?.0 <= now
        {
            let (_, id) = lane.line.pop_first()?;
            let Some(view) = View::of(self.host, id).filter(|view| job.applies(view)) else {
                lane.slots.remove(&id);
                continue;
            };
            lane.running.insert(id, None);
            let slot = lane.slots.entry(id).or_default();
            slot.due = None;
            slot.memory.rescope(&view);
            let memory = slot.memory.clone();
            let hints = Hints {
                lost: self.lost(&view),
                urgent_bytes: self.shortage.urgent_bytes,
            };
            return Some(Turn {
                job,
                view,
                memory,
                hints,
            });
        }
        None
    }

    fn finish(&mut self, turn: Turn<'_, H>, result: Result<Wake, Fault>) {
        let (id, now, settings) = (turn.view.id, self.host.now(), self.host.settings());
        let lane = &mut self.lanes[turn.job as usize];
        if matches!(result, Err(Fault::Bucket(_))) {
            lane.not_before = now + settings.pause();
        }
        let is_loss = matches!(result, Err(Fault::Loss(..)));
        let slot = lane.slots.entry(id).or_default();
        slot.memory = turn.memory;
        let (wake, rest_ticks) = if let Ok(wake) = result {
            slot.memory.failures = 0;
            (wake, turn.job.rest_ticks())
        } else {
            slot.memory.failures = slot.memory.failures.saturating_add(1);
            (Wake::NOW, 1 << slot.memory.failures.min(MAX_BACKOFF))
        };
        slot.memory.fault = result.err();
        (slot.not_before, slot.at_bytes) = (now + rest_ticks * settings.tick, wake.at_bytes);
        lane.wake(id, wake.at);
        if let Some(Some(change)) = lane.running.remove(&id) {
            lane.note(id, change, now);
        }
        if is_loss {
            self.lanes[Job::Upload as usize].note(id, Change::State, now);
        }
    }

    /// Wakes the uploads that would make room, or that would replace a lost segment.
    fn set_shortage(&mut self, shortage: Shortage) {
        let uploads = &mut self.lanes[Job::Upload as usize];
        let lost = shortage
            .faults
            .iter()
            .filter(|(_, (_, fault))| matches!(fault, Fault::Loss(..)));
        let mut woken: Vec<_> = lost.map(|(id, _)| *id).collect();
        if let Some(urgent_bytes) = shortage.urgent_bytes {
            let large = uploads
                .slots
                .iter()
                .filter(|(_, slot)| slot.backlog_bytes() >= urgent_bytes);
            woken.extend(large.map(|(id, _)| *id));
        }
        for id in woken {
            uploads.note(id, Change::State, self.host.now());
        }
        self.shortage = shortage;
    }

    /// Returns the highest offset at which a job has met a lost segment of the archive.
    fn lost(&self, view: &View<'_, H>) -> Option<Offset> {
        let slots = self.lanes.iter().filter_map(|lane| lane.slots.get(&view.id));
        let of_jobs = slots.filter_map(|slot| Some((slot.memory.scope?.1, slot.memory.fault.as_ref()?)));
        let of_space = self
            .shortage
            .faults
            .get(&view.id)
            .map(|(generation, fault)| (*generation, fault));
        of_jobs
            .chain(of_space)
            .filter_map(|(generation, fault)| lost_offset(view, generation, fault))
            .max()
    }

    fn status(&self) -> Status {
        let mut status = Status {
            holes: self.holes.clone().into_iter().collect(),
            ..Status::default()
        };
        let held_before = self
            .host
            .now()
            .checked_sub(HELD_PAUSES * self.host.settings().pause());
        for (id, slot) in &self.lanes[Job::Upload as usize].slots {
            status.backlog_bytes += slot.backlog_bytes();
            let held = slot
                .memory
                .uploads
                .held
                .filter(|(_, since)| Some(*since) <= held_before);
            status
                .held_by_transaction
                .extend(held.map(|(offset, _)| (*id, offset)));
        }
        let slots = self.lanes.iter().flat_map(|lane| &lane.slots);
        let of_jobs =
            slots.filter_map(|(id, slot)| Some((*id, slot.memory.scope?.1, slot.memory.fault.as_ref()?)));
        let of_space = self
            .shortage
            .faults
            .iter()
            .map(|(id, (generation, fault))| (*id, *generation, fault));
        let faults = of_jobs
            .chain(of_space)
            .filter(|(.., fault)| !matches!(fault, Fault::Outdated | Fault::Paused));
        for (id, generation, fault) in faults {
            let Some(view) = View::of(self.host, id) else {
                continue;
            };
            status.last_error.get_or_insert_with(|| (id, fault.to_string()));
            status
                .missing
                .extend(lost_offset(&view, generation, fault).map(|offset| (id, offset)));
            status
                .awaiting_bucket
                .extend((tail::need(&view) == Some(TailNeed::Required)).then_some(id));
        }
        status.shortened()
    }
}

impl Slot {
    const fn backlog_bytes(&self) -> u64 {
        self.memory.uploads.backlog.bytes_at(self.appended_bytes)
    }
}

/// Returns the offset of a loss, unless its segment has been deleted or replaced since.
fn lost_offset<H>(view: &View<'_, H>, generation: u64, fault: &Fault) -> Option<Offset> {
    let &Fault::Loss(offset, _) = fault else {
        return None;
    };
    (generation == view.archive.generation && offset >= view.archive.start).then_some(offset)
}
