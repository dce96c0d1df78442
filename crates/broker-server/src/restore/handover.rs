//! Passes the bucket on to a cluster that is recovered from data directories (R38).

use tidelog_archive::points::find::{self, FindError, Query};
use tidelog_broker::points::PointBucket;
use tidelog_bucket::Bucket;
use tidelog_cluster::ClusterImage;
use tidelog_cluster::recovery::Recovery;

/// The old cluster's folder in the bucket.
pub struct Handover {
    store: PointBucket,
    /// False if the folder is missing.
    pub has_point: bool,
    /// Time of a restore point that is newer than the directory, in milliseconds since 1970.
    pub newer_point_ms: Option<i64>,
}

impl Handover {
    pub async fn read(bucket: Bucket, old: &ClusterImage) -> Result<Self, FindError> {
        let store = PointBucket::new(bucket);
        let query = Query {
            cluster: old.cluster_id,
            ..Query::default()
        };
        let point = match find::find(&store, query).await {
            Err(FindError::NoPoint) => None,
            source => Some(source?.point),
        };
        Ok(Self {
            store,
            has_point: point.is_some(),
            newer_point_ms: point
                .filter(|point| point.image.index > old.index)
                .map(|point| point.cut_ms),
        })
    }

    /// Stops the old cluster's use of the bucket, and lets the new one delete in its folder.
    pub async fn complete(self, old: &ClusterImage, new: &mut Recovery) -> Result<(), FindError> {
        if !self.has_point || self.newer_point_ms.is_some() {
            new.renew_archives();
        }
        if let Some((from, to)) = old
            .cluster_id
            .zip(new.image.cluster_id)
            .filter(|_| self.has_point)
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
