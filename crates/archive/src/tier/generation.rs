//! Uploads a leader's whole log again, and swaps it in for the archive.
//!
//! The metadata names the next generation first. A later leader therefore finishes the work, with a
//! higher generation, which proves the segments of the broken attempt dead.

use tidelog_cluster::archives::{ArchiveEdit, Generation};
use tidelog_replica::archived::CompactionMark;

use super::chain::{Chain, ready_end};
use super::host::Host;
use super::view::{Fault, View};

#[derive(Debug, Clone)]
pub(super) struct NextGeneration {
    chain: Chain,
    /// The state of compaction before the first read.
    mark: CompactionMark,
    /// A repair raises this count, and may bring superseded records back.
    cuts: u64,
}

pub(super) fn is_due(view: &View<'_, impl Host>, has_loss: bool) -> Result<bool, Fault> {
    let archive = &view.archive;
    if view.local_start > archive.start {
        // Records are evicted, or the start is about to be committed.
        return Ok(false);
    }
    if archive.next_generation.is_some() || has_loss || !view.continues {
        return Ok(true);
    }
    let size_bytes = view.host.size_bytes(view.id);
    let is_bloated = archive.size_bytes() >= (2 * size_bytes).max(view.host.settings().small_segment_bytes);
    view.inspect(|replica| {
        let (log, mark) = (replica.log(), replica.log().compaction());
        // The replica's own clean end lags by `delete.retention.ms`, which paces this.
        let holds_tombstones = mark.deletions_end.min(log.clean_end()) > archive.clean_end;
        let is_cleaner = view.topic.is_compacted() && mark.until > archive.clean_end;
        log.awaits_erasure() || (is_cleaner && (is_bloated || holds_tombstones))
    })
}

/// Takes one turn. Returns true if that has changed the metadata.
pub(super) async fn advance(
    view: &View<'_, impl Host>,
    next: &mut Option<Box<NextGeneration>>,
) -> Result<bool, Fault> {
    let archive = &view.archive;
    view.own_store()?;
    let Some(own) = next
        .as_mut()
        .filter(|own| Some(own.chain.generation) == archive.next_generation)
    else {
        *next = Some(Box::new(begin(view).await?));
        return Ok(true);
    };
    if own.chain.end <= archive.start {
        own.chain = Chain::starting_at(own.chain.generation, archive.start);
    }
    let old_end = if view.continues {
        archive.end
    } else {
        archive.start
    };
    let wanted = if view.topic.is_compacted() {
        // This log is not evicted, so the window of message ids does not matter.
        own.mark.until.max(old_end)
    } else if archive.was_compacted {
        ready_end(view, own.chain.end).await?.min(old_end)
    } else {
        old_end
    };
    let until = wanted.min(view.stable_offset);
    if own.chain.end < until {
        let ready_bytes = view.host.size_bytes(view.id);
        let segment_bytes = view.host.settings().segment_bytes;
        own.chain = own
            .chain
            .clone()
            .grow(view, until, ready_bytes, segment_bytes)
            .await?;
    }
    if own.chain.end < wanted {
        return Ok(false);
    }
    if view.inspect(|replica| replica.cleanable_range().cuts)? != own.cuts {
        *next = None;
        return Ok(false);
    }
    let (mark, chain) = (own.mark, &own.chain);
    let generation = Generation {
        number: chain.generation,
        segments: chain.run,
        clean_end: mark.until,
    };
    view.commit(ArchiveEdit::SwapGeneration(generation)).await?;
    view.host.drive(view.id, |replica| {
        replica.generation_swapped(mark);
        Vec::new()
    });
    *next = None;
    Ok(true)
}

async fn begin(view: &View<'_, impl Host>) -> Result<NextGeneration, Fault> {
    view.commit(ArchiveEdit::BeginGeneration).await?;
    let next = view.inspect(|replica| {
        let archive = replica.log().archive()?;
        Some(NextGeneration {
            chain: Chain::starting_at(archive.next_generation?, archive.start),
            mark: replica.log().compaction(),
            cuts: replica.cleanable_range().cuts,
        })
    })?;
    next.ok_or(Fault::Outdated)
}
