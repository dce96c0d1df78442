//! Follows the metadata for all connections of this broker, and wakes only those that it concerns.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tidelog_cluster::queue::QueueImage;
use tidelog_cluster::routing::{ConsumerId, ConsumerState};
use tidelog_cluster::{BrokerIncarnation, ClusterImage, level};
use tidelog_metadata::Metadata;
use tidelog_types::{ErrorCode, QueueId, Refusal};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::partition::ReplicaManager;
use crate::ticks;

/// Interval between checks of the broker's session, which can run out without any event.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A longer time between two checks means that the broker stood still.
const PAUSE: Duration = Duration::from_millis(2500);
/// Time after a pause in which the broker finds the connections that were closed meanwhile.
const AFTER_PAUSE: Duration = Duration::from_secs(5);

/// An unbroken time in which this broker serves as one incarnation. The cluster may remove its
/// consumers and claims afterwards, so their connections must end with it. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Tenure {
    incarnation: BrokerIncarnation,
    end: CancellationToken,
}

impl Tenure {
    pub const fn incarnation(&self) -> BrokerIncarnation {
        self.incarnation
    }

    pub fn has_ended(&self) -> bool {
        self.end.is_cancelled()
    }

    /// Waits until the broker is fenced or cut off. Cancel-safe.
    pub async fn ended(&self) {
        self.end.cancelled().await;
    }
}

pub(super) struct Presence {
    metadata: Metadata,
    replicas: Arc<ReplicaManager>,
    state: Mutex<State>,
}

/// All of it agrees with `image`.
#[derive(Default)]
struct State {
    image: Arc<ClusterImage>,
    tenure: Option<Tenure>,
    consumers: HashMap<ConsumerId, watch::Sender<ConsumerState>>,
    last_consumer: u64,
    /// The time at which this broker's last report of each queue's use began.
    touches: HashMap<QueueId, Instant>,
    pauses: Pauses,
}

#[derive(Default)]
struct Pauses {
    last_check: Option<Instant>,
    last_end: Option<Instant>,
}

impl Pauses {
    /// Notes that the broker runs, and returns true shortly after a pause.
    fn check(&mut self, now: Instant) -> bool {
        if self
            .last_check
            .replace(now)
            .is_some_and(|last| now > last + PAUSE)
        {
            self.last_end = Some(now);
        }
        self.last_end.is_some_and(|end| now < end + AFTER_PAUSE)
    }
}

impl Presence {
    pub(super) fn new(metadata: Metadata, replicas: Arc<ReplicaManager>) -> Self {
        Self {
            metadata,
            replicas,
            state: Mutex::default(),
        }
    }

    /// Runs until the metadata stops.
    pub(super) async fn follow(&self) {
        let (mut images, mut serving) = (self.metadata.subscribe(), self.replicas.watch_serving());
        let mut checks = ticks::every(CHECK_INTERVAL);
        loop {
            self.current().pauses.check(Instant::now());
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                changed = serving.changed() => if changed.is_err() { return },
                _ = checks.tick() => {}
            }
        }
    }

    pub(super) fn tenure(&self) -> Result<Tenure, Refusal> {
        let state = self.current();
        let Some(tenure) = &state.tenure else {
            let text = format!(
                "broker {} is starting, or has lost contact with the cluster",
                self.replicas.local()
            );
            return Err(
                Refusal::new(ErrorCode::CoordinatorNotAvailable, text).with_advice("retry at another broker")
            );
        };
        level::check_routing(&state.image)?;
        Ok(tenure.clone())
    }

    pub(super) fn was_paused(&self) -> bool {
        self.state.lock().pauses.check(Instant::now())
    }

    pub(super) fn new_consumer(&self) -> Result<ConsumerId, Refusal> {
        let owner = self.tenure()?.incarnation;
        let mut state = self.state.lock();
        state.last_consumer += 1;
        Ok(ConsumerId {
            owner,
            number: state.last_consumer,
        })
    }

    /// Reports a consumer's state from now on. This broker must have applied its attachment.
    pub(super) fn watch(&self, id: ConsumerId, sender: watch::Sender<ConsumerState>) {
        let mut state = self.current();
        sender.send_replace(state_of(&state.image, id));
        state.consumers.insert(id, sender);
    }

    pub(super) fn forget(&self, id: ConsumerId) {
        self.state.lock().consumers.remove(&id);
    }

    pub(super) fn last_touch(&self, queue: QueueId) -> Option<Instant> {
        self.state.lock().touches.get(&queue).copied()
    }

    pub(super) fn note_touch(&self, queue: QueueId, began: Instant) {
        let mut state = self.current();
        if state
            .image
            .queues
            .get(&queue)
            .is_some_and(|queue| queue.expires().is_some())
        {
            state.touches.insert(queue, began);
        }
    }

    /// Locks the state, and brings it up to date.
    fn current(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let (image, broker) = (self.metadata.image(), self.replicas.local());
        let registered = self
            .replicas
            .broker_epoch()
            .map(|epoch| BrokerIncarnation { broker, epoch });
        let serving = registered.filter(|own| image.is_unfenced_as(*own) && !self.replicas.is_fenced());
        // A late unfencing can hide a fencing, but not what that has removed.
        let was_evicted = image.routing.sequence(broker) < state.image.routing.sequence(broker);
        if let Some(over) = state
            .tenure
            .take_if(|tenure| was_evicted || Some(tenure.incarnation) != serving)
        {
            over.end.cancel();
        }
        if state.tenure.is_none() {
            state.tenure = serving.map(|incarnation| Tenure {
                incarnation,
                end: CancellationToken::new(),
            });
        }
        if !Arc::ptr_eq(&image, &state.image) {
            state.advance(image);
        }
        state
    }
}

/// True if a queue can deliver nothing until a topic is restored.
pub(super) fn lacks_topics(image: &ClusterImage, queue: &QueueImage) -> bool {
    !queue.follows_members && queue.topics.iter().all(|topic| image.topic(topic.id).is_none())
}

/// A consumer also ends with its queue's last topic. Its attachment must then remove its entry.
fn state_of(image: &ClusterImage, id: ConsumerId) -> ConsumerState {
    let consumer = image.routing.consumer(id);
    match consumer.and_then(|consumer| image.queues.get(&consumer.queue)) {
        Some(queue) if lacks_topics(image, queue) => ConsumerState::Ended,
        _ => image.consumer_state(id),
    }
}

impl State {
    fn advance(&mut self, image: Arc<ClusterImage>) {
        if !self.consumers.is_empty() {
            let mut affected = image.routing.affected_consumers(&self.image.routing);
            for id in image.affected_queues(&self.image) {
                if image
                    .queues
                    .get(&id)
                    .is_some_and(|queue| lacks_topics(&image, queue))
                {
                    affected.extend(image.routing.consumers_of(id));
                }
            }
            for id in affected {
                if let Some(sender) = self.consumers.get(&id) {
                    let new = state_of(&image, id);
                    sender.send_if_modified(|state| {
                        *state != ConsumerState::Ended && std::mem::replace(state, new) != new
                    });
                }
            }
        }
        if !self.touches.is_empty() {
            for queue in image.affected_queues(&self.image) {
                self.touches.remove(&queue);
            }
        }
        self.image = image;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_counts_from_the_first_check_after_it_for_a_while() {
        let (mut pauses, began) = (Pauses::default(), Instant::now());
        let results = [0, 2, 5, 7, 9, 10].map(|seconds| pauses.check(began + Duration::from_secs(seconds)));
        assert_eq!(results, [false, false, true, true, true, false]);
    }
}
