//! Raft node ids: the broker id in the high half, and 32 bits of the directory id in the low half.
//!
//! A wiped disk gets a new directory id and so becomes a new node. It cannot vote under its old id
//! (M30).

use std::fmt;

use tidelog_types::{BrokerId, DirectoryId};

/// Id of a node in the metadata Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RaftNodeId(pub u64);

impl RaftNodeId {
    /// Returns the node id of `broker` on `directory`.
    pub fn new(broker: BrokerId, directory: DirectoryId) -> Self {
        let bytes = directory.as_bytes();
        // The last four bytes of a random UUID are fully random. The middle bytes hold version and
        // variant.
        let low = u32::from_be_bytes([bytes[12], bytes[13], bytes[14], bytes[15]]);
        Self(u64::from(broker.get()) << 32 | u64::from(low))
    }

    /// Returns the node's broker, or `None` if the id is invalid.
    pub const fn broker(self) -> Option<BrokerId> {
        BrokerId::new((self.0 >> 32) as u32)
    }
}

impl fmt::Display for RaftNodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:08x}", self.0 >> 32, self.0 as u32)
    }
}
