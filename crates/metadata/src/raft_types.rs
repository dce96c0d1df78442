//! Aliases of openraft's types for this crate's type config.

use std::fmt;

use bytes::Bytes;
use openraft::BasicNode;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::type_config::alias;

/// Maximum size of a message with several entries, or with a snapshot's segment.
pub(crate) const MAX_MESSAGE_BYTES: usize = 1024 * 1024;

/// A command as stored in the log: protobuf bytes, decoded when applied.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct EncodedCommand(pub Vec<u8>);

/// Hides the content, which may be a password's verifier.
impl fmt::Display for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a command of {} bytes", self.0.len())
    }
}

impl fmt::Debug for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An outcome as the state machine returns it to the proposer: protobuf bytes, empty for Raft's
/// internal entries.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct EncodedOutcome(pub Vec<u8>);

openraft::declare_raft_types!(
    /// The openraft type config of the metadata group.
    pub(crate) TypeConfig:
        D = EncodedCommand,
        R = EncodedOutcome,
);

pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
pub(crate) type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, BasicNode>;
pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, Bytes>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type Watch<T> = alias::WatchReceiverOf<TypeConfig, T>;

/// Returns the id of the entry at `index` that the leader `node_id` has written in `term`.
pub(crate) fn log_id(term: u64, node_id: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id }, index)
}

/// Rewords openraft's text for the error that stopped it. openraft puts a dump of the failed
/// operation before an error of the metadata database.
pub(crate) fn stop_reason(text: &str) -> &str {
    match text.find(": metadata ") {
        Some(at) if text.starts_with("when ") => &text[at + 2..],
        _ if text == "raft stopped" => "see the earlier errors in this log for the cause",
        _ => text,
    }
}
