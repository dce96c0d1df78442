//! The earlier points that a point keeps, thinned with age (R37).
//!
//! Age is counted in *running time*, which each point advances by at most two intervals. So neither
//! a wrong clock nor a long stop ends the history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::bucket::PointName;
use tidelog_cluster::copies;
use tidelog_cluster::level::SIXTH;
use tidelog_types::bucket::RestorePoint;
use tidelog_types::{ClusterId, TopicId};

use super::claim::{list_packs, names};
use super::host::{Host, Store, is_lost};
use super::keeping::KeepRule;
pub use super::keeping::{Erasure, History, KeptPoint};
use super::point::{PackName, Point, Row, compaction_erases};
use crate::objects::BucketError;

/// Number of a folder's newest points that are tried, if they are damaged.
const MAX_TRIES: usize = 3;

impl KeptPoint {
    pub fn of(name: PointName, point: &Point) -> Self {
        Self {
            name,
            cut_ms: point.cut_ms,
            running_ms: point.history.running_ms,
            is_whole: point.behind().next().is_none(),
            is_pinned: false,
        }
    }
}

impl Erasure {
    /// Returns an erasure that reaches all earlier points and packs.
    pub(super) const fn of_all(round: u64) -> Self {
        Self {
            round,
            first_round: 0,
            packed_since: Some(0),
        }
    }

    fn with(self, other: Self) -> Self {
        Self {
            round: self.round.max(other.round),
            first_round: self.first_round.min(other.first_round),
            packed_since: self.packed_since.into_iter().chain(other.packed_since).min(),
        }
    }
}

impl History {
    /// True if the point with this name has lost the topic's records.
    pub fn has_erased(&self, topic: TopicId, name: PointName) -> bool {
        self.erasures
            .get(&topic)
            .is_some_and(|one| name.round < one.round)
    }

    pub(super) fn erase(&mut self, topic: TopicId, erasure: Erasure) {
        let known = self.erasures.entry(topic).or_insert(erasure);
        *known = known.with(erasure);
    }

    /// Adds another point, and all that it keeps.
    fn adopt(&mut self, name: PointName, point: &Point, is_pinned: bool) {
        self.points.push(KeptPoint {
            is_pinned,
            ..KeptPoint::of(name, point)
        });
        self.points.extend(&point.history.points);
        self.running_ms = self.running_ms.max(point.history.running_ms);
        for (topic, erasure) in &point.history.erasures {
            self.erase(*topic, *erasure);
        }
    }

    /// The points of `unfinished` copies stay in any case.
    fn thin(&mut self, keeping: &KeepRule, length: Duration, unfinished: &[TopicId]) {
        self.points
            .sort_by_key(|kept| (kept.running_ms, kept.name.round, kept.name, !kept.is_pinned));
        self.points.dedup_by_key(|kept| kept.name);
        let (all, now_ms) = (std::mem::take(&mut self.points), self.running_ms);
        let age = |kept: &KeptPoint| Duration::from_millis(now_ms.saturating_sub(kept.running_ms));
        let stays = |kept: &&KeptPoint| {
            // A point also serves the times until the next one, which must be as old.
            let [minute, hour, day] = keeping.slots;
            let slots = [(minute, minute), (hour, hour + minute), (day, day + hour)];
            let width = slots
                .into_iter()
                .rfind(|(_, from)| *from <= age(kept))
                .map(|(width, _)| width);
            let width_ms = width.map_or(1, |width| (width.as_millis() as u64).max(1));
            let rivals = all
                .iter()
                .filter(|other| other.running_ms / width_ms == kept.running_ms / width_ms);
            // Points of one moment come from a clock that stands.
            let is_recent = age(kept) < keeping.recent && !age(kept).is_zero();
            is_recent || kept.is_pinned || rivals.min_by_key(|other| !other.is_whole) == Some(*kept)
        };
        self.points = all.iter().filter(stays).copied().collect();
        // One older point stays, so that each time within the length has a point before it.
        let too_old = self.points.iter().take_while(|kept| age(kept) >= length).count();
        self.points
            .drain(..too_old.saturating_sub(usize::from(!length.is_zero())));
        let is_copied = |kept: &KeptPoint| unfinished.iter().any(|id| copies::may_come_from(*id, kept.name));
        self.points = all
            .into_iter()
            .filter(|kept| is_copied(kept) || self.points.contains(kept))
            .collect();
    }
}

/// Gives a new point its history. So far it has only its length and its own round's erasures.
///
/// Unless it `continues` the last complete point, it also adopts the newest points of `clusters`.
/// Those may be later than `base`: after a restore of an earlier point, or a claim.
pub(super) async fn advance(
    host: &impl Host,
    (point, round): (&mut Point, u64),
    base: Option<(PointName, &Point)>,
    continues: bool,
    clusters: &[ClusterId],
) -> Result<(), BucketError> {
    let (settings, mut own) = (host.settings(), std::mem::take(&mut point.history));
    let (mut history, bucket) = (History::default(), Arc::clone(&point.image.bucket));
    let has_editions = point.image.feature_level >= SIXTH;
    // A restore of a point from before the upgrade would forget the history.
    let is_fit = |earlier: &Point| has_editions == (earlier.image.feature_level >= SIXTH);
    if let Some((name, base)) = base.filter(|(_, base)| is_fit(base)) {
        history.adopt(name, base, !continues);
    }
    for &cluster in if continues { &[] } else { clusters } {
        let Some((name, other)) = newest_in(host.store(), cluster).await? else {
            continue;
        };
        if is_fit(&other) {
            history.adopt(name, &other, true);
            note_missed_erasures(&mut own, (&mut *point, round), &other, base.is_none());
        }
    }
    if !continues || bucket.error.is_some() {
        // A full store, another cluster or an operator may have deleted some.
        let mut present = BTreeSet::new();
        for &cluster in clusters {
            present.extend(names(host.store(), cluster).await?);
        }
        history.points.retain(|kept| present.contains(&kept.name));
    }
    let passed_ms = base.map_or(0, |(_, base)| point.cut_ms.saturating_sub(base.cut_ms));
    history.running_ms += passed_ms.max(0).unsigned_abs().min(2 * point.interval_ms);
    history.length_ms = if has_editions { own.length_ms } else { 0 };
    let keeping = &match Duration::from_millis(history.length_ms) {
        longer if longer > settings.keeping.length => KeepRule::new(settings.interval, longer),
        _ => settings.keeping,
    };
    // A copy may have begun during the cut.
    let live = host.image();
    let unfinished = live.topics().filter(|topic| copies::is_unfinished(topic));
    history.thin(
        keeping,
        if has_editions {
            keeping.length
        } else {
            keeping.shortest
        },
        &unfinished.map(|topic| topic.id).collect::<Vec<_>>(),
    );
    history.erasures.retain(|_, one| {
        if one.round <= bucket.sweep.scrubbed_round {
            one.packed_since = None;
        }
        let is_reached = |kept: &KeptPoint| (one.first_round..one.round).contains(&kept.name.round);
        one.packed_since.is_some() || history.points.iter().any(is_reached)
    });
    for (topic, erasure) in own.erasures {
        history.erase(topic, erasure);
    }
    if !has_editions {
        history.erasures.clear();
        history
            .points
            .retain(|kept| kept.name.round > point.erasure_round);
    }
    point.history = history;
    Ok(())
}

async fn newest_in(
    store: &impl Store,
    cluster: ClusterId,
) -> Result<Option<(PointName, Arc<Point>)>, BucketError> {
    let mut all = names(store, cluster).await?;
    all.retain(|name| !name.is_notice());
    for name in all.into_iter().rev().take(MAX_TRIES) {
        match store.read_point(name).await {
            Err(error) if is_lost(&error) => {}
            read => return Ok(Some((name, read?))),
        }
    }
    Ok(None)
}

/// Extends this cluster's erasures to a point that it did not write, and to those before that.
fn note_missed_erasures(
    own: &mut History,
    (point, round): (&mut Point, u64),
    other: &Point,
    has_no_base: bool,
) {
    let bucket = &point.image.bucket;
    for topic in other.image.topics().chain(other.image.deleted_topics()) {
        let is_purged = bucket.purged_topics.contains(&topic.id) && !bucket.spared_topics.contains(&topic.id);
        let is_erased = match point.topic(topic.id) {
            Some(now) => has_no_base && compaction_erases(now),
            None => is_purged,
        };
        if is_erased || own.erasures.contains_key(&topic.id) {
            own.erase(topic.id, Erasure::of_all(round));
        }
    }
    for row in point.rows.values_mut() {
        (row.first_round, row.packed_since) = (0, Some(0));
    }
}

/// Returns the points that `newest` keeps and that exist, and then `newest` itself.
pub async fn kept(
    store: &impl Store,
    name: PointName,
    newest: &Point,
) -> Result<Vec<KeptPoint>, BucketError> {
    let mut all = newest.history.points.clone();
    let mut present = BTreeSet::new();
    for cluster in all.iter().map(|kept| kept.name.cluster).collect::<BTreeSet<_>>() {
        present.extend(names(store, cluster).await?);
    }
    all.retain(|kept| present.contains(&kept.name));
    all.push(KeptPoint::of(name, newest));
    Ok(all)
}

/// Describes the [`kept`] points for an operator.
pub fn describe(history: &History, all: &[KeptPoint]) -> Vec<RestorePoint> {
    let point_of = |kept: &KeptPoint| {
        let erasures = history.erasures.values();
        let erased = erasures.filter(|one| (one.first_round..one.round).contains(&kept.name.round));
        RestorePoint::new(
            kept.cut_ms,
            kept.name.cluster.to_string(),
            kept.is_whole,
            erased.count() as u32,
        )
    };
    all.iter().map(point_of).collect()
}

/// Returns the last of the points that were cut up to a time, in milliseconds since 1970.
pub fn at(all: &[KeptPoint], time_ms: i64) -> Option<KeptPoint> {
    let earlier = all.iter().filter(|kept| kept.cut_ms <= time_ms);
    earlier.max_by_key(|kept| kept.cut_ms).copied()
}

/// A kept point, as erasures have left it.
#[derive(Debug, Clone)]
pub struct OpenPoint {
    pub name: PointName,
    /// The rows of the erased topics are empty, and end where they did.
    pub point: Arc<Point>,
    pub erased: BTreeSet<TopicId>,
}

/// Reads a point that `history` keeps, or the one that has this history.
pub async fn open(store: &impl Store, history: &History, name: PointName) -> Result<OpenPoint, BucketError> {
    let mut point = Arc::unwrap_or_clone(store.read_point(name).await?);
    let packs = list_packs(store, &point).await?.into_keys();
    let editions: BTreeMap<_, _> = packs.map(|pack| (pack.original(), pack)).collect();
    let current = |pack: PackName| editions.get(&pack).copied().unwrap_or(pack);
    let mut erased = BTreeSet::new();
    for (id, row) in &mut point.rows {
        if row.start < row.end && history.has_erased(id.topic_id, name) {
            erased.insert(id.topic_id);
            *row = Row {
                start: row.end,
                end: row.end,
                ..Row::default()
            };
        }
        for piece in &mut row.pieces {
            piece.pack = current(piece.pack);
        }
    }
    point.packs = point
        .packs
        .iter()
        .map(|(name, pack)| (current(*name), *pack))
        .collect();
    Ok(OpenPoint {
        name,
        point: Arc::new(point),
        erased,
    })
}
