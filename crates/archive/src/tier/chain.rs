//! Writes a leader's batches as segments, each of which lists those before it.

use std::ops::Range;
use std::time::Duration;

use futures::future::try_join_all;
use tidelog_cluster::archives::SegmentRun;
use tidelog_replica::ProducerTable;
use tidelog_types::archive::{Extent, SegmentName, SegmentRef};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BatchInfo, Offset, ProducerState};

use super::host::Host;
use super::view::{Fault, View, between};
use crate::list;
use crate::segment::{Block, Entry, Footer, Footers, NewSegment, Segments};

/// Bounds a footer. Only a log that was written over many days has this many in a segment.
const MAX_BLOCKS: usize = 1024;
/// Maximum number of segments that one partition uploads at once.
const MAX_PARALLEL_SEGMENTS: u64 = 8;

/// The state at the end of a generation's segments.
#[derive(Debug, Clone, Default)]
pub(super) struct Chain {
    pub(super) generation: u64,
    pub(super) end: Offset,
    pub(super) position: u64,
    /// The segments that are not committed yet.
    pub(super) run: Option<SegmentRun>,
    levels: Vec<Vec<Entry>>,
    producers: Vec<ProducerState>,
}

impl Chain {
    pub(super) fn starting_at(generation: u64, start: Offset) -> Self {
        Self {
            generation,
            end: start,
            ..Self::default()
        }
    }

    pub(super) async fn after_archive(view: &View<'_, impl Host>) -> Result<Self, Fault> {
        let (store, archive) = (view.own_store()?, &view.archive);
        let mut chain = Self::starting_at(archive.generation, archive.end);
        if let Some(newest) = archive.live_segment() {
            match Self::after(view, newest).await {
                // A log that is on the disk as a whole is uploaded again instead.
                Err(Fault::Loss(..)) if view.local_start > archive.start => {
                    let (now_ms, group_size) = (view.moment()?.now_ms, view.host.settings().group_size);
                    let footer =
                        list::stand_in(store, (view.id, archive), newest, (now_ms, group_size)).await?;
                    chain.levels = list::levels_after(newest, &footer, archive.start, group_size);
                    chain.producers = ProducerTable::default().reset(archive.end);
                }
                read => chain = read?,
            }
        }
        chain.position = archive.end_position;
        Ok(chain)
    }

    pub(super) async fn after(view: &View<'_, impl Host>, segment: SegmentRef) -> Result<Self, Fault> {
        let (store, end) = (view.own_store()?, segment.name.end);
        let unread = Fault::reading(Offset(end.0 - 1));
        let footer = store.footer(view.id, segment).await.map_err(unread)?;
        Ok(Self {
            position: footer.position_of(end),
            levels: list::levels_after(
                segment,
                &footer,
                view.archive.start,
                view.host.settings().group_size,
            ),
            producers: store.producers(view.id, segment).await.map_err(unread)?,
            ..Self::starting_at(view.archive.generation, end)
        })
    }

    /// Uploads one turn's segments from the `ready_bytes` below `until`. Only the first may be
    /// smaller than `segment_bytes`.
    pub(super) async fn grow(
        mut self,
        view: &View<'_, impl Host>,
        until: Offset,
        ready_bytes: u64,
        segment_bytes: u64,
    ) -> Result<Self, Fault> {
        let (store, settings) = (view.own_store()?, view.host.settings());
        let count = (ready_bytes.min(settings.turn_bytes()) / segment_bytes).clamp(1, MAX_PARALLEL_SEGMENTS);
        let bytes = (count * segment_bytes).min(ready_bytes + settings.block_bytes);
        let _permit = view.host.reserve(bytes).await;
        let (mut uploads, last_position) = (Vec::new(), self.position + bytes);
        while self.end < until && self.position < last_position && (uploads.len() as u64) < count {
            let (segment, last) = self.next_segment(view, until, segment_bytes.min(bytes)).await?;
            let (newest, footer, encoded) = store.encode(view.id, segment).await?;
            self.levels = list::levels_after(newest, &footer, view.archive.start, settings.group_size);
            self.position += footer.size_bytes();
            self.run = Some(SegmentRun {
                from: self.run.map_or(self.end, |run| run.from),
                newest,
                last_epoch: last.leader_epoch,
                end_position: self.position,
            });
            self.end = last.end_offset();
            uploads.push(store.upload(encoded));
        }
        // The wait for memory may have been long.
        view.own_store()?;
        try_join_all(uploads).await?;
        Ok(self)
    }

    /// Reads a segment, and returns it with its last batch.
    async fn next_segment<H: Host>(
        &mut self,
        view: &View<'_, H>,
        until: Offset,
        segment_bytes: u64,
    ) -> Result<(NewSegment<H::Batch>, BatchInfo), Fault> {
        let mut replayed =
            ProducerTable::recovered(std::mem::take(&mut self.producers), self.end, Duration::ZERO);
        let (mut blocks, mut batches) = (Vec::<Block>::new(), Vec::new());
        let (mut end, mut size_bytes, mut last) = (self.end, 0, None);
        while end < until && size_bytes < segment_bytes && blocks.len() < MAX_BLOCKS {
            let max_bytes = view.host.settings().block_bytes.min(segment_bytes);
            let earlier_ms = blocks.last().map(|block| block.append_ms);
            let (block, read) = read_block(view, end..until, max_bytes, earlier_ms).await?;
            for (info, _) in &read {
                // Only the log start may lie inside a batch.
                if !info.continues(view.archive.start, end) {
                    return Err(Fault::Outdated);
                }
                replayed.replay(info, Duration::ZERO);
                (end, last) = (info.end_offset(), Some(*info));
                size_bytes += u64::from(info.size_bytes);
            }
            replayed.committed(end);
            blocks.push(block);
            batches.push(read.into_iter().map(|(_, batch)| batch).collect());
        }
        let aborts = view.host.aborts(view.id, self.end..end).await?;
        let current = view.inspect(|replica| replica.log().producers().clone())?;
        self.producers = current.stored_at(replayed.states(), end);
        let segment = NewSegment {
            name: SegmentName {
                cluster: view.host.image().cluster_id.ok_or(Fault::Outdated)?,
                generation: self.generation,
                end,
                random: view.host.random(),
            },
            footer: Footer {
                blocks,
                position: self.position,
                aborts,
                levels: std::mem::take(&mut self.levels),
                ..Footer::default()
            },
            batches,
            producers: self.producers.clone(),
        };
        Ok((segment, last.ok_or(Fault::Outdated)?))
    }
}

/// Reads batches that were appended at about one time, so that retention can delete them together.
/// `earlier_ms` is the append time of the block before.
async fn read_block<H: Host>(
    view: &View<'_, H>,
    offsets: Range<Offset>,
    mut max_bytes: u64,
    earlier_ms: Option<i64>,
) -> Result<(Block, Vec<(BatchInfo, H::Batch)>), Fault> {
    loop {
        let read = view.host.read(view.id, offsets.clone(), max_bytes).await?;
        let (Some(append_ms), Some(&(first, _)), Some(&(last, _))) =
            (read.append_ms, read.batches.first(), read.batches.last())
        else {
            return Err(Fault::Outdated);
        };
        let append_ms = view.moment()?.known_ms(append_ms);
        let oldest_ms = append_ms.saturating_sub(view.host.settings().block_ms);
        if first == last
            || earlier_ms >= Some(oldest_ms)
            || view.batch_at(offsets.start).await?.0 >= oldest_ms
        {
            let timestamps = read.batches.iter().map(|(info, _)| info.max_timestamp_ms);
            let block = Block {
                start: first.base_offset,
                last_batch: last.base_offset,
                end: last.end_offset(),
                append_ms,
                max_timestamp_ms: timestamps.fold(i64::MIN, i64::max),
                extent: Extent::default(),
            };
            return Ok((block, read.batches));
        }
        max_bytes = read
            .batches
            .iter()
            .map(|(info, _)| u64::from(info.size_bytes))
            .sum::<u64>()
            / 2;
    }
}

/// Returns the end of the batches from `from` on that a segment may have. Their transactions are
/// decided, and no leader needs to recall their message ids.
pub(super) async fn ready_end(view: &View<'_, impl Host>, from: Offset) -> Result<Offset, Fault> {
    let mut high = if mutant::is_on(Mutant::UploadUnstable) {
        view.high_watermark
    } else {
        view.stable_offset
    };
    let window = view.topic.configs.message_id_window();
    if window.is_zero() || mutant::is_on(Mutant::UploadWithinIdWindow) {
        return Ok(high.max(from));
    }
    let (mut low, mut probe, now_ms) = (from, from, view.moment()?.now_ms);
    while low < high {
        let (append_ms, batch) = view.batch_at(probe).await?;
        if between(append_ms, now_ms) > window {
            low = batch.end;
        } else {
            high = batch.start;
        }
        probe = Offset(low.0.midpoint(high.0));
    }
    Ok(low)
}
