//! A broker's description of itself.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tidelog_cluster::sessions::is_stale;
use tidelog_types::BrokerId;

use crate::health::Health;
use crate::service::Caller;

/// Space on the data directory's filesystem, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Total size of the filesystem.
    pub total_bytes: u64,
    /// Space that is free.
    pub free_bytes: u64,
    /// Space used by files.
    pub used_bytes: u64,
    /// Free space below which produces are refused.
    pub reserve_bytes: u64,
}

impl DiskSpace {
    /// Returns the bytes that a plan of moves may add. Producers need the rest.
    pub const fn room_bytes(&self) -> u64 {
        self.free_bytes
            .saturating_sub(self.reserve_bytes.saturating_mul(2))
    }
}

/// The data that a broker reports about itself. Cheap to clone.
#[derive(Clone)]
pub struct AboutBroker {
    pub broker: BrokerId,
    /// The broker's release and revision.
    pub version: Arc<str>,
    /// Start time of the broker.
    pub started: Instant,
    /// Interval between heartbeats to the metadata leader.
    pub heartbeat_interval: Duration,
    /// The broker's readiness check.
    pub health: Arc<dyn Health>,
    /// Path of the data directory.
    pub data_dir: Arc<str>,
    /// Returns the current disk space.
    pub disk: Arc<dyn Fn() -> DiskSpace + Send + Sync>,
}

/// A broker's readiness and its contact with the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerHealth {
    pub broker: BrokerId,
    /// Time since the last contact with the cluster. `None` if no metadata leader is known.
    pub since_contact: Option<Duration>,
    /// True if the last contact is so old that the broker's view of the cluster may be outdated.
    pub is_stale: bool,
    /// Reasons why the broker is not ready. Empty if it is ready.
    pub unready_reasons: Vec<String>,
}

impl BrokerHealth {
    /// Hides the reasons from a caller that may not describe the cluster, as `/readyz` does. They
    /// name brokers, addresses and paths.
    #[must_use]
    pub fn shown_to(mut self, caller: &Caller) -> Self {
        if !self.unready_reasons.is_empty() && !caller.may_describe_cluster() {
            self.unready_reasons =
                vec!["not ready; to see why, you need the `describe` right on the cluster".to_owned()];
        }
        self
    }
}

impl AboutBroker {
    /// Returns the broker's current health.
    pub fn current_health(&self) -> BrokerHealth {
        let since_contact = self.health.since_contact();
        BrokerHealth {
            broker: self.broker,
            since_contact,
            is_stale: is_stale(since_contact, self.heartbeat_interval),
            unready_reasons: self.health.unready_reasons(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::access::authorizer::{Authorizer, SecurityMode, SecuritySettings};
    use crate::service::{Listener, Principal};

    struct Broker(Option<Duration>);

    impl Health for Broker {
        fn unready_reasons(&self) -> Vec<String> {
            vec!["not registered with the cluster yet".to_owned()]
        }

        fn since_contact(&self) -> Option<Duration> {
            self.0
        }
    }

    fn current_health(since_contact: Option<Duration>) -> BrokerHealth {
        let about = AboutBroker {
            broker: BrokerId::new(2).unwrap(),
            version: "1.2.3".into(),
            started: Instant::now(),
            heartbeat_interval: Duration::from_millis(500),
            health: Arc::new(Broker(since_contact)),
            data_dir: "data".into(),
            disk: Arc::new(|| DiskSpace {
                total_bytes: 10,
                free_bytes: 4,
                used_bytes: 5,
                reserve_bytes: 1,
            }),
        };
        about.current_health()
    }

    #[test]
    fn reasons_need_the_right_to_describe_the_cluster() {
        let settings = SecuritySettings {
            mode: SecurityMode::Secure,
            super_users: ["admin".parse().unwrap()].into(),
            ..SecuritySettings::default()
        };
        let (_, images) = tokio::sync::watch::channel(Arc::default());
        let authorizer = Authorizer::new(settings, images, Arc::default());
        let reasons = |user: &str| {
            let mut caller = Caller::test();
            caller.listener = Listener::for_clients("default", &authorizer);
            caller.principal = Principal::User(user.parse().unwrap());
            current_health(None).shown_to(&caller).unready_reasons.concat()
        };
        assert!(reasons("admin").contains("not registered"));
        assert!(reasons("ada").starts_with("not ready;"));
    }

    #[test]
    fn broker_without_recent_contact_is_stale() {
        let fresh = current_health(Some(Duration::from_secs(2)));
        assert!(!fresh.is_stale);
        let stale = current_health(Some(Duration::from_millis(2_001)));
        assert!(stale.is_stale);
        let never = current_health(None);
        assert!(never.is_stale);
        assert_eq!(never.unready_reasons.len(), 1);
    }
}
