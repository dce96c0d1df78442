//! Edits of the [routing](crate::routing), and the expiry of queues.

use std::sync::Arc;

use tidelog_types::space::Space;
use tidelog_types::{BrokerId, ErrorCode, GroupId, QueueId, Refusal};

use super::{Decision, ending, refuse};
use crate::cascade::{Draft, is_unused};
use crate::change::Change;
use crate::ids::BrokerIncarnation;
use crate::image::{ClusterImage, MetadataIndex};
use crate::level::{self, SIXTH};
use crate::outcome::CommandOutput;
use crate::queue::{MAX_NOTES_BYTES, QueueImage, notes_fit};
use crate::route::{MAX_STORED_TARGETS, StoredTarget, check_load};
use crate::routing::sns::{self, Subscription};
use crate::routing::{
    AlterRouting, Arguments, Binding, Consumer, Destination, Edit, EditRequest, Entry, Exchange,
    ExchangeName, Key, Policy, Stamp, size_bytes,
};
use crate::subscription::{Status, is_denied, status};

/// Maximum number of a vhost's policies in one layer. Each of its queues is compared with all.
const MAX_VHOST_POLICIES: usize = 250;

/// The effect that a valid edit would have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EditEffect {
    Change,
    /// The metadata is as requested, at the latest since this index.
    NoneSince(MetadataIndex),
}

pub(super) fn alter(image: &ClusterImage, index: MetadataIndex, alter: &AlterRouting) -> Decision {
    let broker = alter.sender.broker;
    if !image.is_unfenced_as(alter.sender) {
        return Err(ended(alter.sender));
    }
    if image.routing.sequence(broker) >= Some(alter.sequence) {
        let text = format!("broker {broker} has already sent a later change of the routing");
        return refuse(ErrorCode::StaleBrokerEpoch, text);
    }
    let (mut draft, mut results) = (Draft::new(image, index), Vec::new());
    draft.set(Entry::Sequence(broker, alter.sequence), None);
    for request in &alter.edits {
        let effect = check_edit(&draft.image, alter.sender, request);
        if effect == Ok(EditEffect::Change) {
            apply(&mut draft, request);
        }
        results.push(effect.map(drop));
    }
    Ok((draft.changes, CommandOutput::RoutingAltered(results)))
}

/// Deletes the queues that have not been used since their marks.
pub(super) fn expire(
    image: &ClusterImage,
    index: MetadataIndex,
    marks: &[(QueueId, MetadataIndex)],
) -> (Vec<Change>, CommandOutput) {
    let mut draft = Draft::new(image, index);
    for &(queue, mark) in marks {
        let last_use = image.routing.last_uses.get(&queue);
        if last_use.is_some_and(|stamp| stamp.index == mark) && is_unused(image, queue) {
            draft.delete_queue(queue, None);
        }
    }
    (draft.changes, CommandOutput::QueueChanged)
}

/// Completes a decision that ends a broker's incarnation. Topics are purged last, because the
/// decision may change their partitions.
pub(super) fn evict(
    image: &ClusterImage,
    index: MetadataIndex,
    broker: BrokerId,
    decision: Decision,
) -> Decision {
    let (mut changes, output) = decision?;
    let mut draft = Draft::new(image, index);
    draft.evict(broker);
    changes.extend(draft.changes);
    Ok((changes, output))
}

/// Validates an edit. Brokers call this too, so that a repeated declaration writes nothing.
pub fn check_edit(
    image: &ClusterImage,
    sender: BrokerIncarnation,
    request: &EditRequest,
) -> Result<EditEffect, Refusal> {
    level::check_edit(image, &request.edit)?;
    let check = Check {
        image,
        sender,
        request,
    };
    let stored = |key: Key| {
        image
            .routing
            .stamp(&key)
            .map(|stamp| EditEffect::NoneSince(stamp.index))
    };
    match &request.edit {
        Edit::DeclareExchange(name, exchange) => check.declare_exchange(name, exchange),
        Edit::DeleteExchange { name, if_unused } => check.delete_exchange(name, *if_unused),
        Edit::Bind(binding) if image.routing.sns_topic(&binding.source).is_some() => {
            Err(sns::only_through_sns(&binding.source))
        }
        Edit::Bind(binding) | Edit::Subscribe(binding, _) if takes_over(image, request, binding) => {
            check.take_over(binding)
        }
        Edit::Bind(binding) => {
            stored(Key::Binding(Arc::clone(binding))).map_or_else(|| check.bind(binding), Ok)
        }
        Edit::Unbind(binding) => {
            check_ends(binding)?;
            Ok(check.removal(&Key::Binding(Arc::clone(binding))))
        }
        Edit::DeleteQueue { queue, if_unused, .. } => match image.live_queue(*queue) {
            Some(queue) if *if_unused && image.routing.consumer_count(queue.id) > 0 => {
                Err(request.vhost.queue_in_use(queue.declared_name()))
            }
            Some(_) => Ok(EditEffect::Change),
            None => Ok(EditEffect::NoneSince(image.index)),
        },
        Edit::Attach(id, consumer) => {
            stored(Key::Consumer(*id)).map_or_else(|| check.attach(id.owner, consumer), Ok)
        }
        Edit::Claim(id, name) => stored(Key::Claim(*id)).map_or_else(|| check.claim(id.owner, name), Ok),
        Edit::Detach(_) | Edit::Evict(_) | Edit::Release(_) => Ok(EditEffect::Change),
        Edit::Touch(queue) => check.queue(*queue).map(|_| EditEffect::Change),
        Edit::SetPolicy(policy) => check.set_policy(policy),
        Edit::DeletePolicy(id) => Ok(check.removal(&Key::Policy(id.clone()))),
        Edit::Annotate(name, changes) => check.annotate(name, changes),
        Edit::Subscribe(binding, seen) => {
            stored(Key::Binding(Arc::clone(binding))).map_or_else(|| check.subscribe(binding, *seen), Ok)
        }
    }
}

/// A binding belongs to the last user who has bound it. For the same user it changes only if that
/// matters, because each of its workers may have another address.
fn takes_over(image: &ClusterImage, request: &EditRequest, binding: &Arc<Binding>) -> bool {
    let Some(stamp) = image.routing.stamp(&Key::Binding(Arc::clone(binding))) else {
        return false;
    };
    request.subscriber.is_some()
        && (&stamp.creator, &stamp.subscriber) != (&request.user, &request.subscriber)
        && (stamp.subscriber.as_ref().map(|own| &own.teams)
            != request.subscriber.as_ref().map(|own| &own.teams)
            || stamp.creator != request.user
            || status(image, &image.security, binding, stamp) != Status::Allowed)
}

fn apply(draft: &mut Draft, request: &EditRequest) {
    let user = request.user.clone();
    let stamp = Stamp {
        index: draft.image.index,
        creator: user.clone(),
        subscriber: request.subscriber.clone(),
    };
    match request.edit.clone() {
        Edit::DeclareExchange(name, new) => {
            let routing = &draft.image.routing;
            let known = routing
                .exchange(&name)
                .zip(routing.stamp(&Key::Exchange(name.clone())));
            let (mut exchange, stamp) =
                known.map_or((new, stamp), |(own, stamp)| (own.clone(), stamp.clone()));
            exchange.vhost = (draft.image.feature_level >= SIXTH).then(|| request.vhost.clone());
            draft.extend(vec![Change::RoutingSet(Entry::Exchange(name, exchange), stamp)]);
        }
        Edit::SetPolicy(policy) => draft.change_policy(&policy.id(), Some((policy, stamp))),
        Edit::DeletePolicy(id) => draft.change_policy(&id, None),
        Edit::DeleteExchange { name, .. } => draft.delete_exchange(&name),
        Edit::Bind(binding) => draft.extend(vec![Change::RoutingSet(Entry::Binding(binding), stamp)]),
        Edit::Unbind(binding) => draft.unbind(vec![binding]),
        Edit::Subscribe(binding, _) => {
            draft.end_superseded(&binding);
            if let Some(old) = draft
                .image
                .routing
                .subscription_of(&binding)
                .filter(|old| old.binding != binding)
            {
                draft.remove(Key::Binding(Arc::clone(&old.binding)));
            }
            draft.extend(vec![Change::RoutingSet(Entry::Binding(binding), stamp)]);
        }
        Edit::Annotate(name, changes) => {
            let routing = &draft.image.routing;
            let known = routing.exchange(&name).cloned();
            if let Some((mut topic, stamp)) = known.zip(routing.stamp(&Key::Exchange(name.clone())).cloned())
            {
                topic.arguments = sns::changed(&topic.arguments, &changes);
                draft.extend(vec![Change::RoutingSet(Entry::Exchange(name, topic), stamp)]);
            }
        }
        Edit::DeleteQueue {
            queue,
            topic_deleted_ms,
            ..
        } => ending::delete(draft, queue, topic_deleted_ms),
        Edit::Attach(id, consumer) => draft.set(Entry::Consumer(id, consumer), user),
        Edit::Detach(id) => draft.detach(id, false),
        Edit::Evict(id) => draft.detach(id, true),
        Edit::Claim(id, name) => draft.set(Entry::Claim(id, name), user),
        Edit::Release(id) => draft.release(id),
        Edit::Touch(queue) => draft.touch(queue),
    }
}

/// Refuses the attributes and tags of an SNS topic if they are too large.
fn check_notes(name: &ExchangeName, arguments: &Arguments) -> Result<(), Refusal> {
    let texts = arguments
        .iter()
        .filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)));
    if notes_fit(texts, Some(sns::TOPIC_POLICY)) {
        return Ok(());
    }
    let text = format!("the tags and attributes of topic \"{name}\" would exceed {MAX_NOTES_BYTES} bytes");
    Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice("remove some tags, or shorten them"))
}

fn ended(owner: BrokerIncarnation) -> Refusal {
    let text = format!("broker {} has lost contact with the cluster", owner.broker);
    Refusal::new(ErrorCode::StaleBrokerEpoch, text).with_advice("connect again")
}

fn check_ends(binding: &Binding) -> Result<(), Refusal> {
    if let Destination::Exchange(name) = &binding.destination {
        name.check_not_default()?;
    }
    binding.source.check_not_default()
}

struct Check<'a> {
    image: &'a ClusterImage,
    sender: BrokerIncarnation,
    request: &'a EditRequest,
}

impl Check<'_> {
    fn declare_exchange(&self, name: &ExchangeName, exchange: &Exchange) -> Result<EditEffect, Refusal> {
        name.check_not_default()?;
        let (routing, vhost) = (&self.image.routing, &self.request.vhost);
        let local = vhost.local(name.as_str());
        if let Some(known) = routing.exchange(name) {
            // An operator may have created a vhost's exchange by its full name.
            if let Some(first) = known.vhost.as_ref().filter(|first| !first.prefix().is_empty())
                && self.image.feature_level >= level::SEVENTH
            {
                vhost.check_own(first, "exchange", local)?;
            }
            known.check_equivalent(exchange, vhost, local)?;
            // An exchange that 1.0.0 has stored learns its vhost now.
            if known.vhost.is_none()
                && self.image.feature_level >= SIXTH
                && Exchange::built_in(name).is_none()
            {
                return Ok(EditEffect::Change);
            }
            return Ok(EditEffect::NoneSince(routing.declared_at(name)));
        }
        vhost.check_unreserved("exchange", local)?;
        if exchange.is_sns() {
            check_notes(name, &exchange.arguments)?;
        }
        let bytes = (0, size_bytes(&exchange.arguments));
        self.image
            .check_tags(Space::ExchangeTagBytes, self.request.user.as_ref(), bytes)?;
        self.addition(Space::Exchanges, 1)
    }

    fn sns_topic(&self, name: &ExchangeName) -> Result<&Exchange, Refusal> {
        self.image
            .routing
            .sns_topic(name)
            .ok_or_else(|| sns::no_topic(name.as_str()))
    }

    fn annotate(&self, name: &ExchangeName, changes: &Arguments) -> Result<EditEffect, Refusal> {
        let old = &self.sns_topic(name)?.arguments;
        let new = sns::changed(old, changes);
        check_notes(name, &new)?;
        let stamp = self.image.routing.stamp(&Key::Exchange(name.clone()));
        let creator = stamp.and_then(|stamp| stamp.creator.as_ref());
        self.image.check_tags(
            Space::ExchangeTagBytes,
            creator,
            (size_bytes(old), size_bytes(&new)),
        )?;
        Ok(if new == *old {
            EditEffect::NoneSince(self.image.index)
        } else {
            EditEffect::Change
        })
    }

    fn subscribe(&self, binding: &Arc<Binding>, seen: Option<MetadataIndex>) -> Result<EditEffect, Refusal> {
        let (routing, topic) = (&self.image.routing, &binding.source);
        self.sns_topic(topic)?;
        let new = Subscription::of(binding).ok_or_else(|| sns::only_through_sns(topic))?;
        self.queue(new.queue)?;
        let old = routing.subscription_of(binding).cloned();
        let stamp = old
            .as_ref()
            .and_then(|old| routing.stamp(&Key::Binding(Arc::clone(&old.binding))));
        if stamp.map(|stamp| stamp.index) != seen {
            return Err(sns::just_changed());
        }
        let others = || {
            routing
                .subscriptions(topic)
                .filter(|other| other.queue != new.queue)
        };
        let full = |most: usize, what: &str| {
            let text = format!("topic \"{topic}\" already has {most} {what}");
            Err(Refusal::new(ErrorCode::PolicyViolation, text)
                .with_advice("remove some, or use a second topic"))
        };
        if others().count() >= MAX_STORED_TARGETS {
            return full(MAX_STORED_TARGETS, "subscriptions");
        }
        if new.has_filter() && others().filter(|other| other.has_filter()).count() >= sns::MAX_FILTERS {
            return full(sns::MAX_FILTERS, "subscriptions with a filter policy");
        }
        let own = old
            .as_ref()
            .filter(|_| stamp.is_some_and(|stamp| stamp.creator == self.request.user));
        match binding
            .weight()
            .saturating_sub(own.map_or(0, |old| old.binding.weight()))
        {
            0 => Ok(EditEffect::Change),
            more => self.addition(Space::Bindings, more),
        }
    }

    fn delete_exchange(&self, name: &ExchangeName, if_unused: bool) -> Result<EditEffect, Refusal> {
        name.check_not_default()?;
        let vhost = &self.request.vhost;
        let local = vhost.local(name.as_str());
        let subject = vhost.subject("exchange", local);
        if Exchange::built_in(name).is_some() || vhost.check_unreserved("exchange", local).is_err() {
            return refuse(
                ErrorCode::InvalidTopicException,
                format!("deletion of system {subject} not allowed"),
            );
        }
        if if_unused && self.image.routing.binding_count(name) > 0 {
            return refuse(ErrorCode::InvalidRequest, format!("{subject} in use"));
        }
        Ok(self.removal(&Key::Exchange(name.clone())))
    }

    /// A policy belongs to the last user who has set it.
    fn set_policy(&self, policy: &Policy) -> Result<EditEffect, Refusal> {
        let (routing, request, id) = (&self.image.routing, self.request, policy.id());
        let known = routing.policy(&id).zip(routing.stamp(&Key::Policy(id.clone())));
        match known {
            Some((known, stamp)) if stamp.creator == request.user => {
                let is_same = **known == *policy && stamp.subscriber == request.subscriber;
                Ok(if is_same {
                    EditEffect::NoneSince(stamp.index)
                } else {
                    EditEffect::Change
                })
            }
            None if routing.policies_of(&policy.vhost, policy.is_operator).count() >= MAX_VHOST_POLICIES => {
                let text = format!(
                    "vhost '{}' already has {MAX_VHOST_POLICIES} policies",
                    policy.vhost
                );
                Err(Refusal::new(ErrorCode::PolicyViolation, text).with_advice("join some by their patterns"))
            }
            _ => self.addition(Space::Policies, 1),
        }
    }

    fn bind(&self, binding: &Binding) -> Result<EditEffect, Refusal> {
        check_ends(binding)?;
        let kind = self.exchange(&binding.source)?.kind;
        binding.check(kind)?;
        match &binding.destination {
            Destination::Queue(id) => StoredTarget::of(self.image, self.queue(*id)?).map(drop)?,
            Destination::Memory(id) => self.owns(id.owner)?,
            Destination::Exchange(name) if self.exchange(name)?.is_sns() => {
                return Err(sns::only_through_sns(name));
            }
            Destination::Exchange(_) => {}
        }
        check_load(self.image, binding, kind)?;
        self.addition(Space::Bindings, binding.weight())
    }

    /// A user without room for the binding leaves it with its owner, unless that one is denied.
    fn take_over(&self, binding: &Arc<Binding>) -> Result<EditEffect, Refusal> {
        let stamp = self.image.routing.stamp(&Key::Binding(Arc::clone(binding)));
        let Some(stamp) = stamp.filter(|stamp| stamp.creator != self.request.user) else {
            return Ok(EditEffect::Change);
        };
        match self.addition(Space::Bindings, binding.weight()) {
            Err(_) if !is_denied(self.image, binding) => Ok(EditEffect::NoneSince(stamp.index)),
            other => other,
        }
    }

    fn attach(&self, owner: BrokerIncarnation, consumer: &Consumer) -> Result<EditEffect, Refusal> {
        self.owns(owner)?;
        let (queue, routing) = (self.queue(consumer.queue)?, &self.image.routing);
        let oldest = routing
            .consumers_of(queue.id)
            .next()
            .and_then(|id| routing.consumer(id));
        let is_excluded = match oldest {
            Some(oldest) => oldest.exclusive || consumer.exclusive,
            None => consumer.exclusive && queue.has_single_consumer(),
        };
        if is_excluded {
            return Err(self.request.vhost.in_exclusive_use(queue.declared_name()));
        }
        self.addition(Space::Consumers, 1)
    }

    fn claim(&self, owner: BrokerIncarnation, name: &GroupId) -> Result<EditEffect, Refusal> {
        self.owns(owner)?;
        let vhost = &self.request.vhost;
        let local = vhost.local(name.as_str());
        if self.image.queue_by_name(name).is_some() || self.image.routing.claimant(name).is_some() {
            return Err(vhost.locked(local));
        }
        vhost.check_unreserved("queue", local)?;
        self.addition(Space::ExclusiveQueues, 1)
    }

    fn owns(&self, owner: BrokerIncarnation) -> Result<(), Refusal> {
        if owner == self.sender {
            Ok(())
        } else {
            Err(ended(owner))
        }
    }

    fn exchange(&self, name: &ExchangeName) -> Result<&Exchange, Refusal> {
        let vhost = &self.request.vhost;
        self.image
            .routing
            .exchange(name)
            .ok_or_else(|| vhost.no_exchange(vhost.local(name.as_str())))
    }

    fn queue(&self, id: QueueId) -> Result<&Arc<QueueImage>, Refusal> {
        let queue = self.image.live_queue(id);
        queue.ok_or_else(|| Refusal::new(ErrorCode::GroupIdNotFound, "the queue has just been deleted"))
    }

    fn addition(&self, space: Space, weight: usize) -> Result<EditEffect, Refusal> {
        match self
            .image
            .holdings(space)
            .check(space, self.request.user.as_ref(), weight)
        {
            Ok(()) => Ok(EditEffect::Change),
            Err(full) => Err(full.with_advice(format!("remove unused {}", space.unit()))),
        }
    }

    fn removal(&self, key: &Key) -> EditEffect {
        match self.image.routing.stamp(key) {
            Some(_) => EditEffect::Change,
            None => EditEffect::NoneSince(self.image.index),
        }
    }
}
