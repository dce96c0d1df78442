//! Describes groups, and sets their offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_client::admin::{CommittedOffset, PartitionIndex, Route, TopicId, v1};
use tidelog_client::consumer::OffsetAndMetadata;
use tidelog_client::{Error, ErrorCode, Result, TopicPartition};
use tidelog_types::limits::MAX_COMMIT_METADATA_BYTES;

use super::{Tools, id_bytes, malformed};

/// Brokers accept a few thousand.
const MAX_OFFSETS_PER_REQUEST: usize = 1_000;
/// Time after which a commit is repeated, perhaps at a new coordinator.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the topic and the number of each partition, in their order.
pub fn each_partition(topics: &[v1::TopicPartitions]) -> impl Iterator<Item = (&str, u32)> {
    let all = topics
        .iter()
        .flat_map(|one| one.partitions.iter().map(|number| (one.topic.as_str(), *number)));
    BTreeSet::from_iter(all).into_iter()
}

/// Like [`each_partition`], without the topics whose names are not valid.
pub fn partitions_in(topics: &[v1::TopicPartitions]) -> impl Iterator<Item = TopicPartition> {
    each_partition(topics).filter_map(|(topic, number)| {
        Some(TopicPartition {
            topic: topic.parse().ok()?,
            partition: PartitionIndex(number),
        })
    })
}

impl Tools<'_> {
    pub async fn describe_group(self, group: &str) -> Result<v1::DescribeGroupResponse> {
        let request = v1::DescribeGroupRequest {
            group_id: group.to_owned(),
            page: None,
        };
        self.0.call_pages(Route::Coordinator(group), request).await
    }

    /// Returns the broker that coordinates a group. The group need not exist.
    pub async fn group_coordinator(self, group: &str) -> Result<v1::Leader> {
        let request = v1::FindCoordinatorRequest {
            group_ids: vec![group.to_owned()],
        };
        let review = |_: &mut _, outcome: Result<v1::FindCoordinatorResponse>| {
            let found = outcome?.coordinators.pop().unwrap_or_default();
            match found.error {
                Some(error) => Err(error.into()),
                None => found.coordinator.ok_or_else(|| malformed("coordinator")),
            }
        };
        let mut leader = self.0.call_with(Route::Any, request, review).await?;
        if leader.address.is_empty() {
            // The broker that responded does not know the address for this client's listener.
            let mut brokers = self.describe_cluster().await?.brokers.into_iter();
            let found = brokers.find(|one| one.broker_id == leader.broker_id && !one.address.is_empty());
            leader.address = found.ok_or_else(|| malformed("coordinator address"))?.address;
        }
        Ok(leader)
    }

    /// Returns a group's position in each partition that has one: the committed offset, or `None`
    /// if the group reads that partition from its start whatever its members' reset policy is.
    pub async fn group_positions(
        self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, Option<CommittedOffset>>> {
        let request = v1::OffsetsRequest {
            group_id: group.to_owned(),
            ..Default::default()
        };
        let found = self.0.call_pages(Route::Coordinator(group), request).await?;
        let mut positions: BTreeMap<_, _> = partitions_in(&found.from_log_start)
            .map(|partition| (partition, None))
            .collect();
        for commit in found.offsets {
            let commit = CommittedOffset::try_from(commit)?;
            positions.insert(commit.partition.clone(), Some(commit));
        }
        Ok(positions)
    }

    /// Sets the offsets at which a group without members resumes reading. If some partitions are
    /// refused, returns the first error; the other offsets are still set.
    pub async fn commit_group_offsets(
        self,
        group: &str,
        offsets: impl IntoIterator<Item = (TopicPartition, u64)>,
    ) -> Result<()> {
        let mut offsets: Vec<_> = offsets
            .into_iter()
            .map(|(partition, offset)| to_commit(partition, offset))
            .collect();
        // A commit without a topic's id could be taken for the late one of a Kafka consumer.
        let mut ids = BTreeMap::new();
        for one in &mut offsets {
            if !ids.contains_key(&one.topic) {
                // If the topic is unknown, the coordinator's error explains that.
                let found = self.0.describe_topic(&one.topic).await.ok();
                ids.insert(one.topic.clone(), found.map(|topic| id_bytes(topic.topic_id)));
            }
            one.topic_id.clone_from(&ids[&one.topic]);
        }
        self.commit(group, &offsets).await
    }

    /// Like [`Self::commit_group_offsets`], with metadata, and only for the topics with these ids.
    pub async fn commit_offsets_by_id(
        self,
        group: &str,
        offsets: impl IntoIterator<Item = (TopicPartition, TopicId, OffsetAndMetadata)>,
    ) -> Result<()> {
        let offsets = offsets
            .into_iter()
            .map(|(partition, id, at)| with_id(partition, id, (at.offset, at.metadata)));
        self.commit(group, &offsets.collect::<Vec<_>>()).await
    }

    /// Stores a mirror's offsets for the topics with these ids. `None` deletes one.
    pub async fn commit_copied_offsets(
        self,
        group: &str,
        offsets: impl IntoIterator<Item = (TopicPartition, TopicId, Option<(u64, String)>)>,
    ) -> Result<()> {
        let offsets = offsets.into_iter().map(|(partition, id, at)| {
            let copy = if at.is_some() {
                v1::OffsetCopy::Store
            } else {
                v1::OffsetCopy::Delete
            };
            v1::OffsetToCommit {
                copy: copy.into(),
                ..with_id(partition, id, at.unwrap_or_default())
            }
        });
        let offsets: Vec<_> = offsets.collect();
        self.commit(group, &offsets).await
    }

    async fn commit(self, group: &str, offsets: &[v1::OffsetToCommit]) -> Result<()> {
        let (admin, mut refused) = (self.patient(COMMIT_TIMEOUT), None);
        let longest = offsets.iter().map(|one| one.metadata.len()).max().unwrap_or(0);
        let count = (MAX_COMMIT_METADATA_BYTES / longest.max(1)).clamp(1, MAX_OFFSETS_PER_REQUEST);
        for some in offsets.chunks(count) {
            let request = v1::CommitRequest {
                group_id: group.to_owned(),
                offsets: some.to_vec(),
                ..Default::default()
            };
            let failures = admin.call(Route::Coordinator(group), request).await?.failures;
            refused = refused.or(failures.into_iter().next());
        }
        let Some(failure) = refused else {
            return Ok(());
        };
        let error = Error::from(failure.error.unwrap_or_default())
            .context(format!("{}-{}", failure.topic, failure.partition));
        let is_final = error.code() == Some(ErrorCode::UnknownTopicOrPartition);
        Err(if is_final { error.into_final() } else { error })
    }
}

fn with_id(partition: TopicPartition, id: TopicId, (offset, metadata): (u64, String)) -> v1::OffsetToCommit {
    v1::OffsetToCommit {
        topic_id: Some(id_bytes(id)),
        metadata,
        ..to_commit(partition, offset)
    }
}

fn to_commit(partition: TopicPartition, offset: u64) -> v1::OffsetToCommit {
    v1::OffsetToCommit {
        topic: partition.topic.into(),
        partition: partition.partition.0,
        offset,
        ..Default::default()
    }
}
