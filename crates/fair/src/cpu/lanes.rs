//! Chooses whose step runs next, by start-time fair queueing (Goyal, Vin and Cheng, 1996).
//!
//! Each party has a clock that advances by the time of its steps, and the earliest clock goes
//! first. A party that was idle starts a little before all busy ones. A new party gets half of that
//! lead, so that a crowd of new connections does not hold up the old ones.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use crate::party::Party;

/// Number of further parties after which the idle ones are forgotten.
const MAX_IDLE: usize = 4096;
/// Maximum number of parties whose total time is kept apart.
const MAX_TOTALS: usize = 20_000;
/// The time that a party saves up while it is idle. It covers the steps of an ordinary call.
const CREDIT: Duration = Duration::from_millis(20);
/// The present advances by at least this fraction of all steps, so that an endless row of new
/// connections starves nobody.
const DRIFT: u32 = 1024;
/// One in this many of a party's steps is kept from resumed work, so that its busy streams do not
/// starve its new calls.
const RESUMED_STEPS: u64 = 8;

/// The order of one party's steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    /// The work has got what it waited for. It goes first, because it may hold memory or a lock.
    Resumed,
    Yielded,
    New,
}

#[derive(Debug)]
pub(super) struct Lanes<S> {
    by_party: HashMap<Party, Lane<S>>,
    /// The parties that have a step and may use another thread.
    ready: BTreeMap<Place, Party>,
    /// The latest clock at which a step has begun.
    present: Duration,
    arrivals: u64,
    threads_per_party: usize,
    forget_at: usize,
    totals: HashMap<Option<Party>, Duration>,
}

/// A party's clock, and the number of its arrival.
type Place = (Duration, u64);

#[derive(Debug)]
struct Lane<S> {
    clock: Duration,
    running: usize,
    steps: u64,
    resumed: VecDeque<S>,
    others: VecDeque<S>,
    place: Option<Place>,
}

impl<S> Lanes<S> {
    pub(super) fn new(threads_per_party: usize) -> Self {
        Self {
            by_party: HashMap::new(),
            ready: BTreeMap::new(),
            present: CREDIT,
            arrivals: 0,
            threads_per_party,
            forget_at: MAX_IDLE,
            totals: HashMap::new(),
        }
    }

    /// Queues a step. Returns true if its party may use another thread.
    pub(super) fn push(&mut self, party: &Party, step: S, urgency: Urgency) -> bool {
        if self.by_party.len() >= self.forget_at {
            self.by_party
                .retain(|_, lane| lane.running > 0 || lane.place.is_some());
            self.forget_at = self.by_party.len() + MAX_IDLE;
        }
        let (start, threads) = (self.present.saturating_sub(CREDIT), self.threads_per_party);
        self.change(party, |lane| {
            if lane.place.is_none() {
                lane.clock = lane.clock.max(start);
            }
            match urgency {
                Urgency::Resumed => lane.resumed.push_back(step),
                Urgency::Yielded | Urgency::New => lane.others.push_back(step),
            }
            lane.running < threads
        })
    }

    /// Takes the step that a free thread should run.
    pub(super) fn begin(&mut self) -> Option<(Party, S)> {
        let ((clock, _), party) = self.ready.pop_first()?;
        self.present = self.present.max(clock);
        let step = self.change(&party, |lane| {
            lane.running += 1;
            lane.steps += 1;
            if lane.steps.is_multiple_of(RESUMED_STEPS) && !lane.others.is_empty() {
                return lane.others.pop_front();
            }
            lane.resumed.pop_front().or_else(|| lane.others.pop_front())
        });
        Some((party, step?))
    }

    /// Notes that a step has taken `time`.
    pub(super) fn end(&mut self, party: &Party, time: Duration) {
        self.change(party, |lane| {
            lane.running -= 1;
            lane.clock += time;
        });
        self.present += time / DRIFT;
        self.count(party, time);
    }

    /// Adds to a party's total time.
    pub(super) fn count(&mut self, party: &Party, time: Duration) {
        let mut name = Some(party.clone()).filter(|party| !matches!(party, Party::Connection(_)));
        if self.totals.len() >= MAX_TOTALS && !self.totals.contains_key(&name) {
            name = None;
        }
        *self.totals.entry(name).or_default() += time;
    }

    pub(super) fn times(&self) -> Vec<(Option<Party>, Duration)> {
        self.totals.clone().into_iter().collect()
    }

    /// Changes a lane, and with it its place among the ready ones.
    fn change<T>(&mut self, party: &Party, change: impl FnOnce(&mut Lane<S>) -> T) -> T {
        let lane = self.by_party.entry(party.clone()).or_insert_with(|| Lane {
            clock: self.present.saturating_sub(CREDIT / 2),
            running: 0,
            steps: 0,
            resumed: VecDeque::new(),
            others: VecDeque::new(),
            place: None,
        });
        let result = change(lane);
        if let Some(place) = lane.place.take() {
            self.ready.remove(&place);
        }
        if lane.running < self.threads_per_party && !(lane.resumed.is_empty() && lane.others.is_empty()) {
            self.arrivals += 1;
            let place = *lane.place.insert((lane.clock, self.arrivals));
            self.ready.insert(place, party.clone());
        }
        result
    }
}
