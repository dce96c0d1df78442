//! Judges the creators of bindings.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use tidelog_types::QueueId;

use crate::image::ClusterImage;
use crate::routing::{Binding, Destination, Key, Stamp};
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
    let may_stop = image.feature_level < crate::level::SEVENTH && image.security.has_topic_denies();
    (may_stop && is_denied(image, binding)).then_some(())?;
    let stamp = image.routing.stamp(&Key::Binding(Arc::clone(binding)))?;
    stamp.creator.as_ref()
}

fn topic_of(image: &ClusterImage, queue: QueueId) -> Option<&str> {
    let topic = image.queues.get(&queue)?.topics.first()?;
    Some(image.topic(topic.id)?.name.as_str())
}
