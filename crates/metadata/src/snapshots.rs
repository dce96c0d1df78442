//! A snapshot on its way from the leader to a node, in segments. A transfer that was interrupted
//! goes on at the segment that failed.

use tidelog_proto::internal::v1::InstallSnapshotRequest;

use crate::codec::raft::{applied_to, vote_to};
use crate::node_id::RaftNodeId;
use crate::raft_types::{Snapshot, Vote};
use crate::store::snapshot::SnapshotState;

/// The leader's side of a transfer.
#[derive(Debug, Default)]
pub(crate) struct Departure {
    id: String,
    /// The number of bytes that the node has confirmed.
    offset: usize,
}

impl Departure {
    /// Returns the first segment that the node has not confirmed.
    pub(crate) fn next(
        &mut self,
        to: RaftNodeId,
        vote: &Vote,
        Snapshot { meta, snapshot }: &Snapshot,
        max_bytes: usize,
    ) -> InstallSnapshotRequest {
        // Two snapshots of one position may differ in their bytes, which end with their checksum.
        let checksum = snapshot.last_chunk().copied().map(u32::from_le_bytes);
        let id = format!("{}-{:x}", snapshot.len(), checksum.unwrap_or_default());
        if id != self.id {
            *self = Self { id, offset: 0 };
        }
        // The confirmation may be for an earlier snapshot. The node then reports a mismatch.
        self.offset = self.offset.min(snapshot.len());
        let end = snapshot.len().min(self.offset + max_bytes);
        InstallSnapshotRequest {
            to_node: to.0,
            vote: Some(vote_to(vote)),
            applied: Some(applied_to(meta.last_log_id.as_ref(), &meta.last_membership)),
            snapshot_id: self.id.clone(),
            offset: self.offset as u64,
            data: snapshot.slice(self.offset..end),
            done: end == snapshot.len(),
        }
    }

    /// Records that the node has the bytes up to `end`.
    pub(crate) const fn confirm(&mut self, end: usize) {
        self.offset = end;
    }
}

/// The node's side of a transfer.
#[derive(Debug, Default)]
pub(crate) struct Arrival {
    id: String,
    bytes: Vec<u8>,
}

/// A segment does not follow those that have arrived, so the leader must begin again.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mismatch;

impl Arrival {
    /// Returns the snapshot once it is complete.
    pub(crate) fn add(&mut self, segment: InstallSnapshotRequest) -> Result<Option<Snapshot>, Mismatch> {
        if segment.snapshot_id != self.id {
            (self.id, self.bytes) = (segment.snapshot_id, Vec::new());
        }
        if segment.offset > self.bytes.len() as u64 {
            return Err(Mismatch);
        }
        self.bytes.truncate(segment.offset as usize);
        self.bytes.extend_from_slice(&segment.data);
        if !segment.done {
            return Ok(None);
        }
        let bytes = std::mem::take(self).bytes;
        Ok(Some(Snapshot {
            meta: SnapshotState::meta_of(&bytes).map_err(|_| Mismatch)?,
            snapshot: bytes.into(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn interrupted_transfer_goes_on_and_a_restarted_node_gets_all_again() {
        let state = SnapshotState {
            last_applied: None,
            membership: crate::raft_types::StoredMembership::default(),
            image: Arc::default(),
        };
        let snapshot = Snapshot {
            meta: state.meta(),
            snapshot: state.to_bytes().into(),
        };
        let (mut departure, mut arrival) = (Departure::default(), Arrival::default());
        let (to, vote) = (RaftNodeId(1), Vote::new_committed(1, 2));
        let arrived = loop {
            // A segment whose response was lost is sent again, perhaps with another size.
            let lost = departure.next(to, &vote, &snapshot, 5);
            if !lost.done {
                assert!(arrival.add(lost).unwrap().is_none());
            }
            let segment = departure.next(to, &vote, &snapshot, 3);
            if segment.offset > 0 {
                assert_eq!(Arrival::default().add(segment.clone()).unwrap_err(), Mismatch);
            }
            if let Some(arrived) = arrival.add(segment).unwrap() {
                break arrived;
            }
            departure.confirm(departure.offset + 3);
        };
        assert_eq!(arrived.snapshot, snapshot.snapshot);
    }
}
