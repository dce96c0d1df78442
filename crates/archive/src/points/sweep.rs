//! Deletes the objects that neither a complete point nor its history needs (R37).
//!
//! No later point names such an object, so a deposed sweeper does no harm. A point goes before its
//! objects, so one that exists is whole.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tidelog_cluster::bucket::{PointName, RoundStep, SweepReport};
use tidelog_types::archive::Archive;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ClusterId, TopicId, TopicIdPartition};

use super::claim::{check, list, names, own_folders};
use super::host::{Host, RoundError, Store, take_step};
use super::needs::Needs;
use super::point::{PackName, Point, point_object};
use super::scrub::scrub;
use super::visit::{Need, Visit, visit};
use crate::objects::{BucketError, Folder, Folders as _, ListedObject, ObjectName};

/// Number of partitions that are swept at once.
const PARALLEL: usize = 8;
/// Maximum number of names that are deleted after one listing of a folder.
const MAX_DELETIONS: usize = 100_000;
/// Number of rounds within which a failed write may still take effect. At the pace of
/// failed rounds, that is twice a request's deadline.
pub(super) const LATE_ROUNDS: u64 = 24;

/// Remembers what was listed, to save requests.
#[derive(Default)]
pub(super) struct Sweeper {
    needs: Needs,
    visits: BTreeMap<TopicIdPartition, Visit>,
    /// The claim since which the visits were made.
    claimed_round: u64,
    /// The folders of purged topics that a store lists although they are empty, each with its
    /// pause and its next listing.
    empty_folders: BTreeMap<(ClusterId, TopicId), (Duration, Duration)>,
}

impl Sweeper {
    /// Sweeps after each point. Never returns.
    pub(super) async fn run(mut self, host: &impl Host) {
        let mut last = None;
        loop {
            if host.image().bucket.stop.is_some() {
                // Segments may be gone too.
                self.visits.clear();
            }
            let newest = host.image().bucket.complete.as_ref().map(|point| point.name);
            if let Some(name) = newest.filter(|_| newest != last && host.image().bucket.may_write()) {
                last = newest;
                self.sweep(host, name).await;
            }
            host.sleep(host.settings().pause).await;
        }
    }

    /// Sweeps by a complete point, and stores the findings in the metadata.
    pub(super) async fn sweep(&mut self, host: &impl Host, name: PointName) {
        let mut report = host.image().bucket.sweep.clone();
        let result = self.delete(host, name, &mut report).await;
        report.error = result.err().map(|error| error.to_string());
        // A new round may come between. If both tries fail, the next sweep reports.
        for _ in 0..2 {
            let image = host.image();
            if report != image.bucket.sweep {
                let _ = take_step(host, image.bucket.round, RoundStep::Sweep(report.clone())).await;
            }
        }
    }

    async fn delete(
        &mut self,
        host: &impl Host,
        name: PointName,
        report: &mut SweepReport,
    ) -> Result<(), RoundError> {
        let point = host.store().read_point(name).await?;
        let clusters = own_folders(host).await?;
        let claimed_round = point.image.bucket.claimed_round;
        if std::mem::replace(&mut self.claimed_round, claimed_round) != claimed_round {
            self.visits.clear();
        }
        let mut is_erased = self
            .delete_points(host.store(), &clusters, (name, &point))
            .await?;
        let unknown = point.unknown_topics.iter().copied();
        report.unknown = unknown.filter(|id| !self.needs.has_topic(*id)).collect();
        is_erased &= self.erase_packs(host, &clusters, (name, &point), report).await?;
        is_erased &= self.delete_topics(host, &clusters, &point).await?;
        if is_erased {
            report.erased_partitions = point.purged_partitions;
        }
        let visited = self.visit_all(host, &clusters, &point).await;
        // The findings of an earlier leader stand until this one has looked.
        let earlier = report
            .missing
            .examples
            .iter()
            .filter(|id| point.rows.contains_key(id) && !self.visits.contains_key(id));
        let broken = self.visits.iter().filter(|(_, visit)| !visit.is_whole);
        report.missing = broken.map(|(id, _)| id).chain(earlier).copied().collect();
        visited?;
        let due = self.due(host, &point);
        if due.iter().all(|(_, id, _)| self.visits.contains_key(id)) {
            report.audited_claim = claimed_round;
        }
        is_erased &= due.iter().all(|(need, ..)| *need != Need::Erasure);
        is_erased &= !point.image.bucket.retention_rests;
        if is_erased && !point.behind().any(|(id, _)| point.compaction_erases(id.topic_id)) {
            report.erased_before = point.began_at;
        }
        Ok(())
    }

    /// Deletes the earlier points that `point` does not keep, and learns what the others need. The
    /// last of `clusters` is this one. The others keep their notices.
    async fn delete_points(
        &mut self,
        store: &impl Store,
        clusters: &[ClusterId],
        (name, point): (PointName, &Point),
    ) -> Result<bool, BucketError> {
        let kept: BTreeSet<_> = point.history.points.iter().map(|kept| kept.name).collect();
        let (mut present, mut is_clear) = (BTreeSet::new(), true);
        for &cluster in clusters {
            let is_dead = |other: &PointName| {
                let is_past = if cluster == name.cluster {
                    other.round < name.round
                } else {
                    !other.is_notice()
                };
                is_past && !kept.contains(other)
            };
            let mut all = names(store, cluster).await?;
            if all.iter().any(is_dead) {
                let dead = all.into_iter().filter(is_dead).map(point_object);
                store.objects().delete(dead.collect()).await?;
                all = names(store, cluster).await?;
                is_clear &= !all.iter().any(is_dead);
            }
            present.extend(all);
        }
        self.needs.update(store, (name, point), &present).await?;
        Ok(is_clear)
    }

    /// Deletes dead packs, and scrubs the others. Returns true if none has erased records.
    async fn erase_packs(
        &self,
        host: &impl Host,
        clusters: &[ClusterId],
        (name, point): (PointName, &Point),
        report: &mut SweepReport,
    ) -> Result<bool, BucketError> {
        let (store, is_past) = (host.store(), |round| round <= name.round);
        let Some(present) = self.delete_packs(store, clusters, point, is_past).await? else {
            return Ok(false);
        };
        if point.packs.values().any(|pack| pack.must_go) {
            return Ok(false);
        }
        let rounds = point.history.erasures.values().map(|one| one.round);
        let Some(last) = rounds.max().filter(|last| *last > report.scrubbed_round) else {
            return Ok(true);
        };
        let is_done = scrub(host, (name, point), &self.needs, &present, report.scrubbed_round).await?;
        let is_done = self
            .delete_packs(store, clusters, point, is_past)
            .await?
            .is_some()
            && is_done;
        if is_done {
            report.scrubbed_round = last;
        }
        Ok(is_done)
    }

    /// Deletes replaced editions, and the packs of past rounds that no point names. If a listing
    /// then shows none, returns the newest edition of each needed pack.
    async fn delete_packs(
        &self,
        store: &impl Store,
        clusters: &[ClusterId],
        point: &Point,
        is_past: impl Fn(u64) -> bool,
    ) -> Result<Option<BTreeMap<PackName, PackName>>, BucketError> {
        let mut needed = self.needs.packs();
        needed.retain(|pack| point.packs.contains_key(pack) || !mutant::is_on(Mutant::SweepKeptPacks));
        for _ in 0..2 {
            let mut all = Vec::new();
            for &cluster in clusters {
                let listed = list(store, Folder::Packs(cluster)).await?;
                all.extend(listed.into_iter().filter_map(|object| PackName::of(object.name)));
            }
            let editions = all.iter().map(|pack| (pack.original(), *pack));
            let present: BTreeMap<_, _> = editions.filter(|(pack, _)| needed.contains(pack)).collect();
            all.retain(|pack| match present.get(&pack.original()) {
                Some(newest) => pack != newest && !point.packs.contains_key(pack),
                None => clusters.last() != Some(&pack.cluster) || is_past(pack.round),
            });
            if all.is_empty() {
                return Ok(Some(present));
            }
            store
                .objects()
                .delete(all.into_iter().map(PackName::object).collect())
                .await?;
        }
        Ok(None)
    }

    async fn delete_topics(
        &mut self,
        host: &impl Host,
        clusters: &[ClusterId],
        point: &Point,
    ) -> Result<bool, BucketError> {
        let (settings, mut is_clear) = (host.settings(), true);
        self.empty_folders
            .retain(|folder, _| point.dead_folders.contains(folder));
        for &folder @ (cluster, topic) in &point.dead_folders {
            let (pause, due) = self.empty_folders.get(&folder).copied().unwrap_or_default();
            if !clusters.contains(&cluster) || host.now() < due || self.needs.has_topic(topic) {
                continue;
            }
            // A topic that has opted out may come back, with a later generation.
            let is_purged = point.topic(topic).is_none();
            let is_dead = |name| matches!(name, ObjectName::Segment(_, name) if is_purged || name.generation < point.image.index.0);
            let deleted = clear(host.store(), Folder::Topic(cluster, topic), is_dead).await?;
            is_clear &= deleted.is_some();
            if is_purged && deleted == Some(0) {
                let pause = (2 * pause).max(settings.interval).min(settings.audit_interval);
                self.empty_folders.insert(folder, (pause, host.now() + pause));
            }
        }
        Ok(is_clear)
    }

    /// Lists partitions for about one interval.
    async fn visit_all(
        &mut self,
        host: &impl Host,
        clusters: &[ClusterId],
        point: &Point,
    ) -> Result<(), BucketError> {
        self.visits.retain(|id, _| point.rows.contains_key(id));
        let until = host.now() + host.settings().interval;
        let mut failure = None;
        for some in self.due(host, point).chunks(PARALLEL) {
            let mut pending = Vec::new();
            for &(_, id, archive) in some {
                pending.push(visit(
                    host,
                    clusters,
                    (id, archive),
                    &self.needs,
                    self.visits.get(&id),
                ));
            }
            let results = join_all(pending).await;
            for (result, (_, id, _)) in results.into_iter().zip(some) {
                match result {
                    Ok(visit) => self.visits.extend([(*id, visit)]),
                    Err(error) => failure = Some(error),
                }
            }
            if host.now() >= until {
                break;
            }
        }
        failure.map_or(Ok(()), Err)
    }

    fn due(&self, host: &impl Host, point: &Point) -> Vec<(Need, TopicIdPartition, Archive)> {
        let (now, live) = (host.now(), host.image());
        let mut due = Vec::new();
        for (&id, row) in &point.rows {
            let archive = match live.archive(id) {
                Some(live) if mutant::is_on(Mutant::SweepByLiveMetadata) => *live,
                _ => row.archive,
            };
            let erases = point.compaction_erases(id.topic_id);
            let need = Need::of(self.visits.get(&id), (id, &archive), &self.needs, erases, now);
            due.extend(need.map(|need| (need, id, archive)));
        }
        due.sort_by_key(|(need, id, _)| (*need, self.visits.get(id).map(|last| last.rests_until)));
        due
    }
}

/// Deletes a folder's dead objects. Returns their number if a listing then shows none.
async fn clear(
    store: &impl Store,
    folder: Folder,
    is_dead: impl Fn(ObjectName) -> bool + Sync,
) -> Result<Option<usize>, BucketError> {
    let mut count = 0;
    for _ in 0..2 {
        let mut dead = Vec::new();
        let mut visit = |object: ListedObject| {
            if dead.len() < MAX_DELETIONS && is_dead(object.name) {
                dead.push(object.name);
            }
        };
        store.objects().list(folder, &mut visit).await?;
        if dead.is_empty() {
            return Ok(Some(count));
        }
        count += dead.len();
        dead.sort_unstable();
        store.objects().delete(dead).await?;
    }
    Ok(None)
}

/// Frees the space in a full store that no restore point needs. `failed` is the round that just
/// failed.
pub(super) async fn make_room(host: &impl Host, name: PointName, failed: u64) -> Result<(), RoundError> {
    let (store, image) = (host.store(), host.image());
    let point = store.read_point(name).await?;
    let clusters = own_folders(host).await?;
    let mut sweeper = Sweeper::default();
    sweeper.delete_points(store, &clusters, (name, &point)).await?;
    // The packs of failed rounds go too, unless one of their points was written, or may still be.
    let is_newest = check(host).await? == Some(name);
    let may_land =
        |round| round + LATE_ROUNDS > failed && image.bucket.names.iter().any(|late| late.round == round);
    let is_past = |round| round <= name.round || (is_newest && round <= failed && !may_land(round));
    sweeper.delete_packs(store, &clusters, &point, is_past).await?;
    sweeper.delete_topics(host, &clusters, &point).await?;
    sweeper.visit_all(host, &clusters, &point).await?;
    Ok(())
}
