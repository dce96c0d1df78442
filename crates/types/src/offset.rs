//! Distinct types for offsets, epochs and sequences, so that they cannot be mixed up.

use std::fmt;
use std::ops::{Add, Sub};

/// A record's position in its partition's log, counted from 0. When used as a log end, it is the
/// offset that the next record will get.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(transparent))]
pub struct Offset(pub u64);

impl Offset {
    /// The first offset of every log.
    pub const ZERO: Self = Self(0);
    /// The largest offset that Kafka's signed 64-bit field can hold.
    pub const MAX: Self = Self(i64::MAX as u64);

    /// The offset after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Returns the number of offsets from `earlier` to this one, or 0 if `earlier` is not lower.
    pub const fn distance_from(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<u64> for Offset {
    type Output = Self;

    fn add(self, count: u64) -> Self {
        Self(self.0 + count)
    }
}

impl Sub<u64> for Offset {
    type Output = Self;

    fn sub(self, count: u64) -> Self {
        Self(self.0 - count)
    }
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
        #[cfg_attr(feature = "serde", serde(transparent))]
        pub struct $name(pub $inner);

        impl $name {
            /// Returns the next value.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

number! {
    /// Counts a partition's leaderships. Raised by the metadata log with every election; at most
    /// `i32::MAX`.
    LeaderEpoch(u32)
}
number! {
    /// Counts the changes of a partition's registration (leader, ISR, replicas). ISR changes use it
    /// for compare-and-set.
    PartitionEpoch(u32)
}
number! {
    /// The metadata-log index of a broker's registration. Unique over the lifetime of a cluster
    /// (KIP-631, KIP-903).
    BrokerEpoch(u64)
}
number! {
    /// A producer id's epoch. A producer with a newer epoch fences producers with older epochs.
    ProducerEpoch(u16)
}
number! {
    /// Counts the transactions of a transactional id, from 1. No number is used twice.
    TransactionNumber(u64)
}

/// A record's number within its producer id, epoch and partition. Counts from 0 and wraps after
/// `i32::MAX` (KIP-98).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(transparent))]
pub struct Sequence(u32);

impl Sequence {
    /// The first sequence of every producer epoch.
    pub const ZERO: Self = Self(0);
    /// The sequence after which [`Self::ZERO`] comes again.
    pub const LAST: Self = Self(i32::MAX as u32);
    const MODULUS: u64 = i32::MAX as u64 + 1;

    /// Converts from the wire field. Returns `None` if it is negative.
    pub const fn from_wire(value: i32) -> Option<Self> {
        if value < 0 { None } else { Some(Self(value as u32)) }
    }

    /// Converts to Kafka's signed wire field.
    pub const fn to_wire(self) -> i32 {
        self.0 as i32
    }

    /// The sequence `count` records later, wrapping to 0 after `i32::MAX`.
    #[must_use]
    pub const fn advanced_by(self, count: u64) -> Self {
        Self(((self.0 as u64 + count) % Self::MODULUS) as u32)
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_wraps_to_zero_after_i32_max() {
        let last = Sequence::from_wire(i32::MAX).unwrap();
        assert_eq!(last.advanced_by(1), Sequence::ZERO);
        assert_eq!(last.advanced_by(3).to_wire(), 2);
        assert_eq!(Sequence::ZERO.advanced_by(5).to_wire(), 5);
        assert_eq!(Sequence::from_wire(-1), None);
    }
}
