//! The default retention waits for the groups that use a topic, while there is room.
//!
//! No group holds strictly, because one stuck member would then stop the producers of all topics.
//!
//! | the group last used the topic | it holds until |
//! | --- | --- |
//! | within 7 days | a replica's disk has a tenth free, or the topic's owner is near its quota |
//! | within 35 days | a replica's disk has a fifth free |
//! | earlier | it holds nothing, but keeps its offsets |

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

    /// Returns the offset from which the default retention keeps records.
    pub const fn held_from(self, pressure: Pressure) -> Offset {
        match pressure {
            Pressure::None => self.monthly,
            Pressure::Tight => self.recent,
            Pressure::Short => Offset::MAX,
        }
    }

    /// If records below `until` are held, returns the next pressure that frees some of them.
    pub fn yields_at(self, pressure: Pressure, until: Offset) -> Option<Pressure> {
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
    /// Returns the pressure on `held_bytes` of logs, and the bytes that would end it. Logs far
    /// smaller than the free space are not worth their records: something else fills that disk.
    fn pressure(self, held_bytes: u64) -> (Pressure, u64) {
        let lacks = |share: u64| (self.total_bytes / share).saturating_sub(self.free_bytes);
        if self.is_short {
            (Pressure::Short, lacks(10).max(self.total_bytes / 20))
        } else if held_bytes < self.free_bytes / 100 || lacks(5) == 0 {
            (Pressure::None, 0)
        } else if lacks(10) > 0 {
            (Pressure::Short, lacks(10))
        } else {
            (Pressure::Tight, lacks(5))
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

/// Chooses the partitions whose holds give way now, the largest first.
pub fn give_way(held: &[HeldLog], disks: &BTreeMap<BrokerId, Disk>) -> BTreeMap<TopicIdPartition, Pressure> {
    let mut largest: Vec<_> = held.iter().collect();
    largest.sort_by_key(|one| Reverse(one.size_bytes));
    let near_quota = largest.iter().filter(|one| one.is_near_quota);
    let mut chosen: BTreeMap<_, _> = near_quota
        .take(MAX_GIVING_WAY)
        .map(|one| (one.partition, Pressure::Short))
        .collect();
    for (broker, disk) in disks {
        let fills = |one: &&&HeldLog| one.replicas.contains(broker) && (disk.is_short || !one.is_evictable);
        let held_bytes = largest.iter().filter(fills).map(|one| one.size_bytes).sum();
        let (pressure, mut lacking_bytes) = disk.pressure(held_bytes);
        let able = largest
            .iter()
            .filter(fills)
            .filter(|one| one.yields_at <= pressure);
        // The groups that were used last keep their records longest.
        let (weak, firm): (Vec<&&HeldLog>, Vec<_>) = able.partition(|one| one.yields_at == Pressure::Tight);
        for one in weak.into_iter().chain(firm).take(MAX_GIVING_WAY) {
            if lacking_bytes == 0 || mutant::is_on(Mutant::HoldWithoutRoom) {
                break;
            }
            lacking_bytes = lacking_bytes.saturating_sub(one.size_bytes);
            let known = chosen.entry(one.partition).or_default();
            *known = (if disk.is_short { pressure } else { one.yields_at }).max(*known);
        }
    }
    chosen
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

    /// Returns the partitions that give way for a disk of 1,000 GiB.
    fn chosen(held: &[HeldLog], broker: u32, free_gib: u64) -> Vec<(u32, Pressure)> {
        let disk = Disk {
            total_bytes: 1000 * GIB,
            free_bytes: free_gib * GIB,
            is_short: free_gib < 5,
        };
        let chosen = give_way(held, &[(BrokerId::new(broker).unwrap(), disk)].into());
        chosen
            .into_iter()
            .map(|(id, pressure)| (id.partition.0, pressure))
            .collect()
    }

    #[test]
    fn monthly_groups_give_way_before_recent_ones() {
        use Pressure::{Short, Tight};
        let all = [
            held(0, 300, Short),
            held(1, 10, Tight),
            held(2, 40, Tight),
            held(3, 20, Short),
        ];
        assert_eq!(chosen(&all, 1, 200), []);
        assert_eq!(chosen(&all, 2, 170), [(2, Tight)], "a follower's disk counts too");
        assert_eq!(chosen(&all, 1, 100), [(1, Tight), (2, Tight)]);
        assert_eq!(chosen(&all, 1, 90), [(2, Tight)]);
        assert_eq!(chosen(&all, 1, 30), [(0, Short), (1, Tight), (2, Tight)]);
        assert_eq!(chosen(&all, 3, 1), [], "no replica is there");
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
        for one in [[small], [evictable]] {
            assert_eq!(chosen(&one, 1, 50), []);
            assert_eq!(chosen(&one, 1, 4), [(0, Pressure::Short)]);
        }
    }

    #[test]
    fn holds_give_way_near_a_quota_whatever_the_disks() {
        let all = [HeldLog {
            is_near_quota: true,
            ..held(0, 1, Pressure::Short)
        }];
        assert_eq!(chosen(&all, 1, 900), [(0, Pressure::Short)]);
    }
}
