//! Describes the cluster and its brokers.
//!
//! - [`about`]: a broker's description of itself
//! - `changes`: feature levels and elections

pub mod about;
mod changes;

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::image::{ClusterImage, MetadataIndex};
use tidelog_cluster::level;
use tidelog_metadata::{Metadata, MetadataLeader};
use tidelog_types::{BrokerId, ErrorCode, Refusal, TopicName};

use self::about::{AboutBroker, BrokerHealth};
use crate::service::Caller;
use crate::service::access::Operation;
use crate::service::topics::{TopicDefaults, TopicSettings};

/// Maximum wait for metadata that a client has already seen on another broker.
const MAX_METADATA_WAIT: Duration = Duration::from_secs(5);
/// Maximum time to wait for a broker to be fenced after its connection broke. This is long enough
/// even if the dead broker was the metadata leader and ran in a container.
const MAX_FAILOVER_WAIT: Duration = Duration::from_secs(2);

/// Serves clients' requests about the cluster as a whole, and about this broker. Cheap to clone.
#[derive(Clone)]
pub struct ClusterService {
    metadata: Metadata,
    settings: TopicSettings,
    about: AboutBroker,
}

/// The cluster, as this broker knows it.
pub struct ClusterDescription {
    pub image: Arc<ClusterImage>,
    pub metadata_leader: Option<MetadataLeader>,
    /// The voters of the metadata quorum.
    pub voters: Vec<BrokerId>,
}

impl ClusterDescription {
    /// Returns the voters that have not registered yet.
    pub fn missing_voters(&self) -> impl Iterator<Item = BrokerId> {
        let voters = self.voters.iter().copied();
        voters.filter(|voter| !self.image.brokers.contains_key(voter))
    }
}

/// The settings of this broker that Kafka's tools show as its configs.
pub struct BrokerConfigs {
    pub broker: BrokerId,
    pub data_dir: Arc<str>,
    pub topic_defaults: TopicDefaults,
}

impl ClusterService {
    /// Creates the service of one broker.
    pub fn new(metadata: Metadata, settings: TopicSettings, about: AboutBroker) -> Self {
        Self {
            metadata,
            settings,
            about,
        }
    }

    /// Returns this broker's id.
    pub fn local(&self) -> BrokerId {
        self.about.broker
    }

    /// Returns this broker's health, with the reasons that the caller may see.
    pub fn health(&self, caller: &Caller) -> BrokerHealth {
        self.about.current_health().shown_to(caller)
    }

    /// True if this broker is ready to serve. Anyone may know that.
    pub fn is_ready(&self) -> bool {
        self.about.health.unready_reasons().is_empty()
    }

    /// True if the cluster's feature level allows queues. Anyone may know that.
    pub fn has_queues(&self) -> bool {
        level::check_queues(&self.metadata.image()).is_ok()
    }

    /// Describes the cluster to any user.
    pub fn describe(&self, caller: &Caller) -> Result<ClusterDescription, Refusal> {
        caller.authorize_any_user()?;
        Ok(self.description())
    }

    /// Like [`Self::describe`], for a call that in Kafka needs DESCRIBE on the cluster.
    pub fn describe_quorum(&self, caller: &Caller) -> Result<ClusterDescription, Refusal> {
        caller.authorize_cluster(Operation::Describe)?;
        Ok(self.description())
    }

    /// Returns this broker's description of itself.
    pub fn describe_broker(&self, caller: &Caller) -> Result<&AboutBroker, Refusal> {
        caller.authorize_cluster(Operation::Describe)?;
        Ok(&self.about)
    }

    /// Returns this broker's configs, and authorizes an operation on them.
    pub fn with_configs(&self, caller: &Caller, operation: Operation) -> Result<BrokerConfigs, Refusal> {
        caller.authorize_cluster(operation)?;
        Ok(BrokerConfigs {
            broker: self.about.broker,
            data_dir: Arc::clone(&self.about.data_dir),
            topic_defaults: self.settings.defaults,
        })
    }

    /// Lists the topics and the brokers whose configs the caller may ask for.
    pub fn list_with_configs(&self, caller: &Caller) -> Result<(Vec<TopicName>, Vec<BrokerId>), Refusal> {
        caller.authorize_cluster(Operation::DescribeConfigs)?;
        let caller = caller.by_cluster_right(Operation::DescribeConfigs);
        let image = self.metadata.image();
        let topics = caller.topics(&image, None).map(|topic| topic.name.clone());
        Ok((topics.collect(), image.brokers.keys().copied().collect()))
    }

    /// Returns this broker's metadata to any user, after waiting briefly until it has reached
    /// `index`.
    pub async fn metadata_at(
        &self,
        caller: &Caller,
        index: MetadataIndex,
    ) -> Result<Arc<ClusterImage>, Refusal> {
        caller.authorize_any_user()?;
        self.image_at(index).await
    }

    /// Waits briefly for any failover in progress to finish, and returns the metadata. Kafka
    /// clients request metadata as soon as a connection breaks. If the response still names the
    /// dead leader, some clients wait several seconds before they ask again.
    pub async fn image_after_failovers(&self) -> Arc<ClusterImage> {
        self.metadata.wait_for_failovers(MAX_FAILOVER_WAIT).await;
        self.metadata.image()
    }

    async fn image_at(&self, index: MetadataIndex) -> Result<Arc<ClusterImage>, Refusal> {
        let reached = self.metadata.wait_for_index(index);
        if let Ok(true) = tokio::time::timeout(MAX_METADATA_WAIT, reached).await {
            return Ok(self.metadata.image());
        }
        let text = format!(
            "this broker's metadata is behind (at log index {}, but the request needs {index})",
            self.metadata.applied_index()
        );
        Err(Refusal::new(ErrorCode::RequestTimedOut, text).with_advice("retry, or use another broker"))
    }

    fn description(&self) -> ClusterDescription {
        ClusterDescription {
            image: self.metadata.image(),
            metadata_leader: self.metadata.leader(),
            voters: self.metadata.voters(),
        }
    }
}
