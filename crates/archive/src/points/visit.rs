//! Deletes a partition's dead segments, and finds its missing ones.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_types::archive::{Archive, SegmentName};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ClusterId, Offset, TopicIdPartition};

use super::audit::Inventory;
use super::host::{Host, Store as _, is_older};
use super::needs::{Needs, Span};
use crate::objects::{BucketError, Folders as _, ObjectName};

/// Number of names that one request lists.
const PAGE: usize = 1000;
/// A partition is listed about one page a round, but at least once in this many rounds.
const MAX_REST_ROUNDS: usize = 60;

/// The last listing of a partition.
#[derive(Clone)]
pub(super) struct Visit {
    generation: u64,
    start: Offset,
    end: Offset,
    /// The segments that stayed because points needed them.
    held: Vec<Span>,
    pub(super) rests_until: Duration,
    audit_at: Duration,
    pub(super) is_whole: bool,
}

/// The reason to list a partition, the most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Erasure,
    Deletion,
    Audit,
}

impl Need {
    /// `erases` is true if the partition's dead segments have erased records.
    pub(super) fn of(
        last: Option<&Visit>,
        (id, archive): (TopicIdPartition, &Archive),
        needs: &Needs,
        erases: bool,
        now: Duration,
    ) -> Option<Self> {
        let deletion = if erases { Self::Erasure } else { Self::Deletion };
        let Some(last) = last.filter(|last| last.generation == archive.generation) else {
            let is_unused = *archive == Archive::default() && needs.archives(id).next().is_none();
            return (!is_unused).then_some(deletion);
        };
        let uploaded = archive.newest.filter(|newest| newest.name.end > last.end);
        let uploaded = uploaded.map(|newest| Span {
            start: last.end,
            ..Span::of(newest.name)
        });
        let has_dead = || {
            let spans = needs.spans(id);
            let mut stored = last.held.iter().copied().chain(uploaded);
            stored.any(|some| !spans.iter().any(|span| span.covers(some)))
        };
        if (erases || now >= last.rests_until) && has_dead() {
            return Some(deletion);
        }
        (now >= last.audit_at || (!last.is_whole && archive.start > last.start)).then_some(Self::Audit)
    }
}

/// True if no later state of `archive` can have the segment. `own` writes no other folder.
fn is_past(name: SegmentName, archive: &Archive, own: Option<&ClusterId>) -> bool {
    let is_ahead = (name.generation, name.end) > (archive.generation, archive.end);
    (name.generation, name.end) <= (archive.generation, archive.start)
        || (is_ahead && (Some(&name.cluster) != own || mutant::is_on(Mutant::SweepUncommitted)))
}

/// Lists a partition in the folders of `clusters`, the last of which is this one. An audit also
/// finds its orphans and its missing segments.
pub(super) async fn visit(
    host: &impl Host,
    clusters: &[ClusterId],
    (id, archive): (TopicIdPartition, Archive),
    needs: &Needs,
    last: Option<&Visit>,
) -> Result<Visit, BucketError> {
    let (store, settings, now) = (host.store(), host.settings(), host.now());
    let (mut listing, spans) = (Inventory::of(store, id, clusters).await?, needs.spans(id));
    let holder = |name: SegmentName| spans.iter().position(|span| span.covers(Span::of(name)));
    let (mut dead, live): (Vec<SegmentName>, Vec<_>) = listing
        .segments
        .keys()
        .partition(|name| is_past(**name, &archive, clusters.last()) && holder(**name).is_none());
    let mut held: Vec<Option<Span>> = vec![None; spans.len()];
    for (index, one) in live
        .iter()
        .filter_map(|name| Some((holder(*name)?, Span::of(*name))))
    {
        let all = held[index].get_or_insert(one);
        (all.start, all.end) = (all.start.min(one.start), all.end.max(one.end));
    }
    let mut visit = Visit {
        generation: archive.generation,
        start: archive.start,
        end: archive.end,
        held: held.into_iter().flatten().collect(),
        rests_until: now + settings.interval * (live.len() / PAGE).min(MAX_REST_ROUNDS) as u32,
        audit_at: last
            .filter(|last| last.is_whole)
            .map_or(now, |last| last.audit_at),
        is_whole: true,
    };
    if now >= visit.audit_at {
        // A full store may have lost the segments below the current start.
        let start = host
            .image()
            .archive(id)
            .map_or(archive.start, |live| live.start.max(archive.start));
        visit.is_whole = listing.tick_off(store, &Archive { start, ..archive }).await?;
        visit.audit_at = now
            + if visit.is_whole {
                settings.audit_interval
            } else {
                settings.recheck
            };
        let (unlisted, listed): (Vec<_>, Vec<_>) = live
            .into_iter()
            .partition(|name| listing.segments.contains_key(name));
        // A point from before a restore, a claim or a repair has other segments for these offsets.
        let listed: BTreeSet<_> = listed.iter().map(|name| name.random).collect();
        let others: Vec<_> = needs
            .archives(id)
            .filter(|one| !listed.contains(&one.newest))
            .collect();
        dead.extend(unlisted.into_iter().filter(|name| {
            let is_within =
                name.generation == archive.generation && start < name.end && name.end <= archive.end;
            let is_old = is_older(host, listing.segments[name].1, settings.audit_interval);
            visit.is_whole
                && is_within
                && is_old
                && !others.iter().any(|one| one.span.covers(Span::of(*name)))
        }));
    }
    if !dead.is_empty() {
        let names = dead.into_iter().map(|name| ObjectName::Segment(id, name));
        store.objects().delete(names.collect()).await?;
    }
    Ok(visit)
}
