//! Aliases of openraft's types for this crate's type config.

use std::io::Cursor;

use openraft::BasicNode;
use serde::{Deserialize, Serialize};

/// A command as stored in the log: protobuf bytes, decoded when applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EncodedCommand(pub Vec<u8>);

/// An outcome as the state machine returns it to the proposer: protobuf bytes, empty for Raft's
/// internal entries.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct EncodedOutcome(pub Vec<u8>);

openraft::declare_raft_types!(
    /// The openraft type config of the metadata group.
    pub(crate) TypeConfig:
        D = EncodedCommand,
        R = EncodedOutcome,
        NodeId = u64,
        Node = BasicNode,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = crate::runtime::Runtime,
);

pub(crate) type Entry = openraft::Entry<TypeConfig>;
pub(crate) type LogId = openraft::LogId<u64>;
pub(crate) type Membership = openraft::Membership<u64, BasicNode>;
pub(crate) type Raft = openraft::Raft<TypeConfig>;
pub(crate) type Snapshot = openraft::Snapshot<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<u64, BasicNode>;
pub(crate) type StorageError = openraft::StorageError<u64>;
pub(crate) type StoredMembership = openraft::StoredMembership<u64, BasicNode>;
pub(crate) type Vote = openraft::Vote<u64>;

/// Rewords openraft's text for the error that stopped it. openraft puts a dump of the failed
/// operation before an error of the metadata database.
pub(crate) fn stop_reason(text: &str) -> &str {
    match text.find(": metadata ") {
        Some(at) if text.starts_with("when ") => &text[at + 2..],
        _ if text == "raft stopped" => "see the earlier errors in this log for the cause",
        _ => text,
    }
}
