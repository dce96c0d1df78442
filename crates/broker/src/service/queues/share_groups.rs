//! Queues as Kafka's share groups: they come into being when a client first names them, and gain
//! the topics that their members name.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::command::{AlterQueue, CreateQueue, NewExtras};
use tidelog_cluster::configs::EffectiveConfig;
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_cluster::queue::changes::prepare_new;
use tidelog_cluster::queue::configs;
use tidelog_cluster::queue::{QueueImage, awaiting_note};
use tidelog_cluster::{level, proposal};
use tidelog_fair::Lease;
use tidelog_fair::Pacer;
use tidelog_share::Request;
use tidelog_types::{
    ErrorCode, GroupId, Isolation, Offset, QueueId, Refusal, TopicId, TopicIdPartition, TopicName,
};
use tokio::time::Instant;
use uuid::Uuid;

use super::manage::{authorize_settings, tolerate};
use super::{QueueService, invalid};
use crate::service::access::Operation;
use crate::service::audit::{Deed, list};
use crate::service::queue_partitions::width;
use crate::service::topics::ConfigChanges;
use crate::service::{Caller, MAX_CHANGE_WAIT, TopicRef};

/// Maximum number of partitions whose holds one request discards concurrently.
const MAX_DISCARDS: usize = 64;

/// Maximum number of missing topics that a queue remembers. Its notes have room for them.
const MAX_AWAITED: usize = 30;

/// Time that a heartbeat may spend on changing its queue. It must stay below the heartbeat
/// interval of 5 s, after which librdkafka closes the connection.
const JOIN_WAIT: Duration = Duration::from_secs(3);

fn fixed_topics(queue: &QueueImage, topic: &TopicName, what: &str) -> Refusal {
    invalid(format!(
        "queue \"{}\" has a fixed list of topics, so it cannot {what} topic {topic}",
        queue.name
    ))
    .with_advice("use another group id")
}

impl QueueService {
    /// Authorizes an operation on a queue, and finds it.
    pub fn find_queue(
        &self,
        caller: &Caller,
        operation: Operation,
        name: &GroupId,
    ) -> Result<Arc<QueueImage>, Refusal> {
        Ok(self.find(caller, operation, name)?.1)
    }

    /// Finds a topic for a caller that may read it.
    pub fn find_readable(&self, caller: &Caller, topic: &TopicRef) -> Result<Arc<TopicImage>, Refusal> {
        topic.find_authorized(&self.image(), caller, Operation::Read)
    }

    /// Refuses a member that may not read its queue, or may not describe the topics that it names.
    pub fn check_member(&self, caller: &Caller, name: &GroupId, topics: &[TopicName]) -> Result<(), Refusal> {
        caller.authorize_group(Operation::Read, name)?;
        topics
            .iter()
            .try_for_each(|topic| caller.authorize(Operation::Describe, topic))
    }

    /// Makes sure that a member's queue has those of `topics` that exist, and returns them. A
    /// missing queue is created if `may_create` is set.
    pub async fn subscribe(
        &self,
        caller: &Caller,
        name: &GroupId,
        topics: &[TopicName],
        may_create: bool,
    ) -> Result<Vec<Arc<TopicImage>>, Refusal> {
        self.check_member(caller, name, topics)?;
        let (deadline, image) = (Instant::now() + JOIN_WAIT, self.image());
        let authorize = || self.check_member(caller, name, topics);
        if may_create && image.queue_by_name(name).is_none() {
            self.create_empty(caller, authorize, (name, BTreeMap::new()), deadline)
                .await?;
        }
        let (image, queue) = self.find(caller, Operation::Read, name)?;
        let absent = topics.iter().filter(|topic| image.topic_by_name(topic).is_none());
        let mut notes = absent.map(awaiting_note);
        if let Some(note) = notes.find(|note| !queue.extras.notes.contains_key(note))
            && queue.follows_members
            && queue.extras.notes.len() < MAX_AWAITED
            && image.feature_level >= level::SEVENTH
        {
            self.note(queue.id, &note, String::new()).await;
        }
        let named: Vec<_> = topics
            .iter()
            .filter_map(|topic| image.topic_by_name(topic).cloned())
            .collect();
        let missing: Vec<_> = named
            .iter()
            .filter(|topic| !queue.has_topic(topic.id))
            .cloned()
            .collect();
        let Some(first) = missing.first() else {
            return Ok(named);
        };
        if !queue.follows_members {
            return Err(fixed_topics(&queue, &first.name, "read"));
        }
        let acts_on_topics = queue.settings.acts_on_topics();
        let authorize = || match authorize() {
            Ok(()) if acts_on_topics => authorize_settings(caller, name, &missing, &queue.settings),
            other => other,
        };
        authorize()?;
        let _starting = self.admit_topics(caller, &queue, &missing, deadline).await?;
        let command = AlterQueue {
            add_topics: missing.iter().map(|topic| topic.id).collect(),
            checked_topics: missing
                .iter()
                .map(|topic| topic.id)
                .filter(|_| acts_on_topics)
                .collect(),
            ..AlterQueue::of(queue.id)
        };
        self.propose(caller, authorize, proposal::alter_queue(command), deadline)
            .await?;
        tolerate(
            self.await_start(queue.id, name, deadline).await,
            ErrorCode::RequestTimedOut,
        )?;
        Ok(named)
    }

    async fn admit_topics(
        &self,
        caller: &Caller,
        queue: &QueueImage,
        topics: &[Arc<TopicImage>],
        deadline: Instant,
    ) -> Result<Option<Lease>, Refusal> {
        let before = width(&self.image(), queue);
        let (partitions, creator) = (
            &self.shared.topics.queue_partitions,
            queue.extras.creator.as_ref(),
        );
        partitions
            .admit(caller, (creator, before), topics, deadline)
            .await
    }

    /// Creates a queue without topics, unless another request has just done so.
    async fn create_empty(
        &self,
        caller: &Caller,
        authorize: impl Fn() -> Result<(), Refusal> + Sync,
        (name, configs): (&GroupId, BTreeMap<String, String>),
        deadline: Instant,
    ) -> Result<(), Refusal> {
        self.check_current()?;
        level::check_queues(&self.image())?;
        self.check_new_name(name)
            .await
            .map_err(|error| match error.code {
                ErrorCode::DuplicateResource => error.with_code(ErrorCode::GroupIdNotFound),
                _ => error,
            })?;
        let command = CreateQueue {
            queue_id: QueueId(Uuid::new_v4()),
            name: name.clone(),
            topics: Vec::new(),
            configs,
            follows_members: true,
            extras: NewExtras {
                owner: caller.as_owner(),
                ..NewExtras::default()
            },
        };
        let created = self
            .propose(caller, authorize, proposal::create_queue(command), deadline)
            .await;
        if created.is_ok() {
            tracing::info!(%caller, queue = name.as_str(), "queue created");
        }
        tolerate(created, ErrorCode::DuplicateResource)
    }

    /// Changes a queue's configs. It is created first if it is missing and a config is to be set.
    pub async fn configure(
        &self,
        caller: &Caller,
        name: &GroupId,
        changes: ConfigChanges,
        is_dry_run: bool,
    ) -> Result<(), Refusal> {
        caller.authorize_group(Operation::AlterConfigs, name)?;
        changes
            .remove
            .iter()
            .try_for_each(|name| configs::check_name(name))?;
        let settings = prepare_new(&mut changes.set.clone())?;
        let authorize = || authorize_settings(caller, name, &[], &settings);
        authorize()?;
        let is_missing = self.image().queue_by_name(name).is_none();
        if is_dry_run || (is_missing && changes.set.is_empty()) {
            return Ok(());
        }
        if is_missing {
            self.create_empty(
                caller,
                authorize,
                (name, changes.set.clone()),
                Instant::now() + MAX_CHANGE_WAIT,
            )
            .await?;
        }
        self.alter(caller, name, (changes, false), MAX_CHANGE_WAIT).await
    }

    /// Returns a queue's configs, or none if there is no such queue.
    pub fn configs(&self, caller: &Caller, name: &GroupId) -> Result<Vec<EffectiveConfig>, Refusal> {
        caller.authorize_group(Operation::DescribeConfigs, name)?;
        let image = self.image();
        Ok(image
            .queue_by_name(name)
            .map_or_default(|queue| configs::effective(&queue.configs_in_force())))
    }

    /// Makes a queue forget all about these partitions, and begin again at these offsets.
    pub async fn set_starts(
        &self,
        caller: &Caller,
        name: &GroupId,
        starts: Vec<(TopicIdPartition, Offset)>,
    ) -> Result<(), Refusal> {
        let (image, queue) = self.find(caller, Operation::Read, name)?;
        for (partition, _) in &starts {
            self.find_readable(caller, &TopicRef::Id(partition.topic_id))?;
        }
        let starts = self.within_logs(&image, &queue, starts).await?;
        let entry = |id: TopicIdPartition, offset| {
            Some(format!(
                "{}-{}={offset}",
                image.topic(id.topic_id)?.name,
                id.partition
            ))
        };
        let new = starts.iter().filter_map(|(id, start)| entry(*id, start));
        let line = caller.audit(Deed::new("set a queue's start offsets").queue(name).to(list(new)));
        line.around(self.decide(queue.id, Request::SetStart(starts.clone())))
            .await?;
        // A start that moved back needs records that retention was allowed to delete (Q12).
        let leaders = self.shared.dispatcher.leaders();
        let mut pacer = Pacer::start();
        for part in starts.chunks(MAX_DISCARDS) {
            let discards = part
                .iter()
                .map(|(partition, _)| leaders.discard_holds(*partition));
            futures::future::try_join_all(discards).await?;
            pacer.pause().await;
        }
        Ok(())
    }

    /// Moves offsets that a log does not have to its nearer end.
    async fn within_logs(
        &self,
        image: &ClusterImage,
        queue: &Arc<QueueImage>,
        starts: Vec<(TopicIdPartition, Offset)>,
    ) -> Result<Vec<(TopicIdPartition, Offset)>, Refusal> {
        let readable = self
            .readable_with(Isolation::Uncommitted, image, &[queue], super::PATIENCE)
            .await;
        let within = starts.into_iter().map(|(partition, offset)| {
            let log = readable.get(&partition).ok_or_else(|| {
                let text =
                    "the queue's start offsets were not set, because a partition's leader did not answer";
                Refusal::new(ErrorCode::CoordinatorNotAvailable, text).with_advice("retry")
            })?;
            Ok((partition, offset.min(log.end).max(log.start)))
        });
        within.collect()
    }

    /// Makes a queue forget a topic. It begins there anew when a member names the topic again.
    pub async fn drop_topic(
        &self,
        caller: &Caller,
        name: &GroupId,
        topic: &TopicRef,
    ) -> Result<TopicId, Refusal> {
        let (image, queue) = self.find(caller, Operation::Delete, name)?;
        let found = topic.find_authorized(&image, caller, Operation::Read)?;
        if !queue.has_topic(found.id) {
            let text = format!("queue \"{name}\" has no offsets for topic {}", found.name);
            return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, text));
        }
        if !queue.follows_members {
            return Err(fixed_topics(&queue, &found.name, "forget"));
        }
        let command = AlterQueue {
            remove_topics: vec![found.id],
            ..AlterQueue::of(queue.id)
        };
        let authorize = || caller.authorize_group(Operation::Delete, name);
        self.propose(
            caller,
            authorize,
            proposal::alter_queue(command),
            Instant::now() + MAX_CHANGE_WAIT,
        )
        .await?;
        Ok(found.id)
    }
}
