//! Removes a thing with all that depends on it, in one decision (A6).
//!
//! A broker's incarnation takes its consumers and memory queues with it. A last consumer takes an
//! auto-delete queue. A queue takes its consumers, its bindings and a temporary topic. A last
//! binding takes an auto-delete exchange, and an exchange takes the bindings from and to it, and
//! the queue of its delayed messages.
//!
//! From level 6 on, a queue that may owe dead letters stays with its topic until they are sent. A
//! durable auto-delete queue outlasts a consumer that did not choose to end.

use std::sync::Arc;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BrokerId, QueueId, UserName};

use crate::change::Change;
use crate::configs::FormerQueues;
use crate::image::{ClusterImage, MetadataIndex, TopicImage};
use crate::level::{SEVENTH, SIXTH};
use crate::purge::{Purge, purged};
use crate::queue::{QueueEnd, QueueImage};
use crate::route::delay_queue;
use crate::routing::{Binding, ConsumerId, Destination, Entry, ExchangeName, Key, MemoryQueueId, Stamp};
use crate::{own_topic, ways};

/// A decision in several steps, each of which sees the changes of the earlier ones.
pub(crate) struct Draft {
    /// Its index is that of the command.
    pub(crate) image: ClusterImage,
    pub(crate) changes: Vec<Change>,
}

impl Draft {
    pub(crate) fn new(image: &ClusterImage, index: MetadataIndex) -> Self {
        let mut image = image.clone();
        image.index = index;
        Self {
            image,
            changes: Vec::new(),
        }
    }

    pub(crate) fn extend(&mut self, changes: Vec<Change>) {
        self.image.replay(self.image.index, &changes);
        self.changes.extend(changes);
    }

    pub(crate) fn set(&mut self, entry: Entry, creator: Option<UserName>) {
        let index = self.image.index;
        self.extend(vec![Change::RoutingSet(
            entry,
            Stamp {
                index,
                creator,
                subscriber: None,
            },
        )]);
    }

    /// Returns false if the entry was missing.
    pub(crate) fn remove(&mut self, key: Key) -> bool {
        let is_stored = self.image.routing.stamp(&key).is_some();
        if is_stored {
            self.extend(vec![Change::RoutingRemoved(key)]);
        }
        is_stored
    }

    /// Removes all that a broker's connections own.
    pub(crate) fn evict(&mut self, broker: BrokerId) {
        if !self.remove(Key::Sequence(broker)) || mutant::is_on(Mutant::KeepFencedBindings) {
            return;
        }
        let (consumers, queues) = self.image.routing.owned_by(broker);
        for id in consumers {
            self.detach(id, true);
        }
        for id in queues {
            self.release(id);
        }
    }

    pub(crate) fn detach(&mut self, id: ConsumerId, is_forced: bool) {
        let Some(queue) = self.image.routing.consumer(id).map(|consumer| consumer.queue) else {
            return;
        };
        self.remove(Key::Consumer(id));
        if !is_unused(&self.image, queue) {
            return;
        }
        let declaration = self
            .image
            .queues
            .get(&queue)
            .and_then(|queue| queue.declaration());
        let spares_durable = is_forced && self.image.feature_level >= SIXTH;
        if declaration.is_some_and(|own| own.auto_delete && !(own.durable && spares_durable)) {
            self.delete_queue(queue, None);
        } else {
            self.touch(queue);
        }
    }

    /// Starts the time of a queue that expires again.
    pub(crate) fn touch(&mut self, queue: QueueId) {
        if self.image.routing.last_uses.contains_key(&queue) {
            self.set(Entry::LastUse(queue), None);
        }
    }

    pub(crate) fn release(&mut self, id: MemoryQueueId) {
        self.remove(Key::Claim(id));
        self.unbind(self.bindings_to(&Destination::Memory(id)));
    }

    /// Removes a queue and its temporary topic, whatever it owes.
    pub(crate) fn remove_queue(&mut self, queue: &QueueImage) {
        let topic = own_topic::temporary(&self.image, queue).map(|topic| topic.id);
        self.extend(vec![Change::QueueDeleted(queue.id)]);
        if let Some(topic) = topic {
            self.extend(purged(&self.image, self.image.index, &[topic], Purge::AtOnce));
        }
        let is_holding = queue.settings.holds_retention && self.image.feature_level >= SIXTH;
        for id in (queue.topics.iter().map(|topic| topic.id)).chain(queue.extras.own_topic) {
            let Some(old) = self.image.topic(id).or_else(|| self.image.deleted_topic(id)) else {
                continue;
            };
            let mut topic = TopicImage::clone(old);
            let former = FormerQueues {
                has_read: self.image.feature_level >= SEVENTH,
                ..old.configs.former_queues().clone()
            };
            let was_held = old.configs.was_held() || (is_holding && queue.extras.own_topic == Some(id));
            topic.configs = (topic.configs.with_former_hold(was_held)).with_former_queues(former);
            if topic.configs != old.configs {
                self.extend(vec![topic.to_change()]);
            }
        }
    }

    /// `topic_deleted_ms` is only noted, for a queue that must stay.
    pub(crate) fn delete_queue(&mut self, id: QueueId, topic_deleted_ms: Option<i64>) {
        let Some(mut queue) = self.image.live_queue(id).cloned() else {
            return;
        };
        if self.image.feature_level >= SEVENTH {
            let topics = ways::after_deletion(&self.image, id);
            self.extend(topics.iter().map(TopicImage::to_change).collect());
        }
        if may_owe(&self.image, &queue) {
            let since = self.image.index;
            Arc::make_mut(&mut queue).extras.ending = Some(QueueEnd {
                since,
                topic_deleted_ms,
            });
            self.extend(vec![Change::Queue(Arc::clone(&queue))]);
        } else {
            self.remove_queue(&queue);
        }
        let consumers: Vec<_> = self.image.routing.consumers_of(id).collect();
        for consumer in consumers {
            self.remove(Key::Consumer(consumer));
        }
        self.remove(Key::LastUse(id));
        let mut bindings = self.bindings_to(&Destination::Queue(id));
        bindings.retain(|binding| !self.keep_subscription(binding, &queue));
        self.unbind(bindings);
    }

    pub(crate) fn delete_exchange(&mut self, name: &ExchangeName) {
        let bindings = self.take_exchange(name);
        self.unbind(bindings);
    }

    /// Works off a list, because a chain of exchanges can be too long for recursion.
    pub(crate) fn unbind(&mut self, mut bindings: Vec<Arc<Binding>>) {
        while let Some(binding) = bindings.pop() {
            let source = binding.source.clone();
            if self.remove(Key::Binding(binding))
                && self.image.routing.binding_count(&source) == 0
                && self
                    .image
                    .routing
                    .exchange(&source)
                    .is_some_and(|exchange| exchange.auto_delete)
            {
                bindings.extend(self.take_exchange(&source));
            }
        }
    }

    /// Removes an exchange, and returns the bindings that must follow it.
    fn take_exchange(&mut self, name: &ExchangeName) -> Vec<Arc<Binding>> {
        self.remove(Key::Exchange(name.clone()));
        if let Some(id) = delay_queue(&self.image, name).map(|queue| queue.id) {
            self.delete_queue(id, None);
        }
        let mut bindings = self.bindings_to(&Destination::Exchange(name.clone()));
        bindings.extend(self.image.routing.bindings_from(name).cloned());
        bindings
    }

    fn bindings_to(&self, destination: &Destination) -> Vec<Arc<Binding>> {
        self.image.routing.bindings_to(destination).cloned().collect()
    }
}

/// True if no consumer keeps a queue from expiring, or from its auto-deletion (A7).
pub(crate) fn is_unused(image: &ClusterImage, queue: QueueId) -> bool {
    image.routing.consumer_count(queue) == 0 || mutant::is_on(Mutant::ExpireWithoutCheck)
}

/// True if a queue's end must wait, because it may have dead letters and a place to send them.
pub fn may_owe(image: &ClusterImage, queue: &QueueImage) -> bool {
    let settings = &queue.settings;
    let topic = settings
        .dead_letter_topic
        .as_ref()
        .and_then(|name| image.topic_by_name(name));
    image.feature_level >= SIXTH
        && !mutant::is_on(Mutant::EndWhileOwing)
        && (topic.is_some() || settings.dead_letter_exchange.is_some() || settings.awaits_route)
        && queue
            .topics
            .iter()
            .any(|own| image.topic(own.id).is_some() || image.deleted_topic(own.id).is_some())
}
