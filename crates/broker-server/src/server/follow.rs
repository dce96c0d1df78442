//! The broker's background tasks: joining the cluster, registering, and following the metadata.

use std::sync::{Arc, OnceLock};

use tidelog_broker::controller::{BrokerStatus, Registration, RegistrationConfig};
use tidelog_broker::coordinator::Coordinators;
use tidelog_broker::partition::{ReplicaManager, ScrubPace};
use tidelog_broker::replication;
use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::level;
use tidelog_metadata::Metadata;
use tidelog_storage::pinned::PinnedDir;
use tidelog_storage::{OpenError, RocksStore};
use tidelog_types::{BrokerEpoch, BrokerId};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::disk::{DiskWatch, mark};
use super::hooks::Fatal;
use super::{census, data_dir, shape};

/// The components needed to join the cluster.
pub(super) struct BringUp {
    pub(super) metadata: Metadata,
    pub(super) store: Arc<RocksStore>,
    pub(super) data_dir: PinnedDir,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) registration: Arc<OnceLock<Registration>>,
    pub(super) registration_config: RegistrationConfig,
    /// The brokers in `cluster.voters`.
    pub(super) configured_voters: Vec<BrokerId>,
    pub(super) scrub: Option<ScrubPace>,
    pub(super) coordinators: Coordinators,
    pub(super) fatal: Fatal,
    /// Cancelled when the broker starts to shut down. Losing the registration and the metadata log
    /// is then expected and not logged as a warning.
    pub(super) stopping: CancellationToken,
}

/// Starts the background tasks; they end with `stop`.
pub(super) fn start(tasks: &TaskTracker, bring_up: BringUp, disk: DiskWatch, stop: CancellationToken) {
    let (metadata, fatal) = (bring_up.metadata.clone(), bring_up.fatal.clone());
    let token = bring_up.stopping.clone();
    tasks.spawn(async move {
        // The metadata failure and the cancellation may both be ready at once. Then the failure is
        // not fatal, because the broker stopped its metadata service itself.
        if let Some(reason) = token.run_until_cancelled(metadata.failed()).await
            && !token.is_cancelled()
        {
            fatal.fail(format!("the metadata log stopped: {reason}"));
        }
    });
    let (replaced, fatal) = (
        data_dir::replaced(bring_up.data_dir.clone()),
        bring_up.fatal.clone(),
    );
    let watching = async move { fatal.fail(replaced.await) };
    tasks.spawn(bring_up.stopping.clone().run_until_cancelled_owned(watching));
    let marking = mark::keep(
        bring_up.metadata.clone(),
        Arc::clone(&bring_up.replicas),
        disk.handle(),
    );
    tasks.spawn(disk.run(stop.clone()));
    tasks.spawn(bring_up.stopping.clone().run_until_cancelled_owned(marking));
    let repairing = replication::repair(bring_up.metadata.clone(), Arc::clone(&bring_up.replicas));
    tasks.spawn(bring_up.stopping.clone().run_until_cancelled_owned(repairing));
    if let Some(pace) = bring_up.scrub {
        let scrubbing = Arc::clone(&bring_up.replicas).scrub(pace);
        tasks.spawn(bring_up.stopping.clone().run_until_cancelled_owned(scrubbing));
    }
    let (rack, voters) = (
        bring_up.registration_config.rack.clone(),
        bring_up.configured_voters.clone(),
    );
    let comparing = shape::follow(bring_up.metadata.clone(), rack, voters);
    tasks.spawn(bring_up.stopping.clone().run_until_cancelled_owned(comparing));
    let (replicas, token) = (Arc::clone(&bring_up.replicas), stop.clone());
    tasks.spawn(async move { replicas.run(token).await });
    tasks.spawn(Arc::clone(&bring_up.replicas).retain(stop.clone()));
    tasks.spawn(Arc::clone(&bring_up.replicas).compact(stop.clone()));
    tasks.spawn(async move {
        stop.run_until_cancelled(bring_up.run()).await;
    });
}

impl BringUp {
    async fn run(self) {
        if let Err(reason) = self.enter().await {
            // The failure is expected during shutdown, because the broker then stops its own
            // metadata service.
            if !self.stopping.is_cancelled() {
                self.fatal.fail(reason);
            }
            return;
        }
        let registration = self
            .registration
            .get_or_init(|| Registration::start(self.metadata.clone(), self.registration_config.clone()));
        let following = self.follow(registration.status());
        tokio::select! {
            Err(reason) = following => self.fatal.fail(reason),
            reason = registration.barred() => self.fatal.fail(reason),
        }
    }

    /// Waits for the cluster to form, and stores its id in the data directory.
    async fn enter(&self) -> Result<(), String> {
        self.metadata.formed().await.map_err(|error| error.to_string())?;
        let mut images = self.metadata.subscribe();
        let named = images.wait_for(|image| image.cluster_id.is_some()).await;
        let Some(cluster) = named.ok().and_then(|image| image.cluster_id) else {
            return Err(
                "the metadata service stopped before this broker joined a cluster; fix the cause shown \
                 earlier in this log, then restart the broker"
                    .to_owned(),
            );
        };
        let store = Arc::clone(&self.store);
        let adopted = tokio::task::spawn_blocking(move || store.adopt_cluster(cluster)).await;
        adopted
            .map_err(|error| error.to_string())?
            .map_err(|error| error.to_string())?;
        tracing::info!(%cluster, "joined the cluster");
        census::take_part(&self.metadata, &self.replicas, &self.data_dir.held).await
    }

    /// Passes every change of the metadata and of this broker's registration to the replicas, in
    /// order.
    async fn follow(&self, mut status: watch::Receiver<BrokerStatus>) -> Result<(), String> {
        let mut images = self.metadata.subscribe();
        let (mut registered, mut has_warned) = (None, false);
        loop {
            let epoch = status.borrow_and_update().epoch;
            let image = Arc::clone(&images.borrow_and_update());
            self.note_registration(&mut registered, epoch);
            self.coordinators.follow_image(&image);
            self.follow_level(&image, &mut has_warned).await?;
            self.replicas
                .apply_image_on(image)
                .await
                .map_err(|error| format!("storage failed: {}", error.for_operator()))?;
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return Ok(()) },
                changed = status.changed() => if changed.is_err() { return Ok(()) },
            }
        }
    }

    /// Switches the data directory to the log file format once the cluster's feature level allows
    /// it, which is when no broker can be downgraded any more. After an I/O error, the store keeps
    /// its old format and the switch is retried on the next metadata change.
    async fn follow_level(&self, image: &ClusterImage, has_warned: &mut bool) -> Result<(), String> {
        if self.store.uses_log_files() || !level::uses_log_files(image) {
            return Ok(());
        }
        let store = Arc::clone(&self.store);
        let changed = tokio::task::spawn_blocking(move || store.use_log_files()).await;
        match changed.map_err(|error| error.to_string())? {
            Ok(()) => tracing::info!(
                "upgraded the data directory to format 2, which writes each record to disk only once"
            ),
            Err(error @ OpenError::Io { .. }) => {
                if !std::mem::replace(has_warned, true) {
                    tracing::warn!(
                        error = error.to_string(),
                        "cannot upgrade the data directory to storage format 2, so this broker keeps \
                         writing each record to disk twice; fix the error (no restart is needed)"
                    );
                }
            }
            Err(error) => return Err(error.to_string()),
        }
        Ok(())
    }

    fn note_registration(&self, registered: &mut Option<BrokerEpoch>, epoch: Option<BrokerEpoch>) {
        if *registered == epoch {
            return;
        }
        match epoch {
            Some(epoch) => {
                tracing::debug!(%epoch, "this broker's partitions now use the broker epoch of its latest \
                                         registration");
                self.replicas.registered(epoch);
            }
            None => {
                if self.stopping.is_cancelled() {
                    tracing::info!(
                        "this broker has stopped serving its partitions, because it is shutting down"
                    );
                } else {
                    tracing::warn!(
                        "this broker lost its session with the metadata leader, and serves no partitions \
                         until it has rejoined; if this repeats, check its network and disk"
                    );
                }
                self.replicas.fence();
            }
        }
        *registered = epoch;
    }
}
