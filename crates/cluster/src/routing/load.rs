//! Upper bounds on the work of one message at one exchange, kept up with each binding. They hold
//! for a message with one routing key of up to [`KEY_WORDS`] words.

use std::cmp::Reverse;
use std::sync::Arc;

use tidelog_types::QueueId;

use super::binding::{Binding, Destination};
use super::exchange::ExchangeKind;
use crate::maps::OrdMap;

const KEY_WORDS: usize = 16;
/// Part of a key or of arguments that one step compares, in bytes.
const STEP_BYTES: usize = 16;
/// Steps for the score of one binding of an exchange that hashes.
pub(crate) const HASH_STEPS: usize = 4;

/// Returns the steps for comparing a pattern with a key of so many words.
pub(crate) fn pattern_steps(pattern: &str, words: usize) -> usize {
    // The words after a `#` are tried at each word of the key.
    let tries = if pattern.contains('#') { words.max(1) } else { 1 };
    tries * (1 + pattern.len() / STEP_BYTES)
}

/// Returns the steps for comparing a binding with a message's headers.
pub(crate) fn header_steps(binding: &Binding) -> usize {
    1 + binding.size_bytes() / STEP_BYTES
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Load {
    steps: Sums,
    /// Counts only the bindings of stored queues.
    copies: Sums,
    /// The number of bindings of each stored queue.
    queues: OrdMap<QueueId, usize>,
}

/// A kind of group of bindings. A message meets at most one group of each class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    /// All bindings, as a fanout exchange follows them.
    Fanout,
    /// All bindings, as a headers exchange compares them.
    Headers,
    /// The bindings of one key without wildcards.
    Key,
    /// The bindings of one key with wildcards, taken literally.
    Pattern,
    /// The patterns that have the same words before their first wildcard, and so many.
    Stem(usize),
}

impl Load {
    /// Adds or removes a binding. `is_alone` is true if no other one has its key.
    pub(super) fn set(&mut self, binding: &Binding, stem: Option<&str>, is_alone: bool, is_present: bool) {
        let is_stored = matches!(binding.destination, Destination::Queue(_));
        let mut file = |class: Class, group: Arc<str>, steps: usize| {
            if is_stored {
                self.copies.shift(class, Arc::clone(&group), 1, is_present);
            }
            self.steps.shift(class, group, steps, is_present);
        };
        let key = &binding.key;
        if let Some(stem) = stem {
            let words = if stem.is_empty() {
                0
            } else {
                stem.split('.').count()
            };
            let comparison = if is_alone {
                pattern_steps(key, KEY_WORDS)
            } else {
                0
            };
            file(Class::Stem(words), stem.into(), 1 + comparison);
            file(Class::Pattern, Arc::clone(key), 1);
        } else {
            file(Class::Key, Arc::clone(key), 1);
        }
        for (class, steps) in [(Class::Fanout, 1), (Class::Headers, 1 + header_steps(binding))] {
            self.steps.shift(class, "".into(), steps, is_present);
        }
        if let Destination::Queue(id) = binding.destination {
            shift(&mut self.queues, id, 1, is_present);
        }
    }

    pub(crate) fn max_steps(&self, kind: ExchangeKind) -> usize {
        let steps = &self.steps;
        1 + match kind {
            ExchangeKind::Direct => 1 + steps.by_key(),
            ExchangeKind::Fanout | ExchangeKind::Sns => steps.peak(Class::Fanout),
            ExchangeKind::ConsistentHash => HASH_STEPS * steps.peak(Class::Fanout),
            ExchangeKind::Topic => 1 + steps.by_key() + KEY_WORDS + steps.by_stems(),
            ExchangeKind::Headers => steps.peak(Class::Headers),
        }
    }

    pub(crate) fn max_stored_queues(&self, kind: ExchangeKind) -> usize {
        let (copies, all) = (&self.copies, self.queues.len());
        match kind {
            ExchangeKind::Direct => all.min(copies.by_key()),
            ExchangeKind::Topic => all.min(copies.peak(Class::Key) + copies.by_stems()),
            ExchangeKind::Fanout | ExchangeKind::Headers | ExchangeKind::Sns => all,
            ExchangeKind::ConsistentHash => 1,
        }
    }
}

/// A sum for each group, with the largest of each class at hand.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Sums {
    groups: OrdMap<(Class, Arc<str>), usize>,
    /// The number of groups with each sum.
    ranks: OrdMap<Rank, usize>,
}

type Rank = (Class, Reverse<usize>);

impl Sums {
    fn shift(&mut self, class: Class, group: Arc<str>, amount: usize, adds: bool) {
        let (old, new) = shift(&mut self.groups, (class, group), amount, adds);
        for (sum, is_new) in [(old, false), (new, true)] {
            if sum > 0 {
                shift(&mut self.ranks, (class, Reverse(sum)), 1, is_new);
            }
        }
    }

    fn peak(&self, class: Class) -> usize {
        let first: Rank = (class, Reverse(usize::MAX));
        match self.ranks.range::<_, Rank>(first..).next() {
            Some((&(own, Reverse(sum)), _)) if own == class => sum,
            _ => 0,
        }
    }

    fn by_key(&self) -> usize {
        self.peak(Class::Key).max(self.peak(Class::Pattern))
    }

    fn by_stems(&self) -> usize {
        (0..=KEY_WORDS).map(|words| self.peak(Class::Stem(words))).sum()
    }
}

/// Raises or lowers a count, and returns its old and new value. No 0 is stored.
fn shift<K: Ord + Clone>(counts: &mut OrdMap<K, usize>, key: K, amount: usize, adds: bool) -> (usize, usize) {
    let old = counts.get(&key).copied().unwrap_or(0);
    let new = if adds { old + amount } else { old - amount };
    if new == 0 {
        counts.remove(&key);
    } else {
        counts.insert(key, new);
    }
    (old, new)
}
