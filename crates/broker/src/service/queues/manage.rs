//! Creates, alters and deletes queues.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tidelog_cluster::command::{AlterQueue, CreateQueue, ExtrasChange, NewExtras};
use tidelog_cluster::configs::MAX_MESSAGE_BYTES;
use tidelog_cluster::decide::queue_exists;
use tidelog_cluster::image::{ClusterImage, MetadataIndex, TopicImage};
use tidelog_cluster::level::SIXTH;
use tidelog_cluster::proposal::{self, Proposal};
use tidelog_cluster::queue::changes::{prepare, prepare_new};
use tidelog_cluster::queue::configs::{
    DEAD_LETTER_EXCHANGE, DEAD_LETTER_STRATEGY, DELIVERY_LIMIT, HEADERS, RETENTION_HOLD, SETTINGS, START,
    SUBJECTS,
};
use tidelog_cluster::queue::{EndStep, MAX_QUEUE_TOPICS, QueueImage, QueueSettings};
use tidelog_cluster::{TopicConfigs, level};
use tidelog_share::{Reply, Request};
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tidelog_types::printable::is_printable;
use tidelog_types::{ErrorCode, GroupId, PartitionRegistration, QueueId, Refusal, TopicName};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{QueueService, invalid, topics_of};
use crate::service::access::Operation;
use crate::service::change::change;
use crate::service::topics::{ConfigChanges, NewTopic};
use crate::service::{Caller, TopicRef};
use crate::share::calls::unexpected;
use crate::share::coordinators::QueueCoordinators;
use crate::share::dead_letters::HEADER_BYTES;

/// Time that the other brokers get to learn of a change, so that the next call can go to any.
const SPREAD_WAIT: Duration = Duration::from_secs(1);
/// The first and the longest pause before a new queue is asked again whether it has its start.
const FIRST_START_POLL: Duration = Duration::from_millis(5);
const START_POLL: Duration = Duration::from_millis(20);
/// The note of a dead-letter queue that was created with its topic for a queue with its own topic.
/// Its value is the id of that queue.
const SOURCE_NOTE: &str = "dead-letters-of";

/// A queue to create.
#[derive(Debug, Clone)]
pub struct NewQueue {
    pub name: GroupId,
    /// A repeated request has the same id. `None` means a random one.
    pub id: Option<QueueId>,
    /// Empty means the topic of the queue's name, which is created if it is missing.
    pub topics: Vec<TopicRef>,
    pub configs: BTreeMap<String, String>,
    /// True if a missing dead-letter topic and its queue are created.
    pub creates_dead_letters: bool,
    pub notes: BTreeMap<String, String>,
}

/// The configs of the topic that has a new queue's name.
#[derive(Debug, Clone, Default)]
pub struct TopicNeeds {
    /// Configs that a new topic gets, and that an existing one must have already.
    pub required: BTreeMap<String, String>,
    /// Further configs of a new topic.
    pub defaults: BTreeMap<String, String>,
}

/// Returns the dead-letter queue that was created for a queue with its own topic.
pub(super) fn own_dead_letters<'a>(
    image: &'a ClusterImage,
    queue: &QueueImage,
) -> Option<&'a Arc<QueueImage>> {
    let name = queue.settings.dead_letter_topic.as_ref()?;
    let letters = image.queue_by_name(&name.as_str().parse().ok()?)?;
    (letters.extras.notes.get(SOURCE_NOTE) == Some(&queue.id.0.to_string())).then_some(letters)
}

/// Refuses the settings that make brokers act on topics, unless the caller may do that itself.
/// `configs` are those that the caller sets.
pub(super) fn authorize_settings(
    caller: &Caller,
    name: &GroupId,
    topics: &[Arc<TopicImage>],
    configs: &QueueSettings,
) -> Result<(), Refusal> {
    caller.authorize_group(Operation::AlterConfigs, name)?;
    for topic in topics {
        caller.authorize_by_id(Operation::Read, topic)?;
        if configs.holds_retention {
            caller
                .authorize_by_id(Operation::AlterConfigs, topic)
                .map_err(explain_hold)?;
        }
    }
    caller.authorize_dead_letters(configs.dead_letter_exchange.as_deref())?;
    if let Some(topic) = &configs.dead_letter_topic {
        caller.authorize(Operation::Write, topic)?;
    }
    caller.authorize_letter_ways(topics, configs)
}

/// Lets a new queue begin with the dead letters in its topics, unless it has another start. Returns
/// true if a deleted queue may have finished some of them, so that a user must choose.
pub(super) fn start_at_letters(
    image: &ClusterImage,
    (name, topics): (&GroupId, &[Arc<TopicImage>]),
    configs: &mut BTreeMap<String, String>,
) -> bool {
    let has_unread_letters = |topic: &Arc<TopicImage>| {
        image.dead_letter_sources(topic.name.as_str()).next().is_some()
            && (topic.name.as_str() == name.as_str() || image.queues_of(topic.id).next().is_none())
    };
    if topics.is_empty() || !topics.iter().all(has_unread_letters) {
        return false;
    }
    let is_unsure = topics.iter().any(|topic| topic.configs.former_queues().has_read);
    if !is_unsure {
        configs
            .entry(START.to_owned())
            .or_insert_with(|| "earliest".to_owned());
    }
    is_unsure
}

/// Tells a caller that cannot give a dead-letter queue a start how to create that queue.
pub(super) fn explain_start(queue: &GroupId, refusal: Refusal) -> Refusal {
    if refusal.code != ErrorCode::InvalidConfig {
        return refusal;
    }
    refusal.with_advice(format!(
        "a deleted queue may have finished some of these dead letters, so first run `tidelog queue create \
         {queue}` with --from beginning, a time, or latest"
    ))
}

fn explain_hold(mut refusal: Refusal) -> Refusal {
    if refusal.code == ErrorCode::TopicAuthorizationFailed {
        refusal.message = format!(
            "{RETENTION_HOLD}=true makes a topic keep records longer, so it needs an extra permission: {}",
            refusal.message
        );
    }
    refusal
}

impl QueueService {
    /// Creates a queue, and waits until it has stored where it begins in each partition. After
    /// REQUEST_TIMED_OUT it may exist.
    pub async fn create(
        &self,
        caller: &Caller,
        mut new: NewQueue,
        within: Duration,
    ) -> Result<QueueId, Refusal> {
        new.configs
            .entry(RETENTION_HOLD.to_owned())
            .or_insert_with(|| SETTINGS.initial_of(RETENTION_HOLD).to_owned());
        if new.topics.is_empty() {
            self.create_with_topic(caller, new, TopicNeeds::default(), within)
                .await
        } else {
            self.create_on_topics(caller, new, within).await
        }
    }

    async fn create_on_topics(
        &self,
        caller: &Caller,
        mut new: NewQueue,
        within: Duration,
    ) -> Result<QueueId, Refusal> {
        let (name, deadline) = (new.name.clone(), Instant::now() + within);
        caller.authorize_group(Operation::AlterConfigs, &name)?;
        self.check_current()?;
        let image = self.image();
        level::check_queues(&image)?;
        if new.topics.len() > MAX_QUEUE_TOPICS {
            return Err(
                invalid(format!("a queue cannot have more than {MAX_QUEUE_TOPICS} topics"))
                    .with_advice("use several queues"),
            );
        }
        let settings = prepare_new(&mut new.configs)?;
        let find = |topic: &TopicRef| {
            if settings.holds_retention {
                tolerate(
                    topic.find_authorized(&image, caller, Operation::Read),
                    ErrorCode::UnknownTopicOrPartition,
                )?;
                topic
                    .find_authorized(&image, caller, Operation::AlterConfigs)
                    .map_err(explain_hold)?;
            }
            topic.find_authorized(&image, caller, Operation::Read)
        };
        let topics = new.topics.iter().map(find).collect::<Result<Vec<_>, _>>()?;
        let authorize = || authorize_settings(caller, &name, &topics, &settings);
        authorize()?;
        let id = new.id.unwrap_or_else(|| QueueId(Uuid::new_v4()));
        if let Some(known) = image.queue_by_name(&name).filter(|known| known.id != id) {
            known.check_alive(ErrorCode::DuplicateResource)?;
            return Err(queue_exists(&name));
        }
        self.check_new_name(&name).await?;
        if new.creates_dead_letters {
            self.create_dead_letters(caller, (&name, &topics, None), &settings, deadline)
                .await?;
        }
        let (owner, partitions) = (caller.as_owner(), &self.shared.topics.queue_partitions);
        let creator = owner.as_ref().map(|owner| &owner.user);
        // The partitions of a repeated request are counted already.
        let added = if image.queues.contains_key(&id) {
            &[]
        } else {
            &topics[..]
        };
        let _starting = partitions.admit(caller, (creator, 0), added, deadline).await?;
        start_at_letters(&image, (&new.name, &topics), &mut new.configs);
        self.demand_start(&name, added, &mut new.configs).await?;
        let command = CreateQueue {
            queue_id: id,
            name: name.clone(),
            topics: topics.iter().map(|topic| topic.id).collect(),
            configs: new.configs,
            follows_members: false,
            extras: NewExtras {
                topic: None,
                notes: new.notes,
                owner,
                declaration: None,
            },
        };
        self.propose(caller, authorize, proposal::create_queue(command), deadline)
            .await?;
        tracing::info!(%caller, queue = name.as_str(), %id, "queue created");
        self.await_start(id, &name, deadline).await?;
        Ok(id)
    }

    /// Refuses a queue without a start if its topics have records. Skipping them could lose jobs,
    /// and reading them could repeat those that an earlier queue has finished.
    pub(super) async fn demand_start(
        &self,
        name: &GroupId,
        topics: &[Arc<TopicImage>],
        configs: &mut BTreeMap<String, String>,
    ) -> Result<(), Refusal> {
        if configs.contains_key(START) {
            return Ok(());
        }
        let choose = format!(
            "say where it begins: --from beginning reads them, and --from latest skips them \
             ({START}=earliest or latest)"
        );
        let all = join_all(topics.iter().map(|topic| self.shared.leaders.bounds(topic))).await;
        for (topic, bounds) in topics.iter().zip(all) {
            let refusal = |code, why: &str| {
                let text = format!(
                    "cannot create queue \"{name}\", because topic {} {why}",
                    topic.name
                );
                Refusal::new(code, text)
            };
            if bounds
                .iter()
                .flatten()
                .any(|one| one.log_start < one.high_watermark)
            {
                return Err(refusal(ErrorCode::InvalidConfig, "already has records").with_advice(choose));
            }
            if bounds.iter().any(Option::is_none) {
                let why = "may have records in a partition whose leader does not answer";
                return Err(
                    refusal(ErrorCode::LeaderNotAvailable, why).with_advice(format!("retry, or {choose}"))
                );
            }
        }
        configs.insert(START.to_owned(), "earliest".to_owned());
        Ok(())
    }

    /// Refuses a name that a new queue cannot have.
    pub(super) async fn check_new_name(&self, name: &GroupId) -> Result<(), Refusal> {
        if !name.as_str().chars().all(is_printable) {
            return Err(invalid(format!(
                "queue name {:?} is not allowed: it contains control characters",
                name.as_str()
            )));
        }
        if self.shared.dispatcher.brokers().has_group(name).await {
            let text = format!("cannot create queue \"{name}\", because a consumer group has that name");
            return Err(Refusal::new(ErrorCode::DuplicateResource, text)
                .with_advice("choose another name, or delete the group"));
        }
        Ok(())
    }

    /// Commits a change, and lets the active brokers learn of it.
    pub(super) async fn propose(
        &self,
        caller: &Caller,
        authorize: impl Fn() -> Result<(), Refusal> + Sync,
        proposal: Proposal<()>,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let (metadata, within) = (
            &self.shared.metadata,
            deadline.saturating_duration_since(Instant::now()),
        );
        let outcome = change(metadata, caller, authorize, proposal, within).await?;
        outcome.result?;
        self.announce(outcome.index).await;
        Ok(())
    }

    /// Commits new configs, and waits until the coordinator obeys them. Its metadata waits for its
    /// broker's disk, and the old configs might drop the caller's next record.
    pub(super) async fn reconfigure(
        &self,
        caller: &Caller,
        authorize: impl Fn() -> Result<(), Refusal> + Sync,
        (queue, command): (&QueueImage, AlterQueue),
        deadline: Instant,
    ) -> Result<(), Refusal> {
        self.propose(caller, authorize, proposal::alter_queue(command), deadline)
            .await?;
        let (name, index) = (&queue.name, self.image().index);
        // A coordinator that is elected later begins with the change.
        while QueueCoordinators::of(&self.image(), name).is_some() {
            match self.report(queue, SPREAD_WAIT).await {
                Ok(report) if report.metadata_index >= index => break,
                Err(error) if !error.code.is_retriable() => return Err(error),
                _ if Instant::now() < deadline => sleep(FIRST_START_POLL).await,
                _ => {
                    let text = format!(
                        "queue \"{name}\" was altered, but its coordinator may still use the old configs"
                    );
                    return Err(Refusal::new(ErrorCode::RequestTimedOut, text)
                        .with_advice("check the cluster's health, and repeat the change to wait again"));
                }
            }
        }
        Ok(())
    }

    /// Gives the active brokers a moment to learn of a change.
    pub(super) async fn announce(&self, index: MetadataIndex) {
        let metadata = &self.shared.metadata;
        let image = self.image();
        let brokers = image.brokers.values().filter(|broker| broker.is_active());
        join_all(brokers.map(|broker| metadata.wait_for_index_at(broker.id, index, SPREAD_WAIT))).await;
    }

    pub(super) async fn await_start(
        &self,
        id: QueueId,
        name: &GroupId,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let stored = self.await_stored(id, MetadataIndex::default(), deadline).await;
        stored.map_err(|why| {
            let text = format!(
                "queue \"{name}\" was created, but may miss records that are produced now, because its start \
                 offsets are not stored yet. Cause: {why}"
            );
            Refusal::new(ErrorCode::RequestTimedOut, text)
        })
    }

    /// Waits until the coordinator has this metadata, and has stored where the queue and its filter
    /// begin. The error is the cause of the delay.
    async fn await_stored(
        &self,
        id: QueueId,
        metadata: MetadataIndex,
        deadline: Instant,
    ) -> Result<(), String> {
        let coordinators = self.shared.dispatcher.coordinators();
        let mut pause = FIRST_START_POLL;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let why = match coordinators
                .decide(id, Request::Describe, left.max(START_POLL))
                .await
            {
                Ok(Reply::Queue(report)) if report.metadata_index < metadata => {
                    "the queue's coordinator has outdated metadata".to_owned()
                }
                Ok(Reply::Queue(report)) => {
                    let mut partitions = report.partitions.into_iter();
                    let Some(late) = partitions.find(|one| one.offsets.is_none() || one.is_filter_pending)
                    else {
                        return Ok(());
                    };
                    let slow = || "a partition's leader is slow, or the filter changes too often".to_owned();
                    late.hindrance.map_or_else(slow, |why| why.to_string())
                }
                Ok(_) => unexpected().message,
                Err(error) => error.message,
            };
            if left <= START_POLL {
                return Err(why);
            }
            sleep(pause).await;
            pause = START_POLL.min(2 * pause);
        }
    }

    /// Creates the dead-letter topic and a queue of its name, where they are missing. If both are,
    /// they can later be deleted with the queue `owning`.
    pub(super) async fn create_dead_letters(
        &self,
        caller: &Caller,
        (source, topics, owning): (&GroupId, &[Arc<TopicImage>], Option<QueueId>),
        settings: &QueueSettings,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let Some(name) = &settings.dead_letter_topic else {
            return Ok(());
        };
        if name.as_str() == source.as_str() || topics.iter().any(|topic| topic.name == *name) {
            let text = format!(
                "the dead-letter topic cannot be named \"{name}\", because the queue or one of its topics \
                 has that name"
            );
            return Err(Refusal::new(ErrorCode::InvalidConfig, text).with_advice("choose another name"));
        }
        let left = || deadline.saturating_duration_since(Instant::now());
        let (image, queue) = (self.image(), name.as_str().parse().map_err(|_| unexpected())?);
        caller.authorize_group(Operation::Describe, &queue)?;
        match (image.queue_by_name(&queue), image.topic_by_name(name)) {
            (Some(known), Some(topic)) if known.has_topic(topic.id) => return Ok(()),
            (Some(_), _) => {
                let text = format!(
                    "cannot use \"{name}\" as the dead-letter topic, because a queue with that name \
                     exists and does not read that topic"
                );
                return Err(Refusal::new(ErrorCode::InvalidConfig, text)
                    .with_advice("choose another name, or delete that queue"));
            }
            (None, _) => {
                caller.authorize_group(Operation::AlterConfigs, &queue)?;
                self.check_new_name(&queue).await?;
            }
        }
        let mut notes = BTreeMap::new();
        if image.topic_by_name(name).is_none() {
            let made = self
                .shared
                .topics
                .create(caller, dead_letter_topic(name, topics), left())
                .await;
            if let Some(id) = owning.filter(|_| made.is_ok()) {
                notes.insert(SOURCE_NOTE.to_owned(), id.0.to_string());
            }
            tolerate(made, ErrorCode::TopicAlreadyExists)?;
        }
        // A dead letter must wait for its redrive, however often someone looks at it.
        let configs = [
            (DELIVERY_LIMIT, "-1"),
            (
                RETENTION_HOLD,
                if settings.holds_retention { "true" } else { "false" },
            ),
        ];
        let mut configs = BTreeMap::from(configs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        match image.topic_by_name(name) {
            Some(topic) if topic.configs.former_queues().has_read => {
                let start = self.demand_start(&queue, std::slice::from_ref(topic), &mut configs);
                start.await.map_err(|refusal| explain_start(&queue, refusal))?;
            }
            _ => drop(configs.insert(START.to_owned(), "earliest".to_owned())),
        }
        let new = NewQueue {
            name: queue.clone(),
            id: None,
            topics: vec![TopicRef::named(name.as_str())],
            configs,
            creates_dead_letters: false,
            notes,
        };
        match Box::pin(self.create_on_topics(caller, new, left())).await {
            Err(error)
                if error.code == ErrorCode::DuplicateResource
                    && self.image().queue_by_name(&queue).is_some() =>
            {
                Ok(())
            }
            other => other.map(drop),
        }
    }

    /// Changes a queue's configs.
    pub async fn alter(
        &self,
        caller: &Caller,
        name: &GroupId,
        (mut changes, creates_dead_letters): (ConfigChanges, bool),
        within: Duration,
    ) -> Result<(), Refusal> {
        let deadline = Instant::now() + within;
        let (image, queue) = self.find(caller, Operation::AlterConfigs, name)?;
        let topics: Vec<_> = topics_of(&image, &queue).cloned().collect();
        if changes.set.contains_key(DEAD_LETTER_EXCHANGE)
            && image.feature_level >= SIXTH
            && queue.settings.dead_letter_exchange.is_none()
            && let Some(strategy) = queue.declaration().and_then(|one| one.dead_letter_strategy())
        {
            changes
                .set
                .entry(DEAD_LETTER_STRATEGY.to_owned())
                .or_insert_with(|| strategy.to_owned());
        }
        let settings = prepare(&queue, &mut changes.set, &mut changes.remove)?;
        let set = QueueSettings::validated(&changes.set)?;
        let authorize = || authorize_settings(caller, name, &topics, &set);
        authorize()?;
        if creates_dead_letters {
            let owning = queue.extras.own_topic.map(|_| queue.id);
            self.create_dead_letters(caller, (name, &topics, owning), &settings, deadline)
                .await?;
        }
        let mut changed = changes.set.keys().chain(&changes.remove);
        let changes_filter = changed.any(|name| [SUBJECTS, HEADERS].contains(&name.as_str()));
        let command = AlterQueue {
            set: changes.set,
            remove: changes.remove,
            checked_topics: topics.iter().map(|topic| topic.id).collect(),
            extras: ExtrasChange {
                owner: caller.as_owner(),
                ..ExtrasChange::default()
            },
            ..AlterQueue::of(queue.id)
        };
        self.reconfigure(caller, authorize, (&queue, command), deadline)
            .await?;
        if !changes_filter {
            return Ok(());
        }
        let stored = self.await_stored(queue.id, self.image().index, deadline).await;
        stored.map_err(|why| {
            let text = format!(
                "queue \"{name}\" was altered, but its old filter may still apply to records that are \
                 produced now"
            );
            Refusal::new(ErrorCode::RequestTimedOut, text)
                .with_advice(format!("repeat the change to wait again. Cause: {why}"))
        })
    }

    /// Deletes a queue and its state. Its topics do not change.
    pub async fn delete(&self, caller: &Caller, name: &GroupId, within: Duration) -> Result<(), Refusal> {
        let (_, queue) = self.find(caller, Operation::Delete, name)?;
        self.end(caller, &queue, None, within).await
    }

    /// Deletes a queue, and with it its own topic if that is given.
    pub(super) async fn end(
        &self,
        caller: &Caller,
        queue: &QueueImage,
        topic: Option<&TopicImage>,
        within: Duration,
    ) -> Result<(), Refusal> {
        let name = &queue.name;
        let authorize = || {
            caller.authorize_group(Operation::Delete, name)?;
            topic.map_or(Ok(()), |topic| {
                caller
                    .by_cluster_right(Operation::Delete)
                    .authorize_by_id(Operation::Delete, topic)
            })
        };
        self.trim_before_end(queue, caller.listener.authorizer.as_deref())
            .await;
        let proposal = match topic {
            Some(_) => proposal::end_queues(vec![(queue.id, EndStep::Begin(self.now_ms()))]),
            None => proposal::delete_queue(queue.id),
        };
        self.propose(caller, authorize, proposal, Instant::now() + within)
            .await?;
        self.await_end(queue.id).await;
        Ok(())
    }
}

/// Returns a topic with one partition that can take a copy of every record of `sources`. Without
/// any, the source is a topic with the default configs that is yet to be created.
fn dead_letter_topic(name: &TopicName, sources: &[Arc<TopicImage>]) -> NewTopic {
    let largest = sources
        .iter()
        .map(|topic| topic.configs.max_message_bytes())
        .max();
    let largest = largest.unwrap_or_else(|| TopicConfigs::default().max_message_bytes());
    let max_bytes = (largest + HEADER_BYTES).min(MAX_MAX_MESSAGE_BYTES);
    let replicas = sources.iter().filter_map(|topic| topic.partitions.first());
    NewTopic {
        replicas: Vec::new(),
        name: name.to_string(),
        partitions: Some(1),
        replication_factor: replicas.map(PartitionRegistration::factor).max(),
        configs: [(MAX_MESSAGE_BYTES.to_owned(), max_bytes.to_string())].into(),
        wait: None,
    }
}

pub(super) fn tolerate<T>(result: Result<T, Refusal>, code: ErrorCode) -> Result<(), Refusal> {
    match result {
        Err(error) if error.code != code => Err(error),
        _ => Ok(()),
    }
}
