//! Finds the queues of a message, and the rights that publishing it needs.
//!
//! The right on an exchange covers its bindings and its alternate exchange, because their creators
//! had the rights on both ends. The default exchange reaches every queue without a binding. So it
//! needs the right on each queue's topic, however a message gets there.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_filter::{Attribute, Matcher};
use tidelog_types::setting::queue::MAX_TIME_TO_LIVE;
use tidelog_types::{ErrorCode, PartitionIndex, QueueId, Refusal, UserName};

use crate::image::{ClusterImage, TopicImage};
use crate::queue::QueueImage;
use crate::queue::filter::{fits, words};
use crate::routing::sns::Subscription;
use crate::routing::{
    Arguments, Binding, DeadLetterExchange, Destination, Exchange, ExchangeKind, ExchangeName, HASH_STEPS,
    MAX_NAME_BYTES, MemoryQueueId, Table, Value, Vhost, fnv, header_steps, pattern_steps, sns, topic_of,
};
use crate::subscription::stopped_for;

/// Maximum number of topics for one message.
pub const MAX_STORED_TARGETS: usize = 1000;
/// Maximum work for one message. A step is about one lookup, or one comparison with a binding.
pub const MAX_STEPS: usize = 200_000;
/// Steps for finding a queue by name and checking the right on it.
const QUEUE_STEPS: usize = 16;
/// The header with the milliseconds for which a delayed exchange holds a message back.
pub const DELAY_HEADER: &str = "x-delay";

/// The parts of a message that decide its route.
#[derive(Clone, Copy)]
pub struct Envelope<'a> {
    /// The name within the vhost.
    pub exchange: &'a str,
    /// The routing key, and those of the headers `CC` and `BCC`.
    pub keys: &'a [&'a str],
    /// Called at most once, and only at an exchange that reads headers.
    pub headers: &'a dyn Fn() -> Arguments,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Route {
    /// Each topic occurs once, even if several of its queues are bound.
    pub stored: Vec<StoredTarget>,
    /// The further queues of those topics, ordered by topic.
    pub sharers: Vec<StoredTarget>,
    /// The bound queues that can take no message, as without a topic. They refuse their copies.
    pub suspended: Vec<Arc<QueueImage>>,
    /// Each queue occurs once. Only its broker knows whether it still exists.
    pub memory: Vec<MemoryQueueId>,
    /// Set if the queue of a delayed exchange is among `stored`.
    pub delay: Option<Delay>,
    pub origin: Origin,
    /// The work that was done, up to [`MAX_STEPS`].
    pub steps: usize,
}

/// The facts that a delayed message needs in its exchange's queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delay {
    pub time: Duration,
    /// All routing keys. The message itself has lost those of `BCC`.
    pub keys: Vec<String>,
    /// Number of copies that the present bindings would make. The publisher pays for them.
    pub copies: usize,
}

/// The longest delays of the partitions of an exchange's queue, apart from the last. A partition
/// knows only so many due times at once, and many long delays must not hide a short one.
pub const DELAY_CLASSES: [Duration; 3] = [
    Duration::from_mins(1),
    Duration::from_hours(1),
    Duration::from_hours(24),
];

impl Delay {
    pub fn partition(&self) -> PartitionIndex {
        PartitionIndex(DELAY_CLASSES.partition_point(|longest| *longest < self.time) as u32)
    }
}

/// Returns the queue in which a delayed exchange's messages wait.
pub fn delay_queue<'a>(image: &'a ClusterImage, exchange: &ExchangeName) -> Option<&'a Arc<QueueImage>> {
    let queue = image.queue_by_name(&exchange.delay_queue());
    queue.filter(|queue| queue.holds_delays() && !queue.is_ending())
}

/// Returns the delay that a header [`DELAY_HEADER`] asks for. Clients send it in several types.
pub fn delay_in(header: &Value) -> Option<Duration> {
    let ms = match header {
        Value::Integer(ms) => *ms,
        Value::Float(bits) => f64::from_bits(*bits) as i64,
        other => other.as_str()?.parse().ok()?,
    };
    (ms > 0).then(|| Duration::from_millis(ms.unsigned_abs()).min(MAX_TIME_TO_LIVE))
}

impl Route {
    /// Returns the route to these stored queues.
    pub fn of(stored: Vec<StoredTarget>) -> Self {
        let mut route = Self {
            stored,
            ..Self::default()
        };
        route.merge_sharers();
        route
    }

    /// Leaves one target for each topic in `stored`.
    fn merge_sharers(&mut self) {
        self.stored
            .sort_unstable_by_key(|target| (target.topic.id, target.queue.id));
        self.stored.dedup_by_key(|target| target.queue.id);
        let mut last = None;
        let is_further = |target: &mut StoredTarget| last.replace(target.topic.id) == Some(target.topic.id);
        self.sharers = self.stored.extract_if(.., is_further).collect();
    }

    /// True if one of the stored queues sends its dead letters on.
    pub fn forwards_dead(&self) -> bool {
        let mut targets = self.stored.iter().chain(&self.sharers);
        targets.any(|target| target.queue.settings.forwards_dead())
    }

    pub const fn copy_count(&self) -> usize {
        self.stored.len() + self.memory.len()
    }

    pub const fn is_empty(&self) -> bool {
        self.stored.is_empty() && self.memory.is_empty() && self.suspended.is_empty()
    }

    /// True if a copy goes to a disk, at once or as a dead letter.
    pub fn may_store(&self) -> bool {
        !self.stored.is_empty() || self.memory.iter().any(|id| id.sends_letters())
    }

    /// Returns the first of the route's queues on `target`'s topic that takes the message, or else
    /// `target`. Their filters may differ.
    pub fn taker<'a>(
        &'a self,
        target: &'a StoredTarget,
        takes: impl Fn(&QueueImage) -> bool,
    ) -> &'a StoredTarget {
        if self.sharers.is_empty() || takes(&target.queue) {
            return target;
        }
        let first = self.sharers.partition_point(|one| one.topic.id < target.topic.id);
        self.sharers[first..]
            .iter()
            .take_while(|one| one.topic.id == target.topic.id)
            .find(|one| takes(&one.queue))
            .unwrap_or(target)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredTarget {
    pub queue: Arc<QueueImage>,
    pub topic: Arc<TopicImage>,
    /// True if a binding leads to the queue, and the publisher has not named it.
    pub is_bound: bool,
}

impl StoredTarget {
    /// Refuses a queue that has no single topic which keeps all its messages.
    pub fn of(image: &ClusterImage, queue: &Arc<QueueImage>) -> Result<Self, Refusal> {
        let (why, advice) = match queue.topics[..] {
            // Its topic could change after the right on it was checked.
            _ if queue.follows_members => ("its Kafka clients choose its topics", "produce to a topic"),
            [only] => match image.topic(only.id).cloned() {
                Some(topic) if topic.is_compacted() => (
                    "its compacted topic keeps only the newest message of each routing key",
                    "use a topic that is not compacted",
                ),
                Some(topic) => {
                    return Ok(Self {
                        queue: Arc::clone(queue),
                        topic,
                        is_bound: false,
                    });
                }
                None => ("its topic is deleted", "restore the topic, or delete the queue"),
            },
            _ => ("it does not have exactly one topic", "produce to a topic"),
        };
        let text = format!("queue '{}' takes no messages, because {why}", queue.name);
        Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice(advice))
    }
}

/// A right that a publisher needs.
#[derive(Debug, Clone, Copy)]
pub enum Need<'a> {
    Login,
    /// Write on `topic:NAME`. The name follows from the request alone.
    Name(&'a str),
    /// Write on a topic whose name the publisher may not know.
    Topic(&'a TopicImage),
    /// That no rule applies to this subscriber, whose binding is denied. Otherwise it is skipped.
    Exemption(&'a UserName),
}

/// Refuses a publisher that lacks a right.
pub type Rights<'a> = &'a dyn Fn(Need<'_>) -> Result<(), Refusal>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Origin {
    #[default]
    Client,
    /// A dead letter may enter an internal exchange, and has no route if its exchange is missing.
    DeadLetter,
    /// Like `DeadLetter`, for a message whose delay is over. Its publisher's rights are not known
    /// any more, so it must not enter the default exchange.
    Delayed,
}

/// Routes a message. Each exchange is visited once, so cycles do no harm.
pub fn route(
    image: &ClusterImage,
    vhost: &Vhost,
    envelope: Envelope<'_>,
    origin: Origin,
    rights: Rights<'_>,
) -> Result<Route, Refusal> {
    if envelope.exchange.is_empty() {
        let mut walk = Walk::new(image, envelope, origin, rights);
        walk.visit_default(vhost)?;
        return walk.finish();
    }
    let first = vhost.exchange(envelope.exchange);
    if !first.is_default() {
        rights(Need::Name(first.as_str()))?;
        if origin == Origin::Client {
            check_entry(image, vhost, &first)?;
        }
    }
    Walk::new(image, envelope, origin, rights).run(&first, vhost)
}

/// The subscriptions of an SNS topic that take a message.
#[derive(Default)]
pub struct Takers {
    pub all: Vec<Arc<Subscription>>,
    /// Those of them whose filters ran out of steps. Leaving the message out could lose it.
    pub unfiltered: Vec<QueueId>,
}

/// Applies the filters of an SNS topic. The caller checks the right to publish.
pub fn subscribers(
    image: &ClusterImage,
    topic: &ExchangeName,
    message: &mut Matcher<'_>,
    rights: Rights<'_>,
) -> Takers {
    let (mut takers, all) = (Takers::default(), || image.routing.subscriptions(topic));
    let mut filters = all().filter(|one| one.has_filter()).count();
    for subscription in all() {
        let verdict = subscription.takes(message, filters);
        filters -= usize::from(subscription.has_filter());
        if verdict != Ok(false) && !is_stopped(image, &subscription.binding, rights) {
            takers.all.push(Arc::clone(subscription));
            takers
                .unfiltered
                .extend(verdict.is_err().then_some(subscription.queue));
        }
    }
    takers
}

/// Returns the queues that a message would reach. At an SNS topic, its first key stands for its
/// body, and its headers for its attributes.
pub fn preview(
    image: &ClusterImage,
    vhost: &Vhost,
    envelope: Envelope<'_>,
    rights: Rights<'_>,
) -> Result<Vec<Destination>, Refusal> {
    let name = vhost.exchange(envelope.exchange);
    if image.routing.sns_topic(&name).is_none() {
        let route = route(image, vhost, envelope, Origin::DeadLetter, rights)?;
        let stored = route
            .stored
            .iter()
            .chain(&route.sharers)
            .map(|one| Destination::Queue(one.queue.id));
        return Ok(stored
            .chain(route.memory.iter().copied().map(Destination::Memory))
            .collect());
    }
    let headers = (envelope.headers)();
    let typed: Vec<_> = headers.values().map(sns::as_attribute).collect();
    let attributes = headers
        .keys()
        .zip(&typed)
        .map(|(name, (data_type, text))| Attribute {
            name,
            data_type,
            value: text.as_bytes(),
        });
    let body = envelope.keys.first().copied().unwrap_or_default();
    let mut message = Matcher::new(body, attributes.collect(), sns::MAX_FILTER_STEPS);
    let all = subscribers(image, &name, &mut message, rights).all;
    Ok(all.iter().map(|one| Destination::Queue(one.queue)).collect())
}

fn is_stopped(image: &ClusterImage, binding: &Arc<Binding>, rights: Rights<'_>) -> bool {
    stopped_for(image, binding).is_some_and(|user| rights(Need::Exemption(user)).is_err())
}

/// Refuses to drop a message in a vhost that has nothing at all. A vhost needs no creation, so that
/// is the only sign of a misspelt one. A reply to a queue that has ended is no such sign.
pub fn check_vhost(image: &ClusterImage, vhost: &Vhost, key: &str) -> Result<(), Refusal> {
    let prefix = vhost.prefix();
    let mut queues = image.queues_by_name(prefix.parse().ok().as_ref());
    let is_known = prefix.is_empty()
        || MemoryQueueId::from_name(key).is_some()
        || queues
            .next()
            .is_some_and(|queue| queue.name.as_str().starts_with(prefix))
        || image.routing.has_vhost(vhost);
    if is_known {
        return Ok(());
    }
    let text = format!("vhost '{vhost}' has no queue and no exchange, so the message would be lost");
    Err(Refusal::new(ErrorCode::ResourceNotFound, text)
        .with_advice("check its name, or declare its queues first"))
}

fn check_entry(image: &ClusterImage, vhost: &Vhost, name: &ExchangeName) -> Result<(), Refusal> {
    let local = vhost.local(name.as_str());
    match image.routing.exchange(name) {
        None => Err(vhost.no_exchange(local)),
        Some(exchange) if exchange.internal => {
            let text = format!("cannot publish to internal {}", vhost.subject("exchange", local));
            Err(Refusal::new(ErrorCode::InvalidTopicException, text))
        }
        Some(_) => Ok(()),
    }
}

/// Refuses a new binding with which its exchange alone could exceed the limits of a message. The
/// publishers would fail, and they may be other users. Further exchanges are not followed, because
/// every broker would walk their whole graph for each binding.
pub(crate) fn check_load(image: &ClusterImage, binding: &Binding, kind: ExchangeKind) -> Result<(), Refusal> {
    let Some(table) = image.routing.table(&binding.source) else {
        return Ok(());
    };
    let load = table.load_with(binding);
    let excess = if load.max_stored_queues(kind) > MAX_STORED_TARGETS {
        format!("reach more than {MAX_STORED_TARGETS} stored queues")
    } else if load.max_steps(kind) > MAX_STEPS {
        format!("take more than {MAX_STEPS} steps")
    } else {
        return Ok(());
    };
    let text = format!(
        "cannot bind to exchange '{}', because a message could then {excess}",
        binding.source
    );
    Err(Refusal::new(ErrorCode::PolicyViolation, text)
        .with_advice("remove bindings, or use keys that begin with different plain words"))
}

/// Checks the right to name a dead-letter exchange. [`route`] checks each dead letter again.
pub fn authorize_dead_letters(
    image: &ClusterImage,
    target: &DeadLetterExchange,
    rights: Rights<'_>,
) -> Result<(), Refusal> {
    let exchange = target.vhost.exchange(&target.exchange);
    match &target.key {
        Some(key) if exchange.is_default() => find_queue(image, &target.vhost, key, rights).map(drop),
        _ => {
            rights(Need::Name(exchange.as_str()))?;
            let topic = image.routing.sns_topic(&exchange);
            topic.map_or(Ok(()), |_| Err(sns::only_through_sns(&exchange)))
        }
    }
}

/// Checks the right to write to a queue, and finds it. A missing one needs the same right as a
/// declared one, so a refusal does not reveal which it is.
pub fn find_queue(
    image: &ClusterImage,
    vhost: &Vhost,
    name: &str,
    rights: Rights<'_>,
) -> Result<Option<Destination>, Refusal> {
    if let Some(id) = MemoryQueueId::from_name(name) {
        rights(Need::Login)?;
        // This image may be older than the owner's unfencing, so a fenced owner counts.
        let may_exist = image.broker(id.owner.broker).is_some() && !image.has_replaced(id.owner);
        // A claimed queue is reached only by its name, which needs a right.
        return Ok((may_exist && image.routing.claim(id).is_none()).then_some(Destination::Memory(id)));
    }
    let name = vhost.queue(name);
    let (queue, namesake) = (
        image.queue_by_name(&name).filter(|queue| !queue.is_ending()),
        topic_of(&name),
    );
    match queue.and_then(|queue| image.topic(queue.topics.first()?.id)) {
        Some(topic) if topic.name != namesake => rights(Need::Topic(topic))?,
        _ => rights(Need::Name(namesake.as_str()))?,
    }
    Ok(match queue {
        Some(queue) => Some(Destination::Queue(queue.id)),
        None => image.routing.claimant(&name).map(Destination::Memory),
    })
}

/// Returns a score of weighted rendezvous hashing. It must never change, or keys would move.
fn score(message: u64, destination: u64, weight: u32) -> f64 {
    // The finaliser of SplitMix64.
    let mix = |mut bits: u64| {
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ (bits >> 31)
    };
    let fraction = (f64::from((mix(mix(message) ^ destination) >> 32) as u32) + 0.5) / 2_f64.powi(32);
    -f64::from(weight) / fraction.ln()
}

struct Walk<'a> {
    rights: Rights<'a>,
    image: &'a ClusterImage,
    envelope: Envelope<'a>,
    headers: Option<Arguments>,
    /// The exchanges that the message has yet to enter.
    exchanges: Vec<ExchangeName>,
    /// The bound queues so far, with repetitions.
    queues: Vec<QueueId>,
    /// True if a binding of the current exchange has matched.
    has_match: bool,
    /// True if a deny has stopped a binding that matched.
    has_stopped: bool,
    route: Route,
}

impl<'a> Walk<'a> {
    fn new(image: &'a ClusterImage, envelope: Envelope<'a>, origin: Origin, rights: Rights<'a>) -> Self {
        Self {
            rights,
            image,
            envelope,
            headers: None,
            exchanges: Vec::new(),
            queues: Vec::new(),
            has_match: false,
            has_stopped: false,
            route: Route {
                origin,
                ..Route::default()
            },
        }
    }

    fn run(mut self, first: &ExchangeName, vhost: &Vhost) -> Result<Route, Refusal> {
        let mut visited = BTreeSet::new();
        self.visit(first, vhost)?;
        while let Some(next) = self.exchanges.pop() {
            if next != *first && visited.insert(next.clone()) {
                self.visit(&next, vhost)?;
            }
        }
        self.finish()
    }

    fn visit_default(&mut self, vhost: &Vhost) -> Result<(), Refusal> {
        if self.route.origin == Origin::Delayed {
            let text = "a delayed message cannot pass on to the default exchange";
            return Err(Refusal::new(ErrorCode::InvalidConfig, text)
                .with_advice("bind its routing key, or choose another alternate exchange"));
        }
        let image = self.image;
        for key in self.envelope.keys {
            self.spend(QUEUE_STEPS)?;
            match find_queue(image, vhost, key, self.rights)? {
                Some(Destination::Queue(id)) => {
                    let target = image.queues.get(&id).map(|queue| StoredTarget::of(image, queue));
                    self.route.stored.extend(target.transpose()?);
                }
                Some(Destination::Memory(id)) => self.route.memory.push(id),
                Some(Destination::Exchange(_)) | None => {}
            }
        }
        Ok(())
    }

    fn visit(&mut self, name: &ExchangeName, vhost: &Vhost) -> Result<(), Refusal> {
        if name.is_default() {
            return self.visit_default(vhost);
        }
        self.spend(1)?;
        let image = self.image;
        let Some(exchange) = image.routing.exchange(name) else {
            return Ok(());
        };
        // An error keeps a dead letter in its queue, while an empty route would drop it.
        if exchange.is_sns() {
            return Err(sns::only_through_sns(name));
        }
        if exchange.is_delayed()
            && self.route.origin != Origin::Delayed
            && let Some(time) = self.header(DELAY_HEADER).and_then(delay_in)
        {
            return self.hold_back(name, vhost, time);
        }
        self.has_match = false;
        if let Some(table) = image.routing.table(name) {
            match exchange.kind {
                ExchangeKind::Direct => self.by_keys(table)?,
                ExchangeKind::Fanout | ExchangeKind::Sns => self.follow(table.all())?,
                ExchangeKind::Topic => {
                    self.by_keys(table)?;
                    self.by_patterns(table)?;
                }
                ExchangeKind::Headers => self.by_headers(table)?,
                ExchangeKind::ConsistentHash => self.by_hash(table, exchange)?,
            }
        }
        if !self.has_match {
            self.exchanges.extend(image.routing.alternate_of(name));
        }
        Ok(())
    }

    fn header(&mut self, name: &str) -> Option<&Value> {
        self.headers.get_or_insert_with(self.envelope.headers).get(name)
    }

    fn hold_back(&mut self, exchange: &ExchangeName, vhost: &Vhost, time: Duration) -> Result<(), Refusal> {
        let Some(queue) = delay_queue(self.image, exchange) else {
            let text = format!("exchange '{exchange}' cannot delay messages, because its queue was deleted");
            return Err(
                Refusal::new(ErrorCode::InvalidRequest, text).with_advice("declare the exchange again")
            );
        };
        self.route.stored.push(StoredTarget::of(self.image, queue)?);
        let keys = self.envelope.keys.iter().map(|key| (*key).to_owned()).collect();
        // A message that could not be routed when it is due would stick, so it is refused now.
        let mut later = Walk::new(self.image, self.envelope, Origin::Delayed, &|_| Ok(()));
        (later.headers, later.route.steps) = (self.headers.clone(), self.route.steps);
        let later = later.run(exchange, vhost)?;
        self.route.steps = later.steps;
        let earlier = self.route.delay.as_ref().map_or(0, |other| other.copies);
        let copies = earlier + later.copy_count();
        self.route.delay = Some(Delay { time, keys, copies });
        Ok(())
    }

    /// Follows the binding with the highest score. A message's choice changes only if its own
    /// binding goes, or if a new one wins it.
    fn by_hash(&mut self, table: &'a Table, exchange: &Exchange) -> Result<(), Refusal> {
        let hash = match exchange.hashed_header() {
            Some(name) => fnv(self.header(&name).map_or_default(Value::to_string).as_bytes()),
            None => fnv(self.envelope.keys.first().copied().unwrap_or_default().as_bytes()),
        };
        let mut best = None;
        for binding in table.all() {
            self.spend(HASH_STEPS)?;
            // Names outlast a queue that is declared again.
            let name = match &binding.destination {
                Destination::Queue(id) => self
                    .image
                    .queues
                    .get(id)
                    .map_or(0, |own| fnv(own.name.as_str().as_bytes())),
                Destination::Memory(id) => id.token as u64,
                Destination::Exchange(name) => !fnv(name.as_str().as_bytes()),
            };
            let score = score(hash, name, binding.share().unwrap_or(1));
            if best.is_none_or(|(highest, _)| score > highest) && !self.is_stopped(binding) {
                best = Some((score, binding));
            }
        }
        self.follow(best.map(|(_, binding)| binding))
    }

    fn is_stopped(&self, binding: &Arc<Binding>) -> bool {
        is_stopped(self.image, binding, self.rights)
    }

    fn by_keys(&mut self, table: &'a Table) -> Result<(), Refusal> {
        for key in self.envelope.keys {
            self.spend(1)?;
            self.follow(table.with_key(key))?;
        }
        Ok(())
    }

    fn by_patterns(&mut self, table: &'a Table) -> Result<(), Refusal> {
        let keys = self.envelope.keys;
        for key in keys.iter().filter(|key| key.len() <= MAX_NAME_BYTES) {
            let subject = words(Some(key.as_bytes()));
            let length = subject.clone().count();
            self.spend(length)?;
            for pattern in table.patterns_for(key) {
                self.spend(pattern_steps(pattern, length))?;
                if fits(pattern, subject.clone()) {
                    self.follow(table.with_key(pattern))?;
                }
            }
        }
        Ok(())
    }

    fn by_headers(&mut self, table: &'a Table) -> Result<(), Refusal> {
        for binding in table.all() {
            self.spend(header_steps(binding))?;
            if binding.matches(self.headers.get_or_insert_with(self.envelope.headers)) {
                self.follow([binding])?;
            }
        }
        Ok(())
    }

    fn follow(&mut self, bindings: impl IntoIterator<Item = &'a Arc<Binding>>) -> Result<(), Refusal> {
        for binding in bindings {
            self.spend(1)?;
            if self.is_stopped(binding) {
                self.has_stopped = true;
                continue;
            }
            self.has_match = true;
            match &binding.destination {
                Destination::Queue(id) => self.queues.push(*id),
                Destination::Memory(id) => self.route.memory.push(*id),
                Destination::Exchange(name) => self.exchanges.push(name.clone()),
            }
        }
        Ok(())
    }

    fn spend(&mut self, steps: usize) -> Result<(), Refusal> {
        self.route.steps += steps;
        if self.route.steps <= MAX_STEPS {
            return Ok(());
        }
        let text = format!("routing the message takes more than {MAX_STEPS} steps");
        Err(Refusal::new(ErrorCode::PolicyViolation, text)
            .with_advice("use fewer bindings or routing keys, or begin patterns with a plain word"))
    }

    fn finish(self) -> Result<Route, Refusal> {
        let Self {
            image,
            mut queues,
            mut route,
            has_stopped,
            ..
        } = self;
        queues.sort_unstable();
        queues.dedup();
        for queue in queues.iter().filter_map(|id| image.queues.get(id)) {
            match StoredTarget::of(image, queue) {
                Ok(target) => route.stored.push(StoredTarget {
                    is_bound: true,
                    ..target
                }),
                Err(_) => route.suspended.push(Arc::clone(queue)),
            }
        }
        route.merge_sharers();
        route.memory.sort_unstable();
        route.memory.dedup();
        // Unlike a publisher, a queue has the only copy, and can keep it.
        if has_stopped && route.is_empty() && route.origin != Origin::Client {
            let text = "a deny stops the binding that would take the message";
            return Err(Refusal::new(ErrorCode::InvalidRequest, text)
                .with_advice("bind it again as another user; `tidelog exchange describe -o wide` shows it"));
        }
        if route.stored.len() <= MAX_STORED_TARGETS {
            return Ok(route);
        }
        let text = format!("the message would be copied to more than {MAX_STORED_TARGETS} queues");
        Err(Refusal::new(ErrorCode::PolicyViolation, text).with_advice("let the queues share one topic"))
    }
}
