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
    /// Never empty.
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
    async fn footer(&self, partition: TopicIdPartition, segment: SegmentRef) -> Result<Arc<Footer>, BucketError>;

    /// Like [`Self::footer`], but shows that the object still exists.
    async fn fresh_footer(&self, partition: TopicIdPartition, segment: SegmentRef) -> Result<Arc<Footer>, BucketError>;
}

pub trait Segments: Footers {
    /// A batch's bytes, or the simulation's model of them.
    type Batch;

    /// Writes a segment with one request, and reads it back.
    async fn write(&self, partition: TopicIdPartition, segment: NewSegment<Self::Batch>) -> Result<SegmentRef, BucketError>;

    /// Returns the producers at a segment's end.
    async fn producers(&self, partition: TopicIdPartition, segment: SegmentRef) -> Result<Vec<ProducerState>, BucketError>;

    /// Returns the verified batches of each of these adjacent blocks, without caching them.
    async fn blocks(&self, partition: TopicIdPartition, segment: SegmentName, blocks: &[Block]) -> Result<Vec<Vec<Self::Batch>>, BucketError>;
}
