//! One term as metadata leader: tracks broker sessions and fences brokers.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tidelog_cluster::Command;
use tidelog_cluster::duties::{DIAL_TIMEOUT, DialOf, Duties, Duty, Ground};
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::sessions::Dial;
use tidelog_metadata::Metadata;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::acted::Told;
use super::service::SessionEvent;
use super::upkeep;
use super::{ControllerConfig, PROPOSE_TIMEOUT};
use crate::clock::WallClock;

/// Sleep time when no broker is due to be fenced.
const IDLE: Duration = Duration::from_hours(1);

/// Runs the controller's work whenever this broker is the metadata leader.
pub(super) async fn run(
    metadata: Metadata,
    (config, told, clock): (ControllerConfig, Arc<Told>, WallClock),
    mut events: mpsc::Receiver<SessionEvent>,
    tasks: TaskTracker,
    stop: CancellationToken,
) {
    let mut leaders = metadata.leader_watch();
    loop {
        let leader = *leaders.borrow_and_update();
        if let Some(leader) = leader.filter(|leader| leader.broker == metadata.broker()) {
            tracing::info!(term = leader.term, "this broker leads the metadata");
            metadata.forget_spoken();
            let ended = stop.child_token();
            let leadership = Leadership {
                metadata: metadata.clone(),
                config,
                told: Arc::clone(&told),
                clock: clock.clone(),
                started: Instant::now(),
                tasks: tasks.clone(),
                ended: ended.clone(),
            };
            tokio::select! {
                () = stop.cancelled() => return,
                () = leadership.lead(&mut events) => return,
                changed = leaders.changed() => {
                    // Unfinished work of this term is left to the next leader.
                    ended.cancel();
                    if changed.is_err() { return }
                }
            }
        } else {
            tokio::select! {
                () = stop.cancelled() => return,
                changed = leaders.changed() => if changed.is_err() { return },
                // While not the leader, this broker tracks no sessions, so events are discarded.
                event = events.recv() => if event.is_none() { return },
            }
        }
    }
}

pub(super) struct Leadership {
    metadata: Metadata,
    config: ControllerConfig,
    told: Arc<Told>,
    clock: WallClock,
    started: Instant,
    tasks: TaskTracker,
    /// Cancels the tasks of this term.
    ended: CancellationToken,
}

/// A completed action of the failure detector.
enum Done {
    Dialled(DialOf, Dial),
    Fenced(BrokerIncarnation, Ground),
}

impl Leadership {
    /// Performs the actions that [`Duties`] returns, until the future is dropped or an input
    /// channel closes.
    async fn lead(&self, events: &mut mpsc::Receiver<SessionEvent>) {
        let mut images = self.metadata.subscribe();
        let image = Arc::clone(&images.borrow_and_update());
        let timeout = self.config.session_timeout;
        let mut duties = Duties::begin(self.metadata.broker(), timeout, &image, self.now());
        let lost = self.metadata.lost_leader();
        if let Some((before, ago)) = lost.filter(|(_, ago)| *ago < timeout) {
            duties.lost_before(before, ago, self.now());
        }
        let upkeep = upkeep::run(
            self.metadata.clone(),
            (Arc::clone(&self.told), self.clock.clone()),
            self.config,
        );
        self.spawn(upkeep);
        let mut under_way = FuturesUnordered::new();
        loop {
            while let Some(duty) = duties.advance(self.now()) {
                under_way.push(self.perform(duty));
            }
            let wake = duties.next_wake().unwrap_or_else(|| self.now() + IDLE);
            tokio::select! {
                event = events.recv() => match event {
                    Some(SessionEvent::Heard(broker)) => duties.heard(broker, self.now()),
                    Some(SessionEvent::Broken(broker)) => duties.broken(broker, self.now()),
                    None => return,
                },
                changed = images.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    duties.follow(&images.borrow_and_update(), self.now());
                }
                Some(done) = under_way.next() => match done {
                    Done::Dialled(dial, outcome) => duties.dialled(dial, outcome, self.now()),
                    Done::Fenced(broker, ground) => duties.fencing_ended(broker, ground, self.now()),
                },
                () = sleep_until(self.started + wake) => {}
            }
        }
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    async fn perform(&self, duty: Duty) -> Done {
        match duty {
            Duty::Dial(dial) => {
                let peers = self.metadata.peers();
                Done::Dialled(dial, peers.dial(dial.broker.broker, DIAL_TIMEOUT).await)
            }
            Duty::Fence(broker, ground) => {
                propose_fencing(&self.metadata, broker, ground).await;
                Done::Fenced(broker, ground)
            }
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let ended = self.ended.clone();
        self.tasks.spawn(async move {
            ended.run_until_cancelled(task).await;
        });
    }
}

async fn propose_fencing(metadata: &Metadata, broker: BrokerIncarnation, ground: Ground) {
    let why = match ground {
        Ground::Silent => "it was silent, or could not be reached, for a whole session",
        Ground::Refuses => "its process is gone: connections are refused",
        Ground::Gone => "it is gone: its connection was closed, and it cannot be dialled",
    };
    tracing::warn!(broker = %broker.broker, epoch = %broker.epoch, why, "fencing a broker");
    match metadata
        .propose(Command::FenceBroker(broker), PROPOSE_TIMEOUT)
        .await
    {
        // A refusal means that the broker has registered again in the meantime and is alive.
        Ok(outcome) => tracing::debug!(?outcome, "fenced"),
        Err(error) => tracing::warn!(%error, broker = %broker.broker, "fencing failed"),
    }
}
