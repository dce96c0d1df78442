//! Inputs and outputs of a coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{
    Actor, Marker, ProducerId, ProducerIdentity, Refusal, TopicIdPartition, TransactionNumber,
    TransactionOutcome, TransactionalId, UserName,
};

use crate::late::{Origin, RequestKind};
use crate::record::IdState;

/// Identifies a request until its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// An input for the coordinator to decide on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Request(RequestId, TransactionalId, Request),
    List(RequestId, IdQuery),
    /// These partitions have replicated a transaction's marker.
    Written {
        id: TransactionalId,
        number: TransactionNumber,
        partitions: Vec<TopicIdPartition>,
    },
    /// Aborts the open transaction, whose time is over. Generated internally.
    TimeOut(TransactionalId),
    /// Sends the markers that are owed. Generated internally.
    Send(TransactionalId),
    /// Replies to an end whose markers take too long. Generated internally.
    StopWaiting(RequestId),
    /// Forgets unused ids. Generated internally.
    Forget(Vec<TransactionalId>),
}

/// A request about one id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Init(Init),
    Join(Join),
    End(End),
    /// An operator aborts the open transaction, as its timeout would.
    Abort,
    Describe,
}

impl Request {
    /// Returns the producer and the origin of a request that may be late.
    pub(crate) fn origin(&self) -> Option<(ProducerIdentity, Origin)> {
        match self {
            Self::Join(join) => Some((join.producer, join.origin?)),
            Self::End(end) if !end.raises => {
                let (kind, connection) = (RequestKind::End, end.connection);
                Some((end.producer, Origin { kind, connection }))
            }
            _ => None,
        }
    }
}

/// Begins an instance, or gives it a new epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Init {
    /// The user to whose share a new id counts.
    pub user: Option<UserName>,
    pub timeout: Duration,
    /// The producer that the client has. `None` for a new instance.
    pub has: Option<ProducerIdentity>,
    /// An unused producer id, after [`Reply::NeedsProducerId`].
    pub fresh: Option<ProducerId>,
}

/// Asks for the number of the transaction that these partitions belong to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Join {
    pub producer: ProducerIdentity,
    pub partitions: Vec<TopicIdPartition>,
    /// False if the client must have added the partitions before.
    pub adds: bool,
    /// The user that asks.
    pub actor: Option<Arc<Actor>>,
    /// Set if the client itself asks, which it does only at the coordinator's broker.
    pub origin: Option<Origin>,
}

/// Commits or aborts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct End {
    pub producer: ProducerIdentity,
    pub outcome: TransactionOutcome,
    /// True in the new dialect, where every end raises the epoch.
    pub raises: bool,
    /// The request's connection. Later connections to a broker have higher numbers.
    pub connection: u64,
    /// An unused producer id, after [`Reply::NeedsProducerId`].
    pub fresh: Option<ProducerId>,
}

/// Selects ids, in their order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IdQuery {
    pub after: Option<TransactionalId>,
    /// Maximum number of ids. A reply may have fewer, if they are large.
    pub max: usize,
    /// True to leave out the ids with nothing open or owed.
    pub only_unfinished: bool,
    /// If there are any, only ids with one of these producers are listed. The reply then waits for
    /// a write, so that a replaced coordinator cannot give it.
    pub producers: BTreeSet<ProducerId>,
}

/// The result of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The producer that may write from now on, after an init, an end or an abort.
    Producer(ProducerIdentity),
    /// The number of the transaction that was joined.
    Number(TransactionNumber),
    /// Nothing was done. Repeat the request with an unused producer id.
    NeedsProducerId,
    /// Nothing was done. The request came by an older connection, so it may be meant for an earlier
    /// transaction. Close that connection: a living client connects and asks again.
    Late,
    /// The ids that were asked for, and whether there are more.
    States(Vec<(TransactionalId, Arc<IdState>)>, bool),
}

/// The cause of a transaction's end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndCause {
    Commit,
    Abort,
    Timeout,
}

/// An action for the driver. All that it tells is replicated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Reply(RequestId, Result<Reply, Refusal>),
    /// Write the marker to these partitions, and report the successes with [`Command::Written`].
    /// It comes again until all are reported, so it may be dropped while an earlier one is at work.
    Send {
        id: TransactionalId,
        marker: Marker,
        partitions: Vec<TopicIdPartition>,
    },
    /// A transaction has ended, for metrics and the log.
    Ended(TransactionalId, EndCause),
}
