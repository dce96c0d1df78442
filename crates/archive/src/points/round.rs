//! The metadata leader's rounds, each of which writes one restore point.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use tidelog_cluster::bucket::{Lag, PointName, PointSummary, RoundStep};
use tidelog_cluster::copies;
use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::level::{FIFTH, SIXTH};
use tidelog_types::{ClusterId, TopicId};

use super::calls::CutId;
use super::claim;
use super::cut::Cut;
use super::history::{self, History};
use super::host::{Host, RoundError, Store as _, cluster_of, is_lost, is_older, take_step};
use super::packs::Draft;
use super::point::Point;
use super::sweep::{self, LATE_ROUNDS, Sweeper};
use crate::objects::{BucketError, FailureKind, Folders as _};

const MAX_CUTS: u32 = 3;
/// Number of pauses after a round that failed.
const RETRY_PAUSES: u32 = 5;

/// Writes points and deletes dead objects. Drop it when the broker stops leading the metadata.
pub async fn lead(host: &impl Host) {
    join(run(host), Sweeper::default().run(host)).await;
}

async fn run(host: &impl Host) {
    let settings = host.settings();
    // A recovered cluster's first point ends the restore, which late brokers still need.
    while host.image().feature_level < FIFTH || host.image().lineage.unfinished().is_some() {
        host.sleep(settings.pause).await;
    }
    let until = host.now() + settings.pack_time;
    while host.now() < until && awaits_first_leaders(&host.image()) {
        host.sleep(settings.pause).await;
    }
    loop {
        let (began, was_active) = (host.now(), host.image().bucket.is_active());
        let is_done = round(host).await.is_ok() && host.image().bucket.is_active();
        if !is_done {
            host.sleep(settings.interval.min(RETRY_PAUSES * settings.pause))
                .await;
        } else if was_active {
            host.sleep((began + settings.interval).saturating_sub(host.now()))
                .await;
        }
    }
}

/// True if a recovered cluster would replace the restored point by one with rows behind.
fn awaits_first_leaders(image: &ClusterImage) -> bool {
    let is_first = image.bucket.complete.is_none() && !image.bucket.notices.is_empty();
    let mut partitions = image
        .topics()
        .filter(|topic| !copies::is_unfinished(topic))
        .flat_map(|topic| &topic.partitions);
    is_first && partitions.any(|partition| partition.leader.is_none())
}

/// Runs one round, and stores its error in the metadata.
pub(super) async fn round(host: &impl Host) -> Result<(), RoundError> {
    let last = host.image().bucket.round;
    take_step(host, last, RoundStep::Next).await?;
    let image = host.image();
    let round = Round {
        host,
        number: last.saturating_add(1),
        cluster: cluster_of(&image)?,
        image,
    };
    let result = round.run().await;
    let error = result.clone().unwrap_or_else(|error| Some(error.to_string()));
    if error != round.image.bucket.error {
        round.step(RoundStep::Error(error)).await?;
    }
    if matches!(&result, Err(RoundError::Bucket(error)) if error.kind == FailureKind::Full)
        && let Some(point) = &round.image.bucket.complete
        && is_older(host, point.cut_ms, host.settings().full_after)
    {
        sweep::make_room(host, point.name, round.number).await?;
    }
    result.map(drop)
}

struct Round<'a, H> {
    host: &'a H,
    number: u64,
    cluster: ClusterId,
    /// The metadata at its start. No earlier round can complete a point after that.
    image: Arc<ClusterImage>,
}

impl<H: Host> Round<'_, H> {
    /// Returns an error that did not prevent the point.
    async fn run(&self) -> Result<Option<String>, RoundError> {
        self.check().await?;
        let bucket = &self.image.bucket;
        if bucket.is_active() {
            return self.write().await;
        }
        if bucket.complete.is_none() {
            self.write().await?;
        }
        let cut = Cut::prepare(
            self.host,
            CutId {
                round: self.number,
                attempt: 0,
            },
        )
        .await;
        self.step(RoundStep::Readers(Vec::from_iter(cut.brokers))).await?;
        Ok(cut.error)
    }

    async fn step(&self, step: RoundStep) -> Result<(), RoundError> {
        take_step(self.host, self.number, step).await
    }

    /// Checks R38, and stops or resumes the whole cluster.
    async fn check(&self) -> Result<Option<PointName>, RoundError> {
        let result = claim::check(self.host).await;
        let stop = match result {
            Ok(_) => None,
            Err(RoundError::Stop(stop)) => Some(stop),
            Err(_) => return result,
        };
        if stop != self.host.image().bucket.stop {
            self.step(RoundStep::Stop(stop)).await?;
        }
        result
    }

    async fn write(&self) -> Result<Option<String>, RoundError> {
        let (host, bucket) = (self.host, &self.image.bucket);
        let found = self.base().await?;
        let is_continued = found.is_some() && bucket.complete.is_some();
        let base = found.clone().unwrap_or_default();
        let point = Point {
            voters: host.voters(),
            cut_ms: host.wall_ms(),
            began_at: self.image.index,
            purged_partitions: bucket.purged_partitions,
            interval_ms: host.settings().interval.as_millis() as u64,
            history: History {
                length_ms: base.history.length_ms,
                ..History::default()
            },
            ..Point::clone(&base)
        };
        let mut draft = Draft::new(point, self.cluster, self.number);
        draft.drop_lost(host.store()).await?;
        let folders = self.topic_folders().await?;
        let error = if bucket.is_active() {
            self.cut(&mut draft, &base).await?
        } else {
            draft.set_image(host.image());
            None
        };
        note_purges(&mut draft.point, &base, self.number);
        sort_folders(&mut draft.point, &base, folders, is_continued);
        let emptied = draft.empty_packs(host).await;
        let (new, base) = (
            (&mut draft.point, self.number),
            bucket.base().zip(found.as_deref()),
        );
        history::advance(host, new, base, is_continued, &self.clusters()).await?;
        self.publish(draft.point).await?;
        Ok(error.or(emptied.err().map(|error| error.text)))
    }

    /// Reads the previous point. If that is lost, all tails are packed again.
    async fn base(&self) -> Result<Option<Arc<Point>>, BucketError> {
        let Some(name) = self.image.bucket.base() else {
            return Ok(None);
        };
        match self.host.store().read_point(name).await {
            Err(error) if is_lost(&error) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Returns this cluster, and those that it has succeeded.
    fn clusters(&self) -> Vec<ClusterId> {
        let earlier = self.image.bucket.notices.iter().map(|notice| notice.cluster);
        std::iter::once(self.cluster).chain(earlier).collect()
    }

    /// Returns a cluster that had points when this one began, for as long as the history lasts. An
    /// operator may have meant to restore it.
    async fn neighbour(&self, point: &Point) -> Result<Option<ClusterId>, BucketError> {
        let (store, bucket) = (self.host.store(), &self.image.bucket);
        let is_young = Duration::from_millis(point.history.running_ms) < self.host.settings().keeping.length;
        let others = match &bucket.complete {
            None if !bucket.has_begun => store.clusters().await?,
            last => Vec::from_iter(last.as_ref().and_then(|last| last.neighbour).filter(|_| is_young)),
        };
        for other in others.into_iter().filter(|other| *other != self.cluster) {
            if claim::names(store, other)
                .await?
                .pop()
                .is_some_and(|newest| !newest.is_notice())
            {
                return Ok(Some(other));
            }
        }
        Ok(None)
    }

    async fn topic_folders(&self) -> Result<Vec<(ClusterId, TopicId)>, BucketError> {
        let mut folders = Vec::new();
        for cluster in self.clusters() {
            let topics = self.host.store().objects().topics(cluster).await?;
            folders.extend(topics.into_iter().map(|topic| (cluster, topic)));
        }
        Ok(folders)
    }

    async fn cut(&self, draft: &mut Draft, base: &Point) -> Result<Option<String>, RoundError> {
        let (host, settings) = (self.host, self.host.settings());
        let until = host.now() + 3 * settings.pack_time;
        let mut id = CutId {
            round: self.number,
            attempt: 1,
        };
        loop {
            let error = Cut::prepare(host, id).await.run(draft).await?;
            if id.attempt == MAX_CUTS || host.now() >= until || !may_improve(&draft.point, base) {
                return Ok(error);
            }
            id.attempt += 1;
            host.sleep(settings.pause).await;
        }
    }

    async fn publish(&self, mut point: Point) -> Result<(), RoundError> {
        if self.image.bucket.is_trial {
            // A drill may run without production's key.
            Arc::make_mut(&mut point.image).security = Arc::default();
        }
        let name = PointName {
            cluster: self.cluster,
            round: self.number,
            random: self.host.random().max(1),
        };
        let mut summary = PointSummary {
            name,
            cut_ms: point.cut_ms,
            pack_bytes: point.packs.values().map(|pack| pack.size_bytes).sum(),
            behind: point.behind().collect(),
            oldest_ms: None,
            neighbour: None,
        };
        if point.image.feature_level >= SIXTH {
            summary.oldest_ms = point.history.points.first().map(|oldest| oldest.cut_ms);
            // Rights may end at this cluster's folder.
            summary.neighbour = self.neighbour(&point).await.unwrap_or_default();
        }
        let newest = self.check().await?;
        self.step(RoundStep::Name { name, newest }).await?;
        self.host.store().write_point(name, Arc::new(point)).await?;
        self.step(RoundStep::Complete(summary)).await
    }
}

/// True if another cut may leave fewer rows behind. A lasting fault costs no further cuts.
fn may_improve(point: &Point, base: &Point) -> bool {
    point.behind().any(|(id, lag)| match lag {
        Lag::Backlog | Lag::CopyDisabled | Lag::TopicDeleted => false,
        Lag::SlowCut => true,
        Lag::NoLeader | Lag::NoResponse | Lag::Unreadable => {
            base.rows.get(&id).is_none_or(|row| row.lag != Some(lag))
        }
    })
}

/// Remembers the topics that were purged since `base`, and forgets those of long ago.
fn note_purges(point: &mut Point, base: &Point, round: u64) {
    point
        .purged_topics
        .retain(|_, since| *since + LATE_ROUNDS > round);
    for topic in base.image.topics().chain(base.image.deleted_topics()) {
        if point.topic(topic.id).is_none() {
            point.purged_topics.insert(topic.id, round);
        }
    }
}

/// Finds the dead and the unknown among folders that were listed before the point's image.
///
/// A topic exists before its folder, so it is purged if that image lacks it. This also finds an
/// upload that landed long after the purge. It holds only for folders that appeared while the
/// cluster's points continued each other.
fn sort_folders(point: &mut Point, base: &Point, folders: Vec<(ClusterId, TopicId)>, is_continued: bool) {
    let (mut dead, mut unknown) = (BTreeSet::new(), BTreeSet::new());
    for folder @ (_, id) in folders {
        let was_known = base.topic(id).is_some()
            || base.dead_folders.contains(&folder)
            || base.purged_topics.contains_key(&id)
            || point.image.bucket.purged_topics.contains(&id);
        let is_ours = was_known || (is_continued && !base.unknown_topics.contains(&id));
        match point.topic(id) {
            Some(topic) if topic.configs.uses_bucket() => {}
            None if !is_ours => unknown.extend([id]),
            _ => dead.extend([folder]),
        }
    }
    (point.dead_folders, point.unknown_topics) = (dead, unknown);
}
