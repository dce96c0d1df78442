//! The metadata leader's periodic tasks besides sessions: internal topics, purging, feature levels
//! and leader balance.
//!
//! 1. A missing internal topic ([`internal_topics`]) is created once enough brokers are active. The
//!    required number is the topic's replication factor or the number of metadata voters, whichever
//!    is smaller. The state topic of queues is created with the first queue. That of transactions
//!    is left to the broker that first needs it ([`transaction_topic`]).
//! 2. A deleted topic is purged after its restore deadline. It stays in the purged list until every
//!    registered broker has reported that it removed the records from its disk. This includes
//!    fenced brokers, which may come back with the records. A replica that a move has removed
//!    stays listed until its broker has reported the same.
//! 3. The cluster is raised to the newest feature level when all brokers support it
//!    ([`crate::level`]).
//! 4. A retiring broker is removed once nothing needs it ([`crate::retirement`]).
//! 5. Leaderships periodically move back to their preferred leaders.
//! 6. Unused queues expire ([`crate::expiry`]).
//! 7. The replicas of a broker that stays down move to others ([`crate::replacement`]).
//! 8. Only one command is in flight at a time. After a failure there is a short pause.
//!
//! The caller passes in two times: the duration since an arbitrary fixed instant, and the wall
//! clock, which is compared with restore deadlines. The caller also supplies the ids for new
//! topics.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::limits::{
    CONSUMER_OFFSETS_PARTITIONS, SHARE_GROUP_STATE_PARTITIONS, TRANSACTION_STATE_PARTITIONS,
};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BrokerId, RemovedReplica, TopicId, TopicName};

use crate::command::{Command, CreateTopic, PurgeTopics};
use crate::configs::CLEANUP_POLICY;
use crate::decide::MAX_PURGED_AT_ONCE;
use crate::expiry::Expiries;
use crate::image::{ClusterImage, MetadataIndex};
use crate::level::{FOURTH, LevelUpgrade, SupportedLevels};
use crate::replacement::{Plan, Replacement, Report, Review};
use crate::retirement;

/// Delay before the next proposal after a command failed.
const RETRY: Duration = Duration::from_secs(1);
/// Interval between checks of the brokers' purge progress while they have something to delete.
const PURGE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Above this many moved partitions, they are checked at that interval instead of for each image.
const MAX_CHECKED_PER_IMAGE: usize = 100;

/// The metadata index up to which each broker has durably removed purged topics and moved replicas,
/// as reported by that broker.
pub type PurgeProgress = BTreeMap<BrokerId, MetadataIndex>;

/// Inputs for one call of `Upkeep::advance`.
#[derive(Debug, Clone, Copy)]
pub struct UpkeepInput<'a> {
    pub image: &'a ClusterImage,
    /// The brokers that vote on the metadata now.
    pub voters: &'a [BrokerId],
    /// Purge progress that brokers reported to this metadata leader.
    pub purge_progress: &'a PurgeProgress,
    /// Feature level that each broker supports.
    pub supported: &'a SupportedLevels,
    /// Duration since an arbitrary fixed instant.
    pub now: Duration,
    /// Time used for expiry, in milliseconds since 1970. `None` until it is known
    /// ([`crate::clocks`]).
    pub wall_ms: Option<i64>,
}

/// A topic that the cluster creates for its own use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InternalTopic {
    pub name: TopicName,
    pub partitions: u32,
    /// Number of replicas, if there are enough brokers.
    pub replication_factor: u32,
    /// Config overrides, by Kafka's names.
    pub configs: &'static [(&'static str, &'static str)],
    /// True if only a cluster with a queue has the topic.
    pub is_for_queues: bool,
}

/// Returns all internal topics in creation order. A new one needs a name that
/// [`TopicName::is_internal`] knows already, or one that [`crate::level`] reserves.
pub fn internal_topics() -> Vec<InternalTopic> {
    let offsets = InternalTopic {
        name: TopicName::consumer_offsets(),
        partitions: CONSUMER_OFFSETS_PARTITIONS,
        replication_factor: 3,
        configs: &[(CLEANUP_POLICY, "compact")],
        is_for_queues: false,
    };
    let queues = InternalTopic {
        name: TopicName::share_group_state(),
        partitions: SHARE_GROUP_STATE_PARTITIONS,
        replication_factor: 3,
        configs: &[],
        is_for_queues: true,
    };
    vec![offsets, queues]
}

/// Returns the state topic of transactions. A cluster that never has one does not pay for it.
pub fn transaction_topic() -> InternalTopic {
    InternalTopic {
        name: TopicName::transaction_state(),
        partitions: TRANSACTION_STATE_PARTITIONS,
        replication_factor: 3,
        configs: &[],
        is_for_queues: false,
    }
}

/// Schedules the metadata leader's periodic tasks. Each new leader starts a new instance.
#[derive(Debug)]
pub struct Upkeep {
    topics: Vec<InternalTopic>,
    balance_interval: Duration,
    balance_at: Duration,
    /// Time of the next restore deadline, or of the next check of the purged list.
    purge_at: Option<Duration>,
    /// Time of the next check of the removed replicas, while there are some.
    forget_at: Option<Duration>,
    /// Time of the next check of the retiring brokers, while there are some. The voters can change
    /// without a new image.
    remove_at: Option<Duration>,
    expiries: Expiries,
    replacement: Replacement,
    /// `None` if an operator decides when the feature level is raised.
    rise: Option<LevelUpgrade>,
    /// Earliest time of the next proposal. `None` while a command is in flight.
    propose_at: Option<Duration>,
}

impl Upkeep {
    /// Starts the upkeep of the internal `topics`. Leaderships are rebalanced every
    /// `balance_interval`.
    pub fn begin(topics: Vec<InternalTopic>, balance_interval: Duration, now: Duration) -> Self {
        Self {
            topics,
            balance_interval,
            balance_at: now + balance_interval,
            purge_at: None,
            forget_at: None,
            remove_at: None,
            expiries: Expiries::default(),
            replacement: Replacement::default(),
            rise: Some(LevelUpgrade::default()),
            propose_at: Some(now),
        }
    }

    /// Disables automatic raising of the feature level, which leaves it to an operator.
    #[must_use]
    pub fn without_auto_upgrade(self) -> Self {
        Self { rise: None, ..self }
    }

    /// Sets the time after which a fenced broker's replicas are replaced. With one, the caller must
    /// call [`Upkeep::begin_review`] after each [`Upkeep::advance`] that returns nothing.
    #[must_use]
    pub fn replacing_after(self, after: Option<Duration>) -> Self {
        let replacement = Replacement::new(after);
        Self { replacement, ..self }
    }

    /// Returns the review that is due, if any. Pass its plan to [`Upkeep::end_review`]. All other
    /// tasks go on meanwhile.
    pub fn begin_review(&mut self, now: Duration) -> Option<Review> {
        self.propose_at.filter(|at| *at <= now)?;
        self.replacement.begin_review(now)
    }

    /// Takes a plan, whose moves the next calls of [`Upkeep::advance`] return.
    pub fn end_review(&mut self, plan: Plan, now: Duration) {
        self.replacement.end_review(plan, now);
    }

    /// Returns the last review's reports on the brokers that are still down.
    pub fn replacements(&self) -> &[Report] {
        self.replacement.reports()
    }

    /// Returns the command that is due, if any. Report its outcome with [`Upkeep::ended`].
    /// `fresh_id` generates the id of a new topic.
    pub fn advance(
        &mut self,
        input: &UpkeepInput<'_>,
        fresh_id: impl FnOnce() -> TopicId,
    ) -> Option<Command> {
        self.replacement.follow(input.image, input.now);
        if self.propose_at.is_none_or(|at| at > input.now) {
            return None;
        }
        let image = input.image;
        let command = match self.missing_topic(image, input.voters.len()) {
            Some((topic, replicas)) => topic.creation(fresh_id(), replicas),
            None => self
                .purge(input)
                .or_else(|| self.forget_removed(input))
                .or_else(|| self.remove_broker(input))
                .or_else(|| self.raise(input))
                .or_else(|| self.balance(image, input.now))
                .or_else(|| self.expiries.advance(image, input.now))
                .or_else(|| self.replacement.next_command(image))?,
        };
        self.propose_at = None;
        Some(command)
    }

    /// Records that the command finished. If it was accepted, the next image passed to
    /// [`Upkeep::advance`] must include its changes.
    pub fn ended(&mut self, is_accepted: bool, now: Duration) {
        self.propose_at = Some(if is_accepted { now } else { now + RETRY });
    }

    /// Returns the time at which the next timer expires, or `None` while a command is in flight.
    pub fn next_wake(&self, now: Duration) -> Option<Duration> {
        let at = self.propose_at?;
        if at > now {
            return Some(at);
        }
        let rise_at = self.rise.as_ref().and_then(LevelUpgrade::next_wake);
        let checks = [
            Some(self.balance_at),
            self.purge_at,
            self.forget_at,
            self.remove_at,
            rise_at,
            self.expiries.next_wake(),
            self.replacement.next_wake(),
        ];
        checks.into_iter().flatten().min()
    }

    /// Returns the first missing topic that can be created, and its replication factor.
    fn missing_topic(&self, image: &ClusterImage, voters: usize) -> Option<(&InternalTopic, u32)> {
        self.topics.iter().find_map(|topic| {
            let is_needed = !topic.is_for_queues || !image.queues.is_empty();
            let is_due = is_needed
                && image.topic_by_name(&topic.name).is_none()
                && (topic.name.as_str() != TopicName::TRANSACTION_STATE || image.feature_level >= FOURTH);
            Some((topic, topic.replicas_now(image, voters).filter(|_| is_due)?))
        })
    }

    /// Returns the purge command that is due, if any. The command either drops topics that all
    /// brokers have removed from the purged list, or purges topics whose restore deadline has
    /// passed.
    fn purge(&mut self, input: &UpkeepInput<'_>) -> Option<Command> {
        let &UpkeepInput {
            image, now, wall_ms, ..
        } = input;
        if let Some(through) = removed_everywhere(image, input.purge_progress) {
            return Some(Command::ForgetPurged { through });
        }
        // After a restore, an operator may still want a topic whose time has run out meanwhile.
        let Some(wall_ms) = wall_ms.filter(|_| !image.bucket.retention_rests) else {
            self.purge_at = Some(now + PURGE_CHECK_INTERVAL);
            return None;
        };
        let over = image
            .restore_deadlines()
            .take_while(|(purge_ms, _)| *purge_ms <= wall_ms);
        let topics: Vec<_> = over.map(|(_, id)| id).take(MAX_PURGED_AT_ONCE).collect();
        if !topics.is_empty() {
            let now_ms = wall_ms;
            return Some(Command::PurgeTopics(PurgeTopics { topics, now_ms }));
        }
        let until = |(purge_ms, _): (i64, TopicId)| {
            now + Duration::from_millis(purge_ms.saturating_sub(wall_ms).max(0) as u64)
        };
        let check = (!image.purged().is_empty()).then_some(now + PURGE_CHECK_INTERVAL);
        self.purge_at = image.restore_deadlines().take(1).map(until).chain(check).min();
        None
    }

    /// Returns a command for a broker that has deleted some of its removed replicas.
    fn forget_removed(&mut self, input: &UpkeepInput<'_>) -> Option<Command> {
        let is_early = self.forget_at.is_some_and(|at| at > input.now);
        if is_early
            && input
                .image
                .moving_partitions()
                .nth(MAX_CHECKED_PER_IMAGE)
                .is_some()
        {
            return None;
        }
        let partitions = input.image.moving_partitions();
        let mut listed = partitions.flat_map(|(_, known)| &known.removed).peekable();
        self.forget_at = listed.peek().map(|_| input.now + PURGE_CHECK_INTERVAL);
        listed.find_map(|&RemovedReplica { broker, held_until }| {
            let through = if mutant::is_on(Mutant::ForgetRemovedEarly) {
                input.image.index
            } else {
                *input.purge_progress.get(&broker)?
            };
            (through.0 > held_until).then_some(Command::ForgetRemoved { broker, through })
        })
    }

    fn remove_broker(&mut self, input: &UpkeepInput<'_>) -> Option<Command> {
        let mut retiring = input
            .image
            .brokers
            .values()
            .filter(|broker| broker.retiring)
            .peekable();
        self.remove_at = retiring.peek().map(|_| input.now + PURGE_CHECK_INTERVAL);
        let free =
            retiring.find(|broker| retirement::obstacle(input.image, broker, input.voters).is_none())?;
        Some(Command::RemoveBroker(free.id))
    }

    fn raise(&mut self, input: &UpkeepInput<'_>) -> Option<Command> {
        let rise = self.rise.as_mut()?;
        let level = rise.advance(input.image, input.supported, input.now);
        level.map(Command::RaiseFeatureLevel)
    }

    fn balance(&mut self, image: &ClusterImage, now: Duration) -> Option<Command> {
        if self.balance_at > now {
            return None;
        }
        self.balance_at = now + self.balance_interval;
        image.is_unbalanced().then_some(Command::ElectPreferredLeaders)
    }
}

/// Returns the log index up to which every registered broker has removed purged topics. Returns
/// `None` if the purged list has no entry at or below that index.
fn removed_everywhere(image: &ClusterImage, purge_progress: &PurgeProgress) -> Option<MetadataIndex> {
    let (first, _) = image.purged().get_min()?;
    let reported = |broker: &BrokerId| purge_progress.get(broker).copied();
    let through = if mutant::is_on(Mutant::ForgetPurgedEarly) {
        purge_progress.values().copied().max()?
    } else {
        let brokers = image.brokers.keys();
        // A broker that has not reported yet counts as having removed nothing.
        brokers.map(|broker| reported(broker).unwrap_or_default()).min()?
    };
    (through >= *first).then_some(through)
}

impl InternalTopic {
    /// Returns the topic's replication factor if it is created now, or `None` if too few brokers
    /// are active. `voters` is the number of metadata voters.
    pub fn replicas_now(&self, image: &ClusterImage, voters: usize) -> Option<u32> {
        let active = image.brokers.values().filter(|broker| broker.takes_replicas());
        let replicas = self.replication_factor.min(active.count() as u32);
        (replicas >= self.replication_factor.min(voters.max(1) as u32)).then_some(replicas)
    }

    /// Returns the command that creates the topic.
    pub fn creation(&self, topic_id: TopicId, replication_factor: u32) -> Command {
        let configs = self.configs.iter();
        Command::CreateTopic(CreateTopic {
            name: self.name.clone(),
            topic_id,
            partitions: Some(self.partitions),
            replication_factor: Some(replication_factor),
            configs: configs
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                .collect(),
            placement_start: 0,
            replicas: Vec::new(),
            internal: true,
            creator: None,
        })
    }
}

#[cfg(test)]
mod tests;
