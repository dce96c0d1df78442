//! The contents of a segment, and the traits that read and write one.

use std::sync::Arc;

use tidelog_types::archive::{Extent, SegmentName, SegmentRef};
use tidelog_types::{Abort, Offset, ProducerState, TopicIdPartition};

use crate::objects::BucketError;

/// Adjacent batches that are read and verified together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block {
    /// Base offset of its first batch.
    pub start: Offset,
    /// Base offset of its last batch.
    pub last_batch: Offset,
    pub end: Offset,
    /// Upper bound on the append time of its last batch.
    pub append_ms: i64,
    pub max_timestamp_ms: i64,
    pub extent: Extent,
}

/// A range of earlier segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    /// The range's last segment, whose footer lists the others.
    pub last: SegmentRef,
    pub size_bytes: u64,
    pub max_timestamp_ms: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Footer {
    /// A segment has at least one block.
    pub blocks: Vec<Block>,
    /// Bytes of batches that its generation had before this segment.
    pub position: u64,
    /// The notes of the aborted transactions that overlap the segment.
    pub aborts: Vec<Abort>,
    /// The producers at the segment's end.
    pub producers: Extent,
    /// The earlier segments of its group, then the earlier groups, and so on ([`crate::list`]).
    pub levels: Vec<Vec<Entry>>,
}

impl Footer {
    pub fn start(&self) -> Offset {
        self.blocks.first().map_or(Offset::ZERO, |block| block.start)
    }

    pub fn end(&self) -> Offset {
        self.blocks.last().map_or(Offset::ZERO, |block| block.end)
    }

    /// Returns the size of the segment's batches.
    pub fn size_bytes(&self) -> u64 {
        size_bytes(&self.blocks)
    }

    pub fn max_timestamp_ms(&self) -> i64 {
        self.blocks
            .iter()
            .map(|block| block.max_timestamp_ms)
            .max()
            .unwrap_or(-1)
    }

    /// Returns the index of the first block that ends after `offset`, or the number of blocks.
    pub fn block_index(&self, offset: Offset) -> usize {
        self.blocks.partition_point(|block| block.end <= offset)
    }

    /// Returns the bytes of batches that the generation had before the block of `offset`.
    pub fn position_of(&self, offset: Offset) -> u64 {
        self.position
            .saturating_add(size_bytes(&self.blocks[..self.block_index(offset)]))
    }

    /// Returns the notes that may cover a block's batches.
    pub fn aborts_in(&self, block: Block) -> impl Iterator<Item = Abort> {
        self.aborts
            .iter()
            .copied()
            .filter(move |note| note.from < block.end && note.marker >= block.start)
    }
}

fn size_bytes(blocks: &[Block]) -> u64 {
    blocks
        .iter()
        .map(|block| u64::from(block.extent.size_bytes))
        .sum()
}

/// A segment to write. The writer fills in the footer's extents.
#[derive(Debug, Clone)]
pub struct NewSegment<B> {
    pub name: SegmentName,
    pub footer: Footer,
    /// The batches of each block.
    pub batches: Vec<Vec<B>>,
    pub producers: Vec<ProducerState>,
}

pub trait Footers {
    /// Returns a verified footer, perhaps from a cache.
    async fn footer(
        &self,
        partition: TopicIdPartition,
        segment: SegmentRef,
    ) -> Result<Arc<Footer>, BucketError>;

    /// Like [`Self::footer`], but shows that the object still exists.
    async fn fresh_footer(
        &self,
        partition: TopicIdPartition,
        segment: SegmentRef,
    ) -> Result<Arc<Footer>, BucketError>;

    /// Lists the folder of a lost segment, and returns the last intact one of its generation that
    /// ends earlier.
    async fn before(
        &self,
        partition: TopicIdPartition,
        lost: SegmentName,
    ) -> Result<Option<SegmentRef>, BucketError>;
}

pub trait Segments: Footers {
    /// A batch's bytes, or the simulation's model of them.
    type Batch;

    /// A segment that is ready for its upload.
    type Object;

    /// Lays out a segment, without a request. Its successor can then point to it.
    async fn encode(
        &self,
        partition: TopicIdPartition,
        segment: NewSegment<Self::Batch>,
    ) -> Result<(SegmentRef, Arc<Footer>, Self::Object), BucketError>;

    /// Writes a segment with one request, and reads it back.
    async fn upload(&self, segment: Self::Object) -> Result<(), BucketError>;

    /// Returns the producers at a segment's end.
    async fn producers(
        &self,
        partition: TopicIdPartition,
        segment: SegmentRef,
    ) -> Result<Vec<ProducerState>, BucketError>;

    /// Returns the verified batches of each of these adjacent blocks, without caching them.
    async fn blocks(
        &self,
        partition: TopicIdPartition,
        segment: SegmentName,
        blocks: &[Block],
    ) -> Result<Vec<Vec<Self::Batch>>, BucketError>;
}
