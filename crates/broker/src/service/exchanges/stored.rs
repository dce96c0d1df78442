//! Declares and deletes stored queues, and reports their use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tidelog_cluster::configs::{
    DELETE_DELAY_MS, ERASE_ON_DELETE, MAX_MESSAGE_BYTES, RETENTION_MS, UNLIMITED,
};
use tidelog_cluster::expiry::touch_interval;
use tidelog_cluster::image::TopicImage;
use tidelog_cluster::level::SIXTH;
use tidelog_cluster::queue::QueueImage;
use tidelog_cluster::queue::configs::DEAD_LETTER_STRATEGY;
use tidelog_cluster::routing::{Edit, GENERATED_PREFIX, MemoryQueueId, QueueDeclaration, Vhost};
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tidelog_types::{ErrorCode, Refusal};
use tokio::time::{Instant, sleep, timeout};

use super::commit::RightsCheck;
use super::{ExchangeService, PATIENCE, RETRY, naming_queue, request};
use crate::service::access::Operation;
use crate::service::queues::manage::TopicNeeds;
use crate::service::topics::ConfigChanges;
use crate::service::{Caller, MAX_CHANGE_WAIT};

/// Longest pause before a declaration is repeated. Each attempt may write a command.
const MAX_RETRY: Duration = Duration::from_secs(1);
const USE_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which a deletion waits for its count. A broken queue can still be deleted.
const COUNT_WAIT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueStatus {
    /// The name within the vhost.
    pub name: String,
    /// Number of available messages. It is 0 for a caller that may not count them.
    pub messages: u64,
    pub consumers: usize,
}

impl ExchangeService {
    /// Authorizes an operation on a stored queue, and finds it.
    pub fn find_queue(
        &self,
        caller: &Caller,
        vhost: &Vhost,
        name: &str,
        operation: Operation,
    ) -> Result<Arc<QueueImage>, Refusal> {
        self.look_up(caller, vhost, name, operation)?
            .ok_or_else(|| vhost.no_queue(name))
    }

    fn look_up(
        &self,
        caller: &Caller,
        vhost: &Vhost,
        name: &str,
        operation: Operation,
    ) -> Result<Option<Arc<QueueImage>>, Refusal> {
        if MemoryQueueId::from_name(name).is_some() {
            return caller.authorize_any_user().map(|()| None);
        }
        let full = vhost.queue(name);
        caller.authorize_group(operation, &full)?;
        let image = self.current_image()?;
        match image.routing.claimant(&full) {
            Some(_) => Err(vhost.locked(name)),
            None => Ok(image
                .queue_by_name(&full)
                .filter(|queue| !queue.is_ending())
                .cloned()),
        }
    }

    /// Creates a queue with its topic, or compares it with the existing one, for which describe is
    /// enough. If several brokers declare a name at once, one creates and the others compare.
    pub async fn declare_queue(
        &self,
        caller: &Caller,
        mut declaration: QueueDeclaration,
    ) -> Result<QueueStatus, Refusal> {
        let is_generated = declaration.name.is_empty();
        if is_generated {
            declaration.name = format!("{GENERATED_PREFIX}{:032x}", rand::random::<u128>());
        }
        let name = declaration.vhost.queue(&declaration.name);
        let (deadline, mut pause) = (Instant::now() + PATIENCE, RETRY);
        let is_known = || self.shared.queues.image().queue_by_name(&name).is_some();
        loop {
            let was_known = is_known();
            let refusal = match self.declare_once(caller, &declaration, is_generated).await {
                Ok(status) => return Ok(status),
                Err(refusal) => refusal,
            };
            let may_pass = match refusal.code {
                ErrorCode::DuplicateResource => was_known || is_known(),
                ErrorCode::TopicAlreadyExists
                | ErrorCode::GroupIdNotFound
                | ErrorCode::InvalidReplicaAssignment => true,
                code => code.is_retriable(),
            };
            if !may_pass
                || Instant::now() >= deadline
                || self.tenure().is_err()
                || self.shared.stop.is_cancelled()
            {
                return Err(refusal);
            }
            sleep(pause).await;
            pause = MAX_RETRY.min(2 * pause);
        }
    }

    async fn declare_once(
        &self,
        caller: &Caller,
        declaration: &QueueDeclaration,
        is_generated: bool,
    ) -> Result<QueueStatus, Refusal> {
        let (vhost, name) = (&declaration.vhost, declaration.name.as_str());
        let operation = if caller.may_on_group(Operation::Describe, &vhost.queue(name)) {
            Operation::Describe
        } else {
            Operation::AlterConfigs
        };
        let queues = &self.shared.queues;
        if let Some(old) = queues
            .image()
            .queue_by_name(&vhost.queue(name))
            .filter(|old| old.is_ending())
        {
            Box::pin(queues.make_way(caller, old, declaration)).await?;
        }
        if let Some(queue) = self.look_up(caller, vhost, name, operation)? {
            if let Some(first) = queue.declaration() {
                vhost.check_own(&first.vhost, "queue", name)?;
            }
            queue.check_declaration(declaration)?;
            if queue.lacks_strategy_of(declaration) && queues.image().feature_level >= SIXTH {
                Box::pin(self.keep_letters(caller, &queue)).await?;
            }
            return self.status(caller, &queue, name).await;
        }
        if !is_generated {
            vhost.check_unreserved("queue", name)?;
        }
        self.tenure()?;
        let (needs, began) = (self.topic_needs(declaration), Instant::now());
        let (id, index) = self
            .shared
            .queues
            .create_declared(caller, declaration, needs, MAX_CHANGE_WAIT)
            .await?;
        self.spread(index).await?;
        self.shared.presence.note_touch(id, began);
        Ok(QueueStatus {
            name: name.to_owned(),
            messages: 0,
            consumers: 0,
        })
    }

    /// Switches a queue to at-least-once dead letters. A caller without that right may still
    /// declare it, as in 1.0.0.
    async fn keep_letters(&self, caller: &Caller, queue: &QueueImage) -> Result<(), Refusal> {
        let name = &queue.name;
        if !caller.may_on_group(Operation::AlterConfigs, name) {
            tracing::warn!(
                "queue \"{name}\" sends dead letters at most once, and a client that asked for at least \
                 once may not alter it; set {DEAD_LETTER_STRATEGY} with `tidelog queue alter`"
            );
            return Ok(());
        }
        let mut changes = ConfigChanges::default();
        changes
            .set
            .insert(DEAD_LETTER_STRATEGY.to_owned(), "at-least-once".to_owned());
        let queues = &self.shared.queues;
        queues
            .alter(caller, name, (changes, false), MAX_CHANGE_WAIT)
            .await
    }

    fn topic_needs(&self, declaration: &QueueDeclaration) -> TopicNeeds {
        let mut configs = vec![
            (MAX_MESSAGE_BYTES, MAX_MAX_MESSAGE_BYTES.to_string()),
            (
                RETENTION_MS,
                self.shared.settings.retention.as_millis().to_string(),
            ),
        ];
        if declaration.is_temporary() {
            configs.extend([
                (ERASE_ON_DELETE, "false".to_owned()),
                (DELETE_DELAY_MS, "0".to_owned()),
            ]);
        }
        let mut required = BTreeMap::new();
        if declaration.options.is_stream {
            configs.push((RETENTION_MS, UNLIMITED.to_owned()));
            let limits = declaration.retention().into_iter();
            required.extend(limits.filter_map(|(name, value)| Some((name.to_owned(), value?))));
        }
        TopicNeeds {
            required,
            defaults: configs
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
        }
    }

    /// Returns the counts of a queue that must exist. That is a use of it.
    pub async fn check_queue(
        &self,
        caller: &Caller,
        vhost: &Vhost,
        name: &str,
    ) -> Result<QueueStatus, Refusal> {
        let queue = self.find_queue(caller, vhost, name, Operation::Describe)?;
        let status = self.status(caller, &queue, name).await;
        status.map_err(|refusal| naming_queue(refusal, vhost, name))
    }

    async fn status(&self, caller: &Caller, queue: &QueueImage, name: &str) -> Result<QueueStatus, Refusal> {
        let queues = &self.shared.queues;
        self.touch(queue).await?;
        self.spread(queue.extras.declared_at).await?;
        // Another request may just have created it on a topic that was there before.
        if queue.declaration().is_some() && self.can_count(caller, queue) {
            queues
                .await_ready(&caller.without_checks(), &queue.name, MAX_CHANGE_WAIT)
                .await?;
        }
        let messages = self.available(caller, queue).await?;
        let consumers = queues.image().routing.consumer_count(queue.id);
        Ok(QueueStatus {
            name: name.to_owned(),
            messages,
            consumers,
        })
    }

    fn can_count(&self, caller: &Caller, queue: &QueueImage) -> bool {
        let image = self.shared.queues.image();
        let mut topics = queue.topics.iter().map(|topic| image.topic(topic.id));
        caller.may_on_group(Operation::Describe, &queue.name) && topics.all(|topic| topic.is_some())
    }

    async fn available(&self, caller: &Caller, queue: &QueueImage) -> Result<u64, Refusal> {
        if !self.can_count(caller, queue) {
            return Ok(0);
        }
        Ok(self
            .shared
            .queues
            .count_exactly(&caller.without_checks(), &queue.name)
            .await?
            .available)
    }

    /// Reports a use of a queue, which then stays for at least its `x-expires`.
    pub async fn touch(&self, queue: &QueueImage) -> Result<(), Refusal> {
        let Some(expires) = queue.expires() else {
            return Ok(());
        };
        let (shared, now) = (&self.shared, Instant::now());
        let is_covered = shared
            .presence
            .last_touch(queue.id)
            .is_some_and(|last| now < last + touch_interval(expires));
        if is_covered || shared.queues.image().routing.consumer_count(queue.id) > 0 {
            return Ok(());
        }
        self.patiently(shared.committer.owe(Edit::Touch(queue.id)).index())
            .await?;
        shared.presence.note_touch(queue.id, now);
        Ok(())
    }

    /// Reports the uses by workers of other protocols. Never returns.
    pub(super) async fn report_uses(&self) {
        loop {
            let used = self.shared.queues.used().await;
            // A use that lasts is reported again, also after a failure.
            join_all(used.iter().map(|queue| self.touch(queue))).await;
            sleep(USE_INTERVAL).await;
        }
    }

    /// Deletes a queue, if it exists, and returns the number of its available messages. Its own
    /// topic goes too, unless others read it. `if_empty` misses a message that arrives meanwhile.
    pub async fn delete_queue(
        &self,
        caller: &Caller,
        vhost: &Vhost,
        name: &str,
        if_unused: bool,
        if_empty: bool,
    ) -> Result<u64, Refusal> {
        let Some(queue) = self.look_up(caller, vhost, name, Operation::Delete)? else {
            return Ok(0);
        };
        let (queues, mut messages) = (&self.shared.queues, 0);
        if if_empty {
            // A letter that must arrive is still sent after the deletion.
            let own = &queue.settings;
            let keeps_dead = if own.forwards_dead() {
                own.dead_letter_exchange.is_some() && !own.awaits_route
            } else {
                own.keeps_at_limit
            };
            match queues.count_exactly(caller, &queue.name).await {
                Ok(counts) if counts.available + counts.delayed > 0 || (keeps_dead && counts.dead > 0) => {
                    return Err(vhost.queue_not_empty(name));
                }
                Err(refusal) if refusal.code != ErrorCode::GroupIdNotFound => return Err(refusal),
                _ => {}
            }
        } else if let Ok(Ok(count)) = timeout(COUNT_WAIT, self.available(caller, &queue)).await {
            messages = count;
        }
        let topic = self.patiently(self.doomed_topic(&queue)).await?;
        let edit = Edit::DeleteQueue {
            queue: queue.id,
            if_unused,
            topic_deleted_ms: topic.is_some().then(|| queues.now_ms()),
        };
        let full = queue.name.clone();
        let rights: RightsCheck = Box::new(move |caller: &Caller| {
            caller.authorize_group(Operation::Delete, &full)?;
            let caller = caller.by_cluster_right(Operation::Delete);
            topic
                .iter()
                .try_for_each(|topic| caller.authorize_by_id(Operation::Delete, topic))
        });
        rights(caller)?;
        queues
            .trim_before_end(&queue, caller.listener.authorizer.as_deref())
            .await;
        self.commit(caller, request(caller, vhost, edit), rights).await?;
        queues.await_end(queue.id).await;
        Ok(messages)
    }

    /// Asks until every coordinator of groups has answered.
    async fn doomed_topic(&self, queue: &QueueImage) -> Result<Option<Arc<TopicImage>>, Refusal> {
        loop {
            match self.shared.queues.lasting_topic_to_delete(queue).await {
                Err(refusal) if refusal.code.is_retriable() => sleep(4 * RETRY).await,
                result => return result,
            }
        }
    }
}
