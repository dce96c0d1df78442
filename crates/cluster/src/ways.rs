//! The ways that messages take from exchanges to topics, and the readers that an exchange bars.
//!
//! From level 7 on no rule changes a message's route, because a colleague who leaves must not cut
//! off a queue. The reader is judged instead.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use tidelog_types::{QueueId, TopicId, UserName};

use crate::configs::{FormerQueues, FormerSource};
use crate::image::{ClusterImage, TopicImage};
use crate::queue::QueueSettings;
use crate::routing::{Binding, Destination, ExchangeName, Key, sns};
use crate::security::{Grantee, Operation, Resource};
use crate::subscription::{Status, status};

/// A place that messages pass.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stop {
    Routed(Destination),
    Topic(TopicId),
}

impl Stop {
    pub const fn queue(id: QueueId) -> Self {
        Self::Routed(Destination::Queue(id))
    }

    pub const fn exchange(name: ExchangeName) -> Self {
        Self::Routed(Destination::Exchange(name))
    }
}

/// The reason why an exchange's messages go on.
#[derive(Clone, Copy)]
enum Link<'a> {
    Binding(&'a Arc<Binding>),
    /// An alternate exchange, or a delay.
    Setting,
    Former(&'a FormerSource),
}

fn kept_topic(image: &ClusterImage, id: TopicId) -> Option<&Arc<TopicImage>> {
    image.topic(id).or_else(|| image.deleted_topic(id))
}

/// Visits the exchanges whose messages reach a stop, until `judge` has a result.
fn find_source<T>(
    image: &ClusterImage,
    last: Stop,
    mut judge: impl FnMut(&ExchangeName, Link<'_>) -> Option<T>,
) -> Option<T> {
    let routing = &image.routing;
    let (mut seen, mut open) = (BTreeSet::from([last.clone()]), vec![last]);
    while let Some(stop) = open.pop() {
        let mut earlier = Vec::new();
        let (mut bindings, mut unbound) = (Vec::new(), Vec::new());
        match &stop {
            Stop::Topic(id) => {
                let Some(topic) = kept_topic(image, *id) else {
                    continue;
                };
                let mut sources = topic.configs.former_queues().sources.iter();
                if let Some(found) = sources.find_map(|own| judge(&own.exchange, Link::Former(own))) {
                    return Some(found);
                }
                let is_bound = |id| routing.bindings_to(&Destination::Queue(id)).next().is_some();
                let routed = (image.queues_of(*id)).filter(|own| own.topics.len() == 1 || is_bound(own.id));
                let senders = image.dead_letter_sources(topic.name.as_str());
                earlier.extend(routed.chain(senders).map(|own| Stop::queue(own.id)));
            }
            Stop::Routed(Destination::Queue(id)) => {
                let Some(queue) = image.queues.get(id) else {
                    continue;
                };
                earlier.extend(queue.topics.iter().map(|own| Stop::Topic(own.id)));
                earlier.extend(image.letter_senders_by_name(&queue.name).map(Stop::queue));
                bindings.extend(routing.redriving_to(*id));
                let delayed = queue.settings.dead_letter_exchange.iter();
                let delayed = delayed.filter(|_| queue.holds_delays());
                unbound.extend(delayed.map(|own| own.vhost.exchange(&own.exchange)));
            }
            Stop::Routed(Destination::Exchange(name)) => {
                earlier.extend(image.letter_senders_to(name).map(Stop::queue));
                unbound.extend(routing.with_alternate(name).cloned());
            }
            Stop::Routed(Destination::Memory(_)) => {}
        }
        if let Stop::Routed(destination) = &stop {
            bindings.extend(routing.bindings_to(destination));
        }
        let bound = bindings.into_iter().map(|own| (&own.source, Link::Binding(own)));
        for (source, link) in bound.chain(unbound.iter().map(|name| (name, Link::Setting))) {
            if let Some(found) = judge(source, link) {
                return Some(found);
            }
            earlier.push(Stop::exchange(source.clone()));
        }
        open.extend(earlier.into_iter().filter(|stop| seen.insert(stop.clone())));
    }
    None
}

/// False if [`barred_source`] finds nothing for this user anywhere.
pub fn may_bar(image: &ClusterImage, user: &UserName) -> bool {
    image.security.has_topic_denies()
        || image.routing.held_bindings.held(Some(user)) > 0
        || image.has_former_sources()
}

/// Returns an exchange whose messages reach a stop, and that keeps `reader` from reading there.
/// That is one which is denied to the reader, or which it has bound with a right that it has lost.
pub fn barred_source(
    image: &ClusterImage,
    (reader, address): (Grantee<'_>, Option<IpAddr>),
    last: Stop,
) -> Option<ExchangeName> {
    let (rules, mut allowed) = (&image.security, None);
    find_source(image, last, |source, link| {
        let resource = Resource::Topic(source.as_str());
        if allowed.as_ref() == Some(source) || rules.allows(reader, address, Operation::Read, resource) {
            allowed = Some(source.clone());
            return None;
        }
        let binder = match link {
            Link::Binding(binding) => {
                let stamp = image.routing.stamp(&Key::Binding(Arc::clone(binding)));
                stamp.and_then(|own| own.creator.as_ref())
            }
            Link::Former(own) => own.binder.as_ref(),
            Link::Setting => None,
        };
        (binder == Some(reader.user) || rules.denies(reader, address, Operation::Read, resource))
            .then(|| source.clone())
    })
}

/// Returns the stops to which a queue with these settings sends its dead letters.
pub fn letter_stops(image: &ClusterImage, settings: &QueueSettings) -> Vec<Stop> {
    let topic = (settings.dead_letter_topic.as_ref()).and_then(|name| image.topic_by_name(name));
    let routed = settings.dead_letter_exchange.as_ref().and_then(|target| {
        let exchange = target.vhost.exchange(&target.exchange);
        match target.key.as_ref().filter(|_| exchange.is_default()) {
            Some(key) => Some(Stop::queue(image.queue_by_name(&target.vhost.queue(key))?.id)),
            None => Some(Stop::exchange(exchange)),
        }
    });
    (topic.map(|own| Stop::Topic(own.id)).into_iter())
        .chain(routed)
        .collect()
}

/// Returns the topics that messages can reach from these stops.
pub fn topics_behind(image: &ClusterImage, mut open: Vec<Stop>) -> Vec<&Arc<TopicImage>> {
    let (routing, mut seen, mut topics) = (&image.routing, BTreeSet::new(), Vec::new());
    while let Some(stop) = open.pop() {
        if !seen.insert(stop.clone()) {
            continue;
        }
        match stop {
            Stop::Topic(id) => {
                topics.extend(kept_topic(image, id));
                open.extend((image.queues_of(id)).flat_map(|own| letter_stops(image, &own.settings)));
            }
            Stop::Routed(Destination::Queue(id)) => {
                let own = image.queues.get(&id).into_iter().flat_map(|queue| &queue.topics);
                open.extend(own.map(|topic| Stop::Topic(topic.id)));
            }
            Stop::Routed(Destination::Exchange(name)) => {
                for binding in routing.bindings_from(&name) {
                    open.push(Stop::Routed(binding.destination.clone()));
                    open.extend(sns::redrive_queue(binding).map(Stop::queue));
                }
                open.extend(routing.alternate_of(&name).map(Stop::exchange));
            }
            Stop::Routed(Destination::Memory(_)) => {}
        }
    }
    topics
}

/// Returns a topic behind `to` from which a new way would bar a reader. Only the topics that
/// `counts` are looked at.
pub fn locked_topic(
    image: &ClusterImage,
    (from, to): (Stop, Vec<Stop>),
    counts: impl Fn(&TopicImage) -> bool,
) -> Option<&Arc<TopicImage>> {
    let rules = &image.security;
    if !rules.has_topic_denies() {
        return None;
    }
    let mut topics = topics_behind(image, to);
    topics.retain(|topic| counts(topic));
    topics.first()?;
    let mut seen = BTreeSet::new();
    let mut judge = |source: &ExchangeName| {
        seen.insert(source.clone()).then_some(())?;
        rules.read_denies(source.as_str()).find_map(|deny| {
            let reads = |topic: &TopicImage| {
                let resource = Resource::Topic(topic.name.as_str());
                (deny.user.as_ref()).is_none_or(|user| rules.allows(user, None, Operation::Read, resource))
            };
            topics.iter().copied().find(|topic| reads(topic))
        })
    };
    let direct = match &from {
        Stop::Routed(Destination::Exchange(name)) => judge(name),
        _ => None,
    };
    direct.or_else(|| find_source(image, from, |source, _| judge(source)))
}

/// Returns the topics that must remember exchanges once this queue is gone, since they keep its
/// messages. One exchange is enough for each deny, and for each binder that has lost its right.
pub(crate) fn after_deletion(image: &ClusterImage, queue: QueueId) -> Vec<TopicImage> {
    if sources_that_bar(image, Stop::queue(queue), |_| true).is_empty() {
        return Vec::new();
    }
    let remember = |topic: &Arc<TopicImage>| {
        let (resource, old) = (
            Resource::Topic(topic.name.as_str()),
            topic.configs.former_queues(),
        );
        let reads = |user: Grantee<'_>| image.security.allows(user, None, Operation::Read, resource);
        let sources = sources_that_bar(image, Stop::Topic(topic.id), reads);
        (sources != old.sources).then(|| TopicImage {
            configs: (topic.configs.clone()).with_former_queues(FormerQueues { sources, ..*old }),
            ..TopicImage::clone(topic)
        })
    };
    let topics = topics_behind(image, vec![Stop::queue(queue)]);
    topics.into_iter().filter_map(remember).collect()
}

fn sources_that_bar(
    image: &ClusterImage,
    last: Stop,
    reads: impl Fn(Grantee<'_>) -> bool,
) -> Vec<FormerSource> {
    let (rules, mut sources) = (&image.security, BTreeSet::new());
    let (mut seen, mut denies, mut binders) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    find_source(image, last, |exchange, link| {
        let binder = match link {
            Link::Binding(binding) => {
                let stamp = image.routing.stamp(&Key::Binding(Arc::clone(binding)));
                let lapsed = stamp.filter(|own| status(image, rules, binding, own) == Status::Lapsed);
                lapsed.and_then(|own| {
                    let teams = own.subscriber.as_ref().map_or(&[][..], |own| &own.teams);
                    (own.creator.as_ref()).filter(|user| {
                        reads(Grantee {
                            teams,
                            ..Grantee::from(*user)
                        })
                    })
                })
            }
            Link::Former(own) => own.binder.as_ref(),
            Link::Setting => None,
        };
        let binder = binder.filter(|user| binders.insert((*user).clone())).cloned();
        let known = denies.len();
        if seen.insert(exchange.clone()) {
            denies.extend(rules.read_denies(exchange.as_str()));
        }
        if binder.is_some() || denies.len() > known {
            let exchange = exchange.clone();
            sources.insert(FormerSource { exchange, binder });
        }
        None::<()>
    });
    sources.into_iter().collect()
}
