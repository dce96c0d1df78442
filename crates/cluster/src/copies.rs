//! Topics that are created for the records of a restore point (R39).
//!
//! A copy's id names its source and its point. So an interrupted restore goes on with the same
//! records, and the history keeps that point until then.

use tidelog_types::{ClusterId, Offset, PartitionRegistration, TopicId, TopicIdPartition};

use crate::bucket::PointName;
use crate::image::{ClusterImage, TopicImage};
use crate::lineage::MAX_GENERATIONS;

/// Byte 8 of a copy's id. No random UUID has it, because that byte holds the variant.
const MARK: u8 = 0x0c;

/// Returns an id for a copy of a topic in a point.
pub fn new_id(source: TopicId, point: PointName, random: u32) -> TopicId {
    let (high, low) = source.0.as_u64_pair();
    let parts: [&[u8]; 3] = [
        &(high ^ low ^ point.random).to_be_bytes(),
        &tag(point),
        &random.to_be_bytes(),
    ];
    TopicId::from_slice(&parts.concat()).expect("the parts have 16 bytes")
}

fn tag(point: PointName) -> [u8; 4] {
    let [.., a, b, c] = point.random.to_be_bytes();
    [MARK, a, b, c]
}

fn is_copy(id: TopicId) -> bool {
    id.as_bytes()[8] == MARK
}

pub fn is_copy_of(id: TopicId, source: TopicId, point: PointName) -> bool {
    id.as_bytes()[..12] == new_id(source, point, 0).as_bytes()[..12]
}

/// True for a copy's point, and for one of 16 million others.
pub fn may_come_from(id: TopicId, point: PointName) -> bool {
    id.as_bytes()[8..12] == tag(point)
}

/// True if a partition of a copy has not got its records yet. Only a refill gives it a leader.
pub fn is_unfilled(id: TopicId, known: &PartitionRegistration) -> bool {
    is_copy(id) && known.last_known_leader.is_none() && known.isr.is_empty() && known.elr.is_empty()
}

pub fn is_unfinished(topic: &TopicImage) -> bool {
    is_copy(topic.id) && topic.partitions.iter().any(|known| is_unfilled(topic.id, known))
}

/// Returns the clusters whose segments may come before those that `cluster` wrote of a partition.
/// Each has the offset up to which its log is this one's. Beyond that, a recovery has undone it.
pub fn earlier_writers(
    image: &ClusterImage,
    id: TopicIdPartition,
    cluster: ClusterId,
) -> Vec<(ClusterId, Offset)> {
    let generations = &image.lineage.0;
    // A full lineage may have lost its oldest recoveries.
    let founder = image
        .bucket
        .ancestor
        .filter(|_| generations.len() < MAX_GENERATIONS);
    let count = generations
        .iter()
        .position(|one| one.cluster == cluster)
        .map_or(0, |at| at + 1);
    // A later copy has only its own segments, in the folders of its source's.
    let unknown = if is_copy(id.topic_id) {
        Offset::MAX
    } else {
        Offset::ZERO
    };
    let mut until = Offset::MAX;
    let earlier = (0..count).rev().filter_map(|at| {
        let kept = generations[at].logs.get(&id).and_then(|log| log.longest);
        until = until.min(kept.map_or(unknown, |log| log.end));
        let parent = at.checked_sub(1).map(|before| generations[before].cluster);
        Some((parent.or(founder)?, until))
    });
    earlier.collect()
}
