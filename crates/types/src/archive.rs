//! A partition's records in the bucket, as the metadata knows them.

use crate::{ClusterId, LeaderEpoch, Offset};

/// The name of a segment within its partition. No name is written twice with different contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentName {
    /// The cluster in whose folder it lies. A recovered cluster keeps its predecessors' segments.
    pub cluster: ClusterId,
    /// The generation of its archive.
    pub generation: u64,
    /// The offset after its last batch.
    pub end: Offset,
    /// Tells apart the attempts to write it.
    pub random: u64,
}

/// A checksummed range of an object's bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Extent {
    /// Position of its first byte.
    pub at: u64,
    /// Number of bytes in the range.
    pub size_bytes: u32,
    /// CRC-32C of its bytes.
    pub crc: u32,
}

/// A pointer to a segment's footer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentRef {
    /// The name of its object.
    pub name: SegmentName,
    /// The footer, which ends the object.
    pub footer: Extent,
}

/// A partition's segments. They hold the offsets from `start` to `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Archive {
    /// A metadata index. Segments of an older generation belong to no later archive.
    pub generation: u64,
    /// The partition's log start (R32).
    pub start: Offset,
    /// The offset at which the next segment begins.
    pub end: Offset,
    /// The newest segment, whose footer lists the others. It is dead if `start` has passed it.
    pub newest: Option<SegmentRef>,
    /// Leader epoch of the newest segment's last batch.
    pub last_epoch: Option<LeaderEpoch>,
    /// Bytes of batches that this generation had before `start`, to within a block.
    pub start_position: u64,
    /// Bytes of batches that this generation has had before `end`.
    pub end_position: u64,
    /// True once replicas may lack archived records. Until then, a local start marks a deletion.
    pub is_evictable: bool,
    /// The segments have no superseded record below this offset (R36).
    pub clean_end: Offset,
    /// The generation that is being uploaded to replace this one.
    pub next_generation: Option<u64>,
    /// True from the end of the topic's compaction until the next generation.
    pub was_compacted: bool,
}

impl Archive {
    /// Deletes the records below `start`. Raising the start past the end raises both.
    pub fn trim(&mut self, start: Offset) {
        self.start = self.start.max(start);
        if self.start >= self.end {
            (self.end, self.start_position) = (self.start, self.end_position);
        }
    }

    /// Returns the leader epoch of the record before `end`, unless that record is deleted.
    pub fn live_epoch(&self) -> Option<LeaderEpoch> {
        self.live_segment().and(self.last_epoch)
    }

    /// Returns the size of its batches.
    pub const fn size_bytes(&self) -> u64 {
        self.end_position.saturating_sub(self.start_position)
    }

    /// Returns the newest segment, unless all its records are deleted.
    pub fn live_segment(&self) -> Option<SegmentRef> {
        self.newest.filter(|newest| newest.name.end > self.start)
    }
}
