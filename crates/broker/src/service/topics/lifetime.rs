//! Deletes and restores topics, and adds partitions.

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::command::{AddPartitions, DeleteTopic, RestoreTopic};
use tidelog_cluster::image::{MetadataIndex, TopicImage};
use tidelog_cluster::level;
use tidelog_cluster::proposal::{self, Proposal};
use tidelog_types::{BrokerId, ErrorCode, Refusal, TopicId, TopicName, plural};
use tokio::time::Instant;

use super::{MAX_CREATE_WAIT, TopicService, served, topic_name};
use crate::service::access::Operation;
use crate::service::change::change;
use crate::service::{Caller, TopicRef};

/// A topic that was deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeletedTopic {
    pub topic_id: TopicId,
    /// Time until which the topic can be restored, in milliseconds since the Unix epoch. `None` if
    /// it is permanently deleted.
    pub restorable_until_ms: Option<i64>,
}

/// A topic that was restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredTopic {
    pub topic_id: TopicId,
    pub name: TopicName,
}

/// A request to increase a topic's partition count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewPartitions {
    /// The new total number of partitions.
    pub total: u32,
    /// Add partitions even if the topic is compacted.
    pub force: bool,
    /// Each new partition's replicas, if they are placed by hand.
    pub replicas: Vec<Vec<BrokerId>>,
}

impl TopicService {
    /// Deletes a topic and frees its name immediately.
    ///
    /// If `at_once` is false, the topic stays restorable for its `delete.delay.ms`. If it is true,
    /// the records are discarded now, and the topic may also be one that is already deleted but
    /// still restorable. If it is `None`, the cluster's default applies.
    pub async fn delete(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        at_once: Option<bool>,
        within: Duration,
    ) -> Result<(DeletedTopic, MetadataIndex), Refusal> {
        let caller = &caller.by_cluster_right(Operation::Delete);
        let at_once = at_once.unwrap_or_else(|| level::deletes_for_good(&self.metadata.image()));
        let found = self.to_change(caller, topic, Operation::Delete);
        let found = match found {
            Err(unknown) if at_once && is_unknown(&unknown) => {
                let image = self.metadata.image();
                topic
                    .find_deleted(&image, caller, Operation::Delete)
                    .map_err(|_| unknown)?
            }
            found => found?,
        };
        let command = DeleteTopic {
            topic_id: found.id,
            now_ms: self.settings.clock.stamp_ms(),
            at_once,
        };
        let authorize = || topic.authorize_again(&found, caller, Operation::Delete);
        let outcome = change(
            &self.metadata,
            caller,
            authorize,
            proposal::delete_topic(command),
            within,
        )
        .await?;
        let restorable_until_ms = outcome.result?;
        let deleted = DeletedTopic {
            topic_id: found.id,
            restorable_until_ms,
        };
        Ok((deleted, outcome.index))
    }

    /// Restores a deleted topic, under a new name if one is given, and waits until it is served.
    /// After REQUEST_TIMED_OUT, the topic has been or may have been restored.
    pub async fn restore(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        name: Option<&str>,
        within: Duration,
    ) -> Result<(RestoredTopic, MetadataIndex), Refusal> {
        let began = Instant::now();
        let name = name.map(topic_name).transpose()?;
        if let Some(name) = &name {
            caller.authorize(Operation::Create, name)?;
        }
        let found = topic.find_deleted(&self.metadata.image(), caller, Operation::Create)?;
        let new_name = name.as_ref().filter(|name| **name != found.name);
        // Under a new name, the records come under that name's rules.
        let may_rename = || new_name.map_or(Ok(()), |_| caller.authorize_by_id(Operation::Read, &found));
        may_rename()?;
        let authorize = || {
            new_name.map_or(Ok(()), |name| caller.authorize(Operation::Create, name))?;
            topic.authorize_again(&found, caller, Operation::Create)?;
            may_rename()
        };
        let topic_id = found.id;
        let restore = proposal::restore_topic(RestoreTopic {
            topic_id,
            name: name.clone(),
        });
        let outcome = change(&self.metadata, caller, authorize, restore, within).await?;
        let name = outcome.result?;
        self.until_served(topic_id, outcome.index, began + within).await?;
        Ok((RestoredTopic { topic_id, name }, outcome.index))
    }

    /// Adds partitions to a topic and waits until they are served. After REQUEST_TIMED_OUT, they
    /// have been or may have been added.
    pub async fn add_partitions(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        new: NewPartitions,
        within: Duration,
    ) -> Result<(u32, MetadataIndex), Refusal> {
        self.grow(caller, (topic, None), new, within).await
    }

    /// Like [`Self::add_partitions`]. Only the mirror that is named may add some to its own topic.
    pub(super) async fn grow(
        &self,
        caller: &Caller,
        (topic, mirror): (&TopicRef, Option<&str>),
        new: NewPartitions,
        within: Duration,
    ) -> Result<(u32, MetadataIndex), Refusal> {
        let began = Instant::now();
        let total = new.total as usize;
        let (found, proposal) = self.growth(caller, topic, new)?;
        if found.configs.mirror() != mirror {
            found.check_unmirrored()?;
        }
        let authorize = || topic.authorize_again(&found, caller, Operation::Alter);
        let (turn, left) = self
            .admit(caller, total.saturating_sub(found.partitions.len()), within)
            .await?;
        let outcome = change(&self.metadata, caller, authorize, proposal, left).await?;
        drop(turn);
        let partitions = outcome.result?;
        self.until_served(found.id, outcome.index, began + within).await?;
        Ok((partitions, outcome.index))
    }

    /// Dry run of [`Self::add_partitions`].
    pub fn validate_partitions(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        new: NewPartitions,
    ) -> Result<(u32, MetadataIndex), Refusal> {
        let (found, proposal) = self.growth(caller, topic, new)?;
        found.check_unmirrored()?;
        Ok((self.dry_run(&proposal)?, self.metadata.applied_index()))
    }

    /// Lists up to `size` restorable deleted topics with ids after `after`, sorted by id, and
    /// reports whether there are more.
    pub fn list_deleted(
        &self,
        caller: &Caller,
        after: Option<TopicId>,
        size: usize,
    ) -> Result<(Vec<Arc<TopicImage>>, bool), Refusal> {
        caller.authorize_any_user()?;
        let image = self.metadata.image();
        let topics = image.deleted_topics();
        let mut shown = topics.filter(|topic| {
            after.is_none_or(|after| topic.id > after) && caller.may(Operation::Describe, &topic.name)
        });
        let topics = shown.by_ref().take(size).cloned().collect();
        Ok((topics, shown.next().is_some()))
    }

    /// Refuses more partitions if order or deduplication relies on each key's partition.
    fn check_keys_may_move(&self, caller: &Caller, topic: &TopicImage) -> Result<(), Refusal> {
        let image = self.metadata.image();
        let ordered = image
            .queues_of(topic.id)
            .find(|queue| queue.settings.ranking.orders_by_key);
        let (mut harms, mut waits) = (Vec::new(), Vec::new());
        if let Some(queue) = ordered {
            harms.push(if caller.may_on_group(Operation::Describe, &queue.name) {
                format!("queue \"{}\" would lose their order", queue.name)
            } else {
                "a queue would lose their order".to_owned()
            });
            waits.push("the queue is empty");
        }
        if !topic.configs.message_id_window().is_zero() {
            harms.push("repeated message ids would be stored again".to_owned());
            waits.push("no send will be repeated");
        }
        if harms.is_empty() {
            return Ok(());
        }
        let text = format!(
            "adding partitions to topic {} is unsafe, because keys would move, so {}",
            topic.name,
            harms.join(" and ")
        );
        Err(
            Refusal::new(ErrorCode::PolicyViolation, text).with_advice(format!(
                "stop its producers, wait until {}, and use --force on the command line",
                waits.join(" and ")
            )),
        )
    }

    fn growth(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        new: NewPartitions,
    ) -> Result<(Arc<TopicImage>, Proposal<u32>), Refusal> {
        let found = self.to_change(caller, topic, Operation::Alter)?;
        if found.is_compacted() && !new.force {
            let text = format!(
                "adding partitions to compacted topic {} is unsafe, because keys would move and their old \
                 values would never be removed",
                found.name
            );
            return Err(Refusal::new(ErrorCode::PolicyViolation, text)
                .with_advice("to add them anyway, use --force on the command line"));
        }
        if !new.force {
            self.check_keys_may_move(caller, &found)?;
        }
        self.queue_partitions
            .check_growth(caller, &found, new.total as usize)?;
        let is_placed = !new.replicas.is_empty();
        let command = AddPartitions {
            replicas: new.replicas,
            topic_id: found.id,
            expected: found.partitions.len() as u32,
            total: new.total,
            now_ms: self.settings.clock.stamp_ms(),
        };
        let proposal = proposal::add_partitions(command);
        if is_placed {
            // Lists of any length must not reach the metadata log.
            self.dry_run(&proposal)?;
        }
        Ok((found, proposal))
    }

    /// Waits until every partition that the topic has at metadata `index` is served.
    pub(super) async fn until_served(
        &self,
        id: TopicId,
        index: MetadataIndex,
        until: Instant,
    ) -> Result<(), Refusal> {
        let until = until.min(Instant::now() + MAX_CREATE_WAIT);
        let applied = tokio::time::timeout_at(until, self.metadata.wait_for_index(index)).await;
        let missing = match applied {
            Ok(true) => served(&self.metadata, &self.leaders, id, index, until).await,
            _ => 1,
        };
        if missing == 0 {
            return Ok(());
        }
        let text = format!(
            "the change was applied, but the topic still has {} without a ready leader",
            plural(missing, "partition")
        );
        Err(Refusal::new(ErrorCode::RequestTimedOut, text).with_advice("describe the topic for details"))
    }
}

fn is_unknown(refusal: &Refusal) -> bool {
    matches!(
        refusal.code,
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId
    )
}
