//! Settings shared by all groups of a coordinator.

use std::time::Duration;

use tidelog_types::lease;
use tidelog_types::limits::COORDINATOR_BYTES;

use crate::limits::EXPIRY_CHECK_INTERVAL;
use crate::limits::{MAX_MEMBERS_PER_GROUP, MIN_LOG_BYTES};

/// Settings that apply to every group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// Interval between a member's heartbeats.
    pub heartbeat_interval: Duration,
    /// Time without a heartbeat after which a member is removed.
    pub session_timeout: Duration,
    /// Term of a lease. It is also the time that a member with a lease has to reconnect after its
    /// connection broke. All brokers must have the same.
    pub lease: Duration,
    /// Time that offsets are kept after their group became empty. With `None` they stay until the
    /// coordinator needs their memory.
    pub offsets_retention: Option<Duration>,
    /// Maximum number of members per group.
    pub max_members: usize,
    /// Maximum memory of a coordinator's groups, in bytes.
    pub max_bytes: usize,
    /// Time that the first members of a classic group wait for others (Kafka's
    /// group.initial.rebalance.delay.ms).
    pub initial_rebalance_delay: Duration,
    /// Minimum and maximum session timeout that a member of a classic group may request (Kafka's
    /// group.min.session.timeout.ms and group.max.session.timeout.ms).
    pub classic_session_bounds: (Duration, Duration),
    /// A coordinator's log is not trimmed while it is smaller than this, in bytes.
    pub min_log_bytes: usize,
}

impl GroupConfig {
    pub(crate) fn lease_term(&self) -> Duration {
        self.lease.min(self.session_timeout)
    }

    /// Returns the age from which a record no longer confirms that its coordinator leads.
    pub(crate) fn confirmation_interval(&self) -> Duration {
        self.lease * 2 / 3
    }

    /// Returns the time after a coordinator's start for which its predecessors' leases may run.
    pub(crate) fn inherited_lease(&self) -> Duration {
        self.confirmation_interval() + self.lease
    }
}

impl GroupConfig {
    pub(crate) fn expiry_interval(&self) -> Duration {
        let retention = self.offsets_retention.unwrap_or(EXPIRY_CHECK_INTERVAL);
        retention.clamp(Duration::from_secs(1), EXPIRY_CHECK_INTERVAL)
    }
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_secs(5),
            session_timeout: Duration::from_secs(45),
            lease: lease::TERM,
            offsets_retention: None,
            max_members: MAX_MEMBERS_PER_GROUP,
            max_bytes: COORDINATOR_BYTES,
            initial_rebalance_delay: Duration::from_secs(3),
            classic_session_bounds: (Duration::from_secs(6), Duration::from_mins(30)),
            min_log_bytes: MIN_LOG_BYTES,
        }
    }
}
