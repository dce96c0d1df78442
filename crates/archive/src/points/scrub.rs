//! Takes erased records out of the packs that only earlier points name.
//!
//! Topics share packs. Deleting those would cost every topic its history at each purge. So a new
//! *edition* replaces a pack, with the pieces that are still needed in their old places.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_cluster::bucket::PointName;
use tidelog_types::archive::Extent;
use tidelog_types::mutant::{self, Mutant};

use super::host::{Host, Store as _, is_lost};
use super::needs::Needs;
use super::point::{PackName, Point};
use crate::objects::BucketError;

/// Writes editions for about one interval. `present` has the newest edition of each needed pack.
/// Returns true if the erasures after `done_round` need no more. The old editions are then dead.
pub(super) async fn scrub(
    host: &impl Host,
    (name, point): (PointName, &Point),
    needs: &Needs,
    present: &BTreeMap<PackName, PackName>,
    done_round: u64,
) -> Result<bool, BucketError> {
    let (store, history) = (host.store(), &point.history);
    let open = history.erasures.values().filter(|one| one.round > done_round);
    let rounds: BTreeSet<_> = open
        .filter_map(|one| Some((one.packed_since?, one.round)))
        .collect();
    let is_due = |pack: &PackName| {
        let is_reached =
            |&(since, round): &(u64, u64)| (since..=round).contains(&pack.round) && pack.edition < round;
        !point.packs.contains_key(&pack.original()) && rounds.iter().any(is_reached)
    };
    // Each pack's size, and its needed extents.
    let mut due: BTreeMap<PackName, (u64, BTreeSet<Extent>)> = present
        .values()
        .filter(|pack| is_due(pack) && !mutant::is_on(Mutant::KeepErasedHistory))
        .map(|pack| (pack.original(), (u64::MAX, BTreeSet::new())))
        .collect();
    for earlier in needs.naming(|pack| due.contains_key(pack)) {
        let kept = match store.read_point(earlier).await {
            Err(error) if is_lost(&error) => continue,
            read => read?,
        };
        let rows = kept
            .rows
            .iter()
            .filter(|(id, _)| !history.has_erased(id.topic_id, earlier));
        for piece in rows.flat_map(|(_, row)| &row.pieces) {
            if let Some(((size_bytes, extents), pack)) =
                due.get_mut(&piece.pack).zip(kept.packs.get(&piece.pack))
            {
                *size_bytes = pack.size_bytes;
                extents.insert(piece.extent);
            }
        }
        if mutant::is_on(Mutant::ScrubByOnePoint) {
            break;
        }
    }
    let until = host.now() + host.settings().interval;
    for (pack, (size_bytes, extents)) in due {
        if host.now() > until {
            return Ok(false);
        }
        if extents
            .iter()
            .map(|extent| u64::from(extent.size_bytes))
            .sum::<u64>()
            < size_bytes
        {
            let new = PackName {
                edition: name.round,
                ..pack
            };
            store
                .copy_pack(present[&pack], new, &Vec::from_iter(extents))
                .await?;
        }
    }
    Ok(true)
}
