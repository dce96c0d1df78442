//! Paces the replicas that a broker copies for moves (R15).
//!
//! 1. Only copies wait. No acknowledgement depends on one, so a forgotten limit harms no producer.
//! 2. The first few in line may fetch. Each has one response under way, which bounds the bytes that
//!    new records wait behind on a shared stream.
//! 3. They share one rate, and the first takes what it can use. An equal share could leave all of
//!    them slower than their producers.
//! 4. A copy that has come no closer for a while goes to the end of the line.
//!
//! Time is passed in as the duration since an arbitrary fixed moment.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tidelog_types::TopicIdPartition;

/// Unused time for which a broker may make up. It covers timers that fire late.
const CREDIT: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of copies that fetch.
    pub concurrent_copies: usize,
    /// Time after which a copy that comes no closer gives way.
    pub patience: Duration,
}

impl Limits {
    /// The limits that a broker uses.
    pub const DEFAULT: Self = Self {
        concurrent_copies: 4,
        patience: Duration::from_mins(1),
    };
}

/// A broker's copies.
#[derive(Debug)]
pub struct Copier {
    limits: Limits,
    bytes_per_second: u64,
    /// The time at which all bytes so far are paid for.
    paid_at: Duration,
    copies: BTreeMap<TopicIdPartition, Progress>,
    line: VecDeque<TopicIdPartition>,
    /// Former copies whose fetch was held back.
    released: Vec<TopicIdPartition>,
    /// Number of times that a copy went to the end.
    demotions: u64,
}

#[derive(Debug, Default)]
struct Progress {
    turn: Turn,
    /// Size of the last response. The next one is paid for in advance at this size.
    last_bytes: u64,
    prepaid_bytes: u64,
    /// Least number of offsets that the copy lacked since it is at the front.
    least_lag: Option<u64>,
    /// Time at which it came to the front, or last came closer. `None` while it is further back.
    closer_at: Option<Duration>,
    /// Number of its last demotion, or 0.
    demotion: u64,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Turn {
    #[default]
    Unwanted,
    Awaited,
    Granted,
}

impl Copier {
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            bytes_per_second: u64::MAX,
            paid_at: Duration::ZERO,
            copies: BTreeMap::new(),
            line: VecDeque::new(),
            released: Vec::new(),
            demotions: 0,
        }
    }

    /// Sets the copies in their order, and the rate. Call [`Self::advance`] afterwards.
    pub fn set(&mut self, copies: &[TopicIdPartition], bytes_per_second: u64, now: Duration) {
        let mut old = std::mem::take(&mut self.copies);
        let kept = copies.iter().map(|id| (*id, old.remove(id).unwrap_or_default()));
        self.copies = kept.collect();
        let held = old.into_iter().filter(|(_, copy)| copy.turn == Turn::Awaited);
        self.released.extend(held.map(|(id, _)| id));
        self.line = copies.iter().copied().collect();
        let line = self.line.make_contiguous();
        line.sort_by_key(|id| self.copies[id].demotion);
        for id in line.iter().skip(self.limits.concurrent_copies) {
            self.copies.entry(*id).or_default().closer_at = None;
        }
        if bytes_per_second != self.bytes_per_second {
            // Bytes that are not paid for yet count at the new rate.
            let owed = self.paid_at.saturating_sub(now).as_nanos() * u128::from(self.bytes_per_second);
            self.bytes_per_second = bytes_per_second.max(1);
            self.paid_at = now + self.price((owed / NANOS_PER_SECOND) as u64);
        }
    }

    /// True if the partition is a copy that waits behind the first in line.
    pub fn is_queued(&self, partition: TopicIdPartition) -> bool {
        self.copies.contains_key(&partition) && !self.front().any(|first| first == partition)
    }

    /// True if a follower may fetch now. Otherwise [`Self::advance`] returns it later, and
    /// [`Self::next_wake`] may have changed.
    pub fn may_fetch(&mut self, partition: TopicIdPartition, now: Duration) -> bool {
        let Some(copy) = self.copies.get_mut(&partition) else {
            return true;
        };
        if std::mem::take(&mut copy.turn) == Turn::Granted {
            return true;
        }
        copy.turn = Turn::Awaited;
        let is_next = self.paid_at <= now && self.first_waiter() == Some(partition);
        if is_next {
            self.grant(partition, Turn::Unwanted, now);
        }
        is_next
    }

    /// Reports a response of `bytes`, after which the follower still lacks `lag` offsets.
    /// Returns true if it is a copy.
    pub fn fetched(&mut self, partition: TopicIdPartition, bytes: u64, lag: u64, now: Duration) -> bool {
        let Some(copy) = self.copies.get_mut(&partition) else {
            return false;
        };
        if copy.least_lag.is_none_or(|least| lag < least) {
            (copy.least_lag, copy.closer_at) = (Some(lag), copy.closer_at.and(Some(now)));
        }
        copy.last_bytes = bytes;
        let prepaid_bytes = std::mem::take(&mut copy.prepaid_bytes);
        match bytes.checked_sub(prepaid_bytes) {
            Some(rest) => self.charge(rest, now),
            None => self.paid_at = self.paid_at.saturating_sub(self.price(prepaid_bytes - bytes)),
        }
        true
    }

    /// Returns a partition whose fetch was held back and may now be sent. Call it until it returns
    /// `None`.
    pub fn advance(&mut self, now: Duration) -> Option<TopicIdPartition> {
        if let Some(partition) = self.released.pop() {
            return Some(partition);
        }
        self.demote_stalled(now);
        let partition = self.first_waiter().filter(|_| self.paid_at <= now)?;
        self.grant(partition, Turn::Granted, now);
        Some(partition)
    }

    /// Returns the time at which [`Self::advance`] must be called next.
    pub fn next_wake(&self) -> Option<Duration> {
        let is_crowded = self.line.len() > self.limits.concurrent_copies;
        let since = self.front().filter_map(|id| self.copies[&id].closer_at);
        let demotion_at = since
            .min()
            .filter(|_| is_crowded)
            .map(|at| at + self.limits.patience);
        let grant_at = self.first_waiter().map(|_| self.paid_at);
        demotion_at.into_iter().chain(grant_at).min()
    }

    fn front(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.line.iter().take(self.limits.concurrent_copies).copied()
    }

    fn first_waiter(&self) -> Option<TopicIdPartition> {
        self.front().find(|id| self.copies[id].turn == Turn::Awaited)
    }

    fn demote_stalled(&mut self, now: Duration) {
        let (mut at, is_crowded) = (0, self.line.len() > self.limits.concurrent_copies);
        while at < self.limits.concurrent_copies
            && let Some(&id) = self.line.get(at)
        {
            let copy = self.copies.entry(id).or_default();
            if is_crowded && *copy.closer_at.get_or_insert(now) + self.limits.patience <= now {
                self.demotions += 1;
                (copy.least_lag, copy.closer_at, copy.demotion) = (None, None, self.demotions);
                self.line.remove(at);
                self.line.push_back(id);
            } else {
                at += 1;
            }
        }
    }

    fn grant(&mut self, partition: TopicIdPartition, turn: Turn, now: Duration) {
        let copy = self.copies.entry(partition).or_default();
        // A fetch that was refused or lost has paid already.
        let bytes = copy.last_bytes.saturating_sub(copy.prepaid_bytes);
        (copy.turn, copy.prepaid_bytes) = (turn, copy.prepaid_bytes + bytes);
        self.charge(bytes, now);
    }

    fn charge(&mut self, bytes: u64, now: Duration) {
        self.paid_at = self.paid_at.max(now.saturating_sub(CREDIT)) + self.price(bytes);
    }

    fn price(&self, bytes: u64) -> Duration {
        let nanos = u128::from(bytes) * NANOS_PER_SECOND / u128::from(self.bytes_per_second);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

const NANOS_PER_SECOND: u128 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use tidelog_types::{PartitionIndex, TopicId};

    use super::*;

    const MIB: u64 = 1 << 20;
    const MILLI: Duration = Duration::from_millis(1);

    fn partition(index: u32) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
            partition: PartitionIndex(index),
        }
    }

    /// Runs copies whose responses take 5 ms and hold 1 MiB. Returns the MiB that each got.
    fn run(count: u32, rate: u64, seconds: u64, lag: impl Fn(usize, u64) -> u64) -> Vec<u64> {
        let ids: Vec<_> = (0..count).map(partition).collect();
        let (mut copier, mut now) = (Copier::new(Limits::DEFAULT), Duration::ZERO);
        copier.set(&ids, rate, now);
        let (mut got, mut under_way, mut asking) = (vec![0; ids.len()], VecDeque::new(), ids.clone());
        while now.as_secs() < seconds {
            asking.extend(std::iter::from_fn(|| copier.advance(now)));
            for id in asking.drain(..).filter(|id| copier.may_fetch(*id, now)) {
                under_way.push_back((now + 5 * MILLI, id));
            }
            now += MILLI;
            while let Some(&(_, id)) = under_way.front().filter(|(due, _)| *due <= now) {
                under_way.pop_front();
                let index = id.partition.0 as usize;
                got[index] += 1;
                copier.fetched(id, MIB, lag(index, got[index]), now);
                asking.push(id);
            }
        }
        got
    }

    #[test]
    fn r15_first_copy_takes_the_whole_rate() {
        let got = run(6, 64 * MIB, 10, |_, got| 1_000_000 - got);
        assert!((635..=645).contains(&got.iter().sum::<u64>()), "{got:?}");
        assert!(got[0] > 620 && got[4..] == [0, 0], "{got:?}");
    }

    #[test]
    fn r15_four_copies_fetch_at_a_rate_that_one_cannot_use() {
        let got = run(6, 10_000 * MIB, 1, |_, got| 1_000_000 - got);
        assert_eq!(got, [200, 200, 200, 200, 0, 0]);
    }

    #[test]
    fn r15_copy_that_comes_no_closer_gives_way() {
        let got = run(5, 10_000 * MIB, 70, |index, got| {
            1_000_000 - got * u64::from(index != 1)
        });
        assert!(
            got[1].abs_diff(12_000) < 5 && got[4].abs_diff(2000) < 5,
            "{got:?}"
        );
    }

    #[test]
    fn r15_held_copy_is_released_by_a_new_rate_or_by_joining() {
        let (mut copier, id, now) = (Copier::new(Limits::DEFAULT), partition(0), 100 * MILLI);
        copier.set(&[id], 1, now);
        assert!(copier.may_fetch(id, now));
        copier.fetched(id, MIB, 9, now);
        assert!(!copier.may_fetch(id, now) && copier.may_fetch(partition(1), now));
        copier.set(&[id], MIB, now);
        let second = now + 1000 * MILLI;
        assert_eq!((copier.advance(now), copier.next_wake()), (None, Some(second)));
        assert_eq!(copier.advance(second), Some(id));
        assert!(copier.may_fetch(id, second) && !copier.may_fetch(id, second));
        copier.set(&[], MIB, second);
        assert_eq!((copier.advance(second), copier.next_wake()), (Some(id), None));
    }
}
