//! Gives the records of a run keys, priorities and subjects that follow from their offsets, so that
//! no event has to carry them.

use tidelog_types::Offset;

/// With the default, no record has a key or a priority, and all match the queue's filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LabelScheme {
    /// Number of keys. Neighbours share theirs in pairs, and some have none.
    pub keys: u8,
    pub max_priority: u8,
    /// If not 0, one in so many records does not match the filter.
    pub left_out: u8,
}

impl LabelScheme {
    pub fn key(self, offset: Offset) -> Option<u64> {
        Some(offset.0 / 2 % (u64::from(self.keys) + 1)).filter(|key| *key < self.keys.into())
    }

    pub fn priority(self, offset: Offset) -> u8 {
        (offset.0 / 3 % (u64::from(self.max_priority) + 1)) as u8
    }

    pub fn matches(self, offset: Offset) -> bool {
        offset.0.checked_rem(self.left_out.into()) != Some(1)
    }
}
