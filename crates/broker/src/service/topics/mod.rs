//! Creates, changes and describes topics. The submodule `lifetime` deletes and restores topics,
//! and adds partitions.

mod lifetime;
pub mod mirrors;
mod retention;
mod served;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::FeatureLevel;
use tidelog_cluster::command::{AlterTopicConfigs, CreateTopic};
use tidelog_cluster::configs::{
    CLEANUP_POLICY, RETENTION_MS, TopicConfigs, new_topic_retention_ms, with_lowercase_flags,
};
use tidelog_cluster::image::{ClusterImage, MetadataIndex, TopicImage};
use tidelog_cluster::level::FOURTH;
use tidelog_cluster::proposal::{self, CreatedTopic, Proposal};
use tidelog_fair::{Lease, Limit, Pool, Resources};
use tidelog_metadata::Metadata;
use tidelog_types::{BrokerId, ErrorCode, Refusal, TopicId, TopicName, plural};
use tokio::time::Instant;

use self::served::served;
use crate::clock::WallClock;
use crate::service::access::Operation;
use crate::service::change::change;
use crate::service::log::leaders::{Leaders, LogBounds};
use crate::service::queue_partitions::QueuePartitions;
use crate::service::schemas::SchemaService;
use crate::service::{Caller, TopicRef};
use crate::share::brokers::Brokers;
use crate::share::dispatcher::Dispatcher;

/// Metadata changes are applied in order, and each of these partitions makes its change longer.
const NEW_PARTITIONS: Limit = Limit {
    name: "new_partitions",
    unit: "partitions in metadata changes",
    capacity: 16_384,
};
pub use lifetime::{DeletedTopic, NewPartitions, RestoredTopic};

/// Default and maximum wait for a new topic's leaders.
pub const MAX_CREATE_WAIT: Duration = Duration::from_secs(30);
/// Number of brokers that must be registered before a topic can be created with the default
/// replication factor. This keeps a topic created during cluster startup from getting too few
/// replicas. If the number of voters or the default replication factor is lower, that lower number
/// applies.
const STARTING_REPLICATION_FACTOR: u32 = 3;

/// Serves clients' requests to describe and change topics. Cheap to clone.
#[derive(Clone)]
pub struct TopicService {
    metadata: Metadata,
    leaders: Leaders,
    brokers: Arc<Brokers>,
    schemas: SchemaService,
    pub(super) queue_partitions: QueuePartitions,
    new_partitions: Pool,
    settings: TopicSettings,
}

/// Settings of the topic service.
#[derive(Clone)]
pub struct TopicSettings {
    /// Defaults for new topics.
    pub defaults: TopicDefaults,
    /// The clock that timestamps deletions, which determines how long a topic stays restorable.
    pub clock: WallClock,
}

/// Default settings for a new topic, used when the create request does not specify them.
#[derive(Debug, Clone, Copy)]
pub struct TopicDefaults {
    /// Kafka's `num.partitions`.
    pub partitions: u32,
    /// Kafka's `default.replication.factor`, capped at the number of brokers.
    pub replication_factor: u32,
}

/// A topic to create.
#[derive(Debug, Clone, Default)]
pub struct NewTopic {
    pub name: String,
    /// Number of partitions. `None` means the default.
    pub partitions: Option<u32>,
    /// Number of replicas per partition. `None` means the default, capped at the number of brokers.
    pub replication_factor: Option<u32>,
    /// Each partition's replicas, if they are placed by hand.
    pub replicas: Vec<Vec<BrokerId>>,
    /// Kafka's topic configs.
    pub configs: BTreeMap<String, String>,
    /// Time to wait for the topic's leaders. Defaults to, and is capped at, [`MAX_CREATE_WAIT`].
    pub wait: Option<Duration>,
}

/// Changes of a topic's configs.
#[derive(Debug, Clone, Default)]
pub struct ConfigChanges {
    /// Configs to set.
    pub set: BTreeMap<String, String>,
    /// Configs to reset to their defaults.
    pub remove: Vec<String>,
}

impl ConfigChanges {
    /// If the topic's cleanup policy includes `delete`, replaces a removal of `retention.ms` with
    /// setting it to the default for new topics. Actually removing the config would make the topic
    /// keep its records forever, which is not what a user means by removing an override. From
    /// feature level 4 on, the metadata command does this itself.
    fn with_retention(mut self, configs: &TopicConfigs, level: FeatureLevel) -> Self {
        if level >= FOURTH {
            return self;
        }
        let expires = match self.set.get(CLEANUP_POLICY) {
            Some(policy) => policy.contains("delete"),
            None => configs.expires(),
        };
        let before = self.remove.len();
        self.remove
            .retain(|name| !expires || level == FeatureLevel::FIRST || name != RETENTION_MS);
        if self.remove.len() < before {
            let of_new = || new_topic_retention_ms().to_string();
            self.set.entry(RETENTION_MS.to_owned()).or_insert_with(of_new);
        }
        self
    }
}

impl TopicService {
    /// Creates the service of one broker.
    pub fn new(
        metadata: Metadata,
        (leaders, dispatcher): (Leaders, &Dispatcher),
        schemas: SchemaService,
        (queue_partitions, resources): (QueuePartitions, &Resources),
        settings: TopicSettings,
    ) -> Self {
        Self {
            metadata,
            leaders,
            brokers: Arc::clone(dispatcher.brokers()),
            schemas,
            queue_partitions,
            new_partitions: resources.pool(NEW_PARTITIONS),
            settings,
        }
    }

    /// Creates a topic and waits until it is served, for at most `within` in total. After
    /// REQUEST_TIMED_OUT, the topic has been or may have been created.
    pub async fn create(
        &self,
        caller: &Caller,
        topic: NewTopic,
        within: Duration,
    ) -> Result<(CreatedTopic, MetadataIndex), Refusal> {
        let began = Instant::now();
        let wait = topic.wait.unwrap_or(MAX_CREATE_WAIT);
        let command = self.creation(caller, topic)?;
        let name = command.name.clone();
        self.schemas
            .calls(caller)
            .check_topic_configs(&name, &command.configs)
            .await?;
        let authorize = || caller.authorize(Operation::Create, &name);
        let count = command
            .replicas
            .len()
            .max(command.partitions.unwrap_or(1) as usize);
        self.queue_partitions.check_namesake(caller, &name, count)?;
        let (turn, left) = self.admit(caller, count, within).await?;
        let outcome = change(
            &self.metadata,
            caller,
            authorize,
            proposal::create_topic(command),
            left,
        )
        .await?;
        drop(turn);
        let created = outcome.result?;
        tracing::info!(%caller, topic = %name, id = %created.topic_id, partitions = created.partitions, "topic created");
        let until = (began + within.min(MAX_CREATE_WAIT)).min(Instant::now() + wait);
        let missing = served(
            &self.metadata,
            &self.leaders,
            created.topic_id,
            outcome.index,
            until,
        )
        .await;
        if missing > 0 {
            let text = format!(
                "the topic was created, but after {} ms it still has {} without a ready leader",
                began.elapsed().as_millis(),
                plural(missing, "partition")
            );
            return Err(
                Refusal::new(ErrorCode::RequestTimedOut, text).with_advice("describe the topic for details")
            );
        }
        Ok((created, outcome.index))
    }

    /// Dry run of [`Self::create`]: returns the topic that would be created.
    pub async fn validate(&self, caller: &Caller, topic: NewTopic) -> Result<CreatedTopic, Refusal> {
        let command = self.creation(caller, topic)?;
        self.schemas
            .calls(caller)
            .check_topic_configs(&command.name, &command.configs)
            .await?;
        self.dry_run(&proposal::create_topic(command))
    }

    /// Waits until a change may add partitions. Also returns the time that is left for it.
    async fn admit(
        &self,
        caller: &Caller,
        count: usize,
        within: Duration,
    ) -> Result<(Lease, Duration), Refusal> {
        let (party, began) = (caller.party(), Instant::now());
        let turn = tokio::time::timeout(within / 2, self.new_partitions.take(&party, count)).await;
        let full = |_| {
            self.new_partitions
                .full(&party)
                .refusal(ErrorCode::NotController)
                .with_advice("retry, with fewer changes at once")
        };
        Ok((turn.map_err(full)?, within.saturating_sub(began.elapsed())))
    }

    /// Changes a topic's configs.
    pub async fn alter_configs(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        changes: ConfigChanges,
        within: Duration,
    ) -> Result<MetadataIndex, Refusal> {
        self.configure(caller, (topic, None), changes, within).await
    }

    /// Like [`Self::alter_configs`]. Only the mirror that is named may change its own topic's
    /// `cleanup.policy`, because compaction would delete records that the source keeps.
    async fn configure(
        &self,
        caller: &Caller,
        (topic, mirror): (&TopicRef, Option<&str>),
        changes: ConfigChanges,
        within: Duration,
    ) -> Result<MetadataIndex, Refusal> {
        let (found, proposal) = self.alteration(caller, (topic, mirror), changes).await?;
        let authorize = || topic.authorize_again(&found, caller, Operation::AlterConfigs);
        let outcome = change(&self.metadata, caller, authorize, proposal, within).await?;
        outcome.result?;
        Ok(outcome.index)
    }

    /// Dry run of [`Self::alter_configs`].
    pub async fn validate_configs(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        changes: ConfigChanges,
    ) -> Result<MetadataIndex, Refusal> {
        let (_, proposal) = self.alteration(caller, (topic, None), changes).await?;
        self.dry_run(&proposal)?;
        Ok(self.metadata.applied_index())
    }

    /// Returns a topic's metadata. Its configs are for callers with DESCRIBE_CONFIGS only.
    pub fn describe(&self, caller: &Caller, topic: &TopicRef) -> Result<Arc<TopicImage>, Refusal> {
        topic.find_authorized(&self.metadata.image(), caller, Operation::Describe)
    }

    /// Returns a topic's metadata, and authorizes an operation on its configs.
    pub fn with_configs(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        operation: Operation,
    ) -> Result<Arc<TopicImage>, Refusal> {
        topic.find_authorized(&self.metadata.image(), caller, operation)
    }

    /// Returns the log bounds of a topic's partitions, by index. An entry is `None` if it is
    /// outside `partitions` or its leader does not respond.
    pub async fn bounds(&self, topic: &Arc<TopicImage>, partitions: Range<usize>) -> Vec<Option<LogBounds>> {
        self.leaders.bounds_of(topic, partitions).await
    }

    /// Lists up to `size` topics with names after `after`, sorted by name, and reports whether
    /// there are more.
    pub fn list(
        &self,
        caller: &Caller,
        after: Option<&TopicName>,
        with_internal: bool,
        size: usize,
    ) -> Result<(Vec<Arc<TopicImage>>, bool), Refusal> {
        caller.authorize_any_user()?;
        let image = self.metadata.image();
        let topics = caller.topics(&image, after);
        let mut shown = topics.filter(|topic| with_internal || !topic.is_internal);
        let topics = shown.by_ref().take(size).cloned().collect();
        Ok((topics, shown.next().is_some()))
    }

    /// Returns this broker's current metadata.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.metadata.image()
    }

    pub(super) fn creation(&self, caller: &Caller, topic: NewTopic) -> Result<CreateTopic, Refusal> {
        let name = topic_name(&topic.name)?;
        caller.authorize(Operation::Create, &name)?;
        let mut command = CreateTopic {
            name,
            topic_id: TopicId::created_at(self.settings.clock.stamp_ms(), rand::random()),
            partitions: topic.partitions,
            replication_factor: topic.replication_factor,
            configs: with_lowercase_flags(topic.configs),
            placement_start: rand::random(),
            replicas: topic.replicas,
            internal: false,
            creator: caller.creator(&self.image()),
        };
        if !command.replicas.is_empty() {
            // Lists of any length must not reach the metadata log.
            return self
                .dry_run(&proposal::create_topic(command.clone()))
                .map(|_| command);
        }
        let defaults = self.settings.defaults;
        command.partitions.get_or_insert(defaults.partitions);
        command.replication_factor = Some(replication_factor(
            topic.replication_factor,
            self.metadata.image().staying_brokers(),
            self.expected_brokers(),
            defaults,
        )?);
        Ok(command)
    }

    /// Returns the number of brokers that a starting cluster is known to get.
    fn expected_brokers(&self) -> u32 {
        let (image, voters) = (self.metadata.image(), self.metadata.voters());
        let is_staying = |id: &&BrokerId| image.broker(**id).is_none_or(|broker| !broker.retiring);
        voters.iter().filter(is_staying).count() as u32
    }

    /// Finds the topic that a request wants to change. An invalid name gets INVALID_TOPIC_EXCEPTION
    /// instead of UNKNOWN_TOPIC_OR_PARTITION.
    fn to_change(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        operation: Operation,
    ) -> Result<Arc<TopicImage>, Refusal> {
        if let TopicRef::Named { name, .. } = topic {
            topic_name(name)?;
        }
        topic.find_authorized(&self.metadata.image(), caller, operation)
    }

    async fn alteration(
        &self,
        caller: &Caller,
        (topic, mirror): (&TopicRef, Option<&str>),
        changes: ConfigChanges,
    ) -> Result<(Arc<TopicImage>, Proposal<()>), Refusal> {
        let found = self.to_change(caller, topic, Operation::AlterConfigs)?;
        let level = self.metadata.image().feature_level;
        let changes = changes.with_retention(&found.configs, level);
        let command = AlterTopicConfigs {
            topic_id: found.id,
            set: with_lowercase_flags(changes.set),
            remove: changes.remove,
        };
        if found.configs.mirror() != mirror {
            let new = found.configs.altered(&command.set, &command.remove, level)?;
            let policy = |own: &TopicConfigs| (own.is_compacted(), own.expires());
            if policy(&new) != policy(&found.configs) {
                found.check_unmirrored()?;
            }
        }
        // A mirror repeats its source's choice, and the metadata refuses invalid configs.
        if mirror.is_none()
            && let Ok(new) = found.configs.altered(&command.set, &command.remove, level)
        {
            Box::pin(self.check_holds(&found, &new)).await?;
        }
        self.schemas
            .calls(caller)
            .check_topic_configs(&found.name, &command.set)
            .await?;
        Ok((found, proposal::alter_topic_configs(command)))
    }

    /// Evaluates a proposal against the local metadata without submitting it.
    fn dry_run<A>(&self, proposal: &Proposal<A>) -> Result<A, Refusal> {
        let image = self.metadata.image();
        let (_, outcome) = tidelog_cluster::decide(&image, image.index, proposal.command());
        let read = proposal.read(outcome);
        read.expect("each command returns its own output type").result
    }
}

fn topic_name(name: &str) -> Result<TopicName, Refusal> {
    name.parse()
        .map_err(|error| Refusal::new(ErrorCode::InvalidTopicException, format!("{error}")))
}

/// Returns a new topic's replication factor: the requested one, or else the default capped at the
/// number of registered brokers. Fails with a retriable error if too few brokers are registered and
/// more voters have yet to register.
///
/// Dead brokers count as registered, so that a topic created during an outage does not permanently
/// get fewer replicas. If too few brokers are alive, the metadata layer refuses the topic and
/// reports how many are alive.
fn replication_factor(
    requested: Option<u32>,
    registered: u32,
    voters: u32,
    defaults: TopicDefaults,
) -> Result<u32, Refusal> {
    let min = match requested {
        // Even all voters together are too few for this factor, so do not wait for them. The
        // metadata layer decides whether there are enough brokers.
        Some(factor) if factor > voters => return Ok(factor),
        Some(factor) => factor,
        None => STARTING_REPLICATION_FACTOR
            .min(voters)
            .min(defaults.replication_factor),
    };
    if registered < min {
        let text = format!(
            "the cluster is starting: the topic needs {min} brokers, but only {registered} of {voters} \
             have registered so far"
        );
        return Err(Refusal::new(ErrorCode::LeaderNotAvailable, text)
            .with_advice("retry shortly, or lower the replication factor"));
    }
    Ok(requested.unwrap_or(defaults.replication_factor.min(registered)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn factor(
        requested: impl Into<Option<u32>>,
        registered: u32,
        voters: u32,
        configured: u32,
    ) -> Result<u32, ErrorCode> {
        let defaults = TopicDefaults {
            partitions: 1,
            replication_factor: configured,
        };
        replication_factor(requested.into(), registered, voters, defaults).map_err(|error| error.code)
    }

    #[test]
    fn default_replication_factor_waits_for_voters() {
        assert_eq!(factor(None, 3, 3, 3), Ok(3));
        assert_eq!(factor(None, 5, 3, 3), Ok(3));
        assert_eq!(factor(None, 5, 3, 5), Ok(5));
        assert_eq!(factor(None, 1, 1, 3), Ok(1));
        assert_eq!(factor(None, 2, 3, 1), Ok(1));
        // The third broker has not registered yet. The error is retriable, and the topic never gets
        // only two replicas.
        assert_eq!(factor(None, 2, 3, 3), Err(ErrorCode::LeaderNotAvailable));
        assert_eq!(factor(None, 0, 1, 3), Err(ErrorCode::LeaderNotAvailable));
    }

    #[test]
    fn requested_replication_factor_waits_for_voters() {
        assert_eq!(factor(3, 2, 3, 1), Err(ErrorCode::LeaderNotAvailable));
        assert_eq!(factor(3, 3, 3, 1), Ok(3));
        assert_eq!(factor(1, 2, 3, 3), Ok(1));
        // These factors are passed through, because waiting for more voters would not help. The
        // metadata layer validates them against the actual brokers.
        assert_eq!(factor(4, 2, 3, 3), Ok(4));
        assert_eq!(factor(0, 3, 3, 3), Ok(0));
    }
}
