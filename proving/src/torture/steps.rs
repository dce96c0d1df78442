//! Paces and counts the changes to users, rights and certificates.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// Time between two changes of one kind.
pub(super) const PACE: Duration = Duration::from_millis(500);

/// Counts changes by kind.
#[derive(Clone, Default)]
pub(super) struct Counts(pub(super) Arc<Mutex<BTreeMap<&'static str, usize>>>);

impl Counts {
    pub(super) fn add(&self, kind: &'static str) {
        *self.0.lock().entry(kind).or_default() += 1;
    }
}
