//! Recognizes late requests of the old dialect.
//!
//! There the epoch stays the same, so a delayed request looks like one for the next transaction.
//! But a client gives up a request together with its connection, and repeats it on a new one. So a
//! request is *late* if one of its kind has come by a newer connection. Kinds are kept apart,
//! because a client may use a connection for each: librdkafka has another for its offsets.
//!
//! Nothing of this is stored. A new coordinator takes every connection from before its start for an
//! older one. A living client then connects again, which gives it the highest number, and repeats
//! its request. So no client is refused twice for one cause.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::ProducerIdentity;

/// Maximum number of producers whose connection for offsets is remembered.
const MAX_PRODUCERS: usize = 100_000;

/// A kind of request that a client sends to its transaction's coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    AddPartitions,
    AddOffsets,
    End,
}

/// The way by which a request of the old dialect has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    pub kind: RequestKind,
    /// Later connections to a broker have higher numbers.
    pub connection: u64,
}

/// One producer's newest connection for each [`RequestKind`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NewestConnections([u64; 3]);

impl NewestConnections {
    /// Takes the connections below `first` for older ones.
    pub(crate) const fn since(first: u64) -> Self {
        Self([first; 3])
    }

    /// Notes a request. Returns `None` if it is late.
    pub(crate) fn with(mut self, origin: Origin) -> Option<Self> {
        let newest = std::mem::replace(&mut self.0[origin.kind as usize], origin.connection);
        (origin.connection >= newest).then_some(self)
    }
}

/// Each producer's newest connection for offsets, at the group coordinators of one broker.
#[derive(Debug, Default)]
pub struct OffsetConnections {
    newest: BTreeMap<ProducerIdentity, u64>,
    by_age: BTreeSet<(u64, ProducerIdentity)>,
    /// The newest connection of the producers that were forgotten to make room.
    forgotten: u64,
}

impl OffsetConnections {
    /// Notes that a producer's offsets have come by `connection`, and returns false if they are
    /// late. `first` is the first connection since the group's coordinator began.
    ///
    /// Call this after the request has got its permit. A retry can overtake that wait, and without
    /// a permit the request may name another client's producer.
    pub fn admit(&mut self, producer: ProducerIdentity, connection: u64, first: u64) -> bool {
        let newest = self.newest.get(&producer).copied();
        if connection < newest.unwrap_or(self.forgotten).max(first) {
            return false;
        }
        if let Some(newest) = newest {
            self.by_age.remove(&(newest, producer));
        }
        self.newest.insert(producer, connection);
        self.by_age.insert((connection, producer));
        if self.newest.len() > MAX_PRODUCERS
            && let Some((oldest, producer)) = self.by_age.pop_first()
        {
            self.newest.remove(&producer);
            self.forgotten = oldest;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn producer(id: usize) -> ProducerIdentity {
        ProducerIdentity::from_wire(id as i64, 0).unwrap()
    }

    #[test]
    fn offsets_by_an_older_connection_are_late() {
        let mut connections = OffsetConnections::default();
        let mut admit = |id, connection, first| connections.admit(producer(id), connection, first);
        assert!(admit(1, 5, 0) && admit(1, 7, 0) && admit(1, 7, 0));
        assert!(!admit(1, 5, 0));
        assert!(admit(2, 5, 0), "another producer");
        assert!(!admit(1, 7, 8) && !admit(3, 7, 8), "a new coordinator");
        assert!(admit(1, 8, 8));
    }

    #[test]
    fn forgotten_producer_keeps_its_protection_and_its_connection() {
        let mut connections = OffsetConnections::default();
        assert!(connections.admit(producer(0), 7, 0));
        for id in 1..=MAX_PRODUCERS {
            assert!(connections.admit(producer(id), 9, 0));
        }
        assert_eq!(connections.newest.len(), MAX_PRODUCERS);
        assert!(!connections.admit(producer(0), 5, 0));
        assert!(connections.admit(producer(0), 7, 0) && connections.admit(producer(0), 7, 0));
    }
}
