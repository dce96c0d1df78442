//! The actions on subscriptions. The ARN of one ends with the id of its queue.

use std::sync::Arc;

use serde_json::Value as Json;
use tidelog_broker::service::access::Operation;
use tidelog_broker::service::exchanges::sns::SnsTopic;
use tidelog_cluster::routing::sns::{MAX_FILTERS, Subscription, Terms};
use tidelog_sqs::sns::attributes::{SubscriptionChanges, checked_filter, queue_at, redrive_policy};
use tidelog_sqs::sns::{ListedSubscription, PAGE_SIZE, Response, SubscriptionName};
use tidelog_sqs::{Error, ErrorKind, names};
use tidelog_types::{ErrorCode, QueueId, Refusal};

use super::copies::MAX_ENVELOPE_BYTES;
use super::topics;
use crate::call::{Call, Queue};
use crate::errors::refused;

/// Number of times that a change begins, while other changes of its subscription come first.
const ATTEMPTS: usize = 8;

/// Subscribes a queue. Succeeds too if it is subscribed with the attributes that are given.
pub(super) async fn create(
    call: &Call<'_>,
    name: &str,
    endpoint: &str,
    given: &SubscriptionChanges,
) -> Result<Response, Error> {
    for _ in 0..ATTEMPTS {
        let topic = topics::find(call, Operation::Read, name)?;
        let queue = receiver(call, &topic, queue_at(endpoint)?)?;
        let stored = topic.image.routing.subscription(&topic.name, queue.own.id);
        let (mut old, redrive) = (
            stored.map(|own| terms_of(&topic, own)),
            stored.and_then(|own| own.terms().redrive),
        );
        let new = changed(call, (&topic, &queue), old.clone().unwrap_or_default(), given)?;
        // A redrive queue that was created again is no other attribute.
        if let Some(old) = &mut old
            && redrive.map(|(name, _)| name).as_ref() == new.redrive.as_ref().map(|(name, _)| name)
        {
            old.redrive.clone_from(&new.redrive);
        }
        if let Some(old) = old.as_mut().filter(|old| old.filter.is_none()) {
            old.scope = new.scope;
        }
        match &old {
            // Frameworks look for AWS's words, and then set the attributes.
            Some(old) if !are_alike(old, &new) => {
                return Err(Error::invalid(format!(
                    "Subscription already exists with different attributes for queue \"{}\"; use \
                     SetSubscriptionAttributes",
                    queue.name()
                )));
            }
            None if queue.is_fifo() && !names::is_fifo(name) => {
                return Err(Error::invalid(format!(
                    "FIFO queue \"{}\" cannot subscribe to a standard topic; use a FIFO topic",
                    queue.name()
                )));
            }
            None => check_room(&topic, &queue)?,
            Some(_) => {}
        }
        if store(call, &topic, queue.own.id, &old.unwrap_or(new)).await? {
            let id = stored.map_or(queue.own.id, |own| own.id());
            return Ok(Response::SubscriptionArn(arn(call, &topic, id)));
        }
    }
    Err(contended())
}

pub(super) async fn alter(
    call: &Call<'_>,
    name: &SubscriptionName,
    given: &SubscriptionChanges,
) -> Result<Response, Error> {
    for _ in 0..ATTEMPTS {
        let (topic, old) = find(call, Operation::Read, name)?;
        let deleted =
            || Error::invalid("the subscription's queue is deleted; create it again, or unsubscribe");
        let queue = queue_with_id(&topic, old.queue).ok_or_else(deleted)?;
        let new = changed(call, (&topic, &queue), terms_of(&topic, &old), given)?;
        if store(call, &topic, old.queue, &new).await? {
            return Ok(Response::Empty);
        }
    }
    Err(contended())
}

pub(super) async fn remove(call: &Call<'_>, name: &SubscriptionName) -> Result<Response, Error> {
    for _ in 0..ATTEMPTS {
        let topic = match topics::find(call, Operation::Describe, &name.topic) {
            Err(error) if error.kind == ErrorKind::ResourceNotFound => return Ok(Response::Empty),
            found => found?,
        };
        let id = queue_id(name)?;
        let queue = topic.subscription(id).map_or(id, |own| own.queue);
        let removed = call.services.exchanges.unsubscribe(&call.caller, &topic, queue);
        if is_done(removed.await).map_err(refused)? {
            return Ok(Response::Empty);
        }
    }
    Err(contended())
}

pub(super) fn attributes(call: &Call<'_>, name: &SubscriptionName) -> Result<Response, Error> {
    let (topic, own) = find(call, Operation::Describe, name)?;
    let (terms, listed) = (terms_of(&topic, &own), listed(call, &topic, &own));
    let scope = terms.filter.as_ref().map(|_| terms.scope.name().to_owned());
    let redrive = terms
        .redrive
        .map(|(queue, _)| redrive_policy(&call.arn(queue.as_str())));
    let more = [
        ("PendingConfirmation", Some("false".to_owned())),
        ("ConfirmationWasAuthenticated", Some("true".to_owned())),
        ("RawMessageDelivery", Some(terms.is_raw.to_string())),
        ("FilterPolicy", terms.filter),
        ("FilterPolicyScope", scope),
        ("RedrivePolicy", redrive),
    ];
    let facts = listed.facts().map(|(name, text)| (name, Some(text.to_owned())));
    let all = facts.into_iter().chain(more);
    Ok(Response::Attributes(
        all.filter_map(|(name, text)| Some((name.to_owned(), text?)))
            .collect(),
    ))
}

/// Lists the subscriptions of one topic, or of all. A token has a topic's name and a queue's id.
pub(super) fn list(call: &Call<'_>, name: Option<&str>, token: Option<&str>) -> Result<Response, Error> {
    let position = |token: &'_ str| {
        let (topic, id) = token.split_once(':')?;
        Some((topic.to_owned(), QueueId(id.parse().ok()?)))
    };
    let wrong = || Error::invalid("the NextToken is not valid; use that of the previous response");
    let after = token.map(|token| position(token).ok_or_else(wrong)).transpose()?;
    let after = after.as_ref().map(|(topic, id)| (topic.as_str(), *id));
    let topics = match name {
        Some(name) => vec![topics::find(call, Operation::Describe, name)?],
        None => {
            let first = after.map_or("", |(topic, _)| topic);
            call.services
                .exchanges
                .sns_topics(&call.caller, first)
                .map_err(refused)?
        }
    };
    let all = topics
        .iter()
        .flat_map(|topic| topic.subscriptions(&call.caller).map(move |one| (topic, one)));
    let mut later = all.filter(|(topic, one)| Some((topic.name.as_str(), one.queue)) > after);
    let page: Vec<_> = later.by_ref().take(PAGE_SIZE).collect();
    let last = later
        .next()
        .and(page.last())
        .map(|(topic, one)| format!("{}:{}", topic.name, one.queue.0));
    Ok(Response::Subscriptions(
        page.iter().map(|(topic, one)| listed(call, topic, one)).collect(),
        last,
    ))
}

fn arn(call: &Call<'_>, topic: &SnsTopic, queue: QueueId) -> String {
    format!("{}:{}", topics::arn(call, topic), queue.0)
}

fn listed(call: &Call<'_>, topic: &SnsTopic, subscription: &Subscription) -> ListedSubscription {
    let queue = topic.queue_name(subscription.queue);
    ListedSubscription {
        arn: arn(call, topic, subscription.id()),
        topic_arn: topics::arn(call, topic),
        queue_arn: call.arn(queue.as_ref().map_or("", |name| name.as_str())),
    }
}

fn queue_id(name: &SubscriptionName) -> Result<QueueId, Error> {
    let wrong =
        |_| Error::invalid("the SubscriptionArn does not end with an id; use the ARN that Subscribe returns");
    name.id.parse().map(QueueId).map_err(wrong)
}

fn find(
    call: &Call<'_>,
    operation: Operation,
    name: &SubscriptionName,
) -> Result<(SnsTopic, Arc<Subscription>), Error> {
    let (id, topic) = (queue_id(name)?, topics::find(call, operation, &name.topic)?);
    let found = topic
        .subscription(id)
        .filter(|own| topic.shows(&call.caller, own.queue));
    let subscription = found.cloned().ok_or_else(|| {
        let text = format!(
            "topic \"{}\" has no such subscription; subscribe the queue again",
            name.topic
        );
        Error::new(ErrorKind::ResourceNotFound, text)
    })?;
    Ok((topic, subscription))
}

fn queue_with_id(topic: &SnsTopic, id: QueueId) -> Option<Queue> {
    Some(Queue {
        own: Arc::clone(topic.image.live_queue(id)?),
        image: Arc::clone(&topic.image),
    })
}

/// Finds a queue to which the caller may send the topic's messages.
fn receiver(call: &Call<'_>, topic: &SnsTopic, name: &str) -> Result<Queue, Error> {
    let id = topic.queue(&call.caller, name).map_err(refused)?;
    let queue = queue_with_id(topic, id).ok_or_else(contended)?;
    queue.check_order()?;
    if queue.is_fifo()
        && queue
            .topic()
            .is_some_and(|topic| topic.configs.message_id_window().is_zero())
    {
        return Err(Error::invalid(format!(
            "queue \"{name}\" is named like a FIFO queue, but finds no duplicates; set its topic's config \
             message.id.window.ms=300000"
        )));
    }
    Ok(queue)
}

/// Refuses a queue that would drop the topic's large messages. JSON's escapes can double one.
fn check_room(topic: &SnsTopic, queue: &Queue) -> Result<(), Error> {
    let needed = MAX_ENVELOPE_BYTES.min(2 * topics::max_message_bytes(topic));
    let Some(own) = queue
        .topic()
        .filter(|own| (own.configs.max_message_bytes() as usize) < needed)
    else {
        return Ok(());
    };
    Err(Error::invalid(format!(
        "queue \"{}\" could not store the topic's largest messages; run `tidelog topic alter {} --config \
         max.message.bytes={}`",
        queue.name(),
        own.name,
        needed.next_power_of_two()
    )))
}

/// Leaves out a redrive queue that is deleted, so that tools which compare attributes set it again.
fn terms_of(topic: &SnsTopic, subscription: &Subscription) -> Terms {
    let mut terms = subscription.terms();
    terms
        .redrive
        .take_if(|(_, id)| topic.image.live_queue(*id).is_none());
    terms
}

/// Applies changes, and checks the attributes together.
fn changed(
    call: &Call<'_>,
    (topic, queue): (&SnsTopic, &Queue),
    old: Terms,
    given: &SubscriptionChanges,
) -> Result<Terms, Error> {
    let scope = given.scope.unwrap_or(old.scope);
    let redrive = match given.redrive.as_deref() {
        None => old.redrive,
        Some("") => None,
        Some(name) => {
            let target = receiver(call, topic, name)?;
            if target.is_fifo() != queue.is_fifo() || target.own.id == queue.own.id {
                return Err(Error::invalid(format!(
                    "queue \"{name}\" cannot take the copies that \"{}\" refuses: they must be two FIFO queues, \
                     or two standard ones",
                    queue.name()
                )));
            }
            Some((target.name().clone(), target.own.id))
        }
    };
    Ok(Terms {
        is_raw: given.is_raw.unwrap_or(old.is_raw),
        filter: checked_filter(given.filter.clone().or(old.filter).unwrap_or_default(), scope)?,
        scope,
        redrive,
        former: old.former,
    })
}

/// True if two terms differ at most in the spelling of their filters.
fn are_alike(one: &Terms, other: &Terms) -> bool {
    let meaning = |terms: &Terms| {
        let parsed = |text: &String| serde_json::from_str(text).unwrap_or_else(|_| Json::from(text.as_str()));
        (
            terms.is_raw,
            terms.filter.as_ref().map(|text| (parsed(text), terms.scope)),
            terms.redrive.clone(),
        )
    };
    meaning(one) == meaning(other)
}

/// Returns false if another change came first.
async fn store(call: &Call<'_>, topic: &SnsTopic, queue: QueueId, terms: &Terms) -> Result<bool, Error> {
    let stored = call
        .services
        .exchanges
        .subscribe(&call.caller, topic, queue, terms);
    is_done(stored.await).map_err(|error| {
        if error.shortage.is_none() && error.code != ErrorCode::PolicyViolation {
            return refused(error);
        }
        let filters = topic
            .image
            .routing
            .subscriptions(&topic.name)
            .filter(|one| one.has_filter());
        if terms.filter.is_some() && filters.count() >= MAX_FILTERS {
            return Error::new(ErrorKind::FilterPolicyLimitExceeded, error.message);
        }
        Error::new(ErrorKind::SubscriptionLimitExceeded, error.message)
    })
}

fn is_done(result: Result<(), Refusal>) -> Result<bool, Refusal> {
    match result {
        Err(error) if error.code == ErrorCode::DuplicateResource => Ok(false),
        result => result.map(|()| true),
    }
}

fn contended() -> Error {
    Error::new(
        ErrorKind::ServiceUnavailable,
        "other requests keep changing the subscription or its queue; retry",
    )
}
