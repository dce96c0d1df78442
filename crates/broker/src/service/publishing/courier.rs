//! Takes messages to the memory queues of another broker. One parcel is under way at a time, which
//! keeps their order. It needs no disk, so its round trip is short.
//!
//! Clients' messages for a sick broker are confirmed before they arrive, so that one subscriber
//! does not hold up its exchange. That broker either recovers and gets them, or loses its queues. A
//! dead letter waits, because its stored queue has the last copy.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::route::Origin;
use tidelog_cluster::routing::MemoryQueueId;
use tidelog_producer::outbox::timed_out;
use tidelog_producer::{Verdict, backoff};
use tidelog_share::DropReason;
use tidelog_types::Refusal;
use tokio::time::{Instant, sleep, timeout};

use super::context::Context;
use super::lanes::{IDLE, Lane};
use super::message::{Destination, Message};
use crate::coordinator::until_leader_changes;
use crate::share::calls::{Parcel, Reception};

/// Size from which a parcel takes no further message, in bytes.
const PARCEL_BYTES: usize = 1024 * 1024;
/// Time for the one attempt at a fenced broker. This broker may not know of its return yet.
const FENCED_WAIT: Duration = Duration::from_millis(500);
/// Time that a sick broker gets to answer before its messages are confirmed.
const SICK_WAIT: Duration = Duration::from_millis(500);

/// A message for some queues of one broker.
pub(super) struct Mail {
    pub(super) message: Arc<Message>,
    pub(super) tokens: Vec<u128>,
    pub(super) deadline: Instant,
    pub(super) origin: Origin,
    pub(super) is_confirmed: bool,
}

impl Mail {
    fn settle(&mut self, context: &Context, owner: BrokerIncarnation, verdict: &Verdict) {
        if !std::mem::replace(&mut self.is_confirmed, true) {
            self.message.settle(context, Destination::Memory, verdict);
            return;
        }
        // A refusal does not show which queues were full, or how many.
        let lost = match verdict {
            Verdict::Taken | Verdict::NoQueue => 0,
            Verdict::Full => 1,
            Verdict::Failed(_) => self.tokens.len(),
        };
        for &token in self.tokens.iter().take(lost) {
            let queue = MemoryQueueId { owner, token }.name();
            context.queues.losses().note(&queue, DropReason::SickBroker, 1);
        }
    }

    /// Counts each copy, because the receiver makes them all without a pause.
    fn size_bytes(&self) -> usize {
        self.message.record.size_bytes() * self.tokens.len()
    }
}

pub(super) const fn verdict_of(reception: Reception) -> Verdict {
    match reception {
        Reception::Gone => Verdict::NoQueue,
        Reception::Taken => Verdict::Taken,
        Reception::Full => Verdict::Full,
    }
}

pub(super) async fn run(context: Arc<Context>, mut lane: Lane<BrokerIncarnation, Mail>) {
    let (owner, mut waiting, mut last_error) = (lane.key, VecDeque::<Mail>::new(), None::<Refusal>);
    loop {
        if waiting.is_empty() {
            waiting.extend(timeout(IDLE, lane.items.recv()).await.ok().flatten());
        }
        waiting.extend(std::iter::from_fn(|| lane.items.try_recv().ok()));
        while let Some(mut late) =
            waiting.pop_front_if(|one| last_error.is_some() && one.deadline <= Instant::now())
        {
            late.settle(&context, owner, &timed_out(last_error.clone()));
        }
        let mut bytes = 0;
        let count = waiting
            .iter()
            .take_while(|one| {
                let has_room = bytes < PARCEL_BYTES;
                bytes += one.size_bytes();
                has_room
            })
            .count();
        if count == 0 {
            if lane.try_close() {
                return;
            }
            continue;
        }
        let mail = waiting
            .range(..count)
            .map(|one| (one.tokens.clone(), Some(one.message.record.clone())))
            .collect();
        let delivery = deliver(&context, context.parcel(owner, mail), waiting[count - 1].deadline);
        let result = tokio::select! {
            result = delivery => result,
            Some(never) = confirm_while_sick(&context, &mut lane, &mut waiting) => match never {},
        };
        for (index, mut one) in waiting.drain(..count).enumerate() {
            let verdict = match &result {
                Ok(receptions) => verdict_of(receptions[index]),
                Err(error) if error.code.is_retriable() => timed_out(Some(error.clone())),
                Err(error) => Verdict::Failed(error.clone()),
            };
            one.settle(&context, owner, &verdict);
        }
        last_error = result.err();
    }
}

/// Confirms the waiting messages and all further ones, once a sick broker is late. They keep their
/// memory. Returns only if this broker stops.
async fn confirm_while_sick(
    context: &Context,
    lane: &mut Lane<BrokerIncarnation, Mail>,
    waiting: &mut VecDeque<Mail>,
) -> Option<Infallible> {
    sleep(SICK_WAIT).await;
    let (mut images, owner) = (context.metadata.subscribe(), lane.key);
    drop(
        images
            .wait_for(|image| image.sickness(owner.broker).is_some())
            .await
            .ok()?,
    );
    let mut first = 0;
    loop {
        for one in waiting
            .range_mut(first..)
            .filter(|one| one.origin == Origin::Client)
        {
            one.settle(context, owner, &Verdict::Taken);
        }
        first = waiting.len();
        waiting.push_back(lane.items.recv().await?);
    }
}

/// Repeats a parcel until it has a reception for each message. A fenced broker's queues are gone.
pub(super) async fn deliver(
    context: &Context,
    parcel: Parcel,
    deadline: Instant,
) -> Result<Vec<Reception>, Refusal> {
    let (owner, mut failures) = (parcel.owner, 0);
    let is_gone = move |image: &ClusterImage| !image.is_unfenced_as(owner);
    loop {
        let mut images = context.metadata.subscribe();
        let seems_gone = is_gone(&images.borrow_and_update());
        let call = context.queues.partition_leaders().deliver(parcel.clone());
        if seems_gone {
            let answer = timeout(FENCED_WAIT, call).await.ok().and_then(Result::ok);
            return Ok(answer.unwrap_or_else(|| vec![Reception::Gone; parcel.mail.len()]));
        }
        match until_leader_changes(images, is_gone, call).await {
            Some(Err(error)) if error.code.is_retriable() && Instant::now() < deadline => failures += 1,
            Some(result) => return result,
            None => {}
        }
        sleep(backoff::after(failures)).await;
    }
}
