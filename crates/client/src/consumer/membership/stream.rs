//! One stream between a member and its coordinator.

use std::time::Duration;

use tidelog_member::reconcile::RevocationTracker;
use tokio::sync::mpsc;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use crate::connection::Channel;
use crate::error::{Error, ErrorKind, Result};
use crate::wire::session::{AssignedPartition, Events, JoinRequest, MemberMessage, session};

/// Timeout for finding the coordinator, and for being admitted by it.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of queued outgoing messages. A small queue is enough, because it carries only
/// heartbeats and revocations.
const MAX_UNSENT: usize = 16;

/// An open stream to the coordinator. Dropping it ends the stream.
pub(super) struct MemberStream {
    pub(super) address: String,
    pub(super) began: Instant,
    pub(super) events: Events,
    unsent: mpsc::Sender<MemberMessage>,
    pub(super) revocations: RevocationTracker<AssignedPartition>,
    pub(super) heartbeat: Heartbeat,
}

/// The heartbeat timer. It never fires before the coordinator has admitted the member.
#[derive(Default)]
pub(super) struct Heartbeat(Option<Interval>);

impl MemberStream {
    /// Opens a stream and sends a Join. If the member only wants to leave, `leave_message` follows
    /// immediately.
    pub(super) async fn open(
        address: String,
        channel: Channel,
        join: JoinRequest,
        leave_message: Option<MemberMessage>,
    ) -> Result<Self> {
        let (unsent, outgoing) = mpsc::channel(MAX_UNSENT);
        let revocations = RevocationTracker::at_join(join.owned.clone());
        let _ = unsent.try_send(MemberMessage::Join(Box::new(join)));
        if let Some(leave_message) = leave_message {
            let _ = unsent.try_send(leave_message);
        }
        let sent_at = Instant::now();
        let opened = tokio::time::timeout(JOIN_TIMEOUT, session(channel, outgoing)).await;
        let silent = |_| {
            let message = format!(
                "opening a stream to the group coordinator at {address} timed out after \
                     {JOIN_TIMEOUT:?}"
            );
            Error::new(ErrorKind::TimedOut, message)
        };
        let events = opened.map_err(silent)??;
        Ok(Self {
            address,
            began: sent_at,
            events,
            unsent,
            revocations,
            heartbeat: Heartbeat::default(),
        })
    }

    /// Queues a message. Fails if the queue is full, which means that the connection is dead.
    pub(super) fn send(&self, outgoing: MemberMessage) -> Result<()> {
        self.unsent.try_send(outgoing).map_err(|_| {
            let message = format!(
                "the coordinator at {} has closed the connection or stopped reading from it",
                self.address
            );
            Error::new(ErrorKind::TimedOut, message)
        })
    }

    /// Sends Leave and waits until the coordinator ends the stream. Closing the stream from this
    /// side could drop the Leave.
    pub(super) async fn leave(&mut self) {
        let _ = self.send(MemberMessage::Leave { keep_instance: false });
        let ended = async { while let Ok(Some(_)) = self.events.next().await {} };
        let _ = tokio::time::timeout(JOIN_TIMEOUT, ended).await;
    }
}

impl Heartbeat {
    pub(super) fn every(interval: Duration) -> Self {
        let mut due = tokio::time::interval_at(Instant::now() + interval, interval);
        due.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self(Some(due))
    }

    pub(super) async fn is_due(&mut self) {
        match &mut self.0 {
            Some(due) => drop(due.tick().await),
            None => std::future::pending().await,
        }
    }
}
