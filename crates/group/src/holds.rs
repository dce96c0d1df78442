//! The default retention waits for the groups that use a topic, while there is room.
//!
//! No group holds strictly, because one stuck member would then stop the producers of all topics.
//!
//! | the group last used the topic | it holds until |
//! | --- | --- |
//! | within 7 days | a replica's disk has a tenth free, or the topic's owner is near its quota |
//! | within 35 days | a replica's disk has a fifth free |
//! | earlier | it holds nothing, but keeps its offsets |
//!
//! A disk takes only what it lacks: its largest logs lose their oldest records, down to one size.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BrokerId, GroupId, Offset, TopicIdPartition};

use crate::positions::{Position, Positions};
use crate::state::State;
use crate::topics::Topics;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// Time after a use for which a group holds most firmly, in milliseconds.
pub const RECENT_MS: i64 = 7 * DAY_MS;
/// Time after a use for which a group holds at all, in milliseconds. It covers monthly jobs.
pub const HOLD_MS: i64 = 35 * DAY_MS;
/// Time in which a store frees the space of deleted records, in milliseconds.
const RECLAIM_MS: i64 = 60_000;
/// Maximum number of partitions that give way for one disk in one round.
const MAX_GIVING_WAY: usize = 1000;

/// Lower and upper bound on the room above its reserve at which a disk is short, in bytes. A flood
/// must not use it up before the space of deleted records has come back.
const HEADROOM_BYTES: (u64, u64) = (128 << 20, 4 << 30);

/// The degree to which room is lacking.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Pressure {
    #[default]
    None,
    /// Only the groups of the last seven days hold.
    Tight,
    /// No group holds. A full disk silences coordinators, so this needs no answer from them.
    Short,
}

/// A disk's or quota's demand on one log. The default demands nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Demand {
    pub pressure: Pressure,
    /// The size at which the log has given enough, in bytes.
    pub size_bytes: u64,
}

/// The lowest offsets that groups have yet to read in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Needs {
    /// Among the groups that used the topic in the last seven days.
    pub recent: Offset,
    /// Among those of the last 35 days.
    pub monthly: Offset,
    /// Among all groups, even those that have never committed.
    pub any: Offset,
}

impl Needs {
    pub const NONE: Self = Self::all_at(Offset::MAX);
    /// Stands for the answer of a silent coordinator.
    pub const EVERYTHING: Self = Self::all_at(Offset::ZERO);

    const fn all_at(offset: Offset) -> Self {
        Self {
            recent: offset,
            monthly: offset,
            any: offset,
        }
    }

    /// Returns the needs of the groups of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            recent: self.recent.min(other.recent),
            monthly: self.monthly.min(other.monthly),
            any: self.any.min(other.any),
        }
    }

    /// Returns the offset from which the default retention keeps records. The pressure applies only
    /// below `limit`, where the log has the size of its [`Demand`].
    pub fn held_from(self, (pressure, limit): (Pressure, Offset)) -> Offset {
        let pressed = match pressure {
            Pressure::None => self.monthly,
            Pressure::Tight => self.recent,
            Pressure::Short => Offset::MAX,
        };
        pressed.min(limit).max(self.monthly)
    }

    /// If records below `until` are held, returns the next pressure that frees some of them.
    pub fn yields_at(self, pressure: (Pressure, Offset), until: Offset) -> Option<Pressure> {
        let held = self.held_from(pressure);
        (held < until).then_some(if self.recent > held {
            Pressure::Tight
        } else {
            Pressure::Short
        })
    }
}

/// Returns the needs of a coordinator's groups in one partition. Positions come from the
/// `committed` state, since a later commit may be lost. A use counts as soon as it is known.
pub(crate) fn needs(
    (committed, latest): (&State, &State),
    topics: &Topics,
    partition: TopicIdPartition,
    (now_ms, is_renewing): (i64, impl Fn(&GroupId) -> bool),
) -> Needs {
    let Some(name) = topics.name(partition.topic_id) else {
        // The asker may know a topic that this broker does not know yet.
        return Needs::EVERYTHING;
    };
    let subscribers = committed.subscribers(name);
    let subscribers: BTreeSet<_> = subscribers.iter().collect();
    let with_offsets = committed.groups_with_offsets_in(partition.topic_id);
    let mut groups: BTreeSet<_> = with_offsets.chain(committed.users_of(name)).collect();
    groups.extend(&subscribers);
    let of_group = |group| {
        let positions = Positions::new(committed, topics, group, now_ms);
        let is_subscribed = subscribers.contains(group);
        let offset = match positions.of(partition) {
            Position::Unknown if !is_subscribed && !positions.reads_whole(name) => return Needs::NONE,
            position => position.offset().unwrap_or(Offset::ZERO),
        };
        let used = latest.topic_use(group, name).cloned();
        let used_ms = used
            .or_else(|| positions.topic_use(name))
            .map(|used| used.used_ms);
        let committed_ms = positions.stored(partition).map(|stored| stored.committed_ms);
        let is_live = is_subscribed && is_renewing(group);
        let unused_ms = now_ms.saturating_sub(used_ms.max(committed_ms).unwrap_or(now_ms));
        let within = |ms| {
            let is_used = is_live || unused_ms <= ms || mutant::is_on(Mutant::HoldForUnusedGroups);
            let holds = positions.has_committed && is_used && !mutant::is_on(Mutant::IgnoreGroupHolds);
            if holds { offset } else { Offset::MAX }
        };
        Needs {
            recent: within(RECENT_MS),
            monthly: within(if mutant::is_on(Mutant::IgnoreMonthlyGroups) {
                RECENT_MS
            } else {
                HOLD_MS
            }),
            any: offset,
        }
    };
    groups.into_iter().map(of_group).fold(Needs::NONE, Needs::and)
}

/// The room on a broker's disk, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Disk {
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// True if the free space is close to the reserve, below which produces are refused.
    pub is_short: bool,
}

impl Disk {
    pub fn new(total_bytes: u64, free_bytes: u64, reserve_bytes: u64) -> Self {
        let headroom = (total_bytes / 20).clamp(HEADROOM_BYTES.0, HEADROOM_BYTES.1);
        Self {
            total_bytes,
            free_bytes,
            is_short: free_bytes.saturating_sub(reserve_bytes) < headroom.min(total_bytes / 5),
        }
    }

    /// Returns the pressure on `held_bytes` of logs, and the bytes that would end it for a while.
    /// Logs far smaller than the free space are not worth their records: something else fills that
    /// disk.
    fn pressure(self, held_bytes: u64) -> (Pressure, u64) {
        let lacks = |share: u64| (self.total_bytes / share).saturating_sub(self.free_bytes);
        if self.is_short {
            (Pressure::Short, lacks(10).max(self.total_bytes / 20))
        } else if held_bytes < self.free_bytes / 100 || lacks(5) == 0 {
            (Pressure::None, 0)
        } else if lacks(10) > 0 {
            (Pressure::Short, lacks(10) + self.total_bytes / 100)
        } else {
            (Pressure::Tight, lacks(5) + self.total_bytes / 100)
        }
    }
}

/// A partition in which groups hold records that are past their retention.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldLog {
    pub partition: TopicIdPartition,
    pub replicas: Vec<BrokerId>,
    pub size_bytes: u64,
    pub yields_at: Pressure,
    /// True if its records can move to the bucket. Evictions keep such a disk at a fifth free.
    pub is_evictable: bool,
    pub is_near_quota: bool,
}

/// Keeps further partitions from giving way while the space of the last ones comes back.
#[derive(Debug, Default)]
pub struct Pause {
    until_ms: i64,
    free_bytes: BTreeMap<BrokerId, u64>,
}

impl Pause {
    /// `now_ms` is on a monotonic clock.
    pub fn begin(disks: &BTreeMap<BrokerId, Disk>, now_ms: i64) -> Self {
        Self {
            until_ms: now_ms + RECLAIM_MS,
            free_bytes: disks
                .iter()
                .map(|(broker, disk)| (*broker, disk.free_bytes))
                .collect(),
        }
    }

    /// A pause ends early once a disk has lost another hundredth, so it stops no producer.
    pub fn lasts(&self, disks: &BTreeMap<BrokerId, Disk>, now_ms: i64) -> bool {
        let holds_up = |(broker, disk): (&BrokerId, &Disk)| {
            let before = self.free_bytes.get(broker);
            before.is_some_and(|before| disk.free_bytes + disk.total_bytes / 100 >= *before)
        };
        now_ms < self.until_ms && disks.iter().all(holds_up)
    }
}

/// Chooses the partitions whose holds give way now, and how far.
pub fn give_way(held: &[HeldLog], disks: &BTreeMap<BrokerId, Disk>) -> BTreeMap<TopicIdPartition, Demand> {
    let mut largest: Vec<_> = held.iter().collect();
    largest.sort_by_key(|one| Reverse(one.size_bytes));
    let mut chosen = BTreeMap::new();
    let mut demand = |one: &HeldLog, pressure: Pressure, size_bytes: u64| {
        let new = Demand { pressure, size_bytes };
        let known = chosen.entry(one.partition).or_insert(new);
        known.pressure = known.pressure.max(pressure);
        known.size_bytes = known.size_bytes.min(size_bytes);
    };
    for one in largest
        .iter()
        .filter(|one| one.is_near_quota)
        .take(MAX_GIVING_WAY)
    {
        demand(one, Pressure::Short, 0);
    }
    for (broker, disk) in disks.iter().filter(|_| !mutant::is_on(Mutant::HoldWithoutRoom)) {
        let fills = |one: &&HeldLog| one.replicas.contains(broker) && (disk.is_short || !one.is_evictable);
        let filling = || largest.iter().copied().filter(fills);
        let (pressure, mut lacking_bytes) = disk.pressure(filling().map(|one| one.size_bytes).sum());
        // The groups that were used last keep their records longest.
        for yields_at in [Pressure::Tight, Pressure::Short] {
            let able = filling().filter(|one| one.yields_at == yields_at && yields_at <= pressure);
            let able: Vec<_> = able.take(MAX_GIVING_WAY).collect();
            let size_bytes = common_size(&able, lacking_bytes);
            for one in able.into_iter().take_while(|one| one.size_bytes > size_bytes) {
                lacking_bytes = lacking_bytes.saturating_sub(one.size_bytes - size_bytes);
                demand(one, if disk.is_short { pressure } else { yields_at }, size_bytes);
            }
        }
    }
    chosen
}

/// Returns the size to which these logs, the largest first, must shrink to free `lacking_bytes`.
fn common_size(logs: &[&HeldLog], lacking_bytes: u64) -> u64 {
    let mut sum_bytes = 0;
    let sizes = logs.iter().zip(1..).map(|(one, count)| {
        sum_bytes += one.size_bytes;
        sum_bytes.saturating_sub(lacking_bytes) / count
    });
    sizes.max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::p;

    const GIB: u64 = 1 << 30;

    fn held(index: u32, gib: u64, yields_at: Pressure) -> HeldLog {
        HeldLog {
            partition: p(1, index),
            replicas: [1, 2].into_iter().filter_map(BrokerId::new).collect(),
            size_bytes: gib * GIB,
            yields_at,
            is_evictable: false,
            is_near_quota: false,
        }
    }

    /// Returns the partitions that give way for a disk of 1,000 GiB, and the GiB that they keep.
    fn chosen(held: &[HeldLog], broker: u32, free_gib: u64) -> Vec<(u32, Pressure, u64)> {
        let disk = Disk::new(1000 * GIB, free_gib * GIB, 2 * GIB);
        let chosen = give_way(held, &[(BrokerId::new(broker).unwrap(), disk)].into());
        chosen
            .into_iter()
            .map(|(id, demand)| (id.partition.0, demand.pressure, demand.size_bytes / GIB))
            .collect()
    }

    #[test]
    fn monthly_groups_give_way_first_and_the_largest_logs_only_as_far_as_needed() {
        use Pressure::{Short, Tight};
        let all = [
            held(0, 300, Short),
            held(1, 10, Tight),
            held(2, 40, Tight),
            held(3, 20, Short),
        ];
        assert_eq!(chosen(&all, 1, 200), []);
        assert_eq!(
            chosen(&all, 2, 190),
            [(2, Tight, 20)],
            "a follower's disk counts too"
        );
        assert_eq!(chosen(&all, 1, 170), [(1, Tight, 5), (2, Tight, 5)]);
        assert_eq!(chosen(&all, 1, 100), [(1, Tight, 0), (2, Tight, 0)]);
        assert_eq!(chosen(&all, 1, 90), [(2, Tight, 20)]);
        assert_eq!(
            chosen(&all, 1, 30),
            [(0, Short, 270), (1, Tight, 0), (2, Tight, 0)]
        );
        assert_eq!(chosen(&all, 3, 1), [], "no replica is there");
    }

    #[test]
    fn pressure_takes_nothing_beyond_its_limit() {
        use Pressure::{Short, Tight};
        let needs = Needs {
            recent: Offset(50),
            monthly: Offset(10),
            any: Offset(0),
        };
        for (pressure, limit, held, next) in [
            (Pressure::None, 90, 10, Tight),
            (Tight, 5, 10, Tight),
            (Tight, 30, 30, Tight),
            (Tight, 90, 50, Short),
            (Short, 90, 90, Short),
        ] {
            assert_eq!(needs.held_from((pressure, Offset(limit))), Offset(held));
            assert_eq!(
                needs.yields_at((pressure, Offset(limit)), Offset(100)),
                Some(next)
            );
        }
    }

    #[test]
    fn only_a_tiny_disk_is_short_with_a_tenth_free() {
        let is_short =
            |gib: u64| Disk::new(gib * GIB, gib * GIB / 10 + 1, (gib * GIB / 20).min(2 * GIB)).is_short;
        assert_eq!([1, 3, 20, 1000].map(is_short), [true, false, false, false]);
    }

    #[test]
    fn pause_ends_after_its_time_or_if_a_disk_fills_further() {
        let disks = |free_gib| {
            BTreeMap::from([(
                BrokerId::new(1).unwrap(),
                Disk::new(1000 * GIB, free_gib * GIB, 0),
            )])
        };
        let pause = Pause::begin(&disks(90), 0);
        assert!(pause.lasts(&disks(80), RECLAIM_MS - 1));
        assert!(!pause.lasts(&disks(79), 0) && !pause.lasts(&disks(90), RECLAIM_MS));
    }

    #[test]
    fn small_or_evictable_logs_give_way_only_near_the_reserve() {
        let small = HeldLog {
            size_bytes: 1 << 20,
            ..held(0, 0, Pressure::Tight)
        };
        let evictable = HeldLog {
            is_evictable: true,
            ..held(0, 300, Pressure::Tight)
        };
        for (one, kept_gib) in [([small], 0), ([evictable], 204)] {
            assert_eq!(chosen(&one, 1, 50), []);
            assert_eq!(chosen(&one, 1, 4), [(0, Pressure::Short, kept_gib)]);
        }
    }

    #[test]
    fn holds_give_way_near_a_quota_whatever_the_disks() {
        let all = [HeldLog {
            is_near_quota: true,
            ..held(0, 1, Pressure::Short)
        }];
        assert_eq!(chosen(&all, 1, 900), [(0, Pressure::Short, 0)]);
    }
}
