//! Publish and PublishBatch. All messages of a request are checked before any is stored.

use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::join_all;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tidelog_broker::service::Metrics;
use tidelog_broker::service::exchanges::sns::{Outlet, Subscribers};
use tidelog_cluster::routing::sns::MAX_FILTER_STEPS;
use tidelog_filter::{Attribute, Matcher};
use tidelog_sqs::request::NewMessage;
use tidelog_sqs::sns::attributes::CONTENT_BASED_DEDUPLICATION;
use tidelog_sqs::sns::{Notification, Publication, Receipt};
use tidelog_sqs::{Error, ErrorKind, names};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::copies::Copies;
use super::topics;
use crate::call::{CHANGE_WAIT, Call};
use crate::errors::refused;

/// Filters that need more steps than this for a request run on the threads for long work.
const QUICK_STEPS: usize = 20_000;

pub(super) struct Publishes {
    /// The last SequenceNumber.
    sequence: AtomicU64,
    stored: Counter,
    filtered: Counter,
    redriven: Counter,
    dropped: Counter,
    unfiltered: Counter,
}

/// A message that is checked and routed.
struct ReadyMessage {
    receipt: Receipt,
    subscribers: Subscribers,
    copies: Copies,
}

impl Publishes {
    pub(super) fn new(metrics: &Metrics) -> Self {
        let copies = Family::<[(&'static str, &'static str); 1], Counter>::default();
        let help = "Outcomes of SNS's confirmed messages at each subscription: stored, filtered, redriven or dropped";
        metrics.register("sns_copies", help, copies.clone());
        let counter = |outcome| copies.get_or_create_owned(&[("outcome", outcome)]);
        let unfiltered = Counter::default();
        let help =
            "Copies of SNS's messages that were redriven because their filter policy took too many steps";
        metrics.register("sns_unfiltered_copies", help, unfiltered.clone());
        Self {
            unfiltered,
            sequence: AtomicU64::new(0),
            stored: counter("stored"),
            filtered: counter("filtered"),
            redriven: counter("redriven"),
            dropped: counter("dropped"),
        }
    }

    pub(super) async fn one(
        &self,
        call: &Call<'_>,
        name: &str,
        publication: Publication,
    ) -> Result<Receipt, Error> {
        let results = self.batch(call, name, vec![publication]).await;
        let mut results = results.map_err(|error| match error.kind {
            ErrorKind::BatchRequestTooLong => Error::invalid(error.message),
            _ => error,
        })?;
        results.pop().expect("each message has one result")
    }

    /// Returns one result for each message.
    pub(super) async fn batch(
        &self,
        call: &Call<'_>,
        name: &str,
        publications: Vec<Publication>,
    ) -> Result<Vec<Result<Receipt, Error>>, Error> {
        let deadline = Instant::now() + CHANGE_WAIT;
        let outlet = call
            .services
            .exchanges
            .outlet(&call.caller, name)
            .await
            .map_err(refused)?;
        check_size(&outlet, &publications)?;
        let (count, mut messages) = (publications.len(), Vec::new());
        for mut publication in publications {
            complete_ids(&outlet, name, &mut publication)?;
            let (publication, subscribers) = route(call, &outlet, publication, QUICK_STEPS / count).await;
            messages.push(self.prepare(call, name, publication, subscribers)?);
        }
        let mut results = Vec::new();
        while results.len() < count {
            let next = next_wave(&messages[results.len()..]);
            results.extend(join_all(next.iter().map(|one| self.send(call, one, deadline))).await);
            // A later message must not overtake a failed one.
            if let Some(error) = results.iter().find_map(|result| result.clone().err()) {
                results.resize(count, Err(error));
            }
        }
        Ok(results)
    }

    fn prepare(
        &self,
        call: &Call<'_>,
        name: &str,
        publication: Publication,
        subscribers: Subscribers,
    ) -> Result<ReadyMessage, Error> {
        let at_ms = call.queues().now_ms();
        let receipt = Receipt {
            message_id: Uuid::new_v4().to_string(),
            sequence_number: names::is_fifo(name).then(|| self.next_number(at_ms)),
        };
        let notification = Notification {
            publication: &publication,
            receipt: &receipt,
            at_ms,
        };
        let envelope = subscribers.any_wants_envelope().then(|| notification.to_json());
        Ok(ReadyMessage {
            copies: Copies::new(publication.message, envelope, at_ms)?,
            receipt,
            subscribers,
        })
    }

    /// Returns the time in microseconds, or more if the last number has reached that.
    fn next_number(&self, now_ms: i64) -> u64 {
        self.sequence
            .fetch_max(now_ms.unsigned_abs() * 1000, Ordering::Relaxed);
        self.sequence.fetch_add(1, Ordering::Relaxed)
    }

    async fn send(
        &self,
        call: &Call<'_>,
        message: &ReadyMessage,
        deadline: Instant,
    ) -> Result<Receipt, Error> {
        let sending = call
            .services
            .publisher
            .fan_out(&call.caller, &message.subscribers, &message.copies);
        let Ok(result) = timeout_at(deadline, sending).await else {
            let text = format!(
                "the message was not confirmed within {} s, and may or may not be in its queues; retry, and \
                 check the cluster's health",
                CHANGE_WAIT.as_secs()
            );
            return Err(Error::new(ErrorKind::ServiceUnavailable, text));
        };
        let counts = result.map_err(refused)?;
        self.stored.inc_by(counts.stored as u64);
        self.filtered.inc_by(message.subscribers.left_out() as u64);
        self.redriven.inc_by(counts.redriven as u64);
        self.dropped.inc_by(counts.dropped as u64);
        self.unfiltered.inc_by(message.subscribers.unfiltered() as u64);
        Ok(message.receipt.clone())
    }
}

/// Returns the first messages that may be under way together: no two of one FIFO group.
fn next_wave(messages: &[ReadyMessage]) -> &[ReadyMessage] {
    let repeats = |at: &usize| {
        let group = messages[*at].copies.group();
        group.is_some()
            && messages[..*at]
                .iter()
                .any(|earlier| earlier.copies.group() == group)
    };
    &messages[..(0..messages.len()).find(repeats).unwrap_or(messages.len())]
}

fn check_size(outlet: &Outlet, publications: &[Publication]) -> Result<(), Error> {
    let max_bytes = topics::max_message_bytes(&outlet.topic);
    let size_bytes: usize = publications.iter().map(Publication::size_bytes).sum();
    if size_bytes <= max_bytes {
        return Ok(());
    }
    let text = format!(
        "the request has {size_bytes} bytes of messages and attributes, but the topic's MaximumMessageSize is \
         {max_bytes} bytes; send less"
    );
    Err(Error::new(ErrorKind::BatchRequestTooLong, text))
}

/// Gives a FIFO topic's message both of its ids, or refuses it.
fn complete_ids(outlet: &Outlet, name: &str, publication: &mut Publication) -> Result<(), Error> {
    let message = &publication.message;
    let text = match (names::is_fifo(name), &message.group_id, &message.deduplication_id) {
        (false, _, None) | (true, Some(_), Some(_)) => return Ok(()),
        (false, _, Some(_)) => "MessageDeduplicationId is only for FIFO topics; leave it out",
        (true, None, _) => "a message for a FIFO topic needs a MessageGroupId",
        (true, _, None) if topics::stored(&outlet.topic, CONTENT_BASED_DEDUPLICATION).is_none() => {
            "the message needs a MessageDeduplicationId, unless its topic has ContentBasedDeduplication"
        }
        (true, _, None) => {
            publication.message.deduplication_id = Some(publication.content_id());
            return Ok(());
        }
    };
    Err(Error::invalid(text))
}

async fn route(
    call: &Call<'_>,
    outlet: &Outlet,
    publication: Publication,
    quick_steps: usize,
) -> (Publication, Subscribers) {
    let first = subscribers(outlet, &publication.message, quick_steps);
    if first.unfiltered() == 0 {
        return (publication, first);
    }
    let outlet = outlet.clone();
    let work = async move {
        let all = subscribers(&outlet, &publication.message, MAX_FILTER_STEPS);
        (publication, all)
    };
    call.services.resources.cpu.run(&call.caller.party(), work).await
}

fn subscribers(outlet: &Outlet, message: &NewMessage, max_steps: usize) -> Subscribers {
    let attributes = message.attributes.iter().map(|(name, one)| Attribute {
        name,
        data_type: &one.data_type,
        value: &one.value,
    });
    outlet.subscribers(&mut Matcher::new(&message.body, attributes.collect(), max_steps))
}
