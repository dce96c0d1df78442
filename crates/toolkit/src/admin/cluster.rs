//! Describes the cluster and its brokers, and changes its feature level and topics' configs.

use std::collections::BTreeMap;

use tidelog_client::Result;
use tidelog_client::admin::{Route, v1};
use tidelog_types::advice::Explanation;
use tidelog_types::bucket::BucketReport;
use tidelog_types::sickness::{Sickness, Stage, Symptom};
use tidelog_types::{LimitUse, Trouble};

use super::Tools;

/// A broker's description of itself, with those parts decoded that the verdict judges.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct BrokerReport {
    pub figures: v1::DescribeBrokerResponse,
    pub troubles: Vec<Trouble>,
    /// Problems that concern single queues or users, and leave the broker healthy.
    pub warnings: Vec<Trouble>,
    /// How far the replicas of each broker that is down are replaced, by that broker's id. Only
    /// the metadata leader reports this.
    pub replacements: BTreeMap<u32, Explanation>,
    /// The broker that is marked as sick, which may be another one, and its mark.
    pub sick_broker: Option<(u32, Sickness)>,
    pub bucket: Option<BucketReport>,
    pub shared_limits: Vec<LimitUse>,
}

/// Returns the change that sets these configs of a topic.
pub fn topic_settings(
    configs: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
) -> v1::AlterTopicConfigsRequest {
    let set = configs
        .into_iter()
        .map(|(name, value)| (name.into(), value.into()));
    v1::AlterTopicConfigsRequest {
        set: set.collect(),
        ..Default::default()
    }
}

impl Tools<'_> {
    /// Prefers a broker whose metadata is current.
    pub async fn describe_cluster(self) -> Result<v1::DescribeClusterResponse> {
        let mut cluster = self
            .0
            .call_fresh(v1::DescribeClusterRequest {}, |it| it.answered_by.as_ref())
            .await?;
        // The oldest brokers report no level.
        cluster.feature_level = cluster.feature_level.max(1);
        Ok(cluster)
    }

    /// Sends a single request to the broker at `address`.
    pub async fn describe_broker(self, address: &str) -> Result<v1::DescribeBrokerResponse> {
        let mut own = self
            .0
            .call(Route::Broker(address), v1::DescribeBrokerRequest {})
            .await?;
        // Older brokers do not report these.
        own.feature_level = own.feature_level.max(1);
        if own.disk_used_bytes == 0 {
            own.disk_used_bytes = own.disk_total_bytes.saturating_sub(own.disk_free_bytes);
        }
        Ok(own)
    }

    pub async fn broker_report(self, address: &str) -> Result<BrokerReport> {
        let own = self.describe_broker(address).await?;
        let replacement = |one: &v1::Replacement| {
            (
                one.broker_id,
                Explanation::from_whole(one.message.clone(), &one.advice),
            )
        };
        Ok(BrokerReport {
            troubles: own.to_troubles(),
            warnings: own.warnings.iter().map(Into::into).collect(),
            replacements: own.replacements.iter().map(replacement).collect(),
            sick_broker: own.sick_broker.as_ref().and_then(sick_broker),
            bucket: own.bucket.clone().map(Into::into),
            shared_limits: own.shared_limits.iter().cloned().map(Into::into).collect(),
            figures: own,
        })
    }

    /// Raises the feature level to the newest that all brokers support, and returns it.
    pub async fn update_features(self) -> Result<u32> {
        Ok(self.call(v1::UpdateFeaturesRequest {}).await?.feature_level)
    }

    /// Applies `change` to the topic of this name.
    pub async fn alter_topic_configs(self, name: &str, change: v1::AlterTopicConfigsRequest) -> Result<()> {
        let name = name.to_owned();
        self.call(v1::AlterTopicConfigsRequest { name, ..change })
            .await
            .map(drop)
    }
}

fn sick_broker(mark: &v1::SickBroker) -> Option<(u32, Sickness)> {
    let sickness = Sickness {
        symptom: Symptom::ALL
            .into_iter()
            .find(|known| known.name() == mark.symptom)?,
        stage: if mark.severe { Stage::Severe } else { Stage::Mild },
        since_ms: mark.since_ms,
    };
    Some((mark.broker_id, sickness))
}
