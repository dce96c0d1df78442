//! Publishes the dead records of stored queues to their dead-letter exchanges.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::queue::{DeadLetterExchange, QueueImage};
use tidelog_cluster::route::{Envelope, Origin, Route};
use tidelog_cluster::routing::{Arguments, MemoryQueueId};
use tidelog_fair::Pacer;
use tidelog_producer::Verdict;
use tidelog_producer::outbox::PATIENCE;
use tidelog_record::TRAIL_HEADER;
use tidelog_share::command::CopyResult;
use tidelog_share::dispatch::untaken_letter;
use tidelog_share::record::DeadCause;
use tidelog_share::scan::{DELIVER_AT_HEADER, EXPIRES_AT_HEADER};
use tidelog_share::{DropReason, Place};
use tidelog_types::{ErrorCode, Offset, Refusal, TopicIdPartition};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep};

use super::delays::keys_of;
use super::message::{Bounce, Completion, Destination, Room};
use super::publisher::Publisher;
use crate::service::Caller;
use crate::service::access::Operation;
use crate::share::calls::QueueRecord;
use crate::share::dead_letters::circling_topics;
use crate::share::forwarding::{Forwarder, Originals, Outcomes};

/// Time for which failed copies are remembered at least. The rounds of a partition try
/// [`MAX_DEBTS`] of them within that time.
const MEMORY: Duration = Duration::from_hours(1);
/// Maximum number of failed copies that are noted in that time.
const MAX_DEBTS: usize = 100_000;

/// The part of a dead letter that only a protocol's front end knows.
pub trait LetterFormat: Send + Sync {
    /// Notes the death in a record, and addresses it by the queue's dead-letter exchange. The
    /// record may be any producer's, and may come again. The caller resets its times. A record that
    /// only ends its delay gets no note.
    fn rewrite(&self, queue: &QueueImage, record: QueueRecord, cause: DeadCause, now_ms: i64) -> Letter;
}

#[derive(Debug, Clone)]
pub struct Letter {
    pub record: QueueRecord,
    /// All routing keys.
    pub keys: Vec<String>,
    pub headers: Arguments,
    pub origin: Origin,
}

impl Letter {
    /// Removes the queues of the letter's trail from a route. Their topics get no copy even for
    /// another queue, if they would take it too.
    fn avoid_circles(&self, image: &ClusterImage, route: &mut Route) {
        let Some(trail) = self.record.header(TRAIL_HEADER) else {
            return;
        };
        let closed = circling_topics(image, &self.record);
        route.stored.retain(|target| !closed.contains(&target.topic.id));
        let memory: HashSet<_> = trail.split(',').filter_map(MemoryQueueId::from_name).collect();
        route.memory.retain(|id| !memory.contains(id));
    }
}

impl Publisher {
    /// Returns the queues that get a dead letter, with the rights of its queue's owner. The reason
    /// applies if none of them exists.
    pub fn route_letter(
        &self,
        caller: &Caller,
        exchange: &DeadLetterExchange,
        letter: &Letter,
    ) -> Result<(Route, DropReason), Refusal> {
        let (context, vhost) = (self.context(), &exchange.vhost);
        // Old bindings could drop a record that has a route.
        context.queues.check_current()?;
        let keys: Vec<_> = letter.keys.iter().map(String::as_str).collect();
        let headers = || letter.headers.clone();
        let envelope = Envelope {
            exchange: &exchange.exchange,
            keys: &keys,
            headers: &headers,
        };
        let mut route = context
            .exchanges
            .route_from(letter.origin, caller, vhost, envelope)?;
        let had_queues = !route.is_empty();
        letter.avoid_circles(&context.metadata.image(), &mut route);
        let reason = if had_queues && route.is_empty() {
            DropReason::Circle
        } else {
            DropReason::NoRoute
        };
        Ok((route, reason))
    }
}

pub(super) struct Letters {
    publisher: Publisher,
    format: Arc<dyn LetterFormat>,
    debts: Mutex<Debts>,
}

/// A record's death, with its time and deliveries, because a redriven record can die again. It has
/// the record's timestamp, because a recovery can give its offset to another.
type Original = (Place, Offset, Option<i64>, (i64, u32));

/// The destinations that still lack a dead record. While one queue refuses it, the others must not
/// get it with every attempt. Forgetting an entry costs only duplicates.
#[derive(Default)]
struct Debts {
    recent: HashMap<Original, Vec<Destination>>,
    older: HashMap<Original, Vec<Destination>>,
    recent_count: usize,
    since: Option<Instant>,
}

impl Debts {
    fn take(&mut self, record: Original) -> Option<Vec<Destination>> {
        if self.since.is_none_or(|since| since.elapsed() > MEMORY) {
            self.older = std::mem::take(&mut self.recent);
            (self.recent_count, self.since) = (0, Some(Instant::now()));
        }
        let recent = self.recent.remove(&record);
        self.recent_count -= recent.as_ref().map_or(0, Vec::len);
        recent.or_else(|| self.older.remove(&record))
    }

    fn note(&mut self, record: Original, lacking: Vec<Destination>) {
        if !lacking.is_empty() && self.recent_count < MAX_DEBTS {
            self.recent_count += lacking.len();
            self.recent.insert(record, lacking);
        }
    }
}

/// Cuts a route down to the destinations that lack the record. If none of those is left, the
/// bindings were repaired, and the whole route gets it.
fn narrow(route: &mut Route, lacking: &[Destination]) {
    let mut stored = route.stored.clone();
    stored.retain(|target| lacking.contains(&Destination::Topic(target.topic.id)));
    if lacking.contains(&Destination::Memory) && !route.memory.is_empty() {
        route.stored = stored;
    } else if !stored.is_empty() || !route.suspended.is_empty() {
        (route.stored, route.memory) = (stored, Vec::new());
    }
}

impl Letters {
    pub(super) fn new(publisher: Publisher, format: Arc<dyn LetterFormat>) -> Self {
        Self {
            publisher,
            format,
            debts: Mutex::default(),
        }
    }

    /// Returns a dead record's letter, and the queues that get it.
    fn address(
        &self,
        (owner, queue): (&Caller, &QueueImage),
        record: QueueRecord,
        cause: DeadCause,
    ) -> Result<(QueueRecord, (Route, DropReason)), Refusal> {
        let Some(exchange) = &queue.settings.dead_letter_exchange else {
            return Err(Refusal::new(
                ErrorCode::InvalidConfig,
                "the queue has no dead-letter exchange",
            ));
        };
        if record.is_cut {
            let text = format!("the record at offset {} has too many headers", record.offset);
            return Err(Refusal::new(ErrorCode::MessageTooLarge, text).with_advice("discard it"));
        }
        let now_ms = self.publisher.context().queues.now_ms();
        let keys = keys_of(&record);
        let mut letter = self.format.rewrite(queue, record, cause, now_ms);
        if queue.holds_delays() && !keys.is_empty() {
            letter.keys = keys;
        }
        let route = self.publisher.route_letter(owner, exchange, &letter)?;
        let mut record = letter.record;
        record.timestamp_ms = Some(now_ms);
        if !queue.holds_delays() {
            record
                .headers
                .retain(|(name, _)| name != DELIVER_AT_HEADER && name != EXPIRES_AT_HEADER);
        }
        Ok((record, route))
    }

    /// Sends refused copies to their queues' dead-letter exchanges, in order and at most once.
    /// Their publishers get a nack in any case, so none of them was confirmed.
    pub(super) async fn bounce(&self, mut refused: UnboundedReceiver<Bounce>) {
        let (context, mut pending) = (self.publisher.context(), FuturesUnordered::new());
        loop {
            tokio::select! {
                Some(()) = pending.next() => {}
                Some(bounce) = refused.recv() => {
                    if let Some(wait) = context.exchanges.lease_wait() {
                        wait.await;
                    }
                    let completion = self.publish_refused(&bounce);
                    pending.push(async move {
                        OptionFuture::from(completion).await;
                        bounce.message.settle(context, bounce.destination, &Verdict::Full);
                    });
                }
                else => return,
            }
        }
    }

    fn publish_refused(&self, Bounce { queue, message, .. }: &Bounce) -> Option<Completion> {
        let owner = self.publisher.context().exchanges.owner_of(queue);
        let image = self.publisher.context().metadata.image();
        let mut topics = queue.topics.iter().filter_map(|own| image.topic(own.id));
        topics
            .all(|topic| owner.may(Operation::Read, &topic.name))
            .then_some(())?;
        let addressed = self.address((&owner, queue), message.record.clone(), DeadCause::Overflow);
        let (record, (route, _)) = addressed.ok()?;
        Some(self.publisher.publish(&owner, Room::BORROWED, record, &route))
    }

    async fn publish_all<'a>(
        &self,
        (queue, partition): (&QueueImage, TopicIdPartition),
        records: Originals<'a>,
    ) -> Outcomes<'a> {
        let (owner, place) = (
            self.publisher.context().exchanges.owner_of(queue),
            Place {
                queue: queue.id,
                partition,
            },
        );
        if let Some(wait) = self.publisher.context().exchanges.lease_wait() {
            wait.await;
        }
        let (mut outcomes, mut pending, mut pacer) = (Outcomes::new(), Vec::new(), Pacer::start());
        for (record, letter) in records {
            pacer.pause().await;
            let original = (
                place,
                record.offset,
                record.timestamp_ms,
                (letter.died_ms, letter.deliveries),
            );
            match self.address((&owner, queue), record, letter.cause) {
                Ok((record, (mut route, reason))) => {
                    if let Some(lacking) = self.debts.lock().take(original) {
                        narrow(&mut route, &lacking);
                    }
                    let room = self.publisher.reserve(owner.party(), &record, &route).await;
                    pending.push((
                        (letter, original),
                        reason,
                        self.publisher.publish(&owner, room, record, &route),
                    ));
                }
                Err(error) => {
                    let passes = error.code.is_retriable();
                    outcomes.push((letter, Err(error)));
                    if passes {
                        break;
                    }
                }
            }
        }
        for ((letter, original), reason, completion) in pending {
            let (verdict, failures) = completion.report().await;
            let lacking = failures.into_iter().map(|(destination, _)| destination).collect();
            let stays = untaken_letter(&queue.settings, letter.duty, reason) == CopyResult::Deferred;
            if stays || verdict != Verdict::Full {
                self.debts.lock().note(original, lacking);
            }
            let outcome = match verdict {
                Verdict::Taken => Ok(CopyResult::Forwarded),
                Verdict::NoQueue => Ok(CopyResult::Dropped(reason)),
                Verdict::Full => Ok(CopyResult::Dropped(DropReason::TargetFull)),
                Verdict::Failed(error) => Err(error),
            };
            outcomes.push((letter, outcome));
        }
        outcomes
    }
}

impl Forwarder for Letters {
    /// Messages wait for a full disk without a limit, which no description would show. So the job
    /// gives up on those, and adds no others meanwhile.
    fn forward<'a>(
        &'a self,
        source: (&'a QueueImage, TopicIdPartition),
        records: Originals<'a>,
    ) -> BoxFuture<'a, Result<Outcomes<'a>, Refusal>> {
        let blocked = self.publisher.blocked();
        let stuck = async move {
            while !*blocked.borrow() {
                sleep(PATIENCE).await;
            }
            Refusal::new(ErrorCode::DiskFull, "the disk of a broker is full")
                .with_advice("enlarge the disk, or permanently delete topics")
        };
        Box::pin(async move {
            tokio::select! {
                biased;
                error = stuck => Err(error),
                outcomes = self.publish_all(source, records) => Ok(outcomes),
            }
        })
    }
}
