//! Plans for clusters that grow, shrink and have racks.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::placement::place;

const GIB: u64 = 1 << 30;

fn id(number: u32) -> BrokerId {
    BrokerId::new(number).unwrap()
}

/// Returns one broker for each rack. An empty name stands for none.
fn brokers(racks: &[&'static str]) -> Vec<Broker<'static>> {
    let broker = |(rack, number): (&&'static str, u32)| Broker {
        spot: Spot {
            id: id(number),
            rack: Some(*rack).filter(|rack| !rack.is_empty()),
        },
        state: BrokerState::Up,
        room_bytes: 1000 * GIB,
    };
    racks.iter().zip(1..).map(broker).collect()
}

/// Returns a topic on the first `on` brokers, placed without regard to racks.
fn topic(
    name: &'static str,
    on: u32,
    (count, factor): (u32, u32),
    size_bytes: u64,
) -> Vec<Partition<'static>> {
    let spots: Vec<_> = (1..=on).map(|number| id(number).into()).collect();
    let partition = |replicas: Vec<_>| Partition {
        topic: name,
        isr: replicas.clone(),
        replicas,
        size_bytes,
        factor: Some(factor as usize),
    };
    place(&spots, count, factor, 0)
        .into_iter()
        .map(partition)
        .collect()
}

fn held(planned: &[Vec<BrokerId>], brokers: u32) -> Vec<usize> {
    let count = |number| {
        planned
            .iter()
            .filter(|replicas| replicas.contains(&id(number)))
            .count()
    };
    (1..=brokers).map(count).collect()
}

/// Returns the brokers that must copy, once for each replica.
fn copies(before: &[Partition<'_>], planned: &[Vec<BrokerId>]) -> Vec<u32> {
    let pairs = before.iter().zip(planned);
    let added = pairs.flat_map(|(one, new)| new.iter().filter(|id| !one.replicas.contains(id)));
    added.map(|id| id.get()).collect()
}

#[test]
fn new_broker_gets_its_share_of_each_topic_and_its_leaders() {
    let before = [topic("orders", 3, (12, 3), GIB), topic("offsets", 3, (16, 3), 0)].concat();
    let planned = plan(&brokers(&[""; 4]), &before, Goal::Even).unwrap();
    assert_eq!(held(&planned[..12], 4), [9; 4]);
    assert_eq!(held(&planned[12..], 4), [12; 4]);
    assert_eq!(
        copies(&before, &planned),
        [4; 21],
        "nothing moves between old brokers"
    );
    let leaders: Vec<_> = planned[..12].iter().map(|replicas| vec![replicas[0]]).collect();
    assert_eq!(held(&leaders, 4), [3; 4]);
}

#[test]
fn topics_of_one_partition_are_spread_too() {
    let before = ["a", "b", "c", "d", "e", "f"]
        .map(|name| topic(name, 1, (1, 1), GIB))
        .concat();
    let planned = plan(&brokers(&[""; 3]), &before, Goal::Even).unwrap();
    assert_eq!(held(&planned, 3), [2; 3]);
}

#[test]
fn retiring_broker_is_emptied_and_nothing_else_moves() {
    let (mut all, before) = (brokers(&[""; 5]), topic("orders", 4, (8, 3), GIB));
    all[1].state = BrokerState::Retiring;
    let planned = plan(&all, &before, Goal::Fill).unwrap();
    assert_eq!(held(&planned, 5), [6, 0, 6, 6, 6]);
    assert_eq!(copies(&before, &planned).len(), 6);
}

#[test]
fn lack_of_brokers_or_room_is_refused() {
    let (mut all, before) = (brokers(&[""; 4]), topic("orders", 3, (4, 3), GIB));
    all[0].state = BrokerState::Retiring;
    all[3].room_bytes = 3 * GIB;
    assert_eq!(plan(&all, &before, Goal::Fill), Err(Shortage::Room(3)));
    all[3].state = BrokerState::Down;
    assert_eq!(plan(&all, &before, Goal::Fill), Err(Shortage::Brokers(0)));
}

#[test]
fn lower_factor_drops_the_replica_that_is_out_of_sync() {
    let mut before = topic("orders", 3, (1, 3), GIB);
    (before[0].factor, before[0].isr) = (Some(2), vec![id(2), id(3)]);
    let planned = plan(&brokers(&[""; 3]), &before, Goal::Fill).unwrap();
    assert_eq!(held(&planned, 3), [0, 1, 1]);
}

#[test]
fn voters_are_replaced_from_other_racks_or_become_fewer() {
    let voters = [1, 2, 3].map(id);
    let mut all = brokers(&["a", "b", "c", "a", "b"]);
    assert_eq!(choose_voters(&all, &voters), voters);
    all[1].state = BrokerState::Retiring;
    assert_eq!(choose_voters(&all, &voters), [1, 3, 5].map(id));
    all[0].state = BrokerState::Down;
    assert_eq!(choose_voters(&all[..3], &voters), [id(3)]);
}

proptest! {
    #[test]
    fn even_plan_spans_racks_and_is_final(
        racks in prop::collection::vec(prop::sample::select(&["a", "b", "c"][..]), 3..8),
        topics in prop::collection::vec((1_u32..9, 1_u32..4, 0..GIB), 1..5),
    ) {
        let named = ["a", "b", "c", "d"].into_iter().zip(topics);
        let topics = named.flat_map(|(name, (count, factor, size))| topic(name, 3, (count, factor), size));
        let (all, mut partitions) = (brokers(&racks), topics.collect::<Vec<_>>());
        let planned = plan(&all, &partitions, Goal::Even).unwrap();
        for (one, replicas) in partitions.iter_mut().zip(&planned) {
            let spanned: BTreeSet<_> = replicas.iter().map(|id| racks[id.get() as usize - 1]).collect();
            prop_assert_eq!(Some(BTreeSet::from_iter(replicas).len()), one.factor);
            prop_assert_eq!(spanned.len(), replicas.len().min(BTreeSet::from_iter(&racks).len()));
            one.replicas.clone_from(replicas);
        }
        prop_assert_eq!(plan(&all, &partitions, Goal::Even).unwrap(), planned);
    }
}
