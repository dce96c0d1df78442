//! Resets a replica to the archive's end, with the producers there (R34, R35).

use tidelog_replica::Replica;
use tidelog_replica::archived::{TailNeed, TailStart};
use tidelog_types::Offset;

use super::host::Host;
use super::view::{Fault, View, Wake};
use crate::segment::Segments;

/// Number of failed runs after which a replica that must reset does without a lost segment.
const MAX_FAILURES: u32 = 5;

/// Returns the replica's need, unless copying is cheap enough.
pub(super) fn need(view: &View<'_, impl Host>) -> Option<TailNeed> {
    let (need, archive) = (view.inspect(Replica::tail_need).ok()??, &view.archive);
    let copied_bytes = match need {
        TailNeed::Optional { is_new: false } => view.host.settings().catch_up_bytes,
        // A small topic keeps its choice to become compacted.
        TailNeed::Optional { .. } if !archive.is_evictable => view.host.settings().segment_bytes,
        _ => return Some(need),
    };
    let lacking = archive.end.0.saturating_sub(view.log_end.max(archive.start).0);
    let all = archive.end.distance_from(archive.start).max(1);
    let lacking_bytes = u128::from(archive.size_bytes()) * u128::from(lacking) / u128::from(all);
    (lacking_bytes > u128::from(copied_bytes)).then_some(need)
}

pub(super) async fn reset(view: &View<'_, impl Host>, failures: u32) -> Result<Wake, Fault> {
    let is_required = need(view) == Some(TailNeed::Required);
    let store = if is_required {
        view.store()?
    } else {
        view.own_store()?
    };
    let newest = view.archive.live_segment().ok_or(Fault::Outdated)?;
    let end = newest.name.end;
    let producers = match store
        .producers(view.id, newest)
        .await
        .map_err(Fault::reading(Offset(end.0 - 1)))
    {
        Ok(producers) => Some(producers),
        // Otherwise the partition might never have a leader that could trim past the loss.
        Err(Fault::Loss(..)) if is_required && failures >= MAX_FAILURES && view.host.may_write() => None,
        Err(fault) => return Err(fault),
    };
    if view.inspect(Replica::tail_need)?.is_some() {
        view.allow_eviction().await?;
        let tail = TailStart {
            generation: view.archive.generation,
            end,
            producers,
        };
        view.host
            .drive(view.id, |replica| replica.start_from(tail, view.host.now()));
    }
    Ok(Wake::at(view.host.now() + view.host.settings().tick))
}
