//! Passes the bucket on to a cluster that is recovered from data directories (R38).

use std::time::Duration;

use tidelog_archive::points::find::{self, FindError, Query};
use tidelog_broker::points::PointBucket;
use tidelog_bucket::Bucket;
use tidelog_cluster::ClusterImage;
use tidelog_cluster::recovery::Recovery;

use super::silence::Silence;

/// The old cluster's folder in the bucket.
pub struct Handover {
    store: PointBucket,
    /// `None` if the folder is missing.
    pub silence: Option<Silence>,
    /// Time of a restore point that is newer than the directory, in milliseconds since 1970.
    pub newer_point_ms: Option<i64>,
}

impl Handover {
    pub async fn read(bucket: Bucket, old: &ClusterImage, interval: Duration) -> Result<Self, FindError> {
        let store = PointBucket::new(bucket);
        let query = Query {
            cluster: old.cluster_id,
            ..Query::default()
        };
        let source = match find::find(&store, query).await {
            Err(FindError::NoPoint) => None,
            source => Some(source?),
        };
        Ok(Self {
            silence: source
                .as_ref()
                .map(|source| Silence::of(&store, source, interval)),
            store,
            newer_point_ms: source
                .map(|source| source.latest.1)
                .filter(|point| point.image.index > old.index)
                .map(|point| point.cut_ms),
        })
    }

    /// Stops the old cluster's use of the bucket, and lets the new one delete in its folder.
    pub async fn complete(self, old: &ClusterImage, new: &mut Recovery) -> Result<(), FindError> {
        if self.silence.is_none() || self.newer_point_ms.is_some() {
            new.renew_archives();
        }
        if let Some((from, to)) = old
            .cluster_id
            .zip(new.image.cluster_id)
            .filter(|_| self.silence.is_some())
        {
            let notice = find::supersede(&self.store, from, to).await?;
            find::inherit(&mut new.image, old, Some(notice), None);
        }
        Ok(())
    }

    /// Makes the new cluster a drill, which changes nothing in the old one's folder.
    pub fn skip(old: &ClusterImage, new: &mut Recovery) {
        new.renew_archives();
        find::inherit(&mut new.image, old, None, None);
    }
}
