//! Checks the bucket of a cluster that is recovered from a data directory.

use anyhow::{Result, ensure};
use tidelog_broker_server::restore::Handover;
use tidelog_cluster::ClusterImage;

use super::Flags;
use crate::commands::bucket::reporting;
use crate::exit::Failure;
use crate::output;

/// Returns `None` for a drill, and for a cluster without a bucket.
pub(super) async fn prepare(flags: &Flags, old: &ClusterImage) -> Result<Option<Handover>> {
    let Some(config) = flags.bucket_access.load(flags.bucket.as_deref())? else {
        ensure!(
            !old.bucket.is_active() || flags.trial || flags.dry_run,
            Failure::usage("the cluster has a bucket; name it with --bucket, or pass --trial for a drill")
        );
        return Ok(None);
    };
    ensure!(
        old.bucket.is_active(),
        Failure::usage("the cluster had no bucket; omit --bucket")
    );
    let url = &config.settings.url;
    let handover = reporting(Handover::read(config.open()?, old, config.interval), || {
        format!("reading {url}")
    })
    .await?;
    let loss = match handover.newer_point_ms {
        Some(ms) => format!(
            "the bucket has a newer restore point, of {}; restore that with --from",
            output::moment(ms)
        ),
        None if handover.silence.is_some() => return Ok(Some(handover)),
        None => format!(
            "{url} has no restore point of this cluster, so evicted records may be lost; check the URL"
        ),
    };
    ensure!(
        flags.accept_loss || flags.dry_run,
        "{loss}. Only --accept-loss goes on with this directory, and without those records"
    );
    crate::report!("tidelog: warning: {loss}");
    Ok(Some(handover))
}
