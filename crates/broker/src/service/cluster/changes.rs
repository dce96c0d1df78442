//! Changes to the cluster as a whole: feature levels and elections.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::image::{ClusterImage, MetadataIndex};
use tidelog_cluster::level::FOURTH;
use tidelog_cluster::{FeatureLevel, proposal};
use tidelog_types::{ErrorCode, Refusal, TopicIdPartition};

use super::ClusterService;
use crate::service::Caller;
use crate::service::access::Operation;
use crate::service::change::change;

impl ClusterService {
    /// Raises the cluster to the newest feature level that this broker supports, and returns that
    /// level. Fails with UNSUPPORTED_VERSION while any registered broker does not support it.
    pub async fn raise_feature_level(
        &self,
        caller: &Caller,
        within: Duration,
    ) -> Result<(FeatureLevel, MetadataIndex), Refusal> {
        let authorize = || caller.authorize_cluster(Operation::Alter);
        authorize()?;
        let level = FeatureLevel::NEWEST;
        let outcome = change(
            &self.metadata,
            caller,
            authorize,
            proposal::raise_feature_level(level),
            within,
        )
        .await?;
        outcome.result?;
        Ok((level, outcome.index))
    }

    /// Moves leaderships back to the preferred (first) replicas where possible, as the cluster also
    /// does periodically. `None` stands for all partitions. Returns the resulting metadata.
    pub async fn elect_preferred_leaders(
        &self,
        caller: &Caller,
        partitions: Option<BTreeSet<TopicIdPartition>>,
        within: Duration,
    ) -> Result<Arc<ClusterImage>, Refusal> {
        let authorize = || caller.authorize_cluster(Operation::Alter);
        authorize()?;
        let image = self.metadata.image();
        // Below level 4 there is only the election of all. It serves if it would move no other.
        let moves_others = |named: &BTreeSet<_>| {
            let mut all = image.topics().flat_map(|topic| topic.iter());
            all.any(|(id, known)| known.leader != known.replicas.first().copied() && !named.contains(&id))
        };
        let proposal = partitions
            .filter(|named| image.feature_level >= FOURTH || moves_others(named))
            .map_or_else(proposal::elect_preferred_leaders, proposal::elect_leaders_of);
        let outcome = change(&self.metadata, caller, authorize, proposal, within).await?;
        let moved = outcome.result?;
        tracing::info!(%caller, moved, "the election of preferred leaders has ended");
        self.image_at(outcome.index).await
    }

    /// Handles a request for unclean elections, and returns the metadata unchanged. A partition
    /// elects such a leader without a request, if its topic allows that.
    pub fn elect_unclean_leaders(&self, caller: &Caller) -> Result<Arc<ClusterImage>, Refusal> {
        caller.authorize_cluster(Operation::Alter)?;
        Ok(self.metadata.image())
    }

    /// Handles a request to set the versions of Kafka's features, which are fixed. It succeeds
    /// only if it `names_current` versions.
    pub fn set_kafka_features(&self, caller: &Caller, names_current: bool) -> Result<(), Refusal> {
        caller.authorize_cluster(Operation::Alter)?;
        if names_current {
            return Ok(());
        }
        let text = "feature versions cannot be changed";
        Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice(
            "group.version is always 1, and share.version is 2 once the cluster is at feature level 4",
        ))
    }
}
