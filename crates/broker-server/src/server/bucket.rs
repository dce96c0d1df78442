//! Opens the bucket, and starts the work on it.

use std::sync::Arc;
use std::time::Duration;

use tidelog_broker::partition::ReplicaManager;
use tidelog_broker::points::Points;
use tidelog_broker::service::bucket::BucketService;
use tidelog_bucket::Bucket;
use tidelog_cluster::copies::earlier_writers;
use tidelog_fair::Resources;
use tidelog_metadata::Metadata;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{StartError, blocking};
use crate::config::{Config, ConfigError, raw};
use crate::http::StartProgress;
use crate::restore;

/// Sends no request unless a restore is due, so a broker starts while its store is down.
pub(super) async fn open(
    config: &Config,
    progress: &StartProgress,
    resources: Resources,
) -> Result<Option<Bucket>, StartError> {
    if config
        .bucket
        .as_ref()
        .is_some_and(|bucket| bucket.recovers.is_some())
    {
        progress.set_step("restoring from the bucket");
    }
    let config = config.clone();
    let opened = blocking(move || {
        let bucket = config
            .bucket
            .as_ref()
            .map(|own| Bucket::open_with(&own.settings, &resources));
        let bucket = bucket.transpose().map_err(ConfigError::from)?;
        Handle::current().block_on(restore::start::prepare(&config))?;
        Ok(bucket)
    });
    opened.await?
}

/// A broker without the setting takes part too, because its cluster may have a bucket.
pub(super) fn start(
    config: &Config,
    bucket: Option<Bucket>,
    metadata: &Metadata,
    replicas: &Arc<ReplicaManager>,
    (tasks, stop): (&TaskTracker, &CancellationToken),
) -> (Points, BucketService) {
    if let Some((bucket, own)) = bucket.clone().zip(config.bucket.as_ref()) {
        let images = metadata.subscribe();
        bucket.set_earlier_writers(move |id, cluster| earlier_writers(&images.borrow(), id, cluster));
        replicas.set_bucket(bucket, own.keep_free_bytes);
    }
    let own = config.bucket.as_ref();
    let (interval, history) = own.map_or((raw::BUCKET_INTERVAL, Duration::ZERO), |own| {
        (own.interval, own.history)
    });
    let points = Points::new(
        metadata.clone(),
        Arc::clone(replicas),
        bucket.clone(),
        (interval, history),
    );
    tasks.spawn(stop.clone().run_until_cancelled_owned(points.clone().run()));
    tasks.spawn(Arc::clone(replicas).tier(metadata.clone(), stop.clone()));
    let service = BucketService::new(
        metadata.clone(),
        Arc::clone(replicas),
        points.clone(),
        bucket,
        interval,
    );
    (points, service)
}
