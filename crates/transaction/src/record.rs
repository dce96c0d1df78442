//! The records of `__transaction_state`. Each holds all that is known of one transactional id.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{
    Actor, ClusterId, Marker, ProducerIdentity, TopicIdPartition, TransactionNumber, TransactionOutcome,
    TransactionalId, UserName,
};

/// An id with its newest state, or with `None` if it is unknown from here on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub id: TransactionalId,
    pub state: Option<Arc<IdState>>,
}

impl Record {
    /// Estimates the record's size in the log, in bytes.
    pub fn size_bytes(&self) -> usize {
        const STATE_BYTES: usize = 96;
        const PARTITION_BYTES: usize = 8;
        let partitions = self.state.as_ref().map_or(0, |state| state.partitions().count());
        let actor = self
            .state
            .as_ref()
            .and_then(|state| state.open.as_ref()?.actor.as_ref());
        let creator = self.state.as_ref().and_then(|state| state.creator.as_ref());
        let users = creator.into_iter().chain(actor.map(|actor| &actor.user));
        let user_bytes: usize = users.map(|user| user.as_str().len()).sum();
        STATE_BYTES + self.id.as_str().len() + user_bytes + PARTITION_BYTES * partitions
    }
}

/// Estimates the memory of an id in a coordinator and its indexes, in bytes.
pub(crate) fn memory_bytes(id: &TransactionalId, state: Option<&IdState>) -> usize {
    const STATE_BYTES: usize = 400;
    const PARTITION_BYTES: usize = 40;
    STATE_BYTES
        + 2 * id.as_str().len()
        + PARTITION_BYTES * state.map_or(0, |state| state.partitions().count())
}

/// The state of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdState {
    /// The user to whose share the id counts.
    pub creator: Option<UserName>,
    /// The producer that may write now.
    pub producer: ProducerIdentity,
    /// The newest end, so that a repeated request gets the same response.
    pub last: Option<LastEnd>,
    /// Number of transactions that have ended. The open one has the next number.
    pub ended: TransactionNumber,
    pub open: Option<OpenState>,
    /// The markers that are decided and not known to be written, oldest first.
    pub owed: Vec<Debt>,
    pub timeout: Duration,
    /// Time of the last change, in milliseconds since 1970.
    pub used_ms: i64,
    /// The cluster that wrote this. Another one was recovered from it, and its logs may be ahead.
    pub cluster: Option<ClusterId>,
}

/// The producer whose transaction ended last, and the outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastEnd {
    pub producer: ProducerIdentity,
    pub outcome: TransactionOutcome,
}

/// An open transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenState {
    /// The user of the first join. Deleting it aborts the transaction.
    pub actor: Option<Arc<Actor>>,
    /// Time of the first join, in milliseconds since 1970.
    pub since_ms: i64,
    pub partitions: BTreeSet<TopicIdPartition>,
}

/// A marker, and the partitions that do not have it yet. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Debt {
    pub marker: Marker,
    /// Time at which its transaction began, in milliseconds since 1970.
    pub since_ms: i64,
    pub partitions: BTreeSet<TopicIdPartition>,
}

/// The state of an id in Kafka's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Empty,
    Ongoing,
    Prepare(TransactionOutcome),
    Complete(TransactionOutcome),
}

impl Phase {
    /// Returns Kafka's name for the state.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::Prepare(TransactionOutcome::Commit) => "PrepareCommit",
            Self::Prepare(TransactionOutcome::Abort) => "PrepareAbort",
            Self::Complete(TransactionOutcome::Commit) => "CompleteCommit",
            Self::Complete(TransactionOutcome::Abort) => "CompleteAbort",
        }
    }
}

impl IdState {
    pub fn phase(&self) -> Phase {
        match (&self.open, self.owed.last(), self.last) {
            (Some(_), ..) => Phase::Ongoing,
            (_, Some(debt), _) => Phase::Prepare(debt.marker.outcome),
            (.., Some(last)) => Phase::Complete(last.outcome),
            _ => Phase::Empty,
        }
    }

    /// Returns the time at which the oldest unfinished transaction began, in milliseconds since
    /// 1970.
    pub fn since_ms(&self) -> Option<i64> {
        let owed = self.owed.first().map(|debt| debt.since_ms);
        owed.or(self.open.as_ref().map(|open| open.since_ms))
    }

    /// True if the id has had at most one transaction, and has nothing open or owed. Flink leaves
    /// such an id behind for each subtask and checkpoint.
    pub fn is_one_off(&self) -> bool {
        self.ended.0 <= 1 && self.since_ms().is_none()
    }

    /// Iterates over the partitions that are owed a marker, and then those of the open transaction.
    pub fn partitions(&self) -> impl Iterator<Item = TopicIdPartition> {
        let owed = self.owed.iter().flat_map(|debt| &debt.partitions);
        owed.chain(self.open.iter().flat_map(|open| &open.partitions))
            .copied()
    }

    /// Iterates over the producers whose transaction in this partition is still to get its marker.
    pub fn unfinished_in(&self, partition: TopicIdPartition) -> impl Iterator<Item = ProducerIdentity> {
        let owed = self
            .owed
            .iter()
            .filter(move |debt| debt.partitions.contains(&partition));
        let open = self
            .open
            .iter()
            .filter(move |open| open.partitions.contains(&partition));
        owed.map(|debt| debt.marker.producer)
            .chain(open.map(|_| self.producer))
    }

    /// Ends the open transaction, or an empty one. If `raises`, the markers and the producer get
    /// the next epoch.
    pub(crate) fn end(&mut self, outcome: TransactionOutcome, raises: bool) {
        let producer = self.producer;
        self.last = Some(LastEnd { producer, outcome });
        self.ended = self.ended.next();
        if raises {
            self.producer.epoch = producer.epoch.next();
        }
        let marker = Marker {
            producer: self.producer,
            number: self.ended,
            outcome,
        };
        self.owed.extend(self.open.take().map(|open| Debt {
            marker,
            since_ms: open.since_ms,
            partitions: open.partitions,
        }));
    }
}
