//! The cluster that a restore point becomes. All brokers arrive at the same plan by themselves.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tidelog_archive::objects::{BucketError, Folder, Folders as _};
use tidelog_archive::points::find::{self, FindError, Query, Source};
use tidelog_archive::points::{Point, Store as _, restore};
use tidelog_broker::points::PointBucket;
use tidelog_bucket::Bucket;
use tidelog_cluster::recovery::{self, Survivors};
use tidelog_cluster::{ClusterImage, census};
use tidelog_types::{BrokerId, TopicIdPartition};

use super::error::RestoreError;

const LISTINGS_AT_ONCE: usize = 16;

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
        let (point, old) = (&source.point, restore::image(&source.point));
        if let Some(unknown) = chosen.iter().find(|id| old.broker(**id).is_none()) {
            return Err(RestoreError::UnknownBroker(*unknown));
        }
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
        find::inherit(&mut image, &old, source.notice, Some(source.name));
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
        &self.source.point
    }

    /// Returns the partitions that lack acknowledged records, by the reason. It lists objects, so
    /// only the restore itself finds a damaged one.
    pub async fn losses(&self) -> Result<BTreeMap<String, Vec<String>>, RestoreError> {
        let (point, mut packs) = (self.point(), BTreeSet::new());
        let clusters: BTreeSet<_> = point.packs.keys().map(|pack| pack.cluster).collect();
        for cluster in clusters {
            self.store
                .objects()
                .list(Folder::Packs(cluster), &mut |pack| packs.extend([pack.name]))
                .await?;
        }
        let checks = stream::iter(&point.rows).map(async |(id, row)| {
            let is_whole = row
                .pieces
                .iter()
                .all(|piece| packs.contains(&piece.pack.object()))
                && (row.archive.live_segment().is_none()
                    || restore::has_segments(&self.store, point, *id).await?);
            Ok::<_, BucketError>(
                (!is_whole).then(|| (*id, "an object is missing from the bucket".to_owned())),
            )
        });
        let missing: Vec<_> = checks.buffered(LISTINGS_AT_ONCE).try_collect().await?;
        let behind = point.behind().map(|(id, lag)| (id, lag.to_string()));
        let mut losses = BTreeMap::<_, Vec<_>>::new();
        for (id, reason) in behind.chain(missing.into_iter().flatten()) {
            losses.entry(reason).or_default().push(self.name(id));
        }
        Ok(losses)
    }

    /// Returns the topics that come back empty, because they had opted out of the bucket.
    pub fn empty_topics(&self) -> Vec<String> {
        let topics = self.image.topics_by_name(None);
        topics
            .filter(|topic| !topic.configs.uses_bucket())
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
