//! Creates, alters and deletes a queue together with the topic of its name, for clients that
//! know no topics. A topic that was there before is only read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::command::{AlterQueue, CreateQueue, ExtrasChange, NewExtras};
use tidelog_cluster::decide::queue_exists;
use tidelog_cluster::image::{ClusterImage, MetadataIndex, TopicImage};
use tidelog_cluster::own_topic::{place_with_coordinator, temporary, unshared};
use tidelog_cluster::queue::changes::{prepare, prepare_new};
use tidelog_cluster::queue::configs::START;
use tidelog_cluster::queue::{QueueImage, QueueSettings};
use tidelog_cluster::routing::{Destination, QueueDeclaration, topic_of};
use tidelog_cluster::{level, may_owe, proposal};
use tidelog_types::{ErrorCode, GroupId, QueueId, Refusal, TopicName};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::manage::{
    NewQueue, TopicNeeds, authorize_settings, explain_start, own_dead_letters, start_at_letters,
};
use super::{QueueService, invalid, topics_of};
use crate::service::access::Operation;
use crate::service::change::{change, note};
use crate::service::topics::{ConfigChanges, NewTopic};
use crate::service::{Caller, TopicRef};

/// Time for which a queue's own topic is searched for dead letters. It must end before that search
/// gives up and keeps the topic, or no large job queue could be deleted with its messages.
const OWN_SEARCH_TIME: Duration = Duration::from_secs(1);

/// The outcome of deleting a queue with all that was created for it.
#[derive(Debug, Clone, Default)]
pub struct Removal {
    pub deleted_topics: Vec<TopicName>,
    /// The topics that stay, because others use them or may have dead letters in them.
    pub kept_topics: Vec<TopicName>,
    pub dead_letter_queue: Option<GroupId>,
}

#[derive(Debug, Clone, Default)]
pub struct QueueChanges {
    pub configs: ConfigChanges,
    pub notes: ConfigChanges,
    /// Configs to set on the topic. They are refused unless it was created with the queue.
    pub topic_configs: BTreeMap<String, String>,
}

/// Refuses configs that a topic which others share does not have already.
fn check_shared(topic: &TopicImage, configs: &BTreeMap<String, String>) -> Result<(), Refusal> {
    let current = topic.configs.overrides();
    let Some((name, value)) = configs
        .iter()
        .find(|(name, value)| current.get(*name) != Some(value))
    else {
        return Ok(());
    };
    let text = format!(
        "the request needs {name}={value} on topic {}, which was not created with this queue and may have \
         other readers",
        topic.name
    );
    Err(Refusal::new(ErrorCode::InvalidConfig, text).with_advice("set that config on the topic first"))
}

/// Refuses a topic that would keep only the newest message of each routing key.
fn check_uncompacted(topic: &TopicImage) -> Result<(), Refusal> {
    if !topic.is_compacted() {
        return Ok(());
    }
    let text = format!(
        "topic {} is compacted, so its queue would lose messages",
        topic.name
    );
    Err(Refusal::new(ErrorCode::InvalidConfig, text)
        .with_advice("choose another name, or create the queue with `tidelog queue create`"))
}

fn own_topic<'a>(image: &'a ClusterImage, queue: &QueueImage) -> Option<&'a Arc<TopicImage>> {
    image.topic(queue.extras.own_topic?)
}

impl QueueService {
    /// Creates a queue and, in the same command, its topic if that is missing. Waits until the
    /// queue has stored its start. After REQUEST_TIMED_OUT both may exist. `new` has no topics.
    pub async fn create_with_topic(
        &self,
        caller: &Caller,
        new: NewQueue,
        needs: TopicNeeds,
        within: Duration,
    ) -> Result<QueueId, Refusal> {
        if let Err(error) = new.name.as_str().parse::<TopicName>() {
            return Err(invalid(format!(
                "the queue's topic cannot have the queue's name: {error}"
            )));
        }
        let (id, _) = self
            .commit_with_topic(caller, (new, None), needs, Instant::now() + within)
            .await?;
        Ok(id)
    }

    /// Like [`Self::create_with_topic`], for a queue of any name. Returns an index from which the
    /// queue exists, but this broker may not have applied that yet.
    pub(in crate::service) async fn create_declared(
        &self,
        caller: &Caller,
        declaration: &QueueDeclaration,
        needs: TopicNeeds,
        within: Duration,
    ) -> Result<(QueueId, MetadataIndex), Refusal> {
        let new = NewQueue {
            name: declaration.vhost.queue(&declaration.name),
            id: None,
            topics: Vec::new(),
            configs: declaration.configs(self.image().feature_level),
            creates_dead_letters: false,
            notes: BTreeMap::new(),
        };
        let declaration = Some(Arc::new(declaration.clone()));
        self.commit_with_topic(caller, (new, declaration), needs, Instant::now() + within)
            .await
    }

    async fn commit_with_topic(
        &self,
        caller: &Caller,
        (new, declaration): (NewQueue, Option<Arc<QueueDeclaration>>),
        needs: TopicNeeds,
        deadline: Instant,
    ) -> Result<(QueueId, MetadataIndex), Refusal> {
        let (topic_name, name) = (topic_of(&new.name), new.name);
        let (mut configs, image) = (new.configs, self.image());
        if image.is_internal(&topic_name) {
            return Err(
                invalid(format!("the name {name} is reserved for the cluster itself"))
                    .with_advice("choose another"),
            );
        }
        let settings = prepare_new(&mut configs)?;
        let id = new.id.unwrap_or_else(|| QueueId(Uuid::new_v4()));
        // A repeated request must not need the rights for a topic that was there before.
        if image.queue_by_name(&name).is_some_and(|known| known.id == id) {
            caller.authorize_group(Operation::AlterConfigs, &name)?;
            return self
                .await_start(id, &name, deadline)
                .await
                .map(|()| (id, image.index));
        }
        let (existing, is_declared) = (image.topic_by_name(&topic_name), declaration.is_some());
        let topics: &[_] = existing.map_or(&[], std::slice::from_ref);
        let authorize = || {
            caller.authorize_group(Operation::AlterConfigs, &name)?;
            caller.authorize(Operation::Read, &topic_name)?;
            // A topic that has outlasted its queue must not keep a client from declaring that.
            let is_left = existing.is_some_and(|topic| topic.configs.was_held())
                && is_declared
                && caller.may(Operation::Create, &topic_name);
            authorize_settings(caller, &name, if is_left { &[] } else { topics }, &settings)?;
            existing.map_or_else(|| caller.authorize(Operation::Create, &topic_name), |_| Ok(()))
        };
        authorize()?;
        self.check_current()?;
        level::check_queues(&image)?;
        if let Some(known) = image.queue_by_name(&name) {
            known.check_alive(ErrorCode::DuplicateResource)?;
            return Err(queue_exists(&name));
        }
        self.check_new_name(&name).await?;
        let mut extras = NewExtras {
            topic: None,
            notes: new.notes,
            owner: caller.as_owner(),
            declaration,
        };
        if let Some(topic) = existing {
            check_shared(topic, &needs.required)?;
            if is_declared {
                check_uncompacted(topic)?;
            }
            let is_unsure = start_at_letters(&image, (&name, topics), &mut configs);
            // The clients of AMQP and SQS cannot choose, and expect a new queue to be empty.
            if !is_declared && extras.notes.is_empty() {
                self.demand_start(&name, topics, &mut configs).await?;
            } else if is_unsure {
                let start = self.demand_start(&name, topics, &mut configs).await;
                start.map_err(|refusal| explain_start(&name, refusal))?;
            }
        } else {
            // A send may reach the topic before the queue has stored its start.
            configs.insert(START.to_owned(), "earliest".to_owned());
            let topic = NewTopic {
                replicas: Vec::new(),
                name: topic_name.to_string(),
                partitions: Some(1),
                configs: needs.defaults.into_iter().chain(needs.required).collect(),
                ..NewTopic::default()
            };
            let mut creation = self.shared.topics.creation(caller, topic)?;
            place_with_coordinator(&image, &name, &mut creation);
            extras.topic = Some(Box::new(creation));
        }
        let creator = extras.owner.as_ref().map(|owner| &owner.user);
        let partitions = &self.shared.topics.queue_partitions;
        let _starting = partitions.admit(caller, (creator, 0), topics, deadline).await?;
        if new.creates_dead_letters {
            let source = (&name, topics, existing.is_none().then_some(id));
            self.create_dead_letters(caller, source, &settings, deadline)
                .await?;
        }
        let command = CreateQueue {
            queue_id: id,
            name: name.clone(),
            topics: existing.iter().map(|topic| topic.id).collect(),
            configs,
            follows_members: false,
            extras,
        };
        let (proposal, left) = (
            proposal::create_queue(command),
            deadline.saturating_duration_since(Instant::now()),
        );
        let outcome = change(&self.shared.metadata, caller, authorize, proposal, left).await?;
        if let Err(error) = outcome.result {
            let image = self.image();
            let is_known = image.queue_by_name(&name).is_some() || image.routing.claimant(&name).is_some();
            return Err(match error.code {
                // Another broker has created it, and this one has not learnt of that yet.
                ErrorCode::DuplicateResource if !is_known => {
                    let text = format!("queue \"{name}\" is being created by another request");
                    Refusal::new(ErrorCode::CoordinatorNotAvailable, text).with_advice("retry")
                }
                _ => error,
            });
        }
        tracing::info!(%caller, queue = name.as_str(), %id, with_topic = existing.is_none(), "queue created");
        // A new topic is read from its start, and clients declare queues too often to wait in vain.
        if !is_declared || existing.is_some() {
            self.announce(outcome.index).await;
            self.await_start(id, &name, deadline).await?;
        }
        Ok((id, outcome.index))
    }

    /// Waits until a queue that another request has created gets all records that are sent.
    pub async fn await_ready(
        &self,
        caller: &Caller,
        name: &GroupId,
        within: Duration,
    ) -> Result<(), Refusal> {
        let (_, queue) = self.find(caller, Operation::Describe, name)?;
        if queue.extras.own_topic.is_some() {
            return Ok(());
        }
        self.await_start(queue.id, name, Instant::now() + within).await
    }

    /// Stores a front end's own fact about a queue, if the metadata can be changed now.
    pub async fn note(&self, queue: QueueId, name: &str, value: String) {
        note(&self.shared.metadata, queue, name, value).await;
    }

    /// Changes a queue and its topic. After an error, one of the two may have changed.
    pub async fn alter_with_topic(
        &self,
        caller: &Caller,
        name: &GroupId,
        mut changes: QueueChanges,
        within: Duration,
    ) -> Result<(), Refusal> {
        let deadline = Instant::now() + within;
        let (image, queue) = self.find(caller, Operation::AlterConfigs, name)?;
        let topics: Vec<_> = topics_of(&image, &queue).cloned().collect();
        prepare(&queue, &mut changes.configs.set, &mut changes.configs.remove)?;
        let set = QueueSettings::validated(&changes.configs.set)?;
        let authorize = || authorize_settings(caller, name, &topics, &set);
        authorize()?;
        let own = own_topic(&image, &queue);
        if let Some(topic) = own {
            let current = topic.configs.overrides();
            changes
                .topic_configs
                .retain(|name, value| current.get(name) != Some(value));
        } else {
            topics
                .iter()
                .try_for_each(|topic| check_shared(topic, &changes.topic_configs))?;
        }
        let own = own.filter(|_| !changes.topic_configs.is_empty());
        own.map_or(Ok(()), |topic| {
            caller.authorize_by_id(Operation::AlterConfigs, topic)
        })?;
        let command = AlterQueue {
            set: changes.configs.set,
            remove: changes.configs.remove,
            checked_topics: topics.iter().map(|topic| topic.id).collect(),
            extras: ExtrasChange {
                set_notes: changes.notes.set,
                remove_notes: changes.notes.remove,
                move_task: None,
                owner: caller.as_owner(),
            },
            ..AlterQueue::of(queue.id)
        };
        // The topic goes first, because only the queue's change waits for the other brokers.
        if let Some(topic) = own {
            let changes = ConfigChanges {
                set: changes.topic_configs,
                remove: Vec::new(),
            };
            self.shared
                .topics
                .alter_configs(caller, &TopicRef::Id(topic.id), changes, within)
                .await?;
        }
        self.reconfigure(caller, authorize, (&queue, command), deadline)
            .await
    }

    /// Returns a queue's own topic if nothing else uses it, unless it goes with the queue anyway.
    pub(in crate::service) async fn lasting_topic_to_delete(
        &self,
        queue: &QueueImage,
    ) -> Result<Option<Arc<TopicImage>>, Refusal> {
        let image = self.image();
        let Some(topic) = unshared(&image, queue).filter(|_| temporary(&image, queue).is_none()) else {
            return Ok(None);
        };
        let is_read = self.has_other_reader(&image, queue.id, topic.id).await?;
        Ok((!is_read).then(|| Arc::clone(topic)))
    }

    /// True if a topic gets or stores dead letters that are not `queue`'s. `reader` is that queue
    /// or its dead-letter queue.
    async fn serves_other_letters(
        &self,
        caller: &Caller,
        (image, queue): (&ClusterImage, &QueueImage),
        reader: QueueId,
        topic: &TopicImage,
    ) -> Result<bool, Refusal> {
        let destination = Destination::Queue(reader);
        let gets_letters = |image: &ClusterImage| {
            // Any exchange may be a dead-letter exchange.
            let is_bound = reader != queue.id && image.routing.bindings_to(&destination).next().is_some();
            is_bound
                || image
                    .dead_letter_sources(topic.name.as_str())
                    .any(|source| source.id != queue.id)
        };
        if gets_letters(image) {
            return Ok(true);
        }
        let search = self.may_hold_other_letters(caller, (image, queue), topic);
        let stores_letters = if reader == queue.id {
            timeout(OWN_SEARCH_TIME, search).await.unwrap_or(Ok(false))?
        } else {
            search.await?
        };
        // A queue may have named the topic during the search.
        Ok(stores_letters || gets_letters(&self.image()))
    }

    /// Deletes a queue. The topic that was created with it goes too, unless another queue or a
    /// group reads it. That topic can be restored like any other.
    ///
    /// With `minds_dead_letters`, the queue's own dead-letter queue and its topic go in the same
    /// way, and a topic also stays for the dead letters of another queue. SQS does neither.
    pub async fn delete_with_topic(
        &self,
        caller: &Caller,
        name: &GroupId,
        minds_dead_letters: bool,
        within: Duration,
    ) -> Result<Removal, Refusal> {
        let deadline = Instant::now() + within;
        let left = || deadline.saturating_duration_since(Instant::now());
        let (image, queue) = self.find(caller, Operation::Delete, name)?;
        self.check_current()?;
        let mut letters = own_dead_letters(&image, &queue).filter(|_| minds_dead_letters);
        let own = [
            own_topic(&image, &queue).map(|topic| (queue.id, topic)),
            letters.and_then(|letters| Some((letters.id, image.topic(letters.topics.first()?.id)?))),
        ];
        let own: Vec<_> = own.into_iter().flatten().collect();
        let (mut removal, mut doomed) = (Removal::default(), Vec::new());
        for (reader, topic) in own {
            if temporary(&image, &queue).is_some_and(|own| own.id == topic.id) {
                // The queue's deletion purges it.
                removal.deleted_topics.push(topic.name.clone());
            } else if self.has_other_reader(&image, reader, topic.id).await?
                || (minds_dead_letters
                    && self
                        .serves_other_letters(caller, (&image, &queue), reader, topic)
                        .await?)
            {
                letters = letters.filter(|letters| letters.id != reader);
                removal
                    .kept_topics
                    .extend(caller.may_know(&topic.name).then(|| topic.name.clone()));
            } else {
                caller
                    .by_cluster_right(Operation::Delete)
                    .authorize_by_id(Operation::Delete, topic)?;
                doomed.push(topic);
            }
        }
        if let Some(letters) = letters {
            caller.authorize_group(Operation::Delete, &letters.name)?;
        }
        // The topic must outlast the queue's dead letters and its bindings.
        let is_bound = image
            .routing
            .bindings_to(&Destination::Queue(queue.id))
            .next()
            .is_some();
        let is_needed = (letters.is_none() && may_owe(&image, &queue))
            || (is_bound && image.feature_level >= level::SIXTH);
        let last = doomed
            .extract_if(.., |topic| is_needed && queue.has_topic(topic.id))
            .next();
        if let Some(topic) = last {
            let goes = unshared(&image, &queue).is_some()
                && queue
                    .extras
                    .ending
                    .is_none_or(|own| own.topic_deleted_ms.is_some());
            let names = if goes {
                &mut removal.deleted_topics
            } else {
                &mut removal.kept_topics
            };
            names.push(topic.name.clone());
        }
        // The queue goes last, so that a retry still finds all that is left.
        for topic in doomed {
            self.shared
                .topics
                .delete(caller, &TopicRef::Id(topic.id), None, left())
                .await?;
            removal.deleted_topics.push(topic.name.clone());
        }
        if let Some(letters) = letters {
            self.delete(caller, &letters.name, left()).await?;
            removal.dead_letter_queue = Some(letters.name.clone());
        }
        self.end(caller, &queue, last.map(AsRef::as_ref), left()).await?;
        Ok(removal)
    }
}
