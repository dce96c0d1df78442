//! Reads from the disk or from the bucket (R33). A miss starts a download, and is asked again.

use std::ops::Range;

use tidelog_archive::objects::BucketError;
use tidelog_archive::read::{self, Source, Tiers};
use tidelog_archive::segment::Segments as _;
use tidelog_types::archive::Archive;
use tidelog_types::{Abort, Offset, TopicIdPartition};

use super::hosts::Host;
use super::state::{CachedBlock, Job};
use crate::broker::Process;
use crate::context::Context;
use crate::disk::Batch;

/// Number of segments that one download reads.
const READ_AHEAD: usize = 3;

impl Process {
    pub(in crate::broker) fn tiers(&self, id: TopicIdPartition) -> Option<Tiers> {
        Some(Tiers::of(self.replicas.get(&id)?.replica.log()))
    }

    /// Returns up to `max` batches of one tier with their notes, or `None` if they are not at hand.
    pub(in crate::broker) fn read_any(
        &mut self,
        id: TopicIdPartition,
        offsets: Range<Offset>,
        max: usize,
        context: &mut Context,
    ) -> Option<(Vec<Batch>, Vec<Abort>)> {
        let (archive, cold) = match self.tiers(id)?.source(offsets.start) {
            Source::Bucket(archive, cold) => (archive, cold.start..cold.end.min(offsets.end)),
            Source::Hole(_) => return None,
            Source::Local => {
                let batches = self.disk.read(id, offsets.start, offsets.end, max);
                let next = batches
                    .last()
                    .map_or(offsets.start, |last| last.info.end_offset());
                return Some((batches, self.disk.aborts(id, offsets.start, next)));
            }
        };
        let (mut batches, mut aborts, mut next) = (Vec::new(), Vec::new(), cold.start);
        while next < cold.end && batches.len() < max {
            let found = self
                .tiering
                .blocks
                .range_mut((id, next.next())..=(id, Offset::MAX))
                .next();
            let Some((&(_, end), block)) = found.filter(|(_, block)| block.start <= next) else {
                if self.tiering.downloads.insert((id, next)) {
                    self.tiering.jobs.push(Job::Download(id, archive, next));
                }
                if batches.is_empty() {
                    return None;
                }
                break;
            };
            let wanted = block
                .batches
                .iter()
                .filter(|batch| batch.info.end_offset() > next && batch.info.base_offset < cold.end);
            batches.extend(wanted.take(max - batches.len()).cloned());
            aborts.extend(&block.aborts);
            (block.used_at, next) = (context.now, end);
        }
        context.history.stats.cold_reads += 1;
        Some((batches, aborts))
    }
}

pub(super) async fn download(
    host: &Host,
    id: TopicIdPartition,
    archive: &Archive,
    mut from: Offset,
) -> Result<(), BucketError> {
    for _ in 0..READ_AHEAD {
        let (segment, index) = read::block_of(&host.store, id, archive, from).await?;
        let blocks = &segment.footer.blocks[index..];
        let all = host.store.blocks(id, segment.at.name, blocks).await?;
        host.with(|process, context| {
            for (&block, batches) in blocks.iter().zip(all) {
                let cached = CachedBlock {
                    start: block.start,
                    batches,
                    aborts: segment.footer.aborts_in(block).collect(),
                    used_at: context.now,
                };
                process.tiering.blocks.insert((id, block.end), cached);
            }
        });
        from = segment.at.name.end;
        if from >= archive.end {
            break;
        }
    }
    Ok(())
}
