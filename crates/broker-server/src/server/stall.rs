//! Handles a stalled disk. The broker gives up its leaderships to other brokers, and exits if the
//! disk does not recover. [`tidelog_cluster::stall`] decides when a disk is stalled.
//!
//! Nothing here waits for the disk. If the broker is the metadata leader, it gives up that role by
//! no longer sending Raft heartbeats. It asks the other voters to fence it, because its own copy of
//! the metadata may be stuck on the stalled disk.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tidelog_broker::controller::Registration;
use tidelog_broker::partition::ReplicaManager;
use tidelog_broker::ticks;
use tidelog_cluster::Command;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::stall::{CHECK_INTERVAL, StallDetector, StallEvent};
use tidelog_metadata::Metadata;
use tidelog_storage::rocks::{DiskWaits, Wait};
use tidelog_types::advice::HasAdvice;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::hooks::Fatal;

/// Timeout for asking the other voters to fence this broker. After this time the broker's session
/// has expired, so it is fenced anyway.
const FENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// Describes the stalled operation while the disk is stalled.
pub(crate) type StallReceiver = watch::Receiver<Option<String>>;

/// A database of this broker.
pub(super) struct Database {
    /// Name for log messages, such as "the record database".
    pub(super) name: &'static str,
    pub(super) path: PathBuf,
    pub(super) waits: Arc<DiskWaits>,
}

/// Watches the disk under this broker's databases.
pub(super) struct StallWatch {
    /// Maximum duration of a write or sync.
    pub(super) limit: Duration,
    pub(super) databases: [Database; 2],
    pub(super) metadata: Metadata,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) registration: Arc<OnceLock<Registration>>,
    /// Publishes the stalled operation to the rest of the broker.
    pub(super) hanging: watch::Sender<Option<String>>,
    pub(super) fatal: Fatal,
}

/// A database's oldest pending disk operation.
struct Oldest<'a> {
    database: &'a Database,
    wait: Wait,
}

impl fmt::Display for Oldest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { database, wait } = self;
        let seconds = wait.since.elapsed().as_secs();
        write!(
            f,
            "{} of {} in {} has been blocked for {seconds} s",
            wait.what,
            database.name,
            database.path.display()
        )
    }
}

impl StallWatch {
    pub(super) async fn run(self, stop: CancellationToken) {
        let started = Instant::now();
        let mut stall = StallDetector::new(self.limit);
        let mut checks = ticks::every(CHECK_INTERVAL);
        let mut fencing: Option<DropGuard> = None;
        while stop.run_until_cancelled(checks.tick()).await.is_some() {
            let oldest = self.oldest();
            let since = oldest
                .as_ref()
                .map(|oldest| oldest.wait.since.saturating_duration_since(started));
            let what = || oldest.as_ref().map_or_else(String::new, ToString::to_string);
            match stall.check(since, started.elapsed()) {
                // The disk is still stalled. Suspend the session and abdicate again, because the
                // broker may have registered in the meantime, or its abdication as metadata leader
                // may have expired.
                None if fencing.is_some() => self.stay_aside(),
                None => {}
                Some(StallEvent::Hangs) => fencing = Some(self.step_aside(what(), &stop)),
                Some(StallEvent::Works) => {
                    fencing = None;
                    self.come_back();
                }
                Some(StallEvent::HangsForGood) => self.fatal.fail(format!(
                    "{}: the disk hangs. Check the kernel log (dmesg), repair or replace the disk, and \
                     restart this broker",
                    what()
                )),
            }
        }
        drop(fencing);
    }

    fn oldest(&self) -> Option<Oldest<'_>> {
        let waits = self.databases.iter().filter_map(|database| {
            let wait = database.waits.longest()?;
            Some(Oldest { database, wait })
        });
        waits.min_by_key(|oldest| oldest.wait.since)
    }

    /// Makes this broker stop leading and stop acknowledging writes, and asks the other voters to
    /// fence it. Dropping the returned guard cancels that request.
    fn step_aside(&self, what: String, stop: &CancellationToken) -> DropGuard {
        tracing::error!(
            "the disk hangs, so this broker stops serving until the disk recovers; check the kernel log \
             (dmesg). Cause: {what}"
        );
        self.hanging.send_replace(Some(what));
        let registered = self.registration.get().and_then(Registration::suspend);
        self.metadata.abdicate("its disk hangs");
        self.replicas.fence();
        let enough = stop.child_token();
        if let Some(registered) = registered {
            let fenced = request_fencing(self.metadata.clone(), registered);
            let enough = enough.clone();
            tokio::spawn(async move { enough.run_until_cancelled(fenced).await });
        }
        enough.drop_guard()
    }

    fn stay_aside(&self) {
        if let Some(registration) = self.registration.get() {
            registration.suspend();
        }
        self.metadata.abdicate("its disk hangs");
    }

    fn come_back(&self) {
        tracing::warn!("the disk has recovered; this broker is rejoining the cluster");
        self.hanging.send_replace(None);
        if let Some(registration) = self.registration.get() {
            registration.resume();
        }
    }
}

async fn request_fencing(metadata: Metadata, registered: BrokerIncarnation) {
    let command = Command::FenceBroker(registered);
    match metadata.propose_elsewhere(&command, FENCE_TIMEOUT).await {
        Ok(_) => {
            tracing::info!(
                "this broker handed its partitions over to other brokers, because its disk hangs; check \
                 the disk"
            );
        }
        Err(error) => {
            tracing::warn!(
                error = error.fact(),
                "this broker's disk hangs, and its partition leaderships could not be handed over; check \
                 the disk. New leaders are elected when this broker's session times out"
            );
        }
    }
}
