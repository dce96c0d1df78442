//! The evidence that lets a restore take a bucket over: its cluster writes no restore points (R38).
//!
//! A clock may be wrong, and a failed dial may be a firewall, so neither counts.

use std::time::Duration;

use tidelog_archive::objects::BucketError;
use tidelog_archive::points::Store as _;
use tidelog_archive::points::find::{self, Source};
use tidelog_broker::points::PointBucket;
use tidelog_cluster::bucket::PointName;

const SILENT_INTERVALS: u32 = 2;
/// A new metadata leader needs this long for its first point.
const SHORTEST: Duration = Duration::from_secs(5);
const LOOKS: u32 = 20;

pub struct Silence {
    store: PointBucket,
    last: PointName,
    /// The time without a new point after which the cluster counts as lost.
    pub length: Duration,
}

impl Silence {
    /// `interval` counts for a point that does not name its own.
    pub(super) fn of(store: &PointBucket, source: &Source, interval: Duration) -> Self {
        let (last, point) = &source.latest;
        let own = (point.interval_ms > 0).then(|| Duration::from_millis(point.interval_ms));
        Self {
            store: PointBucket::new(store.objects().clone()),
            last: *last,
            length: (own.unwrap_or(interval) * SILENT_INTERVALS).max(SHORTEST),
        }
    }

    /// True if a new point appears. A notice ends the wait: another restore has seen the silence.
    pub async fn is_broken(&self) -> Result<bool, BucketError> {
        for look in 0..=LOOKS {
            tokio::time::sleep(self.length / LOOKS * look.min(1)).await;
            let newest = find::newest_name(&self.store, self.last.cluster).await?;
            if let Some(name) = newest.filter(|name| *name > self.last) {
                return Ok(!name.is_notice());
            }
        }
        Ok(false)
    }
}
