//! Uploads a lost segment again, with all later ones, if the leader's disk still has its records.
//!
//! It serves logs that have evicted some. Meanwhile the metadata names a next generation, which
//! stops evictions, and lets a later leader finish the work.

use tidelog_cluster::archives::ArchiveEdit;
use tidelog_cluster::level::SIXTH;
use tidelog_types::Offset;

use super::chain::Chain;
use super::host::Host;
use super::view::{Fault, View};
use crate::list::Walk;
use crate::segment::Footers as _;

#[derive(Debug, Clone, Default)]
pub(super) struct Repair {
    /// The local start from which the last search found nothing to upload.
    searched: Option<Offset>,
    /// The number of the next generation, and the segments so far.
    next: Option<(u64, Box<Chain>)>,
}

impl Repair {
    /// Takes one turn. `lost` is the offset of a loss that a job has met. Returns false if there is
    /// nothing to do.
    pub(super) async fn advance(
        &mut self,
        view: &View<'_, impl Host>,
        lost: Option<Offset>,
    ) -> Result<bool, Fault> {
        let (archive, start) = (&view.archive, Some(view.local_start));
        self.next.take_if(|(number, chain)| {
            Some(*number) != archive.next_generation || chain.end < view.local_start
        });
        if let Some((number, chain)) = &mut self.next {
            if chain.end < archive.end {
                let (ready_bytes, segment_bytes) =
                    (view.host.size_bytes(view.id), view.host.settings().segment_bytes);
                **chain = Chain::clone(chain)
                    .grow(view, archive.end, ready_bytes, segment_bytes)
                    .await?;
            } else {
                view.commit(ArchiveEdit::Mend(*number, chain.run.ok_or(Fault::Outdated)?))
                    .await?;
            }
            return Ok(true);
        }
        if archive.next_generation.is_none() && (lost < start || self.searched == start) {
            return Ok(false);
        }
        if let Some(chain) = before_loss(view).await? {
            view.commit(ArchiveEdit::BeginGeneration).await?;
            let number = view.inspect(|replica| replica.log().archive()?.next_generation)?;
            self.next = number.map(|number| (number, Box::new(chain)));
        } else if archive.next_generation.is_some() {
            view.commit(ArchiveEdit::AbandonGeneration).await?;
        } else {
            self.searched = start;
        }
        Ok(true)
    }
}

/// Returns the state before the first lost segment that the disk has whole. One that it has in part
/// stays listed, because an operator may put it back.
async fn before_loss(view: &View<'_, impl Host>) -> Result<Option<Chain>, Fault> {
    let store = view.own_store()?;
    if view.host.image().feature_level < SIXTH {
        return Ok(None);
    }
    let (mut walk, mut intact) = (Walk::new(view.id, &view.archive, view.local_start - 1), None);
    while let Some(segment) = walk.next(store).await? {
        match (store.fresh_footer(view.id, segment).await, intact) {
            (Ok(_), _) => intact = Some(segment),
            (Err(error), _) if !error.kind.is_loss() => return Err(error.into()),
            (Err(_), Some(before)) => return Chain::after(view, before).await.map(Some),
            (Err(_), None) => {}
        }
    }
    Ok(None)
}
