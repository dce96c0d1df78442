//! The `uniform` assignor: balances the members' partition counts (their *loads*) to within one,
//! and moves as few partitions as possible.
//!
//! 1. Every member keeps its previous partitions of the topics that it still subscribes to.
//! 2. Every free partition goes to the least loaded subscriber of its topic. Topics with few
//!    subscribers are placed first.
//! 3. While a partition's owner holds at least two more partitions than another subscriber of the
//!    topic, the partition moves to that subscriber. The largest gap is closed first. Each move
//!    lowers the sum of the squared loads, so the loop terminates.
//! 4. With different subscriptions, two members may have very different loads but no topic in
//!    common. Partitions are then shifted along a chain of members: each gives the next member a
//!    partition of a topic that both read. When no chain helps, the balance is optimal (an optimal
//!    semi-matching).
//!
//! If all members subscribe to the same topics, loads differ by at most one, and no equally
//! balanced assignment moves fewer partitions. Otherwise an assignment with one or two fewer moves
//! may exist, but the assignor does not search for it.
//!
//! Topics with the same subscribers form one *class*, and share one ordered set of subscribers. The
//! usual group, in which all members have the same subscription, therefore needs only one such set.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tidelog_types::{PartitionIndex, TopicId, TopicIdPartition};

use super::{Assignment, AssignmentSpec};
use crate::ids::MemberId;

pub(super) fn assign(spec: &AssignmentSpec) -> Assignment {
    let mut balance = Balance::new(spec);
    balance.keep_previous(spec);
    balance.place_free(spec);
    balance.level();
    while let Some(chain) = balance.chain() {
        balance.apply_chain(&chain);
    }
    balance.into_assignment()
}

/// Index of a class of topics with the same subscribers.
type Class = usize;
/// Index of a member in the list of members sorted by id.
type MemberIndex = usize;
/// A move of one partition: source member, topic class, destination member.
type Move = (MemberIndex, Class, MemberIndex);

struct Balance {
    members: Vec<MemberId>,
    /// Each member's partitions, grouped by topic class so that a partition to move is found
    /// without a search.
    held: Vec<BTreeMap<Class, BTreeSet<HeldPartition>>>,
    loads: Vec<usize>,
    class_of: BTreeMap<TopicId, Class>,
    /// The subscribers of each topic class as (partition count, member), least loaded first.
    subscribers: Vec<BTreeSet<(usize, MemberIndex)>>,
    classes_of: Vec<Vec<Class>>,
    /// For each partition that initially stayed with its previous owner (`keep_previous`), that
    /// owner.
    keepers: BTreeMap<TopicIdPartition, MemberIndex>,
}

/// A partition held by a member. Newly assigned partitions sort last, and are the first to be
/// moved.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct HeldPartition {
    is_new: bool,
    partition: TopicIdPartition,
}

impl Balance {
    fn new(spec: &AssignmentSpec) -> Self {
        let members: Vec<MemberId> = spec.members.keys().cloned().collect();
        let mut by_topic: BTreeMap<TopicId, BTreeSet<MemberIndex>> = BTreeMap::new();
        for (place, member) in spec.members.values().enumerate() {
            for topic in member
                .topics
                .iter()
                .filter(|topic| spec.topics.contains_key(topic))
            {
                by_topic.entry(*topic).or_default().insert(place);
            }
        }

        let mut classes: BTreeMap<Arc<BTreeSet<MemberIndex>>, Class> = BTreeMap::new();
        let mut subscribers = Vec::new();
        let mut classes_of = vec![Vec::new(); members.len()];
        let mut class_of = BTreeMap::new();
        for (topic, places) in by_topic {
            let places = Arc::new(places);
            let class = *classes.entry(Arc::clone(&places)).or_insert_with(|| {
                let class = subscribers.len();
                subscribers.push(places.iter().map(|place| (0, *place)).collect());
                for &place in places.iter() {
                    classes_of[place].push(class);
                }
                class
            });
            class_of.insert(topic, class);
        }
        Self {
            held: vec![BTreeMap::new(); members.len()],
            loads: vec![0; members.len()],
            members,
            class_of,
            subscribers,
            classes_of,
            keepers: BTreeMap::new(),
        }
    }

    fn keep_previous(&mut self, spec: &AssignmentSpec) {
        for (place, member) in spec.members.values().enumerate() {
            for &partition in member.previous.iter() {
                let exists = spec
                    .topics
                    .get(&partition.topic_id)
                    .is_some_and(|&count| partition.partition.0 < count);
                let keeps = exists && member.topics.contains(&partition.topic_id);
                if keeps && !self.keepers.contains_key(&partition) {
                    self.keepers.insert(partition, place);
                    self.give(place, partition);
                }
            }
        }
    }

    fn place_free(&mut self, spec: &AssignmentSpec) {
        let mut topics: Vec<(usize, TopicId, Class)> = self
            .class_of
            .iter()
            .map(|(&topic, &class)| (self.subscribers[class].len(), topic, class))
            .collect();
        topics.sort_unstable();
        for (_, topic_id, class) in topics {
            for partition in 0..spec.topics[&topic_id] {
                let partition = TopicIdPartition {
                    topic_id,
                    partition: PartitionIndex(partition),
                };
                if self.keepers.contains_key(&partition) {
                    continue;
                }
                if let Some(&(_, place)) = self.subscribers[class].first() {
                    self.give(place, partition);
                }
            }
        }
    }

    fn level(&mut self) {
        let classes = 0..self.subscribers.len();
        let widest = |balance: &Self| {
            let improvements = classes.clone().filter_map(|class| balance.improvement(class));
            improvements.max_by_key(|(gap, _)| *gap)
        };
        while let Some((_, (from, class, to))) = widest(self) {
            let partition = self.remove_one(from, class);
            self.give(to, partition);
        }
    }

    /// Returns the best direct move within a topic class, and the load gap between its two members.
    /// The move goes from the most loaded member that holds a partition of the class to the least
    /// loaded subscriber. Returns `None` if the gap is less than two.
    fn improvement(&self, class: Class) -> Option<(usize, Move)> {
        let &(least, to) = self.subscribers[class].first()?;
        self.subscribers[class]
            .iter()
            .rev()
            .take_while(|(load, _)| *load >= least + 2)
            .find(|(_, place)| self.held[*place].contains_key(&class))
            .map(|&(load, from)| (load - least, (from, class, to)))
    }

    /// Finds the shortest chain of moves from one member to a member that holds at least two
    /// partitions fewer. The most loaded members are tried first as the source.
    ///
    /// If the search from one source fails, every visited member has at least that source's load
    /// minus one. Those members are no use to a less loaded source either, so each member and class
    /// is visited only once.
    fn chain(&self) -> Option<Vec<Move>> {
        // With a single topic class, any member can give a partition directly to any other, so
        // chains cannot help.
        if self.subscribers.len() < 2 {
            return None;
        }
        let mut sources: Vec<MemberIndex> = (0..self.members.len()).collect();
        sources.sort_by_key(|place| Reverse(self.loads[*place]));
        let mut reached = vec![false; self.members.len()];
        let mut came_by: Vec<Option<Move>> = vec![None; self.members.len()];
        let mut visited = vec![false; self.subscribers.len()];
        for source in sources {
            let mut waiting = VecDeque::new();
            if !std::mem::replace(&mut reached[source], true) {
                waiting.push_back(source);
            }
            while let Some(from) = waiting.pop_front() {
                for &class in self.held[from].keys() {
                    if std::mem::replace(&mut visited[class], true) {
                        continue;
                    }
                    for &(load, to) in &self.subscribers[class] {
                        if std::mem::replace(&mut reached[to], true) {
                            continue;
                        }
                        came_by[to] = Some((from, class, to));
                        if load + 2 <= self.loads[source] {
                            let way_back = std::iter::successors(came_by[to], |(from, ..)| came_by[*from]);
                            return Some(way_back.collect());
                        }
                        waiting.push_back(to);
                    }
                }
            }
        }
        None
    }

    /// Applies the moves of a chain, last move first, so that no member passes on a partition that
    /// it has just received.
    fn apply_chain(&mut self, chain: &[Move]) {
        for &(from, class, to) in chain {
            let partition = self.remove_one(from, class);
            self.give(to, partition);
        }
    }

    fn give(&mut self, place: MemberIndex, partition: TopicIdPartition) {
        let class = self.class_of[&partition.topic_id];
        let is_new = self.keepers.get(&partition) != Some(&place);
        let held = HeldPartition { is_new, partition };
        self.held[place].entry(class).or_default().insert(held);
        self.set_load(place, self.loads[place] + 1);
    }

    fn remove_one(&mut self, place: MemberIndex, class: Class) -> TopicIdPartition {
        let held = self.held[place]
            .get_mut(&class)
            .expect("the chosen member holds a partition of this class");
        let HeldPartition { partition, .. } = held.pop_last().expect("empty classes are removed");
        if held.is_empty() {
            self.held[place].remove(&class);
        }
        self.set_load(place, self.loads[place] - 1);
        partition
    }

    fn set_load(&mut self, place: MemberIndex, load: usize) {
        let before = std::mem::replace(&mut self.loads[place], load);
        for &class in &self.classes_of[place] {
            self.subscribers[class].remove(&(before, place));
            self.subscribers[class].insert((load, place));
        }
    }

    fn into_assignment(self) -> Assignment {
        let held = self.held.into_iter().map(|classes| {
            classes
                .into_values()
                .flatten()
                .map(|held| held.partition)
                .collect()
        });
        self.members.into_iter().zip(held).collect()
    }
}
