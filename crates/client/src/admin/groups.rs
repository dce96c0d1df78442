//! Admin calls for consumer groups.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_types::ErrorCode;
use tokio::time::Instant;

use super::{ATTEMPT_TIMEOUT, Admin, METADATA_LAG, Retry, v1};
use crate::admin_types::{CommittedOffset, GroupListings};
use crate::connection::Channel;
use crate::error::Result;
use crate::wire::RefusalWithHint;
use crate::wire::groups::{self as wire, Committer};

impl Admin {
    /// Lists all groups, sorted by id. Each broker lists only the groups that it coordinates, so
    /// every live broker must respond. The list of brokers is taken, if possible, from a broker
    /// whose metadata is current; see [`GroupListings::answered_by`].
    pub async fn list_groups(&self) -> Result<GroupListings> {
        let mut tries = Retry::within(self.timeout);
        loop {
            // The groups of a broker that fails move to others, so all are asked again.
            let cluster = self.call_fresh(v1::DescribeClusterRequest {}, |it| it.answered_by.as_ref());
            match self.groups_in(cluster.await?).await {
                Ok(listings) => return Ok(listings),
                Err(error) => tries.backoff(error).await?,
            }
        }
    }

    async fn groups_in(&self, cluster: v1::DescribeClusterResponse) -> Result<GroupListings> {
        let mut groups = Vec::new();
        for broker in cluster.brokers {
            let is_relieved = broker.leaders == 0 && self.client.inner.metadata.is_sick(&broker.address);
            if broker.alive && !broker.address.is_empty() && !is_relieved {
                let listed = self.groups_of(&broker.address).await;
                groups.extend(listed.map_err(|error| error.context(&broker.address))?);
            }
        }
        groups.sort_unstable_by(|a, b| a.group_id.cmp(&b.group_id));
        groups.dedup_by(|a, b| a.group_id == b.group_id);
        Ok(GroupListings {
            groups,
            answered_by: cluster.answered_by,
        })
    }

    async fn groups_of(&self, address: &str) -> Result<Vec<v1::GroupSummary>> {
        let mut groups = Vec::new();
        let (inner, mut token) = (&self.client.inner, String::new());
        loop {
            let call = |channel| wire::list(channel, token, self.timeout.min(ATTEMPT_TIMEOUT));
            let (page, next) = inner
                .metadata
                .unless_sick(inner.connections.to(address)?, call)
                .await?;
            groups.extend(page);
            if next.is_empty() {
                return Ok(groups);
            }
            token = next;
        }
    }

    /// Deletes a group that has no members, and its offsets.
    pub async fn delete_group(&self, group: &str) -> Result<()> {
        let call = |channel, left| wire::delete(channel, group, left);
        self.at_coordinator(group, call).await
    }

    /// Returns all offsets that a group has committed.
    pub async fn group_offsets(&self, group: &str) -> Result<Vec<CommittedOffset>> {
        let all = BTreeSet::new();
        let call = |channel, left| wire::offsets(channel, group, Committer::default(), &all, left);
        Ok(self.at_coordinator(group, call).await?.committed)
    }

    /// Learns which cached topics were recreated. If that fails, the brokers refuse the old ids.
    pub(super) async fn refresh_cached_topics(&self) {
        let metadata = &self.client.inner.metadata;
        let _ = metadata.refresh_topics([], Instant::now() + METADATA_LAG).await;
    }

    /// Calls the group's coordinator, and finds it again if it has moved.
    async fn at_coordinator<T, F>(&self, group: &str, call: impl Fn(Channel, Duration) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, RefusalWithHint>>,
    {
        let inner = &self.client.inner;
        let mut tries = Retry::within(self.timeout);
        loop {
            let attempt = tries.left().min(ATTEMPT_TIMEOUT);
            let error = match inner.coordinator_channel(group, attempt).await {
                Ok((address, channel)) => {
                    match inner.metadata.unless_sick(channel, |to| call(to, attempt)).await {
                        Ok(answer) => return Ok(answer),
                        Err(refusal) => {
                            inner.coordinator_refused(group, &address, &refusal);
                            refusal.error
                        }
                    }
                }
                Err(error) => error,
            };
            if error.code() == Some(ErrorCode::UnknownTopicOrPartition) {
                return Err(error.into_final());
            }
            self.client.inner.metadata.check_cluster()?;
            tries.backoff(error).await?;
        }
    }
}
