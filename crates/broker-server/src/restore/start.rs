//! The restore that `bucket.recover` asks of a starting broker.
//!
//! The setting may stay. Once the new cluster has a restore point, an emptied broker joins it and
//! copies from the others, as usual.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use tidelog_archive::points::find::{FindError, Query};
use tidelog_bucket::Bucket;
use tidelog_metadata::{Reach, SavedMetadata};
use tidelog_types::{ClusterId, plural};

use super::directory::{MARK, is_unused};
use super::error::RestoreError;
use super::plan::Plan;
use crate::config::Config;

/// Further time for a running cluster that has just lost this broker.
const FAILOVER: Duration = Duration::from_secs(10);
/// The founder's notice comes first by this time, because some stores limit the writes to a name.
const HEAD_START: Duration = Duration::from_secs(2);

/// Restores the data directory if that is due. Refuses one whose restore has not ended.
pub(crate) async fn prepare(config: &Config) -> Result<(), RestoreError> {
    let dir = config.data_dir.as_path();
    if let Some(settings) = &config.bucket
        && let Some(lost) = settings.recovers
    {
        if !is_unused(dir) {
            return check_recovered(dir, lost);
        }
        let bucket = settings.open()?;
        match find(&bucket, lost, settings.recovers_at_ms).await {
            Err(RestoreError::Find(FindError::Superseded { successor, .. })) => {
                // Otherwise the empty brokers would form an empty cluster.
                let newest = find(&bucket, successor, None).await?;
                if !writes_points(&newest, settings.interval, FAILOVER).await? {
                    return Err(RestoreError::SuccessorLost(successor));
                }
                tracing::warn!(
                    "the cluster of bucket.recover is already restored, so this broker starts empty; remove that setting"
                );
            }
            plan => {
                let plan = plan?;
                let further = HEAD_START * u32::from(plan.founder != config.broker_id);
                if writes_points(&plan, settings.interval, further).await? {
                    return Err(RestoreError::NotLost(lost));
                }
                restore(config, plan, settings.accepts_loss).await?;
            }
        }
    }
    if dir.join(MARK).exists() {
        return Err(RestoreError::Interrupted(dir.to_owned()));
    }
    Ok(())
}

async fn find(bucket: &Bucket, cluster: ClusterId, at_ms: Option<i64>) -> Result<Plan, RestoreError> {
    let query = Query {
        cluster: Some(cluster),
        trial: None,
        at_ms,
    };
    Plan::find(bucket.clone(), query, BTreeSet::new()).await
}

/// True if the cluster of `plan` writes another point. Its addresses would prove nothing, because
/// the restoring brokers may have them now.
async fn writes_points(plan: &Plan, interval: Duration, further: Duration) -> Result<bool, RestoreError> {
    let mut silence = plan.silence(interval);
    silence.length = silence.length.max(2 * interval) + further;
    let (cluster, seconds) = (plan.source.cluster(), silence.length.as_secs());
    tracing::info!(%cluster, seconds, "waiting to see whether that cluster still writes restore points");
    Ok(silence.is_broken().await?)
}

async fn restore(config: &Config, plan: Plan, accepts_loss: bool) -> Result<(), RestoreError> {
    tracing::info!("restoring this broker from the bucket");
    for (reason, names) in plan.losses().await? {
        let loss = format!(
            "the restore point lacks records of {}, such as {}: {reason}",
            plural(names.len(), "partition"),
            names[0]
        );
        if !accepts_loss {
            return Err(plan.refusal(loss).await);
        }
        tracing::warn!("{loss}");
    }
    for topic in plan.empty_topics() {
        tracing::warn!(topic, "this topic is not in the bucket, and begins empty");
    }
    let plan = plan.take_over().await?;
    if plan.brokers.contains(&config.broker_id) {
        for loss in plan
            .write(&config.data_dir, config.broker_id, accepts_loss, &|_| ())
            .await?
        {
            tracing::warn!("{loss}");
        }
    }
    tracing::info!(cluster = %plan.source.successor, point_ms = plan.point().cut_ms, "restored this broker's part of the cluster");
    Ok(())
}

/// Refuses a directory of the lost cluster, or of one that its empty brokers formed meanwhile.
fn check_recovered(dir: &Path, lost: ClusterId) -> Result<(), RestoreError> {
    let saved = SavedMetadata::read(dir, Reach::Applied)?;
    let image = saved
        .as_ref()
        .map(SavedMetadata::image)
        .filter(|image| image.index.0 > 0);
    if image.is_some_and(|image| image.cluster_id == Some(lost) || image.lineage.0.is_empty()) {
        return Err(RestoreError::NotEmpty(dir.to_owned()));
    }
    Ok(())
}
