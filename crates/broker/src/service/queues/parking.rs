//! Finds a queue's *parking queues*: the stored queues that its dead-letter exchange can reach.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::queue::{DeadLetterExchange, QueueImage};
use tidelog_cluster::route::{self, Envelope, MAX_STEPS, Origin};
use tidelog_cluster::routing::{Arguments, Destination, ExchangeKind, ExchangeName};
use tidelog_types::{GroupId, QueueId};

/// The way of a queue's dead letters, as far as a caller may know it.
#[derive(Debug, Clone)]
pub struct LetterRoute {
    pub exchange: Option<ExchangeName>,
    pub queues: Vec<ParkingQueue>,
    /// Number of further queues, which are hidden or beyond the limit.
    pub others: usize,
}

#[derive(Debug, Clone)]
pub struct ParkingQueue {
    pub name: GroupId,
    /// Its unfinished messages. `None` if its coordinator did not answer.
    pub messages: Option<u64>,
    pub worker_count: u32,
}

/// True if a queue passes its messages on after a time, without any worker.
pub fn is_timer(queue: &QueueImage) -> bool {
    let settings = &queue.settings;
    queue.holds_delays() || (settings.time_to_live.is_some() && settings.dead_letter_exchange.is_some())
}

/// Returns the stored queues that a dead letter can reach, and the steps that this took.
pub(super) fn reach(image: &ClusterImage, target: &DeadLetterExchange) -> (BTreeSet<QueueId>, usize) {
    let first = target.vhost.exchange(&target.exchange);
    let may_read_headers = (image.routing.exchange(&first))
        .is_some_and(|one| matches!(one.kind, ExchangeKind::Headers | ExchangeKind::ConsistentHash));
    if let Some(key) = target.key.as_deref().filter(|_| !may_read_headers) {
        let envelope = Envelope {
            exchange: &target.exchange,
            keys: &[key],
            headers: &Arguments::new,
        };
        let Ok(route) = route::route(image, &target.vhost, envelope, Origin::DeadLetter, &|_| Ok(())) else {
            return (BTreeSet::new(), MAX_STEPS);
        };
        let all = route.stored.iter().chain(&route.sharers);
        return (all.map(|one| one.queue.id).collect(), route.steps);
    }
    // Each letter has its own key or headers, so any binding may match.
    let (mut queues, mut visited, mut open, mut steps) = (BTreeSet::new(), BTreeSet::new(), vec![first], 0);
    while let Some(name) = open.pop().filter(|_| steps < MAX_STEPS) {
        if !visited.insert(name.clone()) {
            continue;
        }
        open.extend(image.routing.alternate_of(&name));
        for binding in image.routing.bindings_from(&name) {
            steps += 1;
            match &binding.destination {
                Destination::Queue(id) => drop(queues.insert(*id)),
                Destination::Exchange(next) => open.push(next.clone()),
                Destination::Memory(_) => {}
            }
        }
    }
    (queues, steps)
}

/// Returns the exchanges from which bindings lead to a queue.
fn exchanges_before(image: &ClusterImage, queue: QueueId) -> BTreeSet<ExchangeName> {
    let (mut all, mut open) = (BTreeSet::new(), vec![Destination::Queue(queue)]);
    while let Some(destination) = open.pop() {
        for binding in image.routing.bindings_to(&destination) {
            if all.insert(binding.source.clone()) {
                open.push(Destination::Exchange(binding.source.clone()));
            }
        }
    }
    all
}

/// Returns the other queues whose dead letters can reach `parking`, in no order. The search ends
/// after as many steps as one message may take.
pub(super) fn exchange_sources<'a>(
    image: &'a ClusterImage,
    parking: &QueueImage,
) -> Vec<&'a Arc<QueueImage>> {
    let before = exchanges_before(image, parking.id);
    let is_near = |target: &DeadLetterExchange| {
        if target.exchange.is_empty() {
            return (target.key.as_ref()).is_some_and(|key| target.vhost.queue(key) == parking.name);
        }
        !before.is_empty() && {
            let first = target.vhost.exchange(&target.exchange);
            before.contains(&first)
                || image
                    .routing
                    .alternate_of(&first)
                    .is_some_and(|name| before.contains(&name))
        }
    };
    let (mut known, mut steps) = (BTreeMap::new(), 0);
    let is_source = |queue: &&'a Arc<QueueImage>| {
        let target = queue.settings.dead_letter_exchange.as_deref();
        let Some(target) = target.filter(|target| queue.id != parking.id && is_near(target)) else {
            return false;
        };
        let way = (target.vhost.prefix(), &target.exchange, &target.key);
        *known.entry(way).or_insert_with(|| {
            steps < MAX_STEPS && {
                let (queues, spent) = reach(image, target);
                steps += spent;
                queues.contains(&parking.id)
            }
        })
    };
    image.queues.values().filter(is_source).collect()
}

/// Returns the queues whose dead letters a queue can get through exchanges. A timer without
/// consumers is left out, because it only delays messages that have not failed.
pub(super) fn failing_sources<'a>(
    image: &'a ClusterImage,
    parking: &QueueImage,
) -> impl Iterator<Item = &'a Arc<QueueImage>> + use<'a> {
    let all = exchange_sources(image, parking).into_iter();
    all.filter(|queue| !is_timer(queue) || image.routing.consumer_count(queue.id) > 0)
}
