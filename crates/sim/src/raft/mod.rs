//! The metadata log: a small Raft implementation that is subject to elections, delays, network
//! partitions and the loss of unsynced writes.
//!
//! It models the guarantees of the broker's Raft library, not the library itself: all nodes agree
//! on one log, committed entries are never lost, and some proposals are committed late or by
//! another leader. It has terms, votes that are synced before the response, commitment by majority,
//! and membership changes through a joint configuration. The rules for when a node campaigns or
//! steps down come from the production code (see `pre_vote`).
//!
//! Every broker has a node, and the first three vote at first. A node is identified by the
//! broker's data directory. A broker whose directory was wiped returns as a new node, which
//! replaces the old node through a membership change.

mod disk;
mod leader;
mod node;
mod pre_vote;

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::Command;
use tidelog_cluster::voting::{MetadataLeader, PreVote};
use tidelog_types::{BrokerId, DirectoryId};

pub(crate) use disk::{DurableState, MetadataDisk, Snapshot};
pub(crate) use node::{ELECTION_MAX, Raft};

/// A Raft node id: the broker id in the high half, and 32 bits of the directory id in the low half.
pub(crate) type NodeId = u64;

/// Returns the node id for a broker's directory.
pub(crate) fn node_id(broker: BrokerId, directory: DirectoryId) -> NodeId {
    let bytes = directory.as_bytes();
    let low = u32::from_be_bytes([bytes[12], bytes[13], bytes[14], bytes[15]]);
    u64::from(broker.get()) << 32 | u64::from(low)
}

/// Returns the broker that a node belongs to.
pub(crate) fn broker_of(node: NodeId) -> Option<BrokerId> {
    BrokerId::new((node >> 32) as u32)
}

/// An entry of the log.
#[derive(Debug)]
pub(crate) struct LogEntry {
    pub(crate) term: u64,
    pub(crate) payload: Payload,
}

/// The contents of a log entry.
#[derive(Debug)]
pub(crate) enum Payload {
    /// The first entry of a new leader.
    Blank,
    /// A membership change. Holds one set of voters, or two during a joint configuration. A quorum
    /// needs a majority of each set.
    Membership(Vec<Vec<NodeId>>),
    /// A command, with its digest.
    Command(Arc<Command>, u64),
}

/// A message between Raft nodes.
#[derive(Debug, Clone)]
pub(crate) enum RaftMessage {
    RequestVote {
        term: u64,
        candidate: NodeId,
        last: (u64, u64),
    },
    Vote {
        term: u64,
        node: NodeId,
        granted: bool,
    },
    Append {
        term: u64,
        leader: NodeId,
        previous: (u64, u64),
        entries: Vec<Arc<LogEntry>>,
        commit: u64,
        /// Send time by the leader's clock.
        sent: Duration,
    },
    /// Append response: the matched index, or the index to retry from.
    Appended {
        term: u64,
        node: NodeId,
        matched: Result<u64, u64>,
        /// Send time of the corresponding request.
        sent: Duration,
    },
    /// Requests a pre-vote for the sender, whose log ends at `last`.
    RequestPreVote {
        poll: u64,
        last: (u64, u64),
    },
    PreVote {
        poll: u64,
        node: NodeId,
        pre_vote: PreVote,
    },
    LeaderRequest,
    LeaderResponse(MetadataLeader),
}

impl RaftMessage {
    /// True for a response. It is delivered only if the requester can connect to the responder.
    pub(crate) fn is_response(&self) -> bool {
        match self {
            Self::Vote { .. } | Self::Appended { .. } | Self::PreVote { .. } | Self::LeaderResponse(_) => {
                true
            }
            Self::RequestVote { .. }
            | Self::Append { .. }
            | Self::RequestPreVote { .. }
            | Self::LeaderRequest => false,
        }
    }
}

#[cfg(test)]
mod tests;
