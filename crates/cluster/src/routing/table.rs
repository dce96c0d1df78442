//! The bindings of one exchange, indexed for routing.

use std::sync::Arc;

use super::binding::Binding;
use super::load::Load;
use super::sns::Subscription;
use crate::maps::{Groups, OrdMap};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Table {
    pub(super) by_key: Groups<Arc<str>, Arc<Binding>>,
    /// The keys with wildcards, by the words before the first wildcard.
    patterns: Groups<Arc<str>, Arc<str>>,
    pub(super) count: usize,
    load: Load,
    /// Only an SNS topic reads these.
    pub(super) subscriptions: OrdMap<Arc<Binding>, Arc<Subscription>>,
}

impl Table {
    /// Adds a new binding, or removes a known one.
    pub(super) fn set(&mut self, binding: &Arc<Binding>, is_present: bool) {
        let key = &binding.key;
        self.count = if is_present {
            self.count + 1
        } else {
            self.count - 1
        };
        self.by_key.set(Arc::clone(key), Arc::clone(binding), is_present);
        match Subscription::of(binding) {
            Some(new) if is_present => drop(self.subscriptions.insert(Arc::clone(binding), Arc::new(new))),
            Some(_) => drop(self.subscriptions.remove(binding)),
            None => {}
        }
        let is_alone = self.by_key.count(key) == usize::from(is_present);
        self.load.set(binding, stem(key), is_alone, is_present);
        if let Some(stem) = stem(key) {
            self.patterns
                .set(stem.into(), Arc::clone(key), self.by_key.count(key) > 0);
        }
    }

    /// Returns the load that a new binding would lead to.
    pub(crate) fn load_with(&self, binding: &Binding) -> Load {
        let (mut load, key) = (self.load.clone(), &binding.key);
        load.set(binding, stem(key), self.by_key.count(key) == 0, true);
        load
    }

    /// Returns all bindings, ordered by key.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Binding>> {
        self.by_key.values()
    }

    pub(crate) fn with_key<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a Arc<Binding>> + use<'a> {
        self.by_key.of(key)
    }

    /// Returns the patterns whose words before the first wildcard begin this routing key.
    pub(crate) fn patterns_for<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Arc<str>> {
        let ends = key.match_indices('.').map(|(at, _)| at).chain([key.len()]);
        ends.filter(|end| *end > 0)
            .chain([0])
            .flat_map(move |end| self.patterns.of(&key[..end]))
    }
}

/// Returns the words before the first wildcard, or `None` for a key without one.
fn stem(key: &str) -> Option<&str> {
    let mut start = 0_usize;
    for word in key.split('.') {
        if matches!(word, "*" | "#") {
            return Some(&key[..start.saturating_sub(1)]);
        }
        start += word.len() + 1;
    }
    None
}
