//! Gives dead records new attempts, or discards them, one step at a time.
//!
//! A record that is dead in its queue is changed there. For a dead letter, the redrive is a worker
//! of the dead-letter queue, and opens the letter's original again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::queue::{Overflow, QueueImage};
use tidelog_share::command::{Acknowledgement, DeadAction, Outcome};
use tidelog_share::limits::MAX_ACQUIRED_RECORDS;
use tidelog_share::report::{Counts, Phase, RecordReport};
use tidelog_share::{Reply, Request, Span};
use tidelog_types::{ErrorCode, GroupId, Offset, QueueId, Refusal, TopicIdPartition, plural};

use super::dead::{Cursor, Letter, Page, malformed_token};
use super::inspect::Position;
use super::originals::Original;
use super::parking::exchange_sources;
use super::{Demand, PATIENCE, QueueService, authorize_topics, dead_letter_queue, invalid, topics_of};
use crate::service::Caller;
use crate::service::access::Operation;
use crate::service::access::authorizer::Direction;
use crate::service::audit::Deed;
use crate::share::calls::{Read, unexpected};
use crate::share::dead_letters;

/// Maximum number of records that a request names.
pub const MAX_NAMED: usize = 1000;
/// Maximum number of source queues that an error names.
const NAMED_SOURCES: usize = 5;
/// Number of dead records that one step looks at.
pub(super) const STEP_RECORDS: u32 = 200;
/// Time for which a step locks its dead letters.
pub(super) const LOCK: Duration = Duration::from_mins(1);
/// Time that the dead-letter queue gets to scan the step's records.
pub(super) const SCAN_WAIT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub struct Redrive {
    pub action: DeadAction,
    /// The originals. Empty means all.
    pub only: Vec<Position>,
    /// A text that the reason must contain. Empty means any reason.
    pub reason: String,
    /// True if a dead letter whose original is gone is produced to the original's partition,
    /// unless its topic is compacted.
    pub republishes: bool,
    pub is_preview: bool,
    pub cursor: Cursor,
    /// The room in the queue that the earlier steps of a preview would have taken.
    pub planned: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RedriveStep {
    /// Number of records that were redriven or discarded, or would be.
    pub changed: u64,
    /// Number of dead letters that stay, because their originals are gone.
    pub gone: u64,
    /// Number of dead letters that stay, because another worker holds them or has delayed them, or
    /// because they wait for an older one of their key.
    pub held: u64,
    /// `None` after the last step.
    pub next: Option<Cursor>,
    /// The next step's [`Redrive::planned`].
    pub planned: u64,
}

impl RedriveStep {
    pub(super) const fn new(request: &Redrive, next: Option<Cursor>) -> Self {
        Self {
            changed: 0,
            gone: 0,
            held: 0,
            next,
            planned: request.planned,
        }
    }

    /// Returns the token of the next step, which [`Redrive::parse_token`] reads.
    pub fn next_token(&self) -> String {
        match (self.next, self.planned) {
            (None, _) => String::new(),
            (Some(cursor), 0) => cursor.to_string(),
            (Some(cursor), planned) => format!("{cursor}.p{planned}"),
        }
    }

    /// Leaves out the letters for which a queue with this much room has none.
    pub(super) fn fit<T>(&mut self, request: &Redrive, letters: &mut Vec<T>, room: usize) {
        letters.truncate(room.saturating_sub(self.planned as usize));
        if request.is_preview && room < usize::MAX {
            self.planned += letters.len() as u64;
        }
    }
}

const fn original(letter: &Letter) -> (TopicIdPartition, Offset) {
    (letter.origin.place.partition, letter.origin.offset)
}

impl Redrive {
    /// Returns the cursor, and the room that is planned.
    pub fn parse_token(token: &str) -> Result<(Cursor, u64), Refusal> {
        let (cursor, planned) = token.split_once(".p").unwrap_or((token, "0"));
        Ok((cursor.parse()?, planned.parse().map_err(|_| malformed_token())?))
    }

    /// Returns the records of `only`, which must be among this queue's.
    pub(super) fn chosen(
        &self,
        caller: &Caller,
        place: (&ClusterImage, &QueueImage),
    ) -> Result<BTreeSet<(TopicIdPartition, Offset)>, Refusal> {
        if self.only.len() > MAX_NAMED {
            return Err(invalid(format!(
                "the request selects {} dead letters, but at most {MAX_NAMED} are allowed",
                self.only.len()
            ))
            .with_advice("split the request"));
        }
        let resolve = |one: &Position| Ok((one.resolve(caller, place)?.1, one.offset));
        self.only.iter().map(resolve).collect()
    }

    pub(super) fn deed(&self, queue: &GroupId) -> Option<Deed> {
        let message = match self.action {
            DeadAction::Redrive => "dead records redriven",
            DeadAction::Discard => "dead records discarded",
        };
        (!self.is_preview).then(|| Deed::new(message).queue(queue))
    }
}

impl QueueService {
    pub async fn redrive(
        &self,
        caller: &Caller,
        name: &GroupId,
        request: Redrive,
    ) -> Result<RedriveStep, Refusal> {
        let (image, queue) = self.find(caller, Operation::Read, name)?;
        authorize_topics(caller, Operation::Read, &image, &queue)?;
        if queue.holds_delays() && request.action == DeadAction::Redrive {
            let text = format!(
                "queue \"{name}\" belongs to a delayed exchange, and retries its due messages itself"
            );
            return Err(invalid(text).with_advice("fix the cause that `tidelog queue describe` names"));
        }
        let is_deleted =
            queue.topics.len() == 1 && topics_of(&image, &queue).any(|own| own.deletion.is_some());
        if is_deleted && request.action == DeadAction::Redrive {
            let text =
                format!("queue \"{name}\" cannot take its dead letters back, because its topic is deleted");
            return Err(invalid(text).with_advice("restore it with `tidelog topic restore`, and repeat this"));
        }
        if let Some((letters, topic)) = dead_letter_queue(&image, &queue) {
            caller.authorize_group(Operation::Read, &letters.name)?;
            caller.authorize_by_id(Operation::Read, topic)?;
        }
        if request.republishes {
            authorize_topics(caller, Operation::Write, &image, &queue)?;
        }
        let only = request.chosen(caller, (&image, &queue))?;
        let is_chosen = |one| only.is_empty() || only.contains(&one);
        let (mut page, next) = self
            .dead_page(caller, (&image, &queue), request.cursor, STEP_RECORDS)
            .await?;
        if request.cursor == Cursor::START && next.is_none() && page.is_empty() {
            self.check_none_parked(caller, &image, &queue).await?;
            self.check_not_mistaken(caller, &image, &queue).await?;
        }
        page.select(&request.reason);
        let mut step = RedriveStep::new(&request, next);
        let line = caller.audit(request.deed(name));
        match page {
            Page::InQueue(dead) => {
                let dead = dead.iter().map(|report| (report.partition, report.offset));
                let mut chosen: Vec<_> = dead
                    .filter(|one| is_chosen(*one))
                    .map(|(at, offset)| (at, Span::of(offset)))
                    .collect();
                let wanted = chosen.len();
                if request.action == DeadAction::Redrive && wanted > 0 {
                    step.fit(
                        &request,
                        &mut chosen,
                        self.room_for_letters(caller, &queue).await?,
                    );
                }
                let all_fit = chosen.len() == wanted;
                step.changed = chosen.len() as u64;
                if !request.is_preview && !chosen.is_empty() {
                    let Reply::Changed(records) = self
                        .decide(queue.id, Request::Dead(request.action, Some(chosen)))
                        .await?
                    else {
                        return Err(unexpected());
                    };
                    step.changed = records;
                }
                if !all_fit {
                    line.end_with(step.changed);
                    return Err(no_room(name));
                }
            }
            Page::Letters(letter_queue, mut letters) => {
                letters.retain(|letter| is_chosen(original(letter)));
                let run = Run {
                    service: self,
                    caller,
                    image: &image,
                    queue: &queue,
                    request: &request,
                };
                let chosen = letters.len() as u64;
                if request.is_preview {
                    retain_free(&request, &mut letters, |letter| &letter.report);
                    step.changed = run.preview(&letters).await?;
                    step.gone = letters.len() as u64 - step.changed;
                } else {
                    (step.changed, step.gone) = run.work(letter_queue, letters).await?;
                }
                step.held = chosen - step.changed - step.gone;
            }
        }
        line.end_with(step.changed);
        Ok(step)
    }

    /// Returns the number of letters that a queue takes without losing a message. Under a limit
    /// of bytes, that is unknown.
    pub(super) async fn room_for_letters(
        &self,
        caller: &Caller,
        queue: &QueueImage,
    ) -> Result<usize, Refusal> {
        let own = &queue.settings;
        if !own.is_limited() || own.overflow != Overflow::DropHead || own.dead_letter_topic.is_some() {
            return Ok(usize::MAX);
        }
        let route = self.letter_route(caller, &self.image(), queue).await;
        if route.is_some_and(|route| route.queues.len() + route.others > 0) {
            return Ok(usize::MAX);
        }
        let Some(max) = own.max_length.filter(|_| own.max_bytes.is_none()) else {
            return Ok(0);
        };
        let counts = self.count(caller, &queue.name).await?;
        Ok(usize::try_from(max.saturating_sub(counts.available)).unwrap_or(usize::MAX))
    }

    /// Refuses the redrive of a queue that has no dead records itself, while messages wait behind
    /// its dead-letter exchange.
    async fn check_none_parked(
        &self,
        caller: &Caller,
        image: &ClusterImage,
        queue: &QueueImage,
    ) -> Result<(), Refusal> {
        let Some(route) = self.letter_route(caller, image, queue).await else {
            return Ok(());
        };
        let filled = route.queues.iter().filter(|one| one.messages != Some(0));
        let mut names: Vec<_> = (filled.take(NAMED_SOURCES))
            .map(|one| format!("\"{}\"", one.name))
            .collect();
        names.extend((route.others > 0).then(|| plural(route.others, "unlisted queue")));
        if names.is_empty() {
            return Ok(());
        }
        let exchange =
            (route.exchange).map_or_else(|| "an exchange".to_owned(), |name| format!("exchange \"{name}\""));
        Err(invalid(format!(
            "the dead letters of queue \"{}\" go through {exchange}, and may wait in {}",
            queue.name,
            names.join(", ")
        ))
        .with_advice("name the queue to take them from, with --from or the field `from`"))
    }

    pub(super) async fn is_unscanned(&self, queue: QueueId, letter: &RecordReport) -> Result<bool, Refusal> {
        if letter.phase != Phase::NotScanned {
            return Ok(false);
        }
        let reports = self
            .records(queue, Request::Inspect(letter.partition, letter.offset))
            .await?;
        Ok(reports.iter().any(|report| report.phase == Phase::NotScanned))
    }

    /// Refuses the redrive of a queue that has no dead records itself, but holds those of others.
    async fn check_not_mistaken(
        &self,
        caller: &Caller,
        image: &ClusterImage,
        queue: &QueueImage,
    ) -> Result<(), Refusal> {
        let mut sources: Vec<_> = image.dead_letter_sources(queue.name.as_str()).collect();
        // A queue with consumers is no parking place, even if delayed messages reach it that way.
        if image.routing.consumer_count(queue.id) == 0 {
            sources.extend(exchange_sources(image, queue));
        }
        if sources.is_empty() || self.count(caller, &queue.name).await? == Counts::default() {
            return Ok(());
        }
        let known = sources
            .iter()
            .filter(|source| caller.may_on_group(Operation::Describe, &source.name));
        let names: Vec<_> = known
            .take(NAMED_SOURCES)
            .map(|source| format!("\"{}\"", source.name))
            .collect();
        let colon = if names.is_empty() { "" } else { ": " };
        Err(invalid(format!(
            "queue \"{}\" holds the dead letters of other queues, and has none of its own",
            queue.name
        ))
        .with_advice(format!(
            "name the queue in which they died{colon}{}",
            names.join(", ")
        )))
    }
}

/// One step over dead letters.
struct Run<'a> {
    service: &'a QueueService,
    caller: &'a Caller,
    image: &'a ClusterImage,
    queue: &'a QueueImage,
    request: &'a Redrive,
}

impl Run<'_> {
    /// Returns the number of dead letters that would be changed.
    async fn preview(&self, letters: &[Letter]) -> Result<u64, Refusal> {
        if self.request.action == DeadAction::Discard {
            return Ok(letters.len() as u64);
        }
        let (mut present, copies) = self.originals(letters).await?;
        let report = self.service.report(self.queue, PATIENCE).await?;
        let starts: BTreeMap<_, _> = report
            .partitions
            .iter()
            .map(|one| (one.partition, one.start))
            .collect();
        present.retain(|Original { origin, .. }| {
            starts
                .get(&origin.place.partition)
                .is_some_and(|start| *start <= origin.offset)
        });
        let mut count = 0;
        for (index, letter) in letters.iter().enumerate() {
            let may_copy = copies.contains(&index) || self.may_republish(letter);
            let is_back = present.iter().any(|one| one.index == index);
            count += u64::from(is_back || (may_copy && self.republish(letter).await?));
        }
        Ok(count)
    }

    /// Returns the numbers of dead letters that were changed, and whose originals are gone. Those
    /// that another worker holds are passed over.
    async fn work(&self, letter_queue: QueueId, mut letters: Vec<Letter>) -> Result<(u64, u64), Refusal> {
        let dispatcher = &self.service.shared.dispatcher;
        let (mut changed, mut gone) = (0, 0);
        while let (Some(first), Some(last)) = (letters.first(), letters.last()) {
            let (partition, span) = (
                first.report.partition,
                Span::new(first.report.offset, last.report.offset),
            );
            let demand = Demand {
                max_records: MAX_ACQUIRED_RECORDS,
                max_bytes: usize::MAX,
                wait: SCAN_WAIT,
                only: Some(vec![(partition, span)]),
                catch_up: Some(vec![(partition, span.last.next())]),
                keeps_key_together: true,
            };
            // If the step fails, dropping the session gives the dead letters back.
            let mut session = dispatcher.session(letter_queue, "redrive".into(), Some(LOCK));
            let handout = session.acquire(demand, PATIENCE).await?;
            let Some(reached) = handout.ranges.last().map(|range| range.span.last) else {
                if self.service.is_unscanned(letter_queue, &last.report).await? {
                    return Err(crowded());
                }
                break;
            };
            let is_granted = |letter: &Letter| {
                handout
                    .ranges
                    .iter()
                    .any(|range| range.span.contains(letter.report.offset))
            };
            let rest = letters.split_off(letters.partition_point(|letter| letter.report.offset <= reached));
            letters.retain(is_granted);
            let done = self.finish(&letters).await?;
            (changed, gone) = (
                changed + done.len() as u64,
                gone + (letters.len() - done.len()) as u64,
            );
            let grant = session.take_grant().ok_or_else(unexpected)?;
            let granted = handout.ranges.iter().flat_map(|range| range.span.offsets());
            let verdicts = granted.map(|offset| Acknowledgement {
                partition,
                span: Span::of(offset),
                grant,
                epoch: handout.epoch,
                outcome: if done.contains(&offset) {
                    Outcome::Accept
                } else {
                    Outcome::Unused
                },
            });
            dispatcher.acknowledge(letter_queue, verdicts.collect()).await?;
            letters = rest;
        }
        Ok((changed, gone))
    }

    /// Acts on dead letters that the step holds, and returns the offsets of those to accept.
    async fn finish(&self, letters: &[Letter]) -> Result<BTreeSet<Offset>, Refusal> {
        let mut done = BTreeSet::new();
        let (back, copies) = match self.request.action {
            DeadAction::Discard => ((0..letters.len()).collect(), BTreeSet::new()),
            DeadAction::Redrive => {
                let (originals, copies) = self.originals(letters).await?;
                (self.service.reopen(self.queue.id, &originals).await?, copies)
            }
        };
        for (index, letter) in letters.iter().enumerate() {
            let may_copy = copies.contains(&index) || self.may_republish(letter);
            if back.contains(&index) || (may_copy && self.republish(letter).await?) {
                done.insert(letter.report.offset);
            }
        }
        Ok(done)
    }

    /// Returns the originals to open again, and the indexes of the letters to copy instead.
    async fn originals<'a>(
        &self,
        letters: &'a [Letter],
    ) -> Result<(Vec<Original<'a>>, BTreeSet<usize>), Refusal> {
        let letters: Vec<_> = letters
            .iter()
            .map(|letter| (&letter.origin, &letter.preview))
            .collect();
        let (service, caller) = (self.service, self.caller);
        let mut originals = service.originals(caller, self.image, &letters).await?;
        let copies = service
            .keep_lasting(caller, (self.image, self.queue), &mut originals, false)
            .await?;
        Ok((originals, copies))
    }

    /// On a compacted topic, the copy would replace a newer value of its key, or undo a deletion.
    fn may_republish(&self, letter: &Letter) -> bool {
        let to = original(letter).0;
        let topic = self.image.partition(to).and(self.image.topic(to.topic_id));
        self.request.republishes
            && letter.origin.has_content
            && topic.is_some_and(|topic| !topic.is_compacted())
    }

    /// Produces a dead letter to its original's partition. Returns false if it is deleted too, or
    /// if the queue would not deliver it. A preview produces nothing.
    async fn republish(&self, letter: &Letter) -> Result<bool, Refusal> {
        if self
            .service
            .is_accepted(self.caller, self.queue.id, (&letter.origin, &letter.preview))
            .await?
        {
            return Ok(true);
        }
        let (leaders, to) = (self.service.shared.dispatcher.leaders(), original(letter).0);
        let read = Read::new(letter.report.partition, vec![Span::of(letter.report.offset)], 0);
        let record = self
            .service
            .read_for(self.caller, read)
            .await?
            .pop()
            .filter(|record| !record.is_cut);
        let Some((mut record, topic)) = record.zip(self.image.topic(to.topic_id)) else {
            return Ok(false);
        };
        dead_letters::strip(&mut record);
        let fits = dead_letters::fits((self.queue, topic), &record, self.service.now_ms());
        if !fits {
            return Ok(false);
        }
        let is_preview = self.request.is_preview;
        if let Some(meter) = self.caller.meter(Direction::Produce).filter(|_| !is_preview) {
            meter.admit_produce(record.content_bytes(), false).await;
        }
        let publish = |batch| async move {
            if is_preview {
                return leaders.check(to, batch).await.map(|()| vec![Offset::ZERO]);
            }
            leaders.publish_each(to, batch).await
        };
        let (results, error) =
            dead_letters::publish_all(topic, &[&record], self.service.now_ms(), publish).await;
        // A record that the topic cannot take stays a dead letter, and holds up no other.
        error.map_or(Ok(matches!(results[..], [Some(Ok(_))])), Err)
    }
}

/// Leaves out the letters that a redrive could not lock: those that are held or delayed, and those
/// behind an older one of their key that stays. A redrive of all has taken those of earlier steps.
pub(super) fn retain_free<T>(request: &Redrive, letters: &mut Vec<T>, report: impl Fn(&T) -> &RecordReport) {
    let first = match request.cursor {
        Cursor::Letters { from, .. } if request.only.is_empty() && request.reason.is_empty() => from,
        _ => Offset::ZERO,
    };
    let mut free = BTreeSet::new();
    letters.retain(|letter| {
        let is_free = match report(letter).phase {
            Phase::Acquired | Phase::Delayed => false,
            Phase::Behind(older) => older < first || free.contains(&older),
            _ => true,
        };
        is_free && free.insert(report(letter).offset)
    });
}

pub(super) fn no_room(queue: &GroupId) -> Refusal {
    invalid(format!(
        "queue \"{queue}\" has no room for all letters, and would drop its oldest messages for them"
    ))
    .with_advice(
        "process its messages and repeat this, raise its limit, or give it a dead-letter exchange that has a queue",
    )
}

pub(super) fn crowded() -> Refusal {
    let text = "the remaining dead letters are too far back in the dead-letter queue";
    Refusal::new(ErrorCode::InvalidRequest, text)
        .with_advice("first redrive (retry) or discard the thousands of older ones")
}
