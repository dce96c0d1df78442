//! Judges the creators of bindings, and the readers of the queues behind them. From level 7 on no
//! rule changes a message's route, because a colleague who leaves must not cut off a queue.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use tidelog_types::{QueueId, TopicId};

use crate::image::ClusterImage;
use crate::routing::{Binding, Destination, ExchangeName, Key, Stamp, sns};
use crate::security::{Grantee, Operation, Resource, SecurityImage};

/// No client has this address. A user who is denied at some hosts may have others.
const ANY_HOST: IpAddr = IpAddr::V4(Ipv4Addr::BROADCAST);

/// The status of a binding's creator by the rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Allowed,
    /// No rule allows it any more.
    Lapsed,
    Denied,
}

/// A binding needs read on its source, and write on an exchange that is its destination. An SNS
/// subscription needs write on its queue's topic. `security` may be other rules than the image's.
pub fn status(image: &ClusterImage, security: &SecurityImage, binding: &Binding, stamp: &Stamp) -> Status {
    let Some(user) = &stamp.creator else {
        return Status::Allowed;
    };
    let (teams, address) = stamp
        .subscriber
        .as_ref()
        .map_or((&[][..], None), |own| (&own.teams, own.address));
    let (grantee, source) = (
        Grantee {
            user,
            teams,
            has_all: false,
        },
        Resource::Topic(binding.source.as_str()),
    );
    let destination = match &binding.destination {
        Destination::Exchange(name) => Some(name.as_str()),
        _ => image
            .routing
            .subscription_of(binding)
            .and_then(|own| topic_of(image, own.queue)),
    };
    let is_denied = security.denies(grantee, Some(ANY_HOST), Operation::Read, source)
        || destination.is_some_and(|name| {
            security.denies(grantee, Some(ANY_HOST), Operation::Write, Resource::Topic(name))
        });
    let exists = !user.is_local() || security.user(user).is_some();
    if is_denied {
        Status::Denied
    } else if exists && security.allows(grantee, address, Operation::Read, source) {
        Status::Allowed
    } else {
        Status::Lapsed
    }
}

/// True if a deny concerns the creator of a binding from level 6 on.
pub(crate) fn is_denied(image: &ClusterImage, binding: &Arc<Binding>) -> bool {
    let stamp = image.routing.stamp(&Key::Binding(Arc::clone(binding)));
    stamp.is_some_and(|own| {
        own.subscriber.is_some() && status(image, &image.security, binding, own) == Status::Denied
    })
}

/// Returns the creator of a binding that a deny stops. That happens only below level 7, because a
/// broker of 1.1.0 would let the denied user read the queue.
pub(crate) fn stopped_for<'a>(
    image: &'a ClusterImage,
    binding: &Arc<Binding>,
) -> Option<&'a tidelog_types::UserName> {
    let may_stop = image.feature_level < crate::level::SEVENTH && image.security.has_denies();
    (may_stop && is_denied(image, binding)).then_some(())?;
    let stamp = image.routing.stamp(&Key::Binding(Arc::clone(binding)))?;
    stamp.creator.as_ref()
}

fn topic_of(image: &ClusterImage, queue: QueueId) -> Option<&str> {
    let topic = image.queues.get(&queue)?.topics.first()?;
    Some(image.topic(topic.id)?.name.as_str())
}

/// False if [`barred_source`] finds nothing for this user at any queue.
pub fn may_bar(image: &ClusterImage, user: &tidelog_types::UserName) -> bool {
    image.security.has_denies() || image.routing.held_bindings.held(Some(user)) > 0
}

/// Returns an exchange whose messages reach a queue, and that keeps `reader` from reading it. That
/// is one which is denied to the reader, or which it has bound with a right that it has lost.
pub fn barred_source(
    image: &ClusterImage,
    (reader, address): (Grantee<'_>, Option<IpAddr>),
    queue: Destination,
) -> Option<ExchangeName> {
    let (routing, rules) = (&image.routing, &image.security);
    let (mut seen, mut open) = (BTreeSet::from([queue.clone()]), vec![queue]);
    let mut topics = BTreeSet::new();
    while let Some(destination) = open.pop() {
        let feeders = feeders(image, &destination, &mut topics)
            .into_iter()
            .map(Destination::Queue);
        open.extend(feeders.filter(|feeder| seen.insert(feeder.clone())));
        let delayed = delayed_exchange(image, &destination);
        let (redrives, alternates) = match &destination {
            Destination::Queue(id) => (Some(routing.redriving_to(*id)), None),
            Destination::Exchange(name) => (None, Some(routing.with_alternate(name))),
            Destination::Memory(_) => (None, None),
        };
        let bindings = routing
            .bindings_to(&destination)
            .chain(redrives.into_iter().flatten());
        let ways = bindings.map(|binding| (&binding.source, Some(binding)));
        let mut allowed = None;
        let unbound = alternates.into_iter().flatten().chain(&delayed);
        for (source, binding) in ways.chain(unbound.map(|name| (name, None))) {
            if allowed == Some(source) {
                continue;
            }
            let resource = Resource::Topic(source.as_str());
            let stamp = || routing.stamp(&Key::Binding(Arc::clone(binding?)));
            if rules.allows(reader, address, Operation::Read, resource) {
                allowed = Some(source);
            } else if rules.denies(reader, address, Operation::Read, resource)
                || stamp().is_some_and(|own| own.creator.as_ref() == Some(reader.user))
            {
                return Some(source.clone());
            }
            if seen.insert(Destination::Exchange(source.clone())) {
                open.push(Destination::Exchange(source.clone()));
            }
        }
    }
    None
}

/// Returns the queues that lead to a topic: those that messages can be routed to, and those whose
/// dead letters it gets. If there is one of the first kind, [`barred_source`] finds all from it.
pub fn entrances(image: &ClusterImage, topic: TopicId) -> impl Iterator<Item = (QueueId, bool)> {
    let is_bound = |id| (image.routing.bindings_to(&Destination::Queue(id)).next()).is_some();
    let routed = (image.queues_of(topic)).filter(move |queue| queue.topics.len() == 1 || is_bound(queue.id));
    let senders = image.dead_letter_sources(image.topic(topic).map_or("", |own| own.name.as_str()));
    (routed.map(|queue| (queue.id, true))).chain(senders.map(|queue| (queue.id, false)))
}

/// Returns the queues whose records come here without a binding, but for those of `seen` topics.
fn feeders(image: &ClusterImage, destination: &Destination, seen: &mut BTreeSet<TopicId>) -> Vec<QueueId> {
    match destination {
        Destination::Exchange(name) => image.letter_senders_to(name).collect(),
        Destination::Memory(_) => Vec::new(),
        Destination::Queue(id) => image.queues.get(id).map_or_default(|queue| {
            let topics = queue.topics.iter().filter(|own| seen.insert(own.id));
            let by_topics = topics.flat_map(|own| entrances(image, own.id).map(|(id, _)| id));
            by_topics
                .chain(image.letter_senders_by_name(&queue.name))
                .collect()
        }),
    }
}

/// Returns the exchange whose delayed messages wait in this queue.
fn delayed_exchange(image: &ClusterImage, destination: &Destination) -> Option<ExchangeName> {
    let Destination::Queue(id) = destination else {
        return None;
    };
    let queue = image.queues.get(id).filter(|queue| queue.holds_delays())?;
    let target = queue.settings.dead_letter_exchange.as_ref()?;
    Some(target.vhost.exchange(&target.exchange))
}

/// Returns the stored queues that messages can reach from here.
pub fn queues_behind(image: &ClusterImage, first: Destination) -> BTreeSet<QueueId> {
    let (mut seen, mut open) = (BTreeSet::from([first.clone()]), vec![first]);
    while let Some(destination) = open.pop() {
        let Destination::Exchange(name) = destination else {
            continue;
        };
        let bindings = || image.routing.bindings_from(&name);
        let next = (bindings().map(|binding| binding.destination.clone()))
            .chain(bindings().filter_map(|binding| sns::redrive_queue(binding).map(Destination::Queue)))
            .chain(image.routing.alternate_of(&name).map(Destination::Exchange));
        open.extend(next.filter(|next| seen.insert(next.clone())));
    }
    let stored = seen.into_iter().filter_map(|destination| match destination {
        Destination::Queue(id) => Some(id),
        _ => None,
    });
    stored.collect()
}
