//! The restore that `bucket.recover` asks of a starting broker.
//!
//! The setting may stay. Once the new cluster has a restore point, an emptied broker joins it and
//! copies from the others, as usual.

use std::collections::BTreeSet;
use std::path::Path;

use tidelog_archive::points::find::{FindError, Query};
use tidelog_bucket::Bucket;
use tidelog_metadata::{Reach, SavedMetadata};
use tidelog_types::{ClusterId, plural};

use super::directory::{MARK, is_unused};
use super::error::RestoreError;
use super::plan::Plan;
use crate::config::Config;

/// Restores the data directory if that is due. Refuses one whose restore has not ended.
pub(crate) async fn prepare(config: &Config, bucket: Option<Bucket>) -> Result<(), RestoreError> {
    let dir = config.data_dir.as_path();
    if let Some((settings, bucket)) = config.bucket.as_ref().zip(bucket)
        && let Some(lost) = settings.recovers
    {
        if !is_unused(dir) {
            return check_recovered(dir, lost);
        }
        let query = Query {
            cluster: Some(lost),
            ..Query::default()
        };
        match Plan::find(bucket, query, BTreeSet::new()).await {
            Err(RestoreError::Find(FindError::Superseded { successor, .. })) => tracing::warn!(
                %successor,
                "the cluster of bucket.recover is already restored, so this broker starts empty; remove that \
                 setting, or name the successor if that is lost too"
            ),
            plan => restore(config, plan?, settings.accepts_loss).await?,
        }
    }
    if dir.join(MARK).exists() {
        return Err(RestoreError::Interrupted(dir.to_owned()));
    }
    Ok(())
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
            return Err(RestoreError::Loss(loss));
        }
        tracing::warn!("{loss}");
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
