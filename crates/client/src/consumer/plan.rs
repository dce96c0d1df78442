//! Decides which partitions to fetch next, and from which broker.
//!
//! 1. Only partitions in `todo` are considered. These are the partitions whose state changed since
//!    the last plan, or that are waiting for a backoff to expire.
//! 2. Partitions are grouped by leader, and then into busy and idle partitions. Each group gets its
//!    own fetch. Busy partitions are thus fetched continuously, while the idle partitions wait
//!    together in one long poll. If the stream has a session, the broker [keeps](super::kept) them.
//! 3. A partition is part of at most one fetch at a time. The response to a fetch of busy
//!    partitions may use a fixed fraction of the memory budget. A fetch of idle partitions gets a
//!    much smaller limit.
//! 4. Busy and idle partitions each have their own share of a broker's fetches, so that long polls
//!    cannot take them all. See [`FetchKind`].
//! 5. If not everything can be fetched now, the partitions that have waited longest go first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_types::LeaderEpoch;
use tokio::time::Instant;

use super::slot::{Lookup, Slot, Start};
use super::slots::{SlotId, Slots};
use crate::wire::fetch::{FetchRequest, PartitionRequest};
use crate::wire::session::AssignedPartition;

/// Maximum number of in-flight fetches per broker.
const MAX_FETCHES_PER_BROKER: usize = 16;
/// Maximum number of long polls for idle partitions per broker. Each full fetch of the consumer's
/// partitions adds one, up to [`MAX_IDLE_POLLS`].
const IDLE_POLLS: usize = 4;
const MAX_IDLE_POLLS: usize = 12;
/// Maximum number of a session's fetches. The second ends the wait of the first.
const SESSION_FETCHES: usize = 2;
/// Maximum wait of a [brief](FetchKind::Brief) fetch.
const BRIEF_WAIT: Duration = Duration::from_millis(20);
/// Maximum number of partitions in one fetch.
const MAX_PARTITIONS_PER_FETCH: usize = 1_000;
/// A fetch of busy partitions may return at most 1/`BUSY_SHARE` of the memory budget.
const BUSY_SHARE: usize = 8;
/// Maximum response size for a fetch of idle partitions, in bytes.
const IDLE_BYTES: usize = 1024 * 1024;

/// The state of the links to the brokers, by address.
#[derive(Debug, Default)]
pub(super) struct Links {
    /// The number of in-flight fetches.
    pub(super) in_flight: BTreeMap<(String, FetchKind), usize>,
    /// A slow link gets only the one brief fetch, in which all its partitions take turns.
    pub(super) slow: BTreeSet<String>,
    /// The other links that have a session, with its last fetch if it keeps any partition.
    pub(super) sessions: BTreeMap<String, Option<u64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FetchKind {
    /// For busy partitions. If a broker has no such fetch left, they go with the idle ones.
    Busy,
    /// A long poll for all partitions of the stream's session. It adds the idle ones that it names.
    Session,
    /// A long poll for idle partitions, where there is no session.
    Idle,
    /// For idle partitions while their broker has no long poll left. Other idle partitions wait
    /// for it to end, and then share one fetch with it. That keeps the number of long polls small.
    Brief,
}

/// The fetcher's next actions.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) requests: Vec<PlannedFetch>,
    pub(super) lookups: Vec<(SlotId, AssignedPartition, Lookup, Option<LeaderEpoch>)>,
    /// The time at which to plan again, unless another event comes first.
    pub(super) wake: Option<Instant>,
    /// True if some partition has no known leader.
    pub(super) leaderless: bool,
}

/// A fetch to send.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PlannedFetch {
    pub(super) address: String,
    pub(super) kind: FetchKind,
    pub(super) fetch: FetchRequest,
    pub(super) slots: Vec<SlotId>,
}

/// The partitions of one broker that want a fetch.
#[derive(Default)]
struct DuePartitions {
    busy: Vec<SlotId>,
    idle: Vec<SlotId>,
}

/// A fetch that its broker has room for. It still needs memory for its response.
struct Candidate {
    address: String,
    kind: FetchKind,
    slots: Vec<SlotId>,
}

/// Returns the address and epoch of the leader of a slot's partition.
pub(super) type LeaderOf<'a> = &'a dyn Fn(&Slot) -> Option<(String, LeaderEpoch)>;

impl Slots {
    /// Plans the next fetches and lookups, and marks them as in flight. `out` counts the fetches
    /// that are already in flight. `next_fetch_id` numbers the new ones.
    pub(super) fn plan(
        &mut self,
        now: Instant,
        leader_of: LeaderOf<'_>,
        out: &Links,
        next_fetch_id: &mut u64,
    ) -> Plan {
        let mut plan = Plan::default();
        let mut groups: BTreeMap<String, DuePartitions> = out
            .sessions
            .keys()
            .map(|address| (address.clone(), DuePartitions::default()))
            .collect();
        for id in std::mem::take(&mut self.todo) {
            self.classify(id, now, leader_of, &mut plan, &mut groups);
        }
        let mut candidates = Vec::new();
        for (address, due) in groups {
            candidates.extend(self.divide(&address, due, out));
        }
        candidates.sort_by_cached_key(|one| {
            let kept = out
                .sessions
                .get(&one.address)
                .filter(|last| one.kind == FetchKind::Session && last.is_some());
            one.slots
                .iter()
                .map(|id| self.by_id[id].last_fetch)
                .chain(kept.copied())
                .min()
        });
        self.starved = false;
        for Candidate {
            address,
            kind,
            mut slots,
        } in candidates
        {
            let in_session = kind == FetchKind::Session;
            let partitions = if in_session { self.by_id.len() } else { slots.len() };
            let max_bytes = self.share_bytes(kind == FetchKind::Busy, partitions);
            if max_bytes == 0 {
                self.starved = true;
                self.todo.extend(slots);
                continue;
            }
            // The leader fills its response in this order, and may have room for one batch only.
            slots.sort_by_cached_key(|id| self.by_id[id].last_served);
            let mut fetch = self.request(&slots, max_bytes, *next_fetch_id, leader_of);
            *next_fetch_id += 1;
            fetch.in_session = in_session;
            if kind == FetchKind::Brief {
                fetch.max_wait = fetch.max_wait.min(BRIEF_WAIT);
            }
            plan.requests.push(PlannedFetch {
                address,
                kind,
                fetch,
                slots,
            });
        }
        plan
    }

    /// Divides a broker's partitions among the fetches that it has left. The rest return to `todo`.
    fn divide(&mut self, address: &str, due: DuePartitions, out: &Links) -> Vec<Candidate> {
        let in_flight = |kind| {
            out.in_flight
                .get(&(address.to_owned(), kind))
                .copied()
                .unwrap_or(0)
        };
        let left = |kind, limit: usize| {
            let limit = if out.slow.contains(address) { 0 } else { limit };
            std::iter::repeat_n(kind, limit.saturating_sub(in_flight(kind)))
        };
        let idle_limit = (IDLE_POLLS + self.by_id.len() / MAX_PARTITIONS_PER_FETCH).min(MAX_IDLE_POLLS);
        let busy_limit = MAX_FETCHES_PER_BROKER - idle_limit - 1;
        let mut candidates = Vec::new();
        let mut fill = |mut ids: Vec<SlotId>, kinds: &mut dyn Iterator<Item = FetchKind>| {
            if ids.len() > MAX_PARTITIONS_PER_FETCH {
                ids.sort_by_cached_key(|id| self.by_id[id].last_fetch);
            }
            while !ids.is_empty()
                && let Some(kind) = kinds.next()
            {
                let rest = ids.split_off(ids.len().min(MAX_PARTITIONS_PER_FETCH));
                candidates.push(Candidate {
                    address: address.to_owned(),
                    kind,
                    slots: std::mem::replace(&mut ids, rest),
                });
            }
            ids
        };
        let mut rest = fill(due.busy, &mut left(FetchKind::Busy, busy_limit));
        rest.extend(due.idle);
        if let Some(last_fetch) = out.sessions.get(address) {
            let only_polls = rest.is_empty() && last_fetch.is_some() && in_flight(FetchKind::Session) == 0;
            rest = fill(rest, &mut left(FetchKind::Session, SESSION_FETCHES));
            candidates.extend(only_polls.then(|| Candidate {
                address: address.to_owned(),
                kind: FetchKind::Session,
                slots: Vec::new(),
            }));
        } else if in_flight(FetchKind::Brief) == 0 {
            rest = fill(
                rest,
                &mut left(FetchKind::Idle, idle_limit).chain([FetchKind::Brief]),
            );
        }
        self.todo.extend(rest);
        candidates
    }

    fn classify(
        &mut self,
        id: SlotId,
        now: Instant,
        leader_of: LeaderOf<'_>,
        plan: &mut Plan,
        groups: &mut BTreeMap<String, DuePartitions>,
    ) {
        let cap = self.options.max_partition_bytes as usize;
        let Some(slot) = self.by_id.get_mut(&id) else {
            return;
        };
        let lookup = slot.wants_lookup();
        if lookup.is_none() && !slot.wants_fetch(cap) {
            return;
        }
        if let Some(at) = slot.not_before.filter(|at| *at > now) {
            plan.wake = Some(plan.wake.map_or(at, |wake| wake.min(at)));
            self.todo.insert(id);
            return;
        }
        if let Some(lookup) = lookup {
            slot.start = Start::InFlight(lookup);
            plan.lookups
                .push((id, slot.as_assigned(), lookup, slot.seen_epoch));
            return;
        }
        match leader_of(slot) {
            Some((address, _)) if slot.is_busy() => groups.entry(address).or_default().busy.push(id),
            Some((address, _)) => groups.entry(address).or_default().idle.push(id),
            None => {
                plan.leaderless = true;
                slot.back_off(now);
                let at = slot.not_before.unwrap_or(now);
                plan.wake = Some(plan.wake.map_or(at, |wake| wake.min(at)));
                self.todo.insert(id);
            }
        }
    }

    /// Returns the maximum response size for a fetch of `partitions` partitions.
    fn share_bytes(&self, busy: bool, partitions: usize) -> usize {
        let wanted = partitions * self.options.max_partition_bytes as usize;
        let share = if busy {
            (self.options.budget_bytes() / BUSY_SHARE).max(self.options.max_partition_bytes as usize)
        } else {
            IDLE_BYTES
        };
        wanted
            .min(share)
            .min(self.options.max_bytes as usize)
            .min(self.room_bytes())
    }

    fn request(
        &mut self,
        ids: &[SlotId],
        max_bytes: usize,
        fetch_id: u64,
        leader_of: LeaderOf<'_>,
    ) -> FetchRequest {
        self.reserved_bytes += max_bytes;
        let mut partitions = Vec::with_capacity(ids.len());
        for id in ids {
            let Some(slot) = self.by_id.get_mut(id) else {
                continue;
            };
            (slot.in_flight, slot.last_fetch) = (Some(fetch_id), Some(fetch_id));
            let known = leader_of(slot).map(|(_, epoch)| epoch);
            partitions.push(PartitionRequest {
                partition: slot.partition.clone(),
                topic_id: slot.topic_id,
                leader_epoch: slot.seen_epoch.max(known),
                fetched_in: slot.fetched_in,
                fetch_offset: slot.fetch_offset,
                max_bytes: self.options.max_partition_bytes,
            });
        }
        FetchRequest {
            id: fetch_id,
            max_wait: self.options.max_wait,
            min_bytes: self.options.min_bytes,
            isolation: self.options.isolation,
            in_session: false,
            max_bytes: max_bytes as u32,
            partitions,
        }
    }

    /// Detaches partitions whose leader has changed from the in-flight fetch `fetch_id`, so that
    /// they can be fetched from the new leader. The old leader may be dead and never respond.
    /// Returns true if that leaves the fetch without a partition.
    pub(super) fn abandon_moved(
        &mut self,
        fetch_id: u64,
        ids: &[SlotId],
        address: &str,
        leader_of: LeaderOf<'_>,
    ) -> bool {
        let moved: BTreeSet<SlotId> = ids
            .iter()
            .filter(|id| {
                self.by_id.get(id).is_some_and(|slot| {
                    slot.in_flight == Some(fetch_id)
                        && leader_of(slot).is_some_and(|(led_at, _)| led_at != address)
                })
            })
            .copied()
            .collect();
        for id in &moved {
            self.release_fetch(*id, fetch_id, false);
        }
        let mut slots = ids.iter().filter_map(|id| self.by_id.get(id));
        !moved.is_empty() && slots.all(|slot| slot.in_flight != Some(fetch_id))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tidelog_types::Offset;

    use super::*;
    use crate::consumer::options::{FetchOptions, StartAt};
    use crate::consumer::slots::VerifiedFetch;
    use crate::fake::{assigned, batch};

    struct Planner {
        slots: Slots,
        next: u64,
        now: Instant,
    }

    impl Planner {
        fn new(options: FetchOptions, partitions: u32) -> Self {
            let mut slots = Slots::new(options);
            for index in 0..partitions {
                let id = slots.add(assigned("t", index), None);
                slots.begin(id, Some(StartAt::Offset(0)));
            }
            Self {
                slots,
                next: 0,
                now: Instant::now(),
            }
        }

        /// Plans the next fetches. Even partitions are led by broker a and odd partitions by broker
        /// b. Partitions numbered 100 and higher have no leader.
        fn plan(&mut self) -> Plan {
            self.plan_beside(&[])
        }

        /// Plans while broker a has these numbers of fetches in flight.
        fn plan_beside(&mut self, out: &[(FetchKind, usize)]) -> Plan {
            let out = out.iter().map(|&(kind, count)| (("a".to_owned(), kind), count));
            let leader_of = |slot: &Slot| {
                let index = slot.partition.partition.0;
                let address = if index % 2 == 1 { "b" } else { "a" };
                (index < 100).then(|| (address.to_owned(), LeaderEpoch(4)))
            };
            self.slots.plan(
                self.now,
                &leader_of,
                &Links {
                    in_flight: out.collect(),
                    ..Links::default()
                },
                &mut self.next,
            )
        }

        fn respond(&mut self, slot: u64, fetch_id: u64, count: u64) {
            let at = self.slots.by_id[&SlotId(slot)].fetch_offset.0;
            let verified = VerifiedFetch {
                epoch_start: None,
                leader_epoch: LeaderEpoch(5),
                high_watermark: Offset(at + count),
                batches: (count > 0).then(|| batch(at, count)).into_iter().collect(),
                damaged: None,
            };
            self.slots.fetched(SlotId(slot), fetch_id, verified);
        }
    }

    fn per_broker(plan: &Plan) -> Vec<(&str, Vec<u32>)> {
        let partitions = |request: &PlannedFetch| {
            let mut all: Vec<u32> = request
                .fetch
                .partitions
                .iter()
                .map(|p| p.partition.partition.0)
                .collect();
            all.sort_unstable();
            all
        };
        plan.requests
            .iter()
            .map(|request| (request.address.as_str(), partitions(request)))
            .collect()
    }

    #[tokio::test]
    async fn one_fetch_per_leader_and_partition() {
        let mut planner = Planner::new(FetchOptions::default(), 4);
        assert_eq!(
            per_broker(&planner.plan()),
            [("a", vec![0, 2]), ("b", vec![1, 3])]
        );
        assert!(planner.plan().requests.is_empty());
        planner.respond(2, 0, 1);
        let plan = planner.plan();
        assert_eq!(per_broker(&plan), [("a", vec![2])]);
        // The fetch carries the newest epoch seen from any broker (R6).
        assert_eq!(
            plan.requests[0].fetch.partitions[0].leader_epoch,
            Some(LeaderEpoch(5))
        );
        assert_eq!(plan.requests[0].fetch.partitions[0].fetch_offset, Offset(1));
    }

    #[tokio::test]
    async fn busy_and_idle_partitions_are_fetched_separately() {
        let mut planner = Planner::new(FetchOptions::default(), 4);
        planner.plan();
        for round in 0..3 {
            planner.respond(0, round * 2, 1);
            planner.slots.release_fetch(SlotId(2), round * 2, true);
            planner.plan();
            planner.next = (round + 1) * 2;
            for id in [0, 2] {
                planner.slots.by_id.get_mut(&SlotId(id)).unwrap().in_flight = Some((round + 1) * 2);
            }
        }
        planner.respond(0, 6, 1);
        planner.slots.release_fetch(SlotId(2), 6, true);
        assert_eq!(per_broker(&planner.plan()), [("a", vec![0]), ("a", vec![2])]);
    }

    #[tokio::test]
    async fn idle_partitions_beyond_long_polls_share_next_one() {
        let mut planner = Planner::new(FetchOptions::default(), 4);
        planner.plan();
        planner.respond(0, 0, 0);
        let brief = &planner.plan_beside(&[(FetchKind::Idle, IDLE_POLLS)]).requests[0];
        assert_eq!((brief.kind, brief.fetch.max_wait), (FetchKind::Brief, BRIEF_WAIT));

        planner.respond(2, 0, 0);
        let long = (FetchKind::Idle, IDLE_POLLS - 1);
        assert!(
            planner
                .plan_beside(&[long, (FetchKind::Brief, 1)])
                .requests
                .is_empty()
        );
        planner.respond(0, brief.fetch.id, 0);
        let plan = planner.plan_beside(&[long]);
        assert_eq!(per_broker(&plan), [("a", vec![0, 2])]);
        assert_eq!(plan.requests[0].fetch.max_wait, planner.slots.options.max_wait);
    }

    #[tokio::test]
    async fn busy_partition_beyond_busy_fetches_goes_with_idle_ones() {
        let mut planner = Planner::new(FetchOptions::default(), 3);
        planner.plan();
        planner.respond(0, 0, 1);
        planner.respond(2, 0, 0);
        let plan = planner.plan_beside(&[(FetchKind::Busy, MAX_FETCHES_PER_BROKER - IDLE_POLLS - 1)]);
        assert_eq!(per_broker(&plan), [("a", vec![0, 2])]);
    }

    #[tokio::test]
    async fn brokers_take_turns_while_memory_is_short() {
        let mut planner = Planner::new(FetchOptions::default(), 2);
        let mut turns = Vec::new();
        for _ in 0..4 {
            planner.slots.reserved_bytes = planner.slots.options.budget_bytes() - 1000;
            let [request] = <[_; 1]>::try_from(planner.plan().requests).unwrap();
            planner.respond(request.slots[0].0, request.fetch.id, 1);
            turns.push(request.address);
        }
        assert_eq!(turns, ["a", "b", "a", "b"]);
    }

    #[tokio::test]
    async fn backlogs_among_empty_partitions_take_turns() {
        let mut planner = Planner::new(FetchOptions::default(), 100);
        let backlogs: Vec<u32> = (0..24).step_by(2).collect();
        let mut served = Vec::new();
        for _ in 0..100 {
            // Each response has room for the first partition with records.
            for request in planner.plan().requests {
                let named = request.fetch.partitions.iter();
                let mut named = named.map(|one| one.partition.partition.0);
                if let Some(first) = named.find(|index| backlogs.contains(index)) {
                    planner.respond(first.into(), request.fetch.id, 1);
                    served.push(first);
                }
                for id in request.slots {
                    planner.slots.release_fetch(id, request.fetch.id, true);
                }
            }
            planner.slots.reserved_bytes = 0;
        }
        for turns in served.windows(3 * backlogs.len()) {
            assert!(backlogs.iter().all(|one| turns.contains(one)), "{served:?}");
        }
    }

    #[tokio::test]
    async fn partitions_beyond_all_fetches_take_turns() {
        let count = MAX_PARTITIONS_PER_FETCH * (MAX_FETCHES_PER_BROKER + 1);
        let Planner {
            mut slots,
            mut next,
            now,
        } = Planner::new(FetchOptions::default(), count as u32);
        let leader_of = |_: &Slot| Some(("a".to_owned(), LeaderEpoch(4)));
        let mut fetched = BTreeSet::new();
        for _ in 0..2 {
            let plan = slots.plan(now, &leader_of, &Links::default(), &mut next);
            assert_eq!(plan.requests.len(), MAX_FETCHES_PER_BROKER);
            slots.reserved_bytes = 0;
            for request in plan.requests {
                for id in request.slots {
                    slots.release_fetch(id, request.fetch.id, true);
                    fetched.insert(id);
                }
            }
        }
        assert_eq!(fetched.len(), count);
    }

    #[tokio::test]
    async fn full_buffer_stops_fetching() {
        let small = FetchOptions {
            max_partition_bytes: 100,
            ..FetchOptions::default()
        };
        let mut planner = Planner::new(small, 1);
        assert_eq!(planner.plan().requests[0].fetch.max_bytes, 100);
        planner.respond(0, 0, 20);
        assert!(planner.slots.buffered_bytes() > 100);
        assert!(planner.plan().requests.is_empty());
        let mut hungry = false;
        loop {
            let taken = planner.slots.hand_out(None, planner.now);
            if taken.record.is_none() {
                break;
            }
            hungry |= taken.should_fetch;
        }
        assert!(hungry);
        assert_eq!(per_broker(&planner.plan()), [("a", vec![0])]);
    }

    #[tokio::test]
    async fn exhausted_budget_stops_fetching() {
        let mut planner = Planner::new(FetchOptions::default(), 1);
        planner.slots.reserved_bytes = planner.slots.options.budget_bytes();
        assert!(planner.plan().requests.is_empty() && planner.slots.starved);
        planner.slots.reserved_bytes = 0;
        assert_eq!(planner.plan().requests.len(), 1);
    }

    #[tokio::test]
    async fn leaderless_partition_is_retried_later() {
        let mut planner = Planner::new(FetchOptions::default(), 0);
        let id = planner.slots.add(assigned("t", 100), None);
        planner.slots.begin(id, Some(StartAt::Offset(0)));
        let plan = planner.plan();
        assert!(plan.leaderless && plan.requests.is_empty());
        assert!(plan.wake.unwrap() > planner.now);
        planner.now += Duration::from_millis(1);
        assert!(planner.plan().wake.is_some());
    }

    #[tokio::test]
    async fn fetch_to_former_leader_is_abandoned() {
        let mut planner = Planner::new(FetchOptions::default(), 1);
        planner.plan();
        let moved = |_: &Slot| Some(("c".to_owned(), LeaderEpoch(6)));
        planner.slots.abandon_moved(0, &[SlotId(0)], "a", &moved);
        let plan = planner.plan();
        assert_eq!(per_broker(&plan), [("a", vec![0])]);
        // The late response is ignored.
        planner.respond(0, 0, 5);
        assert_eq!(planner.slots.buffered_bytes(), 0);
    }
}
