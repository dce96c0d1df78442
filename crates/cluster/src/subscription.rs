//! Judges the creators of bindings, and the readers of the queues behind them. From level 7 on no
//! rule changes a message's route, because a colleague who leaves must not cut off a queue.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use tidelog_types::QueueId;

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
    let (mut seen, mut open) = (BTreeSet::new(), vec![queue]);
    while let Some(destination) = open.pop() {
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
        for (source, binding) in ways.chain(alternates.into_iter().flatten().map(|name| (name, None))) {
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
            if seen.insert(source.clone()) {
                open.push(Destination::Exchange(source.clone()));
            }
        }
    }
    None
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
