//! The broker's readiness check.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tidelog_broker::controller::{Controller, Registration};
use tidelog_broker::health::Health;
use tidelog_broker::partition::ReplicaManager;
use tidelog_cluster::counts;
use tidelog_cluster::replacement::Report;
use tidelog_metadata::Metadata;
use tidelog_metadata::forming::Formation;
use tidelog_oidc::Providers;
use tidelog_types::advice::Explanation;
use tidelog_types::sickness::Sickness;
use tidelog_types::{BrokerId, Trouble, TroubleKind};
use tokio::sync::watch;

use super::census;
use super::disk::DiskHandle;
use super::stall::StallReceiver;

/// The broker components that health checks read.
pub(super) struct HealthChecker {
    metadata: Metadata,
    controller: Controller,
    replicas: Arc<ReplicaManager>,
    registration: Arc<OnceLock<Registration>>,
    /// Logins wait for this too, so a ready broker accepts them.
    is_caught_up: watch::Receiver<bool>,
    hanging: StallReceiver,
    disk: DiskHandle,
    providers: Arc<Providers>,
    has_synced: AtomicBool,
}

impl HealthChecker {
    pub(super) fn new(
        metadata: Metadata,
        controller: Controller,
        replicas: Arc<ReplicaManager>,
        (registration, is_caught_up): (Arc<OnceLock<Registration>>, watch::Receiver<bool>),
        hanging: StallReceiver,
        (disk, providers): (DiskHandle, Arc<Providers>),
    ) -> Self {
        Self {
            metadata,
            controller,
            replicas,
            registration,
            is_caught_up,
            hanging,
            disk,
            providers,
            has_synced: AtomicBool::new(false),
        }
    }
}

impl Health for HealthChecker {
    fn unready_reasons(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        if let Some(what) = &*self.hanging.borrow() {
            reasons.push(format!("the disk hangs: {what}"));
        }
        match self.metadata.formation() {
            Formation::Formed => {}
            Formation::Waiting(what) => {
                reasons.push(format!("the cluster has not formed: {what}"));
            }
            Formation::Refused(error) => reasons.push(error.to_string()),
        }
        match self
            .registration
            .get()
            .map(|registration| *registration.status().borrow())
        {
            None => reasons.push(
                census::obstacle(&self.metadata.image())
                    .unwrap_or_else(|| "not registered with the cluster yet".to_owned()),
            ),
            Some(status) if status.epoch.is_none() => {
                reasons.push("not registered with the cluster".to_owned());
            }
            Some(status) if status.draining => reasons.push("shutting down".to_owned()),
            Some(status) if status.fenced || !*self.is_caught_up.borrow() => {
                reasons.push("catching up with the metadata".to_owned());
            }
            Some(_) if self.replicas.is_fenced() => {
                reasons.push("the broker's session with the cluster has expired".to_owned());
            }
            Some(_) => {}
        }
        reasons.extend(self.registration.get().and_then(Registration::unreached));
        reasons
    }

    fn troubles(&self) -> Vec<Trouble> {
        let checks = [
            (TroubleKind::DiskFull, self.disk.refusal()),
            (
                TroubleKind::DamagedData,
                self.replicas.damage().map(Explanation::from),
            ),
            (TroubleKind::MessageIdsFull, self.replicas.id_shortage()),
            (TroubleKind::NoClusterTime, self.replicas.clock().trouble()),
        ];
        let providers = self.providers.statuses();
        checks
            .into_iter()
            .chain(providers.map(|status| (TroubleKind::SignOnFails, status.trouble)))
            .filter_map(|(kind, message)| message.map(|message| Trouble { kind, message }))
            .collect()
    }

    fn replacements(&self) -> Vec<Report> {
        self.controller.replacements()
    }

    fn sick_broker(&self) -> Option<(BrokerId, Sickness)> {
        self.metadata.image().sick_broker()
    }

    fn unsynced_replicas(&self) -> usize {
        if self.has_synced.load(Ordering::Relaxed) {
            return 0;
        }
        let count = counts::unsynced_replicas(&self.metadata.image(), self.metadata.broker());
        self.has_synced.fetch_or(count == 0, Ordering::Relaxed);
        count
    }

    fn since_contact(&self) -> Option<Duration> {
        if self.metadata.is_leader() {
            // The metadata leader keeps answering its own heartbeats for a while after losing its
            // quorum, so use the last acknowledgement from a quorum instead.
            return self.metadata.since_quorum_ack();
        }
        // If there is currently no metadata leader, report no contact, however recent the contact
        // with the previous leader was.
        self.metadata.leader()?;
        self.registration.get()?.self_fence().since_last_ack()
    }
}
