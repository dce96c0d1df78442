//! Ends the waits at a broker that the cluster has replaced. A frozen broker sends no error, so a
//! late response makes the client look at the metadata of the others.

use std::time::Duration;

use tidelog_types::{TopicId, TopicPartition};
use tokio::time::Instant;

use super::Metadata;
use super::looks::{LATE, STEADY};
use super::snapshot::Snapshot;
use crate::connection::Channel;
use crate::error::{Error, ErrorKind};

/// Time after a mark for which brokers may still name the sick one as a coordinator. If they do so
/// later, it has no successor.
const MARK_SPREAD: Duration = Duration::from_millis(500);
/// Time without activity after which a fetch causes no looks. Only pings then guard it.
const IDLE_AFTER: Duration = Duration::from_secs(10);

impl Metadata {
    /// Requests a refresh, unless silence has caused too many.
    pub(crate) fn look(&self) {
        if self.looks.lock().take(Instant::now()) {
            self.request_refresh();
        }
    }

    /// Looks if a response that was `due` is late. Returns when to call again.
    pub(crate) fn look_if_late(&self, due: Instant, now: Instant) -> Instant {
        if now < due + LATE {
            return due + LATE;
        }
        self.look();
        now + LATE
    }

    /// Looks if a stream that owes no response has lately fallen quiet. Returns when to call again.
    pub(crate) fn look_if_quiet(&self, active_at: Instant, now: Instant) -> Option<Instant> {
        (now < active_at + IDLE_AFTER).then(|| self.look_while_quiet(active_at, now))
    }

    /// Like [`Self::look_if_quiet`], however long the stream is idle.
    pub(crate) fn look_while_quiet(&self, active_at: Instant, now: Instant) -> Instant {
        if now < active_at + STEADY {
            return active_at + STEADY;
        }
        if self.looks.lock().take_idle(now) {
            self.request_refresh();
        }
        now + STEADY
    }

    /// True if the broker at `address` is marked as sick, or may be that broker.
    pub(crate) fn is_sick(&self, address: &str) -> bool {
        self.snapshot.borrow().sick_since(address).is_some()
    }

    /// Returns once a call or stream that `began` at `address` should go to another broker.
    pub(crate) async fn until_sick(&self, address: &str, began: Instant) -> Error {
        self.until(|snapshot| {
            snapshot
                .sick_since(address)
                .is_some_and(|since| began < since + MARK_SPREAD)
        })
        .await;
        let text =
            format!("the client stopped waiting for {address}, because the cluster reports a slow broker");
        Error::new(ErrorKind::Unreachable, text)
    }

    /// Makes a call that is safe to repeat. If it is late and its broker gets marked, it ends as if
    /// its connection had broken.
    pub(crate) async fn unless_sick<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        channel: Channel,
        call: impl FnOnce(Channel) -> F,
    ) -> Result<T, E> {
        let address = channel.address();
        self.unless(self.until_sick(&address, Instant::now()), call(channel))
            .await
    }

    /// Like [`Self::unless_sick`], but ends a call once all its partitions have leaders elsewhere.
    pub(crate) async fn unless_moved<T, E: From<Error>>(
        &self,
        address: &str,
        partitions: &[(TopicPartition, TopicId)],
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let moving = async {
            self.until(|snapshot| {
                partitions
                    .iter()
                    .all(|(partition, id)| snapshot.has_left(partition, *id, address))
            })
            .await;
            leader_replaced()
        };
        self.unless(moving, call).await
    }

    async fn unless<T, E: From<Error>>(
        &self,
        end: impl Future<Output = Error>,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let looking = async {
            crate::runtime::sleep(LATE).await;
            let mut end = std::pin::pin!(end);
            loop {
                self.look();
                if let Ok(error) = crate::runtime::timeout(LATE, &mut end).await {
                    return error;
                }
            }
        };
        tokio::select! {
            biased;
            result = call => result,
            error = looking => Err(E::from(error)),
        }
    }

    async fn until(&self, holds: impl Fn(&Snapshot) -> bool) {
        let mut changes = self.subscribe();
        // This fails only without a sender, which `self` holds.
        let _ = changes.wait_for(|snapshot| holds(snapshot)).await;
    }
}

/// Returns the error for a request that was given up. Its outcome is unknown.
pub(crate) fn leader_replaced() -> Error {
    Error::new(ErrorKind::TimedOut, "the leader was replaced before it responded")
}
