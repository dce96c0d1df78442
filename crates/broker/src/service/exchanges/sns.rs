//! SNS's topics and subscriptions, which have the rights of exchanges and bindings.

use std::sync::Arc;

use tidelog_cluster::ClusterImage;
use tidelog_cluster::route::{self, StoredTarget, Takers, find_queue};
use tidelog_cluster::routing::sns::{Subscription, Terms, just_changed, no_topic};
use tidelog_cluster::routing::{
    Arguments, Destination, Edit, EditRequest, Exchange, ExchangeKind, ExchangeName, Key, Vhost,
};
use tidelog_filter::Matcher;
use tidelog_types::{ErrorCode, GroupId, QueueId, Refusal};

use super::commit::RightsCheck;
use super::{ExchangeService, request};
use crate::service::Caller;
use crate::service::access::Operation;

/// A topic, with the metadata in which it was found. Cheap to clone.
#[derive(Clone)]
pub struct SnsTopic {
    pub image: Arc<ClusterImage>,
    pub name: ExchangeName,
}

impl SnsTopic {
    /// Returns its attributes and tags.
    pub fn arguments(&self) -> &Arguments {
        static NONE: Arguments = Arguments::new();
        self.image
            .routing
            .exchange(&self.name)
            .map_or(&NONE, |own| &own.arguments)
    }

    /// Returns the subscriptions that the caller may see, by the ids of their queues.
    pub fn subscriptions<'a>(&'a self, caller: &'a Caller) -> impl Iterator<Item = &'a Arc<Subscription>> {
        let all = self.image.routing.subscriptions(&self.name);
        all.filter(|one| self.shows(caller, one.queue))
    }

    /// Returns the subscription whose ARN has this id.
    pub fn subscription(&self, id: QueueId) -> Option<&Arc<Subscription>> {
        let mut all = self.image.routing.subscriptions(&self.name);
        all.find(|one| one.id() == id)
    }

    /// Returns the name of a queue, which may be deleted if it has a subscription.
    pub fn queue_name(&self, id: QueueId) -> Option<GroupId> {
        let former = || {
            Some(
                self.image
                    .routing
                    .subscription(&self.name, id)?
                    .terms()
                    .former?
                    .name,
            )
        };
        self.image
            .queues
            .get(&id)
            .map(|queue| queue.name.clone())
            .or_else(former)
    }

    /// True if the caller may see a queue's subscription.
    pub fn shows(&self, caller: &Caller, queue: QueueId) -> bool {
        self.queue_name(queue).is_some_and(|name| {
            caller.may_on_group(Operation::Describe, &name)
                || self.find_queue(caller, name.as_str()).is_ok()
                || caller.owns_exchange(&self.image, &self.name)
        })
    }

    fn find_queue(&self, caller: &Caller, name: &str) -> Result<Option<Destination>, Refusal> {
        find_queue(&self.image, &Vhost::default(), name, &|need| {
            caller.authorize_publish(need)
        })
    }

    /// Checks the right to write to a queue, and finds it.
    pub fn queue(&self, caller: &Caller, name: &str) -> Result<QueueId, Refusal> {
        match self.find_queue(caller, name)? {
            Some(Destination::Queue(id)) => Ok(id),
            _ => {
                let text = format!("queue \"{name:.255}\" does not exist");
                Err(Refusal::new(ErrorCode::GroupIdNotFound, text)
                    .with_advice("check its ARN, or create it first"))
            }
        }
    }

    /// Returns the check of the rights to read this topic into these queues.
    fn rights(&self, queues: impl IntoIterator<Item = QueueId>) -> RightsCheck {
        let names: Vec<_> = queues.into_iter().filter_map(|id| self.queue_name(id)).collect();
        let topic = self.clone();
        Box::new(move |caller: &Caller| {
            caller.authorize_exchange(Operation::Read, &topic.name)?;
            names
                .iter()
                .try_for_each(|name| topic.find_queue(caller, name.as_str()).map(drop))
        })
    }

    /// Refuses a queue that cannot get messages for itself alone.
    fn check_receiver(&self, id: QueueId) -> Result<(), Refusal> {
        let Some(queue) = self.image.queues.get(&id) else {
            return Ok(());
        };
        let topic = StoredTarget::of(&self.image, queue)?.topic;
        if self.image.queues_of(topic.id).all(|other| other.id == id) {
            return Ok(());
        }
        let text = format!(
            "queue \"{}\" shares its topic with another queue, which would get its messages too",
            queue.name
        );
        Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice("use a queue with a topic of its own"))
    }
}

/// A topic to which a caller may publish. Cheap to clone.
#[derive(Clone)]
pub struct Outlet {
    pub topic: SnsTopic,
    caller: Caller,
}

/// The subscriptions that take one message.
pub struct Subscribers {
    pub(in crate::service) topic: SnsTopic,
    pub(in crate::service) takers: Takers,
}

impl Outlet {
    pub fn subscribers(&self, message: &mut Matcher<'_>) -> Subscribers {
        let (topic, caller) = (self.topic.clone(), &self.caller);
        let takers = route::subscribers(&topic.image, &topic.name, message, &|need| {
            caller.authorize_publish(need)
        });
        Subscribers { topic, takers }
    }
}

impl Subscribers {
    /// Returns the number of the topic's other subscriptions.
    pub fn left_out(&self) -> usize {
        self.topic.image.routing.binding_count(&self.topic.name) - self.takers.all.len()
    }

    /// Returns the number of those whose filters ran out of steps.
    pub const fn unfiltered(&self) -> usize {
        self.takers.unfiltered.len()
    }

    pub fn any_wants_envelope(&self) -> bool {
        self.takers.all.iter().any(|one| !one.is_raw())
    }
}

impl ExchangeService {
    /// Finds a topic on which the caller is about to perform this operation.
    pub fn sns_topic(&self, caller: &Caller, operation: Operation, name: &str) -> Result<SnsTopic, Refusal> {
        let full = Vhost::default().exchange(name);
        caller.authorize_exchange(operation, &full)?;
        let image = self.current_image()?;
        image.routing.sns_topic(&full).ok_or_else(|| no_topic(name))?;
        Ok(SnsTopic { image, name: full })
    }

    /// Authorizes the messages that have arrived for a topic.
    pub async fn outlet(&self, caller: &Caller, name: &str) -> Result<Outlet, Refusal> {
        if let Some(wait) = self.lease_wait() {
            wait.await;
        }
        Ok(Outlet {
            topic: self.sns_topic(caller, Operation::Write, name)?,
            caller: caller.clone(),
        })
    }

    /// Returns the topics that the caller may describe, by name, from the name `first` on.
    pub fn sns_topics(&self, caller: &Caller, first: &str) -> Result<Vec<SnsTopic>, Refusal> {
        caller.authorize_any_user()?;
        let (caller, image) = (
            caller.by_cluster_right(Operation::Describe),
            self.current_image()?,
        );
        let all = image.routing.exchange_names(None).filter(|name| {
            name.as_str() >= first
                && image.routing.sns_topic(name).is_some()
                && caller.may_describe_exchange(name)
        });
        let topic = |name: &ExchangeName| SnsTopic {
            image: Arc::clone(&image),
            name: name.clone(),
        };
        Ok(all.map(topic).collect())
    }

    /// Creates a topic unless it exists, for which describe is enough. Its arguments then stay.
    pub async fn create_sns_topic(
        &self,
        caller: &Caller,
        name: &str,
        arguments: Arguments,
    ) -> Result<(), Refusal> {
        let (image, vhost) = (self.current_image()?, Vhost::default());
        let full = vhost.exchange(name);
        let known = image
            .routing
            .exchange(&full)
            .filter(|_| caller.may_describe_exchange(&full));
        if let Some(other) = known.filter(|known| !known.is_sns()) {
            let text = format!(
                "the name \"{name}\" belongs to an exchange of the type {}",
                other.type_name()
            );
            return Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice("choose another name"));
        }
        let operation = known.map_or(Operation::Create, |_| Operation::Describe);
        let topic = Exchange {
            arguments,
            ..Exchange::of(ExchangeKind::Sns)
        };
        let edit = request(caller, &vhost, Edit::DeclareExchange(full.clone(), topic));
        let rights: RightsCheck =
            Box::new(move |caller: &Caller| caller.authorize_exchange(operation, &full));
        self.edit(caller, &image, edit, rights).await
    }

    /// Sets attributes and tags. A void value removes one.
    pub async fn alter_sns_topic(
        &self,
        caller: &Caller,
        topic: &SnsTopic,
        changes: Arguments,
    ) -> Result<(), Refusal> {
        let name = topic.name.clone();
        let edit = request(caller, &Vhost::default(), Edit::Annotate(name.clone(), changes));
        let rights: RightsCheck =
            Box::new(move |caller: &Caller| caller.authorize_exchange(Operation::AlterConfigs, &name));
        self.edit(caller, &topic.image, edit, rights).await
    }

    /// Deletes a topic with its subscriptions, if it exists. Another exchange of that name stays.
    pub async fn delete_sns_topic(&self, caller: &Caller, name: &str) -> Result<(), Refusal> {
        let (image, vhost) = (self.current_image()?, Vhost::default());
        let full = vhost.exchange(name);
        if image.routing.exchange(&full).is_some_and(|other| !other.is_sns()) {
            return caller
                .by_cluster_right(Operation::Delete)
                .authorize_exchange(Operation::Delete, &full);
        }
        self.delete_exchange(caller, &vhost, name, false).await
    }

    /// Subscribes a queue, or gives its subscription these terms. The subscription then belongs to
    /// the caller. Fails with DUPLICATE_RESOURCE if it has changed since `topic` was found.
    pub async fn subscribe(
        &self,
        caller: &Caller,
        topic: &SnsTopic,
        queue: QueueId,
        terms: &Terms,
    ) -> Result<(), Refusal> {
        let (routing, redrive) = (&topic.image.routing, terms.redrive.as_ref().map(|(_, id)| *id));
        let rights = topic.rights([queue].into_iter().chain(redrive));
        rights(caller)?;
        let old = routing.subscription(&topic.name, queue);
        if old.is_none() {
            topic.check_receiver(queue)?;
        }
        if let Some(new) = redrive.filter(|id| old.and_then(|old| old.redrive_queue()) != Some(*id)) {
            topic.check_receiver(new)?;
        }
        let seen = old.and_then(|old| routing.stamp(&Key::Binding(Arc::clone(&old.binding))));
        let edit = Edit::Subscribe(
            terms.binding(topic.name.clone(), queue),
            seen.map(|stamp| stamp.index),
        );
        let edit = EditRequest {
            subscriber: caller.as_subscriber(&topic.image),
            ..request(caller, &Vhost::default(), edit)
        };
        self.edit(caller, &topic.image, edit, rights).await
    }

    /// Removes a subscription, if it exists. Fails like [`Self::subscribe`].
    pub async fn unsubscribe(
        &self,
        caller: &Caller,
        topic: &SnsTopic,
        queue: QueueId,
    ) -> Result<(), Refusal> {
        let (usual, own) = (topic.rights([queue]), topic.clone());
        let rights: RightsCheck = Box::new(move |caller: &Caller| {
            if caller.owns_exchange(&own.image, &own.name) {
                Ok(())
            } else {
                usual(caller)
            }
        });
        let Some(old) = topic.image.routing.subscription(&topic.name, queue) else {
            rights(caller)?;
            return self.spread(topic.image.index).await;
        };
        let edit = request(caller, &Vhost::default(), Edit::Unbind(Arc::clone(&old.binding)));
        self.edit(caller, &topic.image, edit, rights).await?;
        if self
            .current_image()?
            .routing
            .subscription(&topic.name, queue)
            .is_none_or(|now| now == old)
        {
            return Ok(());
        }
        Err(just_changed())
    }
}
