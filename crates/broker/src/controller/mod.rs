//! Broker liveness: registration, sessions and fencing.
//!
//! Every broker runs both services of this module:
//!
//! - [`Registration`]: this broker's own session. It registers with the metadata leader, sends
//!   heartbeats, and serves once it has caught up with the metadata. It registers again after
//!   losing its session, and fences *itself* if no heartbeat is answered within the session
//!   timeout.
//! - [`Controller`]: the work of the metadata leader, idle on every other broker. It keeps the
//!   session table, fences brokers that time out or refuse connections, creates the internal topic,
//!   and rebalances partition leadership.
//!
//! Start-up and shutdown, in order:
//!
//! ```text
//! peers        = PeerPool::new(me, voters)
//! metadata     = Metadata::start(config, peers)
//! controller   = Controller::start(metadata, ControllerConfig::default(), clock)
//! peer listener: metadata.raft_service(), metadata.propose_service(), controller.service(), replication …
//! metadata.formed()                                  an emptied disk is refused here
//! replicas     loaded from the store
//! registration = Registration::start(metadata, RegistrationConfig { … })
//! ReplicaManager follows registration.status() and metadata.subscribe(); client listeners open
//!
//! registration.drain(timeout)                        leaderships move away (R11)
//! client listeners close, replicas flush
//! registration.leave(timeout)                        fences the broker and ends its session
//! controller.shutdown(); metadata.shutdown(); the peer listener closes last
//! ```
//!
//! - `leadership`: one term as metadata leader
//! - `upkeep`: the internal topic, purged topics, the feature level, leader balancing
//! - `purge_reports`: each broker's progress in removing purged data
//! - `disks`: slow disk detection
//! - `service`: the metadata leader's end of the session streams
//! - `registration`, `session`, `status`: the broker's end

mod disks;
mod leadership;
mod purge_reports;
mod registration;
mod service;
mod session;
mod status;
mod upkeep;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::DiskPace;
use tidelog_cluster::sessions::{HEARTBEAT_INTERVAL, SESSION_TIMEOUT};
use tidelog_metadata::Metadata;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use registration::{LeaveError, Registration, RegistrationConfig};
pub use service::ControllerService;
pub use status::{BrokerStatus, SelfFence};

use crate::clock::WallClock;

use disks::Disks;
use purge_reports::PurgeReports;
use service::SessionEvent;

/// Maximum number of session events queued for the metadata leader's task.
const EVENT_QUEUE: usize = 1024;
/// Timeout of a controller proposal. After it, the controller decides again whether the change is
/// needed.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timings of sessions and upkeep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ControllerConfig {
    /// Maximum time without a heartbeat from a broker. Must be equal on all brokers.
    pub session_timeout: Duration,
    /// Interval between a broker's heartbeats.
    pub heartbeat_interval: Duration,
    /// Interval at which partition leadership is rebalanced.
    pub balance_interval: Duration,
    /// Mark that the metadata leader gives to a broker whose slow disk delays the others.
    pub slow_disk: DiskPace,
    /// True if the metadata leader raises the feature level once all brokers support a newer one.
    pub auto_finalize: bool,
}

impl Default for ControllerConfig {
    fn default() -> Self {
        Self {
            session_timeout: SESSION_TIMEOUT,
            heartbeat_interval: HEARTBEAT_INTERVAL,
            balance_interval: Duration::from_mins(1),
            slow_disk: DiskPace::Slow,
            auto_finalize: true,
        }
    }
}

/// Does the metadata leader's work, and is idle while another broker leads. Cheap to clone.
#[derive(Clone)]
pub struct Controller {
    metadata: Metadata,
    events: mpsc::Sender<SessionEvent>,
    disks: Arc<Disks>,
    purge_reports: Arc<PurgeReports>,
    tasks: TaskTracker,
    /// Stops the controller's tasks and all session streams.
    stop: CancellationToken,
}

impl Controller {
    /// Starts the controller, which waits for this broker to become leader. Must be called within a
    /// tokio runtime.
    pub fn start(metadata: Metadata, config: ControllerConfig, clock: WallClock) -> Self {
        let (events, received) = mpsc::channel(EVENT_QUEUE);
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let purge_reports = Arc::new(PurgeReports::default());
        tasks.spawn(leadership::run(
            metadata.clone(),
            (config, Arc::clone(&purge_reports), clock),
            received,
            tasks.clone(),
            stop.clone(),
        ));
        let disks = Arc::new(Disks::new());
        tasks.spawn({
            let (disks, metadata, stop) = (Arc::clone(&disks), metadata.clone(), stop.clone());
            async move {
                let monitoring = disks.monitor(metadata, config.slow_disk);
                stop.run_until_cancelled(monitoring).await;
            }
        });
        Self {
            metadata,
            events,
            disks,
            purge_reports,
            tasks,
            stop,
        }
    }

    /// Returns the session stream service for the peer listener.
    pub fn service(&self) -> ControllerService {
        let (disks, purge_reports) = (Arc::clone(&self.disks), Arc::clone(&self.purge_reports));
        service::service(
            self.metadata.clone(),
            self.events.clone(),
            (disks, purge_reports),
            self.stop.clone(),
        )
    }

    /// Stops the controller's tasks and all session streams.
    pub async fn shutdown(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}
