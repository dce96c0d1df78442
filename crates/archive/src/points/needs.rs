//! The objects that the kept points name.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_cluster::bucket::PointName;
use tidelog_types::archive::{Archive, SegmentName};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{Offset, PartitionIndex, TopicId, TopicIdPartition};

use super::history::History;
use super::host::{Store, is_lost};
use super::point::{PackName, Point};
use crate::objects::BucketError;

/// The segments of a generation that end after `start`, and up to `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    pub(super) generation: u64,
    pub(super) start: Offset,
    pub(super) end: Offset,
}

impl Span {
    pub(super) const fn of(name: SegmentName) -> Self {
        Self {
            generation: name.generation,
            start: Offset(name.end.0.saturating_sub(1)),
            end: name.end,
        }
    }

    pub(super) fn covers(self, other: Self) -> bool {
        self.generation == other.generation && self.start <= other.start && other.end <= self.end
    }
}

/// An archive in a point.
#[derive(Debug, Clone, Copy)]
pub(super) struct NamedArchive {
    partition: TopicIdPartition,
    pub(super) span: Span,
    /// The random number of its newest segment.
    pub(super) newest: u64,
}

#[derive(Default)]
struct OfPoint {
    packs: Vec<PackName>,
    /// In the order of their partitions.
    archives: Vec<NamedArchive>,
}

/// Reads each point only once.
#[derive(Default)]
pub(super) struct Needs {
    points: BTreeMap<PointName, OfPoint>,
    /// The newest point, and its history.
    newest: Option<(PointName, History)>,
}

impl OfPoint {
    fn new(point: &Point) -> Self {
        let mut archives = Vec::new();
        for (&partition, row) in &point.rows {
            let named = |archive: Archive| {
                let newest = archive.live_segment()?.name;
                let span = Span {
                    start: archive.start,
                    ..Span::of(newest)
                };
                Some(NamedArchive {
                    partition,
                    span,
                    newest: newest.random,
                })
            };
            archives.extend(row.cover.into_iter().chain([row.archive]).filter_map(named));
        }
        archives.shrink_to_fit();
        Self {
            packs: point.packs.keys().copied().collect(),
            archives,
        }
    }
}

impl Needs {
    /// Follows a new point. Of those that it keeps, only the `present` ones count.
    pub(super) async fn update(
        &mut self,
        store: &impl Store,
        (name, point): (PointName, &Point),
        present: &BTreeSet<PointName>,
    ) -> Result<(), BucketError> {
        let kept = point.history.points.iter().map(|kept| kept.name);
        let kept: BTreeSet<_> = kept.filter(|kept| present.contains(kept)).collect();
        self.points.retain(|known, _| kept.contains(known));
        self.points.insert(name, OfPoint::new(point));
        self.newest = Some((name, point.history.clone()));
        for earlier in kept {
            if self.points.contains_key(&earlier) {
                continue;
            }
            let needs = match store.read_point(earlier).await {
                Err(error) if is_lost(&error) => OfPoint::default(),
                read => OfPoint::new(&*read?),
            };
            self.points.insert(earlier, needs);
        }
        Ok(())
    }

    pub(super) fn packs(&self) -> BTreeSet<PackName> {
        self.points
            .values()
            .flat_map(|needs| &needs.packs)
            .copied()
            .collect()
    }

    /// Returns the points that name any of these packs.
    pub(super) fn naming(&self, is_wanted: impl Fn(&PackName) -> bool) -> Vec<PointName> {
        let points = self
            .points
            .iter()
            .filter(|(_, needs)| needs.packs.iter().any(&is_wanted));
        points.map(|(name, _)| *name).collect()
    }

    /// Returns each point's archives from `first` on, unless that topic is erased there.
    fn archives_from(&self, first: TopicIdPartition) -> impl Iterator<Item = &[NamedArchive]> {
        self.points.iter().filter_map(move |(name, needs)| {
            let (newest, history) = self.newest.as_ref()?;
            let is_ignored = if name == newest {
                mutant::is_on(Mutant::SweepByLiveMetadata)
            } else {
                history.has_erased(first.topic_id, *name) || mutant::is_on(Mutant::SweepKeptSegments)
            };
            let at = needs.archives.partition_point(|one| one.partition < first);
            (!is_ignored).then(|| &needs.archives[at..])
        })
    }

    pub(super) fn archives(&self, id: TopicIdPartition) -> impl Iterator<Item = NamedArchive> {
        self.archives_from(id)
            .flat_map(move |some| some.iter().take_while(move |one| one.partition == id))
            .copied()
    }

    /// Returns a partition's needed segments, as spans that do not touch.
    pub(super) fn spans(&self, id: TopicIdPartition) -> Vec<Span> {
        let mut all: Vec<_> = self.archives(id).map(|one| one.span).collect();
        all.sort_unstable();
        all.dedup_by(|next, last| {
            let touches = next.generation == last.generation && next.start <= last.end;
            if touches {
                last.end = last.end.max(next.end);
            }
            touches
        });
        all
    }

    pub(super) fn has_topic(&self, topic_id: TopicId) -> bool {
        let first = TopicIdPartition {
            topic_id,
            partition: PartitionIndex(0),
        };
        self.archives_from(first)
            .any(|some| some.first().is_some_and(|one| one.partition.topic_id == topic_id))
    }
}
