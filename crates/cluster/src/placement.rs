//! Replica placement for new topics.
//!
//! Uses Kafka's striping. Partition *p* is led by the *(start + p)*-th broker, so leaderships
//! spread evenly. The distance between a leader and its followers grows by one after each round
//! through the brokers, so the load of a failed leader spreads too.
//!
//! The brokers are ordered so that neighbours stand in different racks, and a partition gets a
//! second replica in one rack only when it has one in every rack.

use tidelog_types::BrokerId;

/// Maximum length of a rack's name, in bytes.
const MAX_RACK_BYTES: usize = 128;

/// A broker with its rack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Spot<'a> {
    pub id: BrokerId,
    pub rack: Option<&'a str>,
}

impl Spot<'_> {
    /// Returns how many of `others` stand in this broker's rack. A broker without a rack shares it
    /// with none.
    pub fn neighbours<'a>(self, others: impl IntoIterator<Item = Spot<'a>>) -> usize {
        let is_near =
            |other: &Spot<'_>| other.id != self.id && self.rack.is_some() && other.rack == self.rack;
        others.into_iter().filter(is_near).count()
    }
}

impl From<BrokerId> for Spot<'_> {
    fn from(id: BrokerId) -> Self {
        Self { id, rack: None }
    }
}

/// Checks a rack's name. The error completes a sentence whose subject is the rack.
pub fn check_rack(rack: &str) -> Result<(), String> {
    if rack.is_empty()
        || rack.len() > MAX_RACK_BYTES
        || rack.trim() != rack
        || rack.contains(char::is_control)
    {
        return Err(format!(
            "must have 1 to {MAX_RACK_BYTES} bytes, without control characters or spaces at its ends"
        ));
    }
    Ok(())
}

/// Returns the first broker of each rack, then the second of each, and so on.
fn alternating<'a>(brokers: &[Spot<'a>]) -> Vec<Spot<'a>> {
    let mut order: Vec<_> = brokers.iter().enumerate().collect();
    order.sort_by_cached_key(|(at, one)| (one.neighbours(brokers[..*at].iter().copied()), one.rack));
    order.into_iter().map(|(_, one)| *one).collect()
}

/// Returns the start at which [`place`] makes `leader` lead partition 0. If that broker is missing,
/// the one with the next id leads.
pub fn start_of(brokers: &[Spot<'_>], leader: BrokerId) -> u64 {
    let order = alternating(brokers).into_iter().zip(0..);
    let next = order
        .filter(|(one, _)| one.id >= leader)
        .min_by_key(|(one, _)| one.id);
    next.map_or(0, |(_, at)| at)
}

/// Returns the replicas of each of `partitions` partitions, with the preferred leader first.
///
/// `brokers` must contain at least `replication_factor` distinct brokers. The result depends only
/// on the arguments.
pub fn place(
    brokers: &[Spot<'_>],
    partitions: u32,
    replication_factor: u32,
    start: u64,
) -> Vec<Vec<BrokerId>> {
    let (count, factor) = (brokers.len(), replication_factor as usize);
    assert!(
        (1..=count).contains(&factor),
        "cannot place {factor} replicas on {count} brokers"
    );
    let (brokers, start) = (alternating(brokers), (start % count as u64) as usize);
    let replicas = |partition: usize| {
        let (leader, shift) = ((start + partition) % count, start + partition / count);
        let follower = |nth: usize| brokers[(leader + 1 + (shift + nth) % (count - 1)) % count];
        let mut chosen = vec![brokers[leader]];
        let mut allowed_neighbours = 0;
        while chosen.len() < factor {
            let fits = |one: &Spot<'_>| {
                !chosen.contains(one) && one.neighbours(chosen.iter().copied()) <= allowed_neighbours
            };
            match (0..count - 1).map(follower).find(fits) {
                Some(one) => chosen.push(one),
                None => allowed_neighbours += 1,
            }
        }
        chosen.into_iter().map(|one| one.id).collect()
    };
    (0..partitions as usize).map(replicas).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    fn brokers(count: u32) -> Vec<Spot<'static>> {
        (1..=count).filter_map(BrokerId::new).map(Spot::from).collect()
    }

    fn in_racks(racks: &[&'static str]) -> Vec<Spot<'static>> {
        let all = brokers(racks.len() as u32).into_iter().zip(racks);
        all.map(|(one, rack)| Spot {
            rack: Some(rack),
            ..one
        })
        .collect()
    }

    #[test]
    fn equal_racks_give_each_broker_the_same_load() {
        let all = in_racks(&["a", "a", "b", "b", "c", "c"]);
        for start in 0..6 {
            let placed = place(&all, 12, 3, start);
            assert_eq!(start_of(&all, placed[0][0]), start);
            for one in &all {
                assert_eq!(
                    placed
                        .iter()
                        .filter(|replicas| replicas.contains(&one.id))
                        .count(),
                    6
                );
            }
        }
    }

    proptest! {
        #[test]
        fn partitions_span_as_many_racks_as_they_can(
            racks in prop::collection::vec(prop::sample::select(&["a", "b", "c", "d"][..]), 1..9),
            factor in 1_usize..6, start: u64,
        ) {
            let factor = factor.min(racks.len());
            let most = factor.min(BTreeSet::from_iter(&racks).len());
            for replicas in place(&in_racks(&racks), 20, factor as u32, start) {
                let spanned: BTreeSet<_> = replicas.iter().map(|id| racks[id.get() as usize - 1]).collect();
                prop_assert_eq!((BTreeSet::from_iter(replicas).len(), spanned.len()), (factor, most));
            }
        }

        #[test]
        fn replicas_are_distinct_and_load_is_even(
            count in 1_u32..9, factor in 1_u32..9, partitions in 1_u32..200, start: u64,
        ) {
            let factor = factor.min(count);
            let placed = place(&brokers(count), partitions, factor, start);
            let (mut leads, mut holds) = (BTreeMap::<_, u32>::new(), BTreeMap::<_, u32>::new());
            for replicas in &placed {
                prop_assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), factor as usize);
                *leads.entry(replicas[0]).or_default() += 1;
                for replica in replicas {
                    *holds.entry(*replica).or_default() += 1;
                }
            }
            let spread = |load: &BTreeMap<_, u32>| {
                let of = |one: &Spot<'_>| load.get(&one.id).copied().unwrap_or(0);
                let all = brokers(count);
                all.iter().map(of).max().unwrap() - all.iter().map(of).min().unwrap()
            };
            prop_assert!(spread(&leads) <= 1);
            prop_assert!(spread(&holds) <= factor);
        }
    }

    #[test]
    fn followers_of_one_leader_differ() {
        let placed = place(&brokers(4), 12, 2, 0);
        let of_first: BTreeSet<_> = placed
            .iter()
            .filter(|replicas| replicas[0].get() == 1)
            .map(|r| r[1])
            .collect();
        assert_eq!(
            of_first.len(),
            3,
            "a lost leader's load falls on all the others: {placed:?}"
        );
    }
}
