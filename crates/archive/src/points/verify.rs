//! Checks that the bucket has the objects of a point.

use futures::future::try_join_all;
use tidelog_types::archive::{Archive, SegmentRef};
use tidelog_types::{Offset, TopicIdPartition};

use super::audit::Inventory;
use super::claim::list_packs;
use super::host::{Store, is_lost};
use super::point::{Point, Row};
use crate::list::Walk;
use crate::objects::BucketError;
use crate::read::hole;
use crate::segment::{Footers as _, Segments as _};

const LISTINGS_AT_ONCE: usize = 16;
/// Number of blocks that one request reads.
const BLOCKS_AT_ONCE: usize = 32;

/// Returns a row's archives, without the segments that it does not use.
fn archives(row: &Row) -> Vec<Archive> {
    let cover = row.cover.map(|cover| (cover, row.tail_start()));
    [(row.archive, row.start)]
        .into_iter()
        .chain(cover)
        .map(|(mut archive, start)| {
            archive.trim(start);
            archive
        })
        .collect()
}

/// Returns the partitions that lack an object. It only lists, so it misses a damaged one.
pub async fn incomplete(store: &impl Store, point: &Point) -> Result<Vec<TopicIdPartition>, BucketError> {
    let packs = list_packs(store, point).await?;
    let (rows, mut found) = (Vec::from_iter(&point.rows), Vec::new());
    for some in rows.chunks(LISTINGS_AT_ONCE) {
        let mut checks = Vec::new();
        for (id, row) in some {
            checks.push(has_segments(store, **id, row));
        }
        for (has_segments, (id, row)) in try_join_all(checks).await?.into_iter().zip(some) {
            let has_packs = row.pieces.iter().all(|piece| packs.contains_key(&piece.pack));
            found.extend((!has_segments || !has_packs).then_some(**id));
        }
    }
    Ok(found)
}

async fn has_segments(store: &impl Store, id: TopicIdPartition, row: &Row) -> Result<bool, BucketError> {
    for archive in archives(row) {
        if !Inventory::of(store, id, &[])
            .await?
            .tick_off(store, &archive)
            .await?
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Reads all that a point has of a partition. Returns an error for each missing or damaged object.
/// `progress` gets the size of each read.
pub async fn read_all<S: Store>(
    store: &S,
    point: &Point,
    id: TopicIdPartition,
    progress: &impl Fn(u64),
) -> Result<Vec<BucketError>, BucketError> {
    let (row, mut faults) = (point.rows.get(&id).cloned().unwrap_or_default(), Vec::new());
    let mut note = |result: Result<(), BucketError>| match result {
        Err(error) if is_lost(&error) => {
            faults.push(error);
            Ok(())
        }
        other => other,
    };
    for archive in archives(&row) {
        let (mut walk, mut next) = (Walk::new(id, &archive, archive.start), archive.start);
        while let Some(segment) = walk.next(store.objects()).await? {
            note(read_segment(store, id, segment, next, progress).await)?;
            next = segment.name.end;
        }
    }
    for piece in row.pieces {
        let pack_bytes = point.packs.get(&piece.pack).map_or(0, |pack| pack.size_bytes);
        note(store.read_piece(piece, pack_bytes).await.map(drop))?;
        progress(piece.extent.size_bytes.into());
    }
    faults.dedup();
    Ok(faults)
}

/// Reads a segment that must have the offsets from `next` on.
async fn read_segment(
    store: &impl Store,
    id: TopicIdPartition,
    segment: SegmentRef,
    next: Offset,
    progress: &impl Fn(u64),
) -> Result<(), BucketError> {
    let footer = store.objects().fresh_footer(id, segment).await?;
    store.objects().producers(id, segment).await?;
    for some in footer.blocks.chunks(BLOCKS_AT_ONCE) {
        store.objects().blocks(id, segment.name, some).await?;
        progress(some.iter().map(|block| u64::from(block.extent.size_bytes)).sum());
    }
    if footer.start() > next {
        return Err(hole(next..footer.start()));
    }
    Ok(())
}
