//! Gives a message of an SNS topic to its subscribers.
//!
//! A queue that can never store its copy must not stop the publisher. That copy goes to the
//! subscription's redrive queue, or else is dropped and counted. A full queue's copy goes there
//! too, but is never dropped. Any other failure is the publisher's, whose retry may repeat the
//! message in the other queues.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::queue::QueueImage;
use tidelog_cluster::route::{Route, StoredTarget};
use tidelog_cluster::routing::sns::Subscription;
use tidelog_producer::Verdict;
use tidelog_types::{ErrorCode, QueueId, Refusal};
use tokio::time::{Instant, timeout};

use super::message::Destination;
use super::publisher::Publisher;
use crate::service::Caller;
use crate::service::exchanges::sns::{SnsTopic, Subscribers};
use crate::service::queues::send::ELECTION_WAIT;
use crate::share::calls::QueueRecord;

/// Minimum time between two log lines about one queue, and the most queues in that time.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
const MAX_LOGGED_QUEUES: usize = 100;
const FULL: ErrorCode = ErrorCode::ThrottlingQuotaExceeded;

/// The records of one message, which only the front end knows.
pub trait CopyFormat: Sync {
    /// Queues with equal forms get the same record.
    type Form: Ord + Copy + Send;

    fn form(&self, queue: &QueueImage, is_raw: bool) -> Self::Form;

    fn record(&self, form: Self::Form) -> QueueRecord;
}

/// The outcomes of a confirmed message, in numbers of subscriptions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyCounts {
    pub stored: usize,
    pub redriven: usize,
    pub dropped: usize,
}

/// A queue, and true if it gets the message without an envelope.
type Receiver = (QueueId, bool);

impl Publisher {
    /// Returns once every copy is replicated, or dropped.
    pub async fn fan_out(
        &self,
        caller: &Caller,
        Subscribers { topic, takers }: &Subscribers,
        message: &impl CopyFormat,
    ) -> Result<CopyCounts, Refusal> {
        let image = &topic.image;
        let redrive_of =
            |one: &Subscription| one.redrive_queue().filter(|id| image.live_queue(*id).is_some());
        let is_undecided = |one: &Subscription| takers.unfiltered.contains(&one.queue);
        if let Some(one) = (takers.all.iter()).find(|one| is_undecided(one) && redrive_of(one).is_none()) {
            let refusal = undecided(caller, topic, one.queue);
            self.warn(topic, one.queue, &refusal);
            return Err(refusal);
        }
        self.await_leaders(topic, &takers.all).await?;
        // A full queue can fail every retry, and the others would get a duplicate from each.
        let may_be_full = |one: &&Arc<Subscription>| {
            let queue = image.queues.get(&one.queue);
            queue.is_some_and(|queue| queue.refusing_length().or(queue.refusing_bytes()).is_some())
        };
        let waves: (Vec<_>, Vec<_>) = takers.all.iter().partition(may_be_full);
        let (mut redriven, mut dropped) = (0, Vec::new());
        for wave in <[_; 2]>::from(waves) {
            let (open, decided): (Vec<&Arc<Subscription>>, Vec<_>) =
                wave.iter().partition(|one| is_undecided(one));
            let receivers = decided.iter().map(|one| (one.queue, one.is_raw())).collect();
            let mut first = self.store(caller, image, receivers, message).await?;
            first.extend(
                (open.iter()).map(|one| ((one.queue, one.is_raw()), undecided(caller, topic, one.queue))),
            );
            let refused = wave.iter().filter_map(|one| {
                let redrive = redrive_of(one);
                let refusal = first.get(&(one.queue, one.is_raw()))?;
                Some((one.queue, refusal, redrive.map(|id| (id, one.is_raw()))))
            });
            let refused: Vec<_> = refused.collect();
            let receivers = refused.iter().filter_map(|(_, _, redrive)| *redrive).collect();
            let second = self.store(caller, image, receivers, message).await?;
            for (queue, refusal, redrive) in refused {
                self.warn(topic, queue, refusal);
                let last = redrive.map_or(Some(refusal), |redrive| second.get(&redrive));
                match last {
                    None => redriven += 1,
                    Some(last) if [refusal.code, last.code].contains(&FULL) => {
                        return Err(full(caller, topic, queue));
                    }
                    Some(_) => dropped.push(queue),
                }
            }
        }
        let queues = dropped.iter().filter_map(|id| image.live_queue(*id));
        join_all(queues.map(|queue| self.context().queues.count_refused(queue))).await;
        Ok(CopyCounts {
            stored: takers.all.len() - redriven - dropped.len(),
            redriven,
            dropped: dropped.len(),
        })
    }

    /// Stores a copy for each receiver. Returns those that are full, or can never store theirs.
    async fn store<F: CopyFormat>(
        &self,
        caller: &Caller,
        image: &ClusterImage,
        receivers: Vec<Receiver>,
        message: &F,
    ) -> Result<BTreeMap<Receiver, Refusal>, Refusal> {
        let (mut refused, mut forms) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        for receiver @ (id, is_raw) in receivers {
            let deleted = || Refusal::new(ErrorCode::GroupIdNotFound, "its queue is deleted");
            match image
                .live_queue(id)
                .ok_or_else(deleted)
                .and_then(|queue| StoredTarget::of(image, queue))
            {
                // An envelope has no headers, so a queue's own filter is a mistake there.
                Ok(target) => forms
                    .entry(message.form(&target.queue, is_raw))
                    .or_default()
                    .push((
                        receiver,
                        StoredTarget {
                            is_bound: is_raw,
                            ..target
                        },
                    )),
                Err(refusal) => drop(refused.insert(receiver, refusal)),
            }
        }
        let mut pending = Vec::new();
        for (form, targets) in forms {
            let route = Route::of(targets.iter().map(|(_, target)| target.clone()).collect());
            let record = message.record(form);
            let room = match self.try_admit(caller, &record, &route) {
                Some(room) => room,
                None => self.admit(caller, &record, &route).await,
            };
            pending.push((targets, self.publish(caller, room, record, &route)));
        }
        for (targets, completion) in pending {
            let (verdict, failures) = completion.report().await;
            if let (Verdict::Failed(error), []) = (verdict, &failures[..]) {
                return Err(error);
            }
            for (destination, verdict) in failures {
                let refusal = lasting(verdict)?;
                let own = targets
                    .iter()
                    .filter(|(_, target)| Destination::Topic(target.topic.id) == destination);
                refused.extend(own.map(|(receiver, _)| (*receiver, refusal.clone())));
            }
        }
        Ok(refused)
    }

    /// Fails before any copy is made if a topic stays without a leader or enough replicas.
    /// Otherwise each retry would give the other queues one more duplicate.
    async fn await_leaders(&self, topic: &SnsTopic, all: &[Arc<Subscription>]) -> Result<(), Refusal> {
        let stuck = |image: &ClusterImage| {
            let is_stuck = |id: &QueueId| {
                let own = topic
                    .image
                    .queues
                    .get(id)
                    .and_then(|queue| image.topic(queue.topics.first()?.id));
                own.is_some_and(|own| {
                    own.partitions.iter().all(|one| {
                        let needed = own.configs.min_insync_replicas(one.replicas.len() as u32);
                        one.leader.is_none() || (one.isr.len() as u32) < needed
                    })
                })
            };
            all.iter().map(|one| one.queue).find(is_stuck)
        };
        let Some(queue) = stuck(&self.context().metadata.image()) else {
            return Ok(());
        };
        let mut images = self.context().metadata.subscribe();
        if let Ok(Ok(_)) = timeout(ELECTION_WAIT, images.wait_for(|image| stuck(image).is_none())).await {
            return Ok(());
        }
        let text = "a subscribed queue has no leader, or too few replicas in sync";
        self.warn(topic, queue, &text);
        Err(Refusal::new(ErrorCode::LeaderNotAvailable, text)
            .with_advice("retry, and check the cluster's health"))
    }

    fn warn(&self, topic: &SnsTopic, queue: QueueId, cause: &dyn Display) {
        let (mut warned, now) = (self.context().warned_queues.lock(), Instant::now());
        warned.retain(|_, at| now.duration_since(*at) < LOG_INTERVAL);
        if warned.len() < MAX_LOGGED_QUEUES
            && !warned.contains_key(&queue)
            && let Some(name) = topic.queue_name(queue)
        {
            warned.insert(queue, now);
            tracing::warn!(topic = %topic.name, queue = %name, %cause, "a subscription of an SNS topic has a problem");
        }
    }
}

/// Returns the refusal of a full queue, or of a copy that no retry could store, and fails for
/// any other.
fn lasting(verdict: Verdict) -> Result<Refusal, Refusal> {
    use ErrorCode::{InvalidRecord, InvalidRequest, MessageTooLarge};
    match verdict {
        Verdict::Failed(error) if matches!(error.code, InvalidRecord | InvalidRequest | MessageTooLarge) => {
            Ok(error)
        }
        Verdict::Failed(error) => Err(error),
        _ => Ok(Refusal::new(FULL, "the queue is at its maximum length")),
    }
}

fn subject(caller: &Caller, topic: &SnsTopic, id: QueueId) -> String {
    let queue = topic.image.queues.get(&id).filter(|_| topic.shows(caller, id));
    queue.map_or_else(
        || "a subscribed queue".to_owned(),
        |queue| format!("the subscribed queue \"{}\"", queue.name),
    )
}

/// Neither a copy nor its absence is known to be right.
fn undecided(caller: &Caller, topic: &SnsTopic, id: QueueId) -> Refusal {
    let subject = subject(caller, topic, id);
    let text = format!("the filter policy of {subject} needs too many comparisons for this message");
    Refusal::new(ErrorCode::InvalidRequest, text)
        .with_advice("send a smaller message, simplify that policy, or give its subscription a RedrivePolicy")
}

/// The queue's owner has chosen to refuse publishers rather than to lose messages.
fn full(caller: &Caller, topic: &SnsTopic, id: QueueId) -> Refusal {
    let subject = subject(caller, topic, id);
    Refusal::new(
        FULL,
        format!("{subject} or its redrive queue is at its maximum length"),
    )
    .with_advice("retry once its consumers have caught up, or give its subscription a RedrivePolicy")
}
