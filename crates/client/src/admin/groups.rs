//! Admin calls for consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_types::{ErrorCode, TopicId, TopicName, TopicPartition};
use tokio::time::Instant;

use super::{ATTEMPT_TIMEOUT, Admin, METADATA_LAG, Retry};
use crate::admin_types::{
    ClusterDescription, CommittedOffset, GroupCoordinator, GroupDescription, GroupListing, GroupListings,
    WholeGroup,
};
use crate::connection::Channel;
use crate::consumer::OffsetAndMetadata;
use crate::error::{Error, ErrorKind, Result};
use crate::wire::RefusalWithHint;
use crate::wire::groups::{self as wire, Committer, MAX_OFFSETS_PER_REQUEST, OffsetToCommit};

impl Admin {
    /// Lists all groups, sorted by id. Each broker lists only the groups that it coordinates, so
    /// every live broker must respond. The list of brokers is taken, if possible, from a broker
    /// whose metadata is current; see [`GroupListings::answered_by`].
    pub async fn list_groups(&self) -> Result<GroupListings> {
        let mut tries = Retry::within(self.timeout);
        loop {
            // The groups of a broker that fails move to others, so all are asked again.
            match self.groups_in(self.describe_cluster().await?).await {
                Ok(listings) => return Ok(listings),
                Err(error) => tries.backoff(error).await?,
            }
        }
    }

    async fn groups_in(&self, cluster: ClusterDescription) -> Result<GroupListings> {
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

    async fn groups_of(&self, address: &str) -> Result<Vec<GroupListing>> {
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

    /// Returns a group's members and offsets.
    pub async fn describe_group(&self, group: &str) -> Result<GroupDescription> {
        Ok(self.describe_whole_group(group).await?.description)
    }

    /// Like [`Admin::describe_group`], with the partitions in which the group has no offset.
    pub async fn describe_whole_group(&self, group: &str) -> Result<WholeGroup> {
        let call = |channel, left| wire::describe(channel, group, left);
        self.at_coordinator(group, call).await
    }

    /// Returns the broker that coordinates a group. The group need not exist.
    pub async fn group_coordinator(&self, group: &str) -> Result<GroupCoordinator> {
        let inner = &self.client.inner;
        let mut tries = Retry::within(self.timeout);
        loop {
            match inner
                .find_coordinator(group, tries.left().min(ATTEMPT_TIMEOUT))
                .await
            {
                Ok(found) => {
                    return Ok(GroupCoordinator {
                        broker_id: found.broker.get(),
                        address: found.address,
                    });
                }
                Err(error) => tries.backoff(error).await?,
            }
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

    /// Returns a group's position in each partition that has one: the committed offset, or `None`
    /// if the group reads that partition from its start whatever its members' reset policy is.
    pub async fn group_positions(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, Option<CommittedOffset>>> {
        let all = BTreeSet::new();
        let call = |channel, left| wire::offsets(channel, group, Committer::default(), &all, left);
        let offsets = self.at_coordinator(group, call).await?;
        let starts = offsets
            .from_log_start
            .into_iter()
            .map(|partition| (partition, None));
        let commits = offsets.committed.into_iter();
        Ok(starts
            .chain(commits.map(|commit| (commit.partition.clone(), Some(commit))))
            .collect())
    }

    /// Sets the offsets at which a group resumes reading. Allowed only while the group has no
    /// members. If some partitions are refused, returns the first error; the other offsets are
    /// still set.
    pub async fn commit_group_offsets(
        &self,
        group: &str,
        offsets: impl IntoIterator<Item = (TopicPartition, u64)>,
    ) -> Result<()> {
        let offsets: Vec<_> = offsets.into_iter().collect();
        let cached = self.client.inner.metadata.snapshot();
        if offsets
            .iter()
            .any(|(partition, _)| cached.id(&partition.topic).is_some())
        {
            self.refresh_cached_topics().await;
        }
        let mut to_commit = Vec::new();
        for (partition, offset) in offsets {
            to_commit.push(OffsetToCommit {
                topic_id: self.topic_id(&partition.topic).await?,
                partition,
                offset,
                leader_epoch: None,
                metadata: String::new(),
            });
        }
        self.commit_without_members(group, &to_commit).await
    }

    /// Like [`Self::commit_group_offsets`], with metadata, and only for the topics with these ids.
    pub async fn commit_copied_offsets(
        &self,
        group: &str,
        offsets: impl IntoIterator<Item = (TopicPartition, TopicId, OffsetAndMetadata)>,
    ) -> Result<()> {
        let offsets = offsets.into_iter().map(|(partition, id, at)| OffsetToCommit {
            topic_id: Some(id),
            partition,
            offset: at.offset,
            leader_epoch: None,
            metadata: at.metadata,
        });
        let offsets: Vec<_> = offsets.collect();
        self.commit_without_members(group, &offsets).await
    }

    async fn commit_without_members(&self, group: &str, to_commit: &[OffsetToCommit]) -> Result<()> {
        let mut refused = None;
        for some in to_commit.chunks(MAX_OFFSETS_PER_REQUEST) {
            let call =
                |channel, left| wire::commit(channel, group, Committer::default(), some.to_vec(), left);
            let failures = self.at_coordinator(group, call).await?;
            let first = failures.into_iter().next();
            refused = refused.or(first.map(|(partition, error)| self.commit_error(error).context(partition)));
        }
        refused.map_or(Ok(()), Err)
    }

    /// Learns which cached topics were recreated. If that fails, the brokers refuse the old ids.
    pub(super) async fn refresh_cached_topics(&self) {
        let metadata = &self.client.inner.metadata;
        let _ = metadata.refresh_topics([], Instant::now() + METADATA_LAG).await;
    }

    fn commit_error(&self, error: Error) -> Error {
        if error.code() == Some(ErrorCode::UnknownTopicId) {
            // The topic was recreated since this client cached its id. After a refresh the next
            // call uses the new id.
            self.client.inner.metadata.request_refresh();
            return error;
        }
        error.final_if_unknown_topic()
    }

    /// Returns a topic's id, fetching metadata if necessary. Returns `None` if the id cannot be
    /// found; the coordinator then uses the name.
    async fn topic_id(&self, name: &TopicName) -> Result<Option<TopicId>> {
        let metadata = &self.client.inner.metadata;
        let entry_result = metadata.topic(name, Instant::now() + METADATA_LAG).await;
        match entry_result {
            Ok(entry) => Ok(Some(entry.topic_id)),
            Err(error) if error.kind() == ErrorKind::ForeignCluster => Err(error),
            // The coordinator may know the topic. If not, its error explains the problem.
            Err(_) => Ok(None),
        }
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
