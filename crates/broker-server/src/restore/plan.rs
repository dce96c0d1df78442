//! The cluster that a restore point becomes. All brokers arrive at the same plan by themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tidelog_archive::objects::BucketError;
use tidelog_archive::points::find::{self, FindError, Query, Source};
use tidelog_archive::points::history::{self, KeptPoint, OpenPoint};
use tidelog_archive::points::{Point, Store as _, is_lost, restore, verify};
use tidelog_broker::points::PointBucket;
use tidelog_bucket::Bucket;
use tidelog_cluster::recovery::{self, Survivors};
use tidelog_cluster::{ClusterImage, census, copies};
use tidelog_types::bucket::RestorePoint;
use tidelog_types::{BrokerId, TopicIdPartition};

use super::error::RestoreError;
use super::silence::Silence;

const READS_AT_ONCE: usize = 8;
/// Number of earlier points that are tried for a whole one.
const MAX_CANDIDATES: usize = 10;

pub struct Plan {
    pub(super) store: PointBucket,
    pub source: Source,
    /// The brokers that get records. The cluster waits for all of them.
    pub brokers: BTreeSet<BrokerId>,
    /// The broker that also gets the metadata.
    pub founder: BrokerId,
    /// The new cluster's metadata.
    pub image: ClusterImage,
    chosen: BTreeSet<BrokerId>,
}

impl Plan {
    /// Finds the restore point, and writes nothing. If no broker is `chosen`, it takes all that
    /// were up at that point.
    pub async fn find(
        bucket: Bucket,
        query: Query,
        chosen: BTreeSet<BrokerId>,
    ) -> Result<Self, RestoreError> {
        let store = PointBucket::new(bucket);
        let source = find::find(&store, query).await?;
        Self::new(store, source, chosen)
    }

    /// Makes the old cluster give up the bucket (R38), unless this is a drill. If that cluster was
    /// still running, the result may have a newer point.
    pub async fn take_over(self) -> Result<Self, RestoreError> {
        let source = find::take_over(&self.store, self.source).await?;
        Self::new(self.store, source, self.chosen)
    }

    fn new(store: PointBucket, source: Source, chosen: BTreeSet<BrokerId>) -> Result<Self, RestoreError> {
        let (point, old) = (&source.chosen.point, restore::image(&source.chosen.point));
        if let Some(unknown) = chosen.iter().find(|id| old.broker(**id).is_none()) {
            return Err(RestoreError::UnknownBroker(*unknown));
        }
        let lost = Arc::clone(&point.image);
        store
            .objects()
            .set_earlier_writers(move |id, cluster| copies::earlier_writers(&lost, id, cluster));
        let mut brokers = chosen.clone();
        if brokers.is_empty() {
            let all = old.brokers.keys().copied();
            brokers.extend(all.filter(|id| old.is_unfenced(*id) || old.unfenced() == 0));
        }
        let founder = brokers
            .iter()
            .copied()
            .min_by_key(|id| !point.voters.contains(id));
        let founder = founder.ok_or(FindError::NoPoint)?;
        let others = brokers.iter().copied().filter(|id| *id != founder).collect();
        let survivors = Survivors { founder, others };
        let mut image = recovery::recover(&old, &point.voters, &survivors, source.successor).image;
        source.bequeath(&mut image);
        census::begin(
            &mut image,
            &survivors,
            jiff::Timestamp::now().as_millisecond().unsigned_abs(),
        );
        Ok(Self {
            store,
            source,
            brokers,
            founder,
            image,
            chosen,
        })
    }

    pub fn point(&self) -> &Point {
        &self.source.chosen.point
    }

    /// `interval` counts for a point that does not name its own.
    pub fn silence(&self, interval: Duration) -> Silence {
        Silence::of(&self.store, &self.source, interval)
    }

    /// Returns the partitions that lack acknowledged records, by the reason. It lists objects, so
    /// it misses a damaged one.
    pub async fn losses(&self) -> Result<BTreeMap<String, Vec<String>>, RestoreError> {
        Ok(self.losses_of(&self.source.chosen).await?)
    }

    async fn losses_of(&self, opened: &OpenPoint) -> Result<BTreeMap<String, Vec<String>>, BucketError> {
        let (point, mut losses) = (&opened.point, BTreeMap::<_, Vec<_>>::new());
        let mut note = |id, reason: &str| losses.entry(reason.to_owned()).or_default().push(self.name(id));
        for (id, lag) in point.behind() {
            note(id, &lag.to_string());
        }
        for id in verify::incomplete(&self.store, point).await? {
            note(id, "an object is missing from the bucket");
        }
        // Nobody misses a topic that is erased as a whole.
        let is_missed = |id: &&TopicIdPartition| {
            opened.erased.contains(&id.topic_id) && self.source.latest.1.topic(id.topic_id).is_some()
        };
        for id in point.rows.keys().filter(is_missed) {
            note(*id, "a later erasure has taken all its records out of this point");
        }
        Ok(losses)
    }

    /// Returns the error for a loss that the operator has not accepted.
    pub async fn refusal(&self, loss: String) -> RestoreError {
        let whole_ms = self.earlier_whole_ms().await.unwrap_or_default();
        let time = whole_ms.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        RestoreError::Loss(match time {
            Some(time) => format!(
                "{loss}. An earlier point is intact: restore it with --at {time}, or with bucket.recover_at"
            ),
            None => loss,
        })
    }

    /// Returns the time of the newest earlier point without losses.
    pub async fn earlier_whole_ms(&self) -> Result<Option<i64>, RestoreError> {
        let is_candidate = |kept: &&KeptPoint| kept.is_whole && kept.cut_ms < self.point().cut_ms;
        for kept in self
            .kept()
            .await?
            .iter()
            .rev()
            .filter(is_candidate)
            .take(MAX_CANDIDATES)
        {
            match history::open(&self.store, &self.source.latest.1.history, kept.name).await {
                Ok(opened) if self.losses_of(&opened).await?.is_empty() => return Ok(Some(kept.cut_ms)),
                Err(error) if !is_lost(&error) => return Err(error.into()),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Returns all points of the history, oldest first.
    pub async fn history(&self) -> Result<Vec<RestorePoint>, RestoreError> {
        Ok(history::describe(
            &self.source.latest.1.history,
            &self.kept().await?,
        ))
    }

    async fn kept(&self) -> Result<Vec<KeptPoint>, BucketError> {
        history::kept(&self.store, self.source.latest.0, &self.source.latest.1).await
    }

    /// Reads all objects of the point. Returns each missing or damaged one, with its partition.
    /// `progress` gets the size of each read.
    pub async fn verify(&self, progress: &impl Fn(u64)) -> Result<Vec<(String, String)>, RestoreError> {
        let reads = stream::iter(self.point().rows.keys()).map(async |id| {
            let faults = verify::read_all(&self.store, self.point(), *id, progress).await?;
            Ok::<_, BucketError>(
                faults
                    .into_iter()
                    .map(|fault| (self.name(*id), fault.text))
                    .collect::<Vec<_>>(),
            )
        });
        let faults: Result<Vec<_>, _> = reads.buffered(READS_AT_ONCE).try_concat().await;
        // A running cluster deletes an old point first, and then the objects that only it needed.
        if faults.as_ref().map_or_else(is_lost, |all| !all.is_empty())
            && let Err(error) = self.store.read_point(self.source.chosen.name).await
            && is_lost(&error)
        {
            return Err(RestoreError::PointDeleted);
        }
        Ok(faults?)
    }

    /// Returns the topics that come back empty: they had opted out of the bucket, or are erased.
    pub fn empty_topics(&self) -> Vec<String> {
        let topics = self.image.topics_by_name(None);
        topics
            .filter(|topic| !topic.configs.uses_bucket() || self.source.chosen.erased.contains(&topic.id))
            .map(|topic| topic.name.to_string())
            .collect()
    }

    pub(super) fn name(&self, id: TopicIdPartition) -> String {
        let topic = self.point().topic(id.topic_id);
        topic.map_or_else(
            || id.to_string(),
            |topic| format!("{}-{}", topic.name, id.partition),
        )
    }
}
