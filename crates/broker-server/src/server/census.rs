//! Keeps a broker of a recovered cluster from registering until all survivors have compared their
//! logs ([`tidelog_cluster::census`]).

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tidelog_broker::partition::ReplicaManager;
use tidelog_broker::recovery::{Inventory, REBUILT_FILE};
use tidelog_cluster::{ClusterImage, Command, census};
use tidelog_log::StoreError;
use tidelog_metadata::Metadata;
use tidelog_storage::RocksStore;
use tokio::task::spawn_blocking;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
const WARN_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Returns the reason why no broker serves, while a recovery is unfinished.
pub(super) fn obstacle(image: &ClusterImage) -> Option<String> {
    let awaited = image.lineage.unfinished()?.awaited.iter();
    let awaited: Vec<_> = awaited.map(|id| format!("broker {id}")).collect();
    Some(format!(
        "the recovery waits for the logs of {}; if this lasts, start each on its recovered directory, or \
         stop all brokers and recover again without it",
        awaited.join(", ")
    ))
}

/// Returns once this broker may register. That is at once, except after a recovery.
pub(super) async fn take_part(
    metadata: &Metadata,
    replicas: &Arc<ReplicaManager>,
    dir: &Path,
) -> Result<(), String> {
    let (broker, directory) = (metadata.broker(), metadata.directory());
    let has_holes = dir.join(REBUILT_FILE).exists();
    // A directory that has joined a recovered cluster begins with nothing but its id.
    let image = image_when(metadata, |image| image.index.0 > 0).await?;
    // An empty directory in a survivor's place must not give up that survivor's records.
    let is_survivor = image.broker(broker).is_some_and(|own| own.directory == directory)
        || !replicas.partitions().is_empty();
    if is_survivor
        && image
            .lineage
            .unfinished()
            .is_some_and(|newest| newest.awaited.contains(&broker))
    {
        report(metadata, image, dir.to_owned(), has_holes).await?;
    }
    let image = loop {
        let finished = image_when(metadata, |image| image.lineage.unfinished().is_none());
        if let Ok(image) = tokio::time::timeout(WARN_INTERVAL, finished).await {
            break image?;
        }
        if let Some(obstacle) = obstacle(&metadata.image()) {
            tracing::warn!("{obstacle}");
        }
    };
    let gaps = census::extensions(&image, broker, directory);
    let outdated = census::outdated(&image, broker, directory, has_holes);
    if gaps.is_empty() && outdated.is_empty() && !has_holes {
        return Ok(());
    }
    let replicas = Arc::clone(replicas);
    let prepare = move || {
        Ok((
            replicas.discard_shorter(&outdated)?,
            replicas.fill_gaps(gaps, &image)?,
        ))
    };
    let prepared = spawn_blocking(prepare).await.map_err(|error| error.to_string())?;
    let (discarded, partitions) =
        prepared.map_err(|error: StoreError| format!("storage failed: {}", error.for_operator()))?;
    if has_holes {
        let removed = std::fs::remove_file(dir.join(REBUILT_FILE)).and_then(|()| File::open(dir)?.sync_all());
        removed
            .map_err(|error| format!("cannot remove the file `{REBUILT_FILE}`: {error}; check the disk"))?;
    }
    if discarded > 0 {
        tracing::info!(
            partitions = discarded,
            "another survivor has more of some partitions; this broker copies them again"
        );
    }
    if partitions > 0 {
        tracing::warn!(
            partitions,
            "some recovered partitions lack records that readers had got; those offsets stay unused"
        );
    }
    Ok(())
}

async fn image_when(
    metadata: &Metadata,
    holds: fn(&ClusterImage) -> bool,
) -> Result<Arc<ClusterImage>, String> {
    let mut images = metadata.subscribe();
    let image = images.wait_for(|image| holds(image)).await;
    let stopped =
        "the metadata service stopped; fix the cause shown earlier in this log, then restart the broker";
    image
        .map(|image| Arc::clone(&image))
        .map_err(|_| stopped.to_owned())
}

async fn report(
    metadata: &Metadata,
    image: Arc<ClusterImage>,
    dir: PathBuf,
    has_holes: bool,
) -> Result<(), String> {
    let read = move || {
        let view = RocksStore::open_read_only(&dir).map_err(|error| error.to_string())?;
        Inventory::take(&view, &image, has_holes).map_err(|error| error.for_operator().to_string())
    };
    let inventory = spawn_blocking(read).await.map_err(|error| error.to_string())??;
    for error in &inventory.unreadable {
        tracing::error!(
            error,
            "the recovery may miss positions of groups or queues; look for offsets beyond the end before \
             producers return"
        );
    }
    if inventory.unknown_logs > 0 {
        tracing::warn!(
            partitions = inventory.unknown_logs,
            "this directory has topics that the recovered cluster does not know; unless they were deleted, \
             recover again from the backup with the highest metadata position"
        );
    }
    for report in census::reports(metadata.broker(), metadata.directory(), inventory.logs) {
        loop {
            match metadata
                .propose(Command::ReportLogs(report.clone()), PROPOSE_TIMEOUT)
                .await
            {
                Ok(outcome) => break outcome.result.map(drop).map_err(|refusal| refusal.message)?,
                Err(error) => tracing::debug!(%error, "cannot report this broker's logs; retrying"),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
    Ok(())
}
