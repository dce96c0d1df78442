//! Builders for consumers.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_types::{PartitionIndex, TopicId, TopicName, TopicPartition};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::committer::Committer;
use super::fetcher::Fetcher;
use super::listener::{Hooks, NoListener, RebalanceListener};
use super::membership::{Directive, Membership, Reconciler, Session};
use super::options::{FetchOptions, OffsetReset, StartAt, fetch_setters};
use super::shared::Shared;
use super::slots::CommitMetadata;
use super::store::{Assignment, Store, StoredOffset};
use super::{Consumer, Member, added};
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::failure::Failure;
use crate::metadata::no_such_partition;
use crate::wire::session::{AssignedPartition, Subscription};

/// Timeout for building a consumer, which joins its group or fetches its topics' metadata.
const BUILD_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// Returns a builder for a member of a consumer group. The members share the partitions of the
    /// group's topics. A new group starts at their beginning.
    pub fn group(&self, group: impl Into<String>) -> GroupConsumerBuilder {
        GroupConsumerBuilder {
            client: self.clone(),
            group: group.into(),
            subscription: Subscription::default(),
            instance_id: None,
            max_poll_interval: Duration::from_mins(5),
            auto_commit: None,
            handover_timeout: Duration::MAX,
            listener: Arc::new(NoListener),
            store: None,
            keeps_ranges: false,
            fetch: FetchOptions {
                auto_offset_reset: OffsetReset::Earliest,
                ..FetchOptions::default()
            },
        }
    }

    /// Returns a builder for a consumer with manually assigned partitions and no group.
    pub fn consumer(&self) -> AssignedConsumerBuilder {
        AssignedConsumerBuilder {
            client: self.clone(),
            topics: Vec::new(),
            partitions: Vec::new(),
            follows_added: false,
            fetch: FetchOptions::default(),
        }
    }
}

/// Builder for a member of a consumer group.
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
/// use std::time::Duration;
///
/// let consumer = client
///     .group("inventory")
///     .topics(["orders", "returns"])
///     .max_poll_interval(Duration::from_secs(60))
///     .build()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct GroupConsumerBuilder {
    pub(crate) client: Client,
    pub(crate) group: String,
    pub(crate) subscription: Subscription,
    instance_id: Option<String>,
    max_poll_interval: Duration,
    handover_timeout: Duration,
    pub(crate) auto_commit: Option<Duration>,
    listener: Arc<dyn Hooks>,
    pub(crate) store: Option<Store>,
    /// True if commits list the finished records beyond their offset, and those are skipped.
    pub(crate) keeps_ranges: bool,
    fetch: FetchOptions,
}

impl GroupConsumerBuilder {
    /// Subscribes to these topics. A topic that does not exist yet is read once it is created.
    /// One that is created while this member runs is read from its beginning, even with
    /// [`OffsetReset::Latest`].
    #[must_use]
    pub fn topics<S: Into<String>>(mut self, topics: impl IntoIterator<Item = S>) -> Self {
        self.subscription.topics = topics.into_iter().map(Into::into).collect();
        self
    }

    /// Subscribes to every topic whose whole name matches `regex`, including topics created later.
    /// Can be combined with [`topics`](Self::topics).
    #[must_use]
    pub fn topic_regex(mut self, regex: impl Into<String>) -> Self {
        self.subscription.topic_regex = Some(regex.into());
        self
    }

    /// Sets the partition assignor: "uniform" (the default, which moves few partitions) or "range".
    /// The group uses the assignor that most members request.
    #[must_use]
    pub fn assignor(mut self, name: impl Into<String>) -> Self {
        self.subscription.assignor = name.into();
        self
    }

    /// Makes this a static member: a restarted process with the same instance id gets its
    /// partitions back without a rebalance. The id must be unique in the group.
    #[must_use]
    pub fn instance_id(mut self, instance_id: impl Into<String>) -> Self {
        self.instance_id = Some(instance_id.into());
        self
    }

    /// Sets how long the application may go without polling for a record before the member leaves
    /// the group; five minutes by default. This also limits how long revoking partitions may take.
    #[must_use]
    pub fn max_poll_interval(mut self, interval: Duration) -> Self {
        self.max_poll_interval = crate::duration::bounded(interval);
        self
    }

    /// Shortens the time for which a rebalance waits for a record that the application holds. It is
    /// nine tenths of [`max_poll_interval`](Self::max_poll_interval) by default. Afterwards, the
    /// partition's next owner may process that record at the same time.
    #[must_use]
    pub fn handover_timeout(mut self, timeout: Duration) -> Self {
        self.handover_timeout = timeout;
        self
    }

    /// Starts each assigned partition at the offset that a function returns, such as one from your
    /// database. `None` means the start of the log. If the function fails, it is retried, and only
    /// that partition waits. Marked records are still committed, so that the group's lag is right.
    ///
    /// ```no_run
    /// # use tidelog_client::consumer::{Assignment, StoredOffset};
    /// # async fn next_offset(_: &Assignment) -> std::io::Result<Option<StoredOffset>> { Ok(None) }
    /// # fn example(client: tidelog_client::Client) {
    /// let group = client.group("ledger").topics(["orders"]);
    /// let group = group.offsets_from(async move |at: Assignment| Ok(next_offset(&at).await?));
    /// # }
    /// ```
    #[must_use]
    pub fn offsets_from<F, R>(mut self, next_offset: F) -> Self
    where
        F: FnOnce(Assignment) -> R + Clone + Send + 'static,
        R: Future<Output = Result<Option<StoredOffset>, Failure>> + Send + 'static,
    {
        self.store = Some(Store::new(next_offset));
        // The store's guard passes the records that it has finished.
        self.fetch.auto_offset_reset = OffsetReset::Earliest;
        self.auto_commit.get_or_insert(Duration::from_secs(1));
        self
    }

    /// Enables a commit of the marked records every five seconds; off by default. Only marked
    /// records are ever committed. Even with auto-commit off, they are committed when their
    /// partition is revoked.
    #[must_use]
    pub fn enable_auto_commit(mut self, enable: bool) -> Self {
        self.auto_commit = enable.then_some(Duration::from_secs(5));
        self
    }

    /// Enables auto-commit with the given interval.
    #[must_use]
    pub fn auto_commit_interval(mut self, interval: Duration) -> Self {
        self.auto_commit = Some(interval.max(Duration::from_millis(1)));
        self
    }

    /// Sets the listener that is called when partitions are assigned, revoked or lost.
    #[must_use]
    pub fn rebalance_listener(mut self, listener: impl RebalanceListener) -> Self {
        self.listener = Arc::new(listener);
        self
    }

    fetch_setters!();

    /// Joins the group. Returns when the coordinator has admitted the member, before partitions are
    /// assigned.
    pub async fn build(self) -> Result<Consumer> {
        self.fetch.check()?;
        if self.subscription.topics.is_empty() && self.subscription.topic_regex.is_none() {
            return Err(Error::invalid(
                "a group consumer needs a subscription; set topics or topic_regex",
            ));
        }
        let member_id = uuid::Uuid::new_v4().to_string();
        let starts_at_end = self.fetch.auto_offset_reset == OffsetReset::Latest;
        let older_topics = existing_topics(&self.client, self.subscription.clone());
        let shared = Arc::new(Shared::new(self.fetch, member_id).with_poll_interval(self.max_poll_interval));
        shared.with_slots(|slots| match self.store {
            Some(_) => (slots.metadata, slots.commits) = (CommitMetadata::FromStore, true),
            None if self.keeps_ranges => slots.metadata = CommitMetadata::Ranges,
            None => {}
        });
        let committer = Committer::new(self.client.clone(), &self.group, Arc::clone(&shared));
        let (directives, directive_rx) = watch::channel(Directive::default());
        let (commands, command_rx) = mpsc::unbounded_channel();
        let (closing, closed) = mpsc::channel(1);
        let membership = Membership {
            group: self.group.as_str().into(),
            instance_id: self.instance_id,
            subscription: self.subscription,
            max_poll_interval: self.max_poll_interval,
        };
        let group = Arc::clone(&membership.group);
        let session_ended = CancellationToken::new();
        let session = Session::new(
            self.client.clone(),
            Arc::clone(&shared),
            membership,
            directives,
            command_rx,
        );
        let (assignments, assigned) = watch::channel(0);
        let reconciler = Reconciler {
            assigned: assignments,
            client: self.client.clone(),
            shared: Arc::clone(&shared),
            committer: committer.clone(),
            listener: self.listener,
            store: self.store,
            lookups: JoinSet::new(),
            // The coordinator removes a member that keeps a partition for its whole interval.
            handover_timeout: self.handover_timeout.min(self.max_poll_interval / 10 * 9),
            directives: directive_rx,
            commands,
            leaving: BTreeMap::new(),
            incarnation: shared.identity().incarnation,
        };
        let mut tasks = Tasks::new(&self.client, &shared);
        let ends = session_ended.clone().drop_guard();
        tasks.spawn("session", async move {
            session.run().await;
            drop(ends);
        });
        // It calls the application's hooks.
        tasks.spawn_on(&crate::runtime::of_caller(), "reconciler", reconciler.run(closed));
        tasks.spawn(
            "fetcher",
            Fetcher::run(self.client.clone(), Arc::clone(&shared), Some(group)),
        );
        if let Some(interval) = self.auto_commit {
            shared.with_slots(|slots| slots.commits = true);
            tasks.spawn("auto-commit", auto_commit_loop(interval, committer.clone()));
        }
        tasks.spawn("starts", committer.clone().keep_starts_committed());
        let note_topics = async {
            if starts_at_end {
                let older_topics = older_topics.await?;
                shared.with_slots(|slots| slots.older_topics = Some(older_topics));
            }
            Ok(())
        };
        // Without the list, every topic counts as old.
        let note_topics = note_topics.map(|_: Result<()>| Ok(()));
        tokio::try_join!(wait_until_joined(&shared, BUILD_TIMEOUT), note_topics)?;
        Ok(Consumer {
            client: self.client.clone(),
            tasks: Arc::new(tasks.set.into()),
            shared,
            member: Some(Member {
                committer,
                closing,
                session_ended,
                assigned,
            }),
        })
    }
}

/// Returns the ids of the subscribed topics that exist now. With a pattern, those are all topics.
async fn existing_topics(client: &Client, subscription: Subscription) -> Result<HashSet<TopicId>> {
    if subscription.topic_regex.is_some() {
        let listed = client.admin().list_topics(true).await?;
        return Ok(listed.topics.iter().map(|topic| topic.topic_id).collect());
    }
    let names = subscription.topics.iter().map(|name| name.parse());
    let names: Vec<TopicName> = names.collect::<Result<_, _>>()?;
    client.refresh_topics(names.clone()).await?;
    let snapshot = client.inner.metadata.snapshot();
    Ok(names.iter().filter_map(|name| snapshot.id(name)).collect())
}

/// Waits until the member has joined its group, that is, until it has a member epoch. Fails if the
/// consumer ends or `timeout` expires first.
async fn wait_until_joined(shared: &Shared, timeout: Duration) -> Result<()> {
    let mut identities = shared.identities();
    let deadline = Instant::now() + timeout;
    loop {
        // In the other order, this would mark the signal of an end between the two as seen.
        let has_joined = identities.borrow_and_update().epoch > 0;
        shared.check()?;
        if has_joined {
            return Ok(());
        }
        if crate::runtime::timeout_at(deadline, identities.changed())
            .await
            .is_err()
        {
            let why = match shared.join_error() {
                Some(error) => format!("last error: {error}"),
                None => "no coordinator responded".to_owned(),
            };
            let message = format!("joining the group timed out after {timeout:?}; {why}");
            return Err(Error::new(ErrorKind::TimedOut, message));
        }
    }
}

async fn auto_commit_loop(interval: Duration, committer: Committer) {
    loop {
        crate::runtime::sleep(interval).await;
        if let Err(error) = committer.commit_marked(None).await {
            tracing::warn!(%error, "automatic offset commit failed; the next commit will retry the partitions that this \
                 consumer still owns");
        }
    }
}

/// Builder for a consumer with manually assigned partitions.
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
/// use tidelog_client::{OffsetAt, consumer::StartAt};
///
/// let mut consumer = client
///     .consumer()
///     .topic("orders", OffsetAt::Earliest)
///     .partition("returns", 0, StartAt::Offset(1_000))
///     .build()
///     .await?;
/// println!("{:?}", consumer.recv().await?);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct AssignedConsumerBuilder {
    client: Client,
    topics: Vec<(String, StartAt)>,
    partitions: Vec<(String, u32, StartAt)>,
    follows_added: bool,
    fetch: FetchOptions,
}

impl AssignedConsumerBuilder {
    /// Reads all current partitions of a topic, each starting at `from`.
    #[must_use]
    pub fn topic(mut self, topic: impl Into<String>, from: impl Into<StartAt>) -> Self {
        self.topics.push((topic.into(), from.into()));
        self
    }

    /// Reads one partition, starting at `from`. This overrides the start position set for its
    /// topic.
    #[must_use]
    pub fn partition(mut self, topic: impl Into<String>, partition: u32, from: impl Into<StartAt>) -> Self {
        self.partitions.push((topic.into(), partition, from.into()));
        self
    }

    /// Reads these partitions.
    #[must_use]
    pub fn assign<S: Into<StartAt>>(
        mut self,
        partitions: impl IntoIterator<Item = (TopicPartition, S)>,
    ) -> Self {
        for (partition, from) in partitions {
            self.partitions
                .push((partition.topic.into(), partition.partition.0, from.into()));
        }
        self
    }

    /// Sets whether the partitions that follow the last assigned one of each topic are read too,
    /// from their beginning; false by default. An added partition is found within a few seconds.
    #[must_use]
    pub fn follow_added_partitions(mut self, follow: bool) -> Self {
        self.follows_added = follow;
        self
    }

    fetch_setters!();

    /// Starts reading. Fails if a topic or partition does not exist.
    ///
    /// The consumer resolves each topic name to a topic id once, in this call. If one of the topics
    /// is deleted later, its partitions fail with `UNKNOWN_TOPIC_ID` after their prefetched records
    /// have been returned. They keep failing even if the topic is recreated; reading the new topic
    /// needs a new consumer.
    pub async fn build(self) -> Result<Consumer> {
        self.fetch.check()?;
        let names = self.topics.iter().map(|(topic, _)| topic);
        let names = names.chain(self.partitions.iter().map(|(topic, ..)| topic));
        let names: BTreeSet<TopicName> = names.map(|name| name.parse()).collect::<Result<_, _>>()?;
        if names.is_empty() {
            return Err(Error::invalid(
                "the consumer has nothing to read; set topics or partitions",
            ));
        }
        self.client.refresh_topics(names).await?;
        let mut all = BTreeMap::new();
        for (topic, from) in &self.topics {
            for partition in self.existing(topic, None).await? {
                all.insert(partition, *from);
            }
        }
        for (topic, index, from) in &self.partitions {
            for partition in self.existing(topic, Some(*index)).await? {
                all.insert(partition, *from);
            }
        }
        let shared = Arc::new(Shared::new(self.fetch, String::new()));
        shared.change(|slots| {
            for (read, from) in all {
                let id = slots.add(read, None);
                slots.begin(id, Some(from));
            }
        });
        let mut tasks = Tasks::new(&self.client, &shared);
        tasks.spawn(
            "fetcher",
            Fetcher::run(self.client.clone(), Arc::clone(&shared), None),
        );
        if self.follows_added {
            tasks.spawn(
                "added partitions",
                added::follow(self.client.clone(), Arc::clone(&shared)),
            );
        }
        Ok(Consumer {
            client: self.client,
            tasks: Arc::new(tasks.set.into()),
            shared,
            member: None,
        })
    }

    /// Returns the partition `index` of a topic, or all its partitions if `index` is `None`.
    async fn existing(&self, topic: &str, index: Option<u32>) -> Result<Vec<AssignedPartition>> {
        let name: TopicName = topic.parse()?;
        let entry = self.client.topic(&name).await?;
        let count = entry.partitions.len();
        let indexes = match index {
            None => 0..count as u32,
            Some(index) if (index as usize) < count => index..index + 1,
            Some(index) => return Err(no_such_partition(&name, PartitionIndex(index), count)),
        };
        let read = |index| AssignedPartition {
            partition: TopicPartition {
                topic: name.clone(),
                partition: PartitionIndex(index),
            },
            topic_id: entry.topic_id,
        };
        Ok(indexes.map(read).collect())
    }
}

/// The consumer's tasks. One that panics or is dropped ends the consumer with an error.
struct Tasks {
    runtime: Handle,
    shared: Arc<Shared>,
    set: JoinSet<()>,
}

impl Tasks {
    fn new(client: &Client, shared: &Arc<Shared>) -> Self {
        Self {
            runtime: client.inner.runtime.clone(),
            shared: Arc::clone(shared),
            set: JoinSet::new(),
        }
    }

    fn spawn(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_on(&self.runtime.clone(), name, task);
    }

    fn spawn_on(
        &mut self,
        runtime: &Handle,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let mut running = RunningTask(Some(Arc::clone(&self.shared)));
        let watched = async move {
            let has_panicked = AssertUnwindSafe(task).catch_unwind().await.is_err();
            if let Some(shared) = running.finish().filter(|_| has_panicked) {
                let message = format!(
                    "the consumer stopped because its background task `{name}` crashed, possibly in one of \
                     your callbacks; see the panic message, then create a new consumer"
                );
                shared.end(Error::new(ErrorKind::Closed, message));
            }
        };
        self.set.spawn_on(watched, runtime);
    }
}

/// Ends the consumer if a task is dropped before it has finished.
struct RunningTask(Option<Arc<Shared>>);

impl RunningTask {
    fn finish(&mut self) -> Option<Arc<Shared>> {
        self.0.take()
    }
}

impl Drop for RunningTask {
    fn drop(&mut self) {
        if let Some(shared) = self.finish() {
            let text = "the consumer was dropped, or its runtime has ended; create a new consumer";
            shared.end(Error::new(ErrorKind::Closed, text));
        }
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::ErrorCode;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn join_timeout_reports_last_refusal() {
        let shared = Shared::new(FetchOptions::default(), "me".to_owned());
        let waiting = wait_until_joined(&shared, BUILD_TIMEOUT).await.unwrap_err();
        assert_eq!(
            waiting.to_string(),
            "joining the group timed out after 30s; no coordinator responded"
        );
        let full = ErrorKind::Refused(ErrorCode::DiskFull);
        shared.set_join_error(Some(Error::new(full, "the disk of broker 1 is full")));
        let refused = wait_until_joined(&shared, BUILD_TIMEOUT)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("DISK_FULL") && refused.contains("broker 1"),
            "{refused}"
        );
        assert!(refused.contains("after 30s"), "{refused}");
    }
}
