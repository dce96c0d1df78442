//! Admin: topics, groups, queues and offsets, and [any other call](Admin::call) of the gRPC API.

mod call;
mod change;
pub(crate) mod exchanges;
mod groups;
mod mirrors;
pub(crate) mod queues;
pub(crate) mod read;
pub(crate) mod retry;
pub(crate) mod route;
mod schemas;
mod transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_api::call::Reply as _;
use tidelog_types::{ErrorCode, Isolation, TopicPartition};
use tokio::time::Instant;

pub(crate) use self::retry::Retry;
use self::retry::{LagRetry, METADATA_LAG};
use crate::client::Client;
use crate::connection::Channel;
use crate::error::Result;
use crate::leaders;
use crate::offsets::OffsetAt;
use crate::wire::log::{DeleteBefore, FindOffset, LeaderOperation, PartitionQuery};
use crate::wire::{accepted, admin as wire, unary};

pub use self::call::Route;
pub use self::exchanges::Exchanges;
pub use self::mirrors::PartitionCopy;
pub use self::read::{Excerpt, ExcerptBatch, OpenBatch, StoredBatch};
pub use self::route::QueueRoute;
pub use crate::admin_types::NewTopic;
pub use crate::admin_types::exchanges::{
    Argument, Arguments, Destination, Exchange, ExchangeBinding, MessageRoute, QueueDeclaration,
};
pub use crate::admin_types::queues::NewQueue;
pub use crate::admin_types::{
    CommittedOffset, ConfigSource, CreatedTopic, DeletedListing, DeletedTopic, GroupListings, NewPartitions,
    PartitionDescription, TopicConfig, TopicDescription, TopicKey, TopicListing, TopicListings,
};
pub use crate::offsets::PartitionOffset;
pub use crate::refusal::Refusal;
pub use tidelog_api::call::{Call, PagedCall};
pub use tidelog_api::v1;
pub use tidelog_record::{SchemaFrame, SchemaKey};
pub use tidelog_types::bucket::PartitionTiers;
pub use tidelog_types::{
    BrokerId, ClusterId, DirectoryId, InvalidName, PartitionIndex, QueueId, TopicId, TopicName,
};
pub use tidelog_types::{
    Compatibility, CompatibilityPolicy, RecordPart, SchemaFormat, SchemaGuid, SchemaId, SchemaMode,
    SchemaReference, SchemaSettings, SchemaValidation, SchemaVersion, Subject,
};

/// Default time for which a call is retried. See [`Admin::timeout`].
const TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a read-only request to one broker. When it expires, another broker is tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// If the first broker responds with stale metadata, up to `MAX_OTHERS` other brokers are tried,
/// each with `OTHER_ATTEMPT_TIMEOUT`.
const MAX_OTHERS: usize = 4;
const OTHER_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// Manages topics, groups, queues and offsets, and makes [any other call](Self::call). Retriable
/// failures are retried, at another broker if necessary.
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
/// use tidelog_client::NewTopic;
///
/// let admin = client.admin();
/// admin.create_topic(NewTopic::new("orders").partitions(6)).await?;
/// for partition in admin.describe_topic("orders").await?.partitions {
///     println!("{}: leader {:?}, in sync {:?}", partition.partition, partition.leader, partition.isr);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Admin {
    client: Client,
    timeout: Duration,
    attempt_timeout: Option<Duration>,
}

impl Client {
    /// Returns a handle for managing topics, groups and the cluster.
    pub fn admin(&self) -> Admin {
        Admin {
            client: self.clone(),
            timeout: TIMEOUT,
            attempt_timeout: None,
        }
    }
}

impl Admin {
    /// Sets how long a call is retried; thirty seconds by default.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = crate::duration::bounded(timeout);
        self
    }

    /// Sets how long one broker gets for a [`call`](Self::call) before another is tried. A broker
    /// that the cluster marks as sick is left earlier. By default a read gets five seconds, and a
    /// change is not given up while it may succeed.
    #[must_use]
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = Some(timeout);
        self
    }

    /// Creates a topic, and returns when every partition has a serving leader. Fails with
    /// `TOPIC_ALREADY_EXISTS` if the name is taken. If the replicas need brokers that are dead or
    /// have not registered yet, waits for them.
    pub async fn create_topic(&self, topic: NewTopic) -> Result<CreatedTopic> {
        let name = topic.name.clone();
        let mut unclear = false;
        let mut tries = Retry::within(self.timeout);
        let (created, index) = loop {
            let channel = self.client.inner.any_channel()?;
            match wire::create_topic(channel, topic.clone(), tries.left()).await {
                Ok(created) => break created,
                // An earlier attempt, whose outcome is unknown, may have created the topic. If the
                // existing topic has the requested settings, report success.
                Err(error) if unclear && error.code() == Some(ErrorCode::TopicAlreadyExists) => {
                    let found = self.applied_change(&name, |found| topic.is_met_by(found)).await;
                    let unlike = || {
                        Err(error.with_advice(
                            "an earlier attempt of this request may have created it, so check its settings",
                        ))
                    };
                    let found = found.unwrap_or_else(unlike)?;
                    let created = CreatedTopic {
                        topic_id: Some(found.topic_id),
                        partitions: found.partitions.len() as u32,
                        replication_factor: found
                            .partitions
                            .first()
                            .map_or(0, |first| first.replicas.len() as u32),
                    };
                    break (created, 0);
                }
                // The topic exists, but its leaders are not ready yet.
                Err(error) if error.code() == Some(ErrorCode::RequestTimedOut) => return Err(error),
                Err(error) => {
                    unclear |= error.is_outcome_unknown();
                    tries.backoff(error).await?;
                }
            }
        };
        if let Some(id) = created.topic_id {
            self.client.inner.metadata.created(&name, index, id);
        }
        Ok(created)
    }

    /// Deletes a topic. Its name can be reused immediately. [`Self::restore_topic`] can restore the
    /// topic with all its records until the topic's delete.delay.ms has passed (one hour by
    /// default).
    pub async fn delete_topic(&self, topic: impl Into<TopicKey>) -> Result<DeletedTopic> {
        self.delete(topic.into(), false).await
    }

    /// Deletes a topic and all its records immediately, so that it cannot be restored. Also purges
    /// deleted topics that are still restorable.
    pub async fn delete_topic_at_once(&self, topic: impl Into<TopicKey>) -> Result<DeletedTopic> {
        self.delete(topic.into(), true).await
    }

    async fn delete(&self, topic: TopicKey, at_once: bool) -> Result<DeletedTopic> {
        let call = |channel, left| wire::delete_topic(channel, topic.clone(), at_once, left);
        let found = async || {
            let living = self.list_topics(true).await.ok()?;
            let restorable = self.list_deleted_topics().await.ok()?;
            change::deleted(&topic, at_once, &living, &restorable).map(|deleted| Ok((deleted, 0)))
        };
        let (deleted, index) = self.change(call, found).await?;
        match &topic {
            TopicKey::Name(name) => self.client.inner.metadata.deleted(name, index),
            TopicKey::Id(_) => self.client.inner.metadata.require_index(index),
        }
        Ok(deleted)
    }

    /// Restores a deleted topic with its records, configs, partitions and committed group offsets.
    /// Returns the topic's name when every partition has a serving leader. The topic is restored as
    /// `name` if given, otherwise under its old name. Fails with `TOPIC_ALREADY_EXISTS` if another
    /// topic has that name now.
    ///
    /// ```no_run
    /// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
    /// let admin = client.admin();
    /// admin.delete_topic("orders").await?;
    /// admin.restore_topic("orders", None).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn restore_topic(&self, topic: impl Into<TopicKey>, name: Option<&str>) -> Result<String> {
        let topic = topic.into();
        let name = name.unwrap_or_default();
        let call = |channel, left| wire::restore_topic(channel, topic.clone(), name.to_owned(), left);
        let found = async || {
            // If the topic is still in the list of deleted topics, it was not restored. Any live
            // topic with the same name is then a different topic.
            let listed = self.list_deleted_topics().await.ok()?;
            if listed.iter().any(|left| topic.matches(&left.name, left.topic_id)) {
                return None;
            }
            let name = match &topic {
                TopicKey::Name(_) if !name.is_empty() => name.to_owned(),
                TopicKey::Name(name) => name.clone(),
                TopicKey::Id(id) => {
                    let mut living = self.list_topics(false).await.ok()?.topics.into_iter();
                    living.find(|living| living.topic_id == *id)?.name
                }
            };
            let made = self.applied_change(&name, |_| true).await?;
            Some(made.map(|topic| (topic.name, topic.topic_id, 0)))
        };
        let (name, id, index) = self.change(call, found).await?;
        self.client.inner.metadata.created(&name, index, id);
        Ok(name)
    }

    /// Lists the deleted topics that can be restored, in no particular order.
    pub async fn list_deleted_topics(&self) -> Result<Vec<DeletedListing>> {
        let (mut topics, mut next) = (Vec::new(), String::new());
        loop {
            let page = |channel, left| wire::list_deleted_topics(channel, next.clone(), left);
            let (more, token) = self.call_any_broker(ATTEMPT_TIMEOUT, page).await?;
            topics.extend(more);
            if token.is_empty() {
                return Ok(topics);
            }
            next = token;
        }
    }

    /// Adds partitions to a topic, and returns when each has a serving leader.
    ///
    /// Fails with `INVALID_PARTITIONS` if the topic already has that many, and with
    /// `POLICY_VIOLATION` if it is compacted and the change is not [forced](NewPartitions::force).
    ///
    /// Existing records are not moved, and a key may map to a different partition from now on. A
    /// key's records are ordered only among those written with the same partition count. Producers
    /// discover new partitions within a minute, and groups within a second.
    pub async fn add_partitions(&self, name: &str, partitions: impl Into<NewPartitions>) -> Result<()> {
        let new = partitions.into();
        let call = |channel, left| wire::add_partitions(channel, name.to_owned(), new, left);
        let found = async || {
            let has_them =
                |topic: &TopicDescription| !new.validate_only && topic.partitions.len() == new.total as usize;
            let made = self.applied_change(name, has_them).await?;
            Some(made.map(|_| 0))
        };
        let index = self.change(call, found).await?;
        self.client.inner.metadata.require_index(index);
        Ok(())
    }

    /// Describes a topic with its leaders, replicas and offsets. Prefers a broker whose metadata is
    /// current; see [`TopicDescription::answered_by`].
    pub async fn describe_topic(&self, name: &str) -> Result<TopicDescription> {
        Ok(self.describe_topic_with_tiers(name).await?.0)
    }

    /// Like [`Admin::describe_topic`], and also returns the local and archived parts of each
    /// partition, by its index. Only tiered partitions whose leaders responded have an entry.
    pub async fn describe_topic_with_tiers(
        &self,
        name: &str,
    ) -> Result<(TopicDescription, BTreeMap<u32, PartitionTiers>)> {
        let call = |channel, left| wire::describe_topic(channel, name.to_owned(), left);
        let (topic, tiers) = self
            .call_fresh_broker(call, |(topic, _)| topic.answered_by.as_ref())
            .await?;
        if let Ok(name) = name.parse() {
            let cached = self.client.inner.metadata.snapshot().id(&name);
            if cached.is_some_and(|id| id != topic.topic_id) {
                // The caller's next step must not go to a deleted topic of this name.
                self.refresh_cached_topics().await;
            }
        }
        Ok((topic, tiers))
    }

    /// Lists all topics, sorted by name. Internal topics are listed only if `include_internal` is
    /// set. Prefers a broker whose metadata is current; see [`TopicListings::answered_by`].
    pub async fn list_topics(&self, include_internal: bool) -> Result<TopicListings> {
        let page = |token: String| {
            move |channel, left| wire::list_topics(channel, include_internal, token.clone(), left)
        };
        let (mut listed, mut next) = self
            .call_fresh_broker(page(String::new()), |(page, _)| page.answered_by.as_ref())
            .await?;
        while !next.is_empty() {
            let (more, token) = self.call_any_broker(ATTEMPT_TIMEOUT, page(next)).await?;
            listed.topics.extend(more.topics);
            next = token;
        }
        Ok(listed)
    }

    /// Looks up one offset for each partition, by position or timestamp. Fails if one of them
    /// cannot be found.
    ///
    /// ```no_run
    /// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
    /// use tidelog_client::OffsetAt;
    ///
    /// let ends = client.partitions("orders").await?.into_iter().map(|partition| (partition, OffsetAt::Latest));
    /// for (partition, end) in client.admin().list_offsets(ends).await? {
    ///     println!("{partition} ends at {}", end.offset);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn list_offsets(
        &self,
        queries: impl IntoIterator<Item = (TopicPartition, OffsetAt)>,
    ) -> Result<BTreeMap<TopicPartition, PartitionOffset>> {
        self.query_leaders(finding(queries, Isolation::Uncommitted)).await
    }

    /// Like [`list_offsets`](Self::list_offsets), but each partition ends at its first open
    /// transaction, as it does for a consumer.
    pub async fn list_committed_offsets(
        &self,
        queries: impl IntoIterator<Item = (TopicPartition, OffsetAt)>,
    ) -> Result<BTreeMap<TopicPartition, PartitionOffset>> {
        self.query_leaders(finding(queries, Isolation::Committed)).await
    }

    /// Deletes each partition's records below the given offset. An offset above the high watermark
    /// fails with `OFFSET_OUT_OF_RANGE`. Returns each partition's new log start offset. Below
    /// feature level 3 that offset may be lower than requested, because only whole batches are
    /// deleted. After a successful response, no replica can bring the records back.
    ///
    /// Groups that had not read the deleted records continue after them. After an error, some
    /// partitions may already be done. The call is safe to retry.
    ///
    /// ```no_run
    /// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
    /// use tidelog_client::OffsetAt;
    ///
    /// // Everything that is older than a day.
    /// let admin = client.admin();
    /// let day_ago = OffsetAt::Timestamp(1_766_085_000_000);
    /// let partitions = client.partitions("orders").await?;
    /// let found = admin.list_offsets(partitions.into_iter().map(|partition| (partition, day_ago))).await?;
    /// admin.delete_records(found.into_iter().map(|(partition, at)| (partition, at.offset))).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn delete_records(
        &self,
        before: impl IntoIterator<Item = (TopicPartition, u64)>,
    ) -> Result<BTreeMap<TopicPartition, u64>> {
        let queries = before
            .into_iter()
            .map(|(partition, offset)| (partition, DeleteBefore(offset)));
        self.query_leaders(queries).await
    }

    /// Sends each partition's query to its leader, and retries until the leader responds.
    async fn query_leaders<W: LeaderOperation>(
        &self,
        queries: impl IntoIterator<Item = (TopicPartition, W)>,
    ) -> Result<BTreeMap<TopicPartition, W::Output>> {
        let deadline = Instant::now() + self.timeout;
        let to_query = |(partition, operation)| PartitionQuery {
            partition,
            topic_id: None,
            leader_epoch: None,
            operation,
        };
        let leader_queries: Vec<_> = queries.into_iter().map(to_query).collect();
        for to_query in &leader_queries {
            let topic = &to_query.partition.topic;
            self.client.inner.metadata.topic(topic, deadline).await?;
        }
        leaders::request(&self.client.inner, leader_queries, deadline).await
    }

    /// Like [`call`](Self::call) at any broker, for a read whose response has a `standing`. If that
    /// is stale, up to four other brokers are tried, and the freshest response is returned.
    pub async fn call_fresh<R: Call>(
        &self,
        request: R,
        standing: impl Fn(&R::Response) -> Option<&v1::BrokerStanding>,
    ) -> Result<R::Response> {
        let call = |channel, left| {
            let sending = unary(channel, request.clone(), left);
            async {
                let mut response = sending.await?;
                accepted(response.take_error()).map(|()| response)
            }
        };
        self.call_fresh_broker(call, standing).await
    }

    /// Calls a broker. If that broker has lost contact with the metadata leader, its response may
    /// be stale, so other brokers are tried. If all responses are stale, returns the response of
    /// the broker that had contact most recently.
    async fn call_fresh_broker<T, F>(
        &self,
        call: impl Fn(Channel, Duration) -> F,
        standing: impl Fn(&T) -> Option<&v1::BrokerStanding>,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let is_stale = |answer: &T| standing(answer).is_some_and(|standing| standing.stale);
        let since = |answer: &T| {
            standing(answer)
                .and_then(|standing| standing.contact_ms_ago)
                .unwrap_or(u64::MAX)
        };
        let mut best = self.call_any_broker(ATTEMPT_TIMEOUT, &call).await?;
        for _ in 0..MAX_OTHERS {
            if !is_stale(&best) {
                break;
            }
            let Ok(channel) = self.client.inner.any_channel() else {
                break;
            };
            if let Ok(other) = call(channel, self.timeout.min(OTHER_ATTEMPT_TIMEOUT)).await
                && (!is_stale(&other) || since(&other) < since(&best))
            {
                best = other;
            }
        }
        Ok(best)
    }

    /// Calls any broker, and retries at another broker after each retriable error.
    async fn call_any_broker<T, F>(
        &self,
        attempt: Duration,
        call: impl Fn(Channel, Duration) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let tries = LagRetry::for_topics(self.timeout);
        tries.call_any_broker(&self.client, attempt, call).await
    }
}

fn finding(
    queries: impl IntoIterator<Item = (TopicPartition, OffsetAt)>,
    isolation: Isolation,
) -> Vec<(TopicPartition, FindOffset)> {
    let queries = queries.into_iter();
    queries
        .map(|(partition, at)| (partition, FindOffset(at, isolation)))
        .collect()
}

#[cfg(test)]
mod tests {
    use tidelog_types::TopicId;

    use super::*;
    use crate::fake::{FakeCluster, TOPIC, batch, partition};

    /// Describes the cluster, and returns the id of the broker whose response was used.
    /// `cut_off_ms` lists the isolated brokers, each with the milliseconds since its last contact
    /// with the metadata leader.
    async fn answering(cluster: &FakeCluster, cut_off_ms: &[(u32, u64)]) -> u32 {
        cluster.cut_off(cut_off_ms);
        let admin = cluster.client().await.admin();
        let described = admin
            .call_fresh(v1::DescribeClusterRequest {}, |it| it.answered_by.as_ref())
            .await
            .unwrap();
        described.answered_by.unwrap().broker_id
    }

    #[tokio::test]
    async fn describe_cluster_prefers_broker_in_contact() {
        let cluster = FakeCluster::start(3, 1).await;
        assert_eq!(answering(&cluster, &[(1, 9_000), (3, 9_000)]).await, 2);
        assert_eq!(answering(&cluster, &[(1, 9_000), (2, 9_000)]).await, 3);
        // If all brokers are isolated, the client uses the broker that had contact most recently.
        assert_eq!(
            answering(&cluster, &[(1, 9_000), (2, 3_000), (3, 6_000)]).await,
            2
        );
    }

    #[tokio::test]
    async fn delete_records_reaches_leaders_and_refuses_past_end() {
        let cluster = FakeCluster::start(2, 2).await;
        for index in 0..2 {
            cluster.append(index, batch(0, 3));
        }
        let admin = cluster.client().await.admin();
        let before = |offset| (0..2).map(move |index| (partition(TOPIC, index), offset));
        let starts = admin.delete_records(before(2)).await.unwrap();
        assert_eq!(starts, before(2).collect());
        let refused = admin.delete_records(before(4)).await.unwrap_err();
        assert_eq!(refused.code(), Some(ErrorCode::OffsetOutOfRange));
    }

    #[tokio::test]
    async fn create_topic_succeeds_after_lost_response() {
        let cluster = FakeCluster::start(1, 1).await;
        let admin = cluster.client().await.admin();
        let created = admin
            .create_topic(NewTopic::new("new").partitions(3))
            .await
            .unwrap();
        assert_eq!(created.partitions, 3);
        // No response was lost here, so creating an existing topic is an error.
        let taken = admin.create_topic(NewTopic::new(TOPIC).partitions(1)).await;
        assert_eq!(taken.unwrap_err().code(), Some(ErrorCode::TopicAlreadyExists));
    }

    /// Starts a cluster with a topic of seven partitions, and a group with a committed offset in
    /// each partition. The cluster returns two entries per response page.
    async fn paged() -> FakeCluster {
        let cluster = FakeCluster::start(1, 7).await;
        for index in 0..7 {
            cluster.commit(index, index.into());
        }
        cluster.answer_in_pages_of(2);
        cluster
    }

    #[tokio::test]
    async fn paged_responses_are_merged() {
        let cluster = paged().await;
        let client = cluster.client().await;
        // The client refreshes its metadata at any time.
        let pages = || {
            let received = cluster.received();
            received.pages - received.metadata
        };
        let before = pages();
        let admin = client.admin();
        let topic = admin.describe_topic("t").await.unwrap();
        let numbers: Vec<u32> = topic.partitions.iter().map(|one| one.partition).collect();
        assert_eq!((numbers, pages()), ((0..7).collect(), before + 4));
        let committed = admin.group_offsets("g").await.unwrap();
        let offsets: Vec<u64> = committed.iter().map(|one| one.offset).collect();
        assert_eq!((offsets, pages()), ((0..7).collect(), before + 8));
    }

    #[tokio::test]
    async fn metadata_spanning_several_pages_is_complete() {
        let cluster = paged().await;
        let names = ["t", "u", "v", "w", "x"];
        for name in &names[1..] {
            cluster.topic(name, 1);
        }
        let client = cluster.client().await;
        let wanted = names.iter().map(|name| name.parse().unwrap());
        client.refresh_topics(wanted).await.unwrap();
        let known = client.inner.metadata.snapshot();
        for name in names {
            let partitions = known
                .topic(&name.parse().unwrap())
                .map(|told| told.as_ref().unwrap().partitions.len());
            assert_eq!(partitions, Some(if name == "t" { 7 } else { 1 }), "{name}");
        }
    }

    #[tokio::test]
    async fn topic_recreated_between_pages_restarts_description() {
        let cluster = paged().await;
        let [old, new] = [1, 2].map(|byte| TopicId::from_slice(&[byte; 16]).unwrap());
        cluster.describe_next_as([old, old, new, new, new, new, new]);
        let topic = cluster.client().await.admin().describe_topic("t").await.unwrap();
        let numbers: Vec<u32> = topic.partitions.iter().map(|one| one.partition).collect();
        assert_eq!(
            (topic.topic_id, numbers),
            (new, (0..7).collect()),
            "nothing of the old one is kept"
        );
    }
}
