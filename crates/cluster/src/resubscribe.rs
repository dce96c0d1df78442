//! Lets an SNS subscription outlast its queue, as at AWS, from feature level 7.
//!
//! It attaches to the next queue of that name only if the old queue's creator or the subscriber
//! creates it. Anybody else could take a free name to get the messages.

use std::sync::Arc;

use tidelog_types::QueueId;

use crate::cascade::Draft;
use crate::change::Change;
use crate::level::SEVENTH;
use crate::queue::QueueImage;
use crate::routing::sns::{FormerQueue, Subscription, Terms};
use crate::routing::{Binding, Entry, Key, Stamp};

impl Draft {
    /// Keeps a binding of a deleted queue if it is a subscription. Returns false otherwise.
    pub(crate) fn keep_subscription(&mut self, binding: &Binding, deleted: &QueueImage) -> bool {
        let stays = self.image.feature_level >= SEVENTH && deleted.declaration().is_none();
        let Some(old) = self
            .image
            .routing
            .subscription_of(binding)
            .filter(|_| stays)
            .cloned()
        else {
            return false;
        };
        let former = Some(FormerQueue {
            id: old.id(),
            name: deleted.name.clone(),
            owner: deleted.extras.creator.clone(),
        });
        self.rewrite(
            &old,
            old.queue,
            &Terms {
                former,
                ..old.terms()
            },
        );
        true
    }

    /// Attaches the subscriptions that wait for a new queue, as their queue or their redrive queue.
    pub(crate) fn attach_subscriptions(&mut self, new: &QueueImage) {
        // A queue that shares its topic would give the messages to other readers too.
        let is_alone = new.extras.own_topic.is_some()
            || matches!(new.topics[..], [only] if self.image.queues_of(only.id).all(|one| one.id == new.id)
            && self.image.topic(only.id).is_some_and(|topic| topic.name.as_str() == new.name.as_str()));
        if self.image.feature_level < SEVENTH || new.declaration().is_some() || !is_alone {
            return;
        }
        let routing = &self.image.routing;
        let all = routing
            .exchange_names(None)
            .flat_map(|topic| routing.subscriptions(topic));
        let waiting: Vec<_> = all.filter(|one| one.mentions(&new.name)).cloned().collect();
        for old in waiting {
            let stamp = self.image.routing.stamp(&Key::Binding(Arc::clone(&old.binding)));
            let is_subscriber = stamp.is_some_and(|stamp| stamp.creator == new.extras.creator);
            let mut terms = old.terms();
            let is_own = |former: &FormerQueue| {
                former.name == new.name && (is_subscriber || former.owner == new.extras.creator)
            };
            if terms.former.as_ref().is_some_and(is_own) {
                self.rewrite(&old, new.id, &terms);
            } else if let Some((name, id)) = &mut terms.redrive
                && *name == new.name
                && is_subscriber
            {
                *id = new.id;
                self.rewrite(&old, old.queue, &terms);
            }
        }
    }

    /// Ends the subscriptions that still wait for the name of a queue that now subscribes itself.
    pub(crate) fn end_superseded(&mut self, binding: &Arc<Binding>) {
        let Some(queue) = Subscription::of(binding).and_then(|new| self.image.live_queue(new.queue)) else {
            return;
        };
        let is_superseded = |old: &&Arc<Subscription>| {
            old.queue != queue.id && old.terms().former.is_some_and(|former| former.name == queue.name)
        };
        let all = self.image.routing.subscriptions(&binding.source);
        let superseded: Vec<_> = all.filter(is_superseded).cloned().collect();
        for old in superseded {
            self.remove(Key::Binding(Arc::clone(&old.binding)));
        }
    }

    fn rewrite(&mut self, old: &Subscription, queue: QueueId, terms: &Terms) {
        let key = Key::Binding(Arc::clone(&old.binding));
        let Some(stamp) = self.image.routing.stamp(&key).cloned() else {
            return;
        };
        self.remove(key);
        let (index, binding) = (self.image.index, terms.binding(old.binding.source.clone(), queue));
        self.extend(vec![Change::RoutingSet(
            Entry::Binding(binding),
            Stamp { index, ..stamp },
        )]);
    }
}
