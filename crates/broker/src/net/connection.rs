//! The lifecycle of one connection.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::deadlines::{Deadlines, Late, Verdict};
use super::gate::{Gone, Place};
use super::sniff::{Door, Sniffed};
use super::usage::Usage;
use crate::metrics::ConnectionCounts;

/// The protocol that a listener serves.
pub(crate) trait Protocol: Send + Sync + 'static {
    /// Serves a client's requests until the connection ends.
    fn speak(&self, talk: Talk) -> impl Future<Output = ()> + Send;
}

/// A connection, as passed to its protocol.
pub(crate) struct Talk {
    pub(crate) io: Sniffed,
    /// The protocol reports each request here.
    pub(crate) usage: Arc<Usage>,
    /// Time allowed for the rest of a partially received request.
    pub(crate) patience: Duration,
    /// Cancelled to start a graceful shutdown: requests in flight are completed, and no new ones
    /// are accepted.
    pub(crate) go: CancellationToken,
}

/// An admitted connection.
pub(super) struct Connection {
    pub(super) place: Place,
    /// Signals that this connection is evicted in favour of another.
    pub(super) give_way: oneshot::Receiver<Gone>,
    pub(super) counts: ConnectionCounts,
    pub(super) deadlines: Deadlines,
    /// Cancelled when the listener stops.
    pub(super) stop: CancellationToken,
}

impl Connection {
    /// Serves requests until either side closes the connection.
    pub(super) async fn serve(self, protocol: &impl Protocol, io: TcpStream, door: Arc<Door>) {
        let _open = self.counts.open();
        let usage = Usage::new(self.place);
        let conversation = Conversation {
            usage: &usage,
            counts: &self.counts,
            deadlines: self.deadlines,
            stop: &self.stop,
            go: CancellationToken::new(),
        };
        let talk = Talk {
            io: Sniffed::new(io, door),
            usage: Arc::clone(&usage),
            patience: self.deadlines.message,
            go: conversation.go.clone(),
        };
        // The guard is dropped when this function returns, which notifies the connection waiting
        // for the slot that the socket is closed.
        let _gone = conversation.hold(protocol.speak(talk), self.give_way).await;
        usage.place().left();
    }
}

struct Conversation<'a> {
    usage: &'a Arc<Usage>,
    counts: &'a ConnectionCounts,
    deadlines: Deadlines,
    stop: &'a CancellationToken,
    go: CancellationToken,
}

impl Conversation<'_> {
    /// Runs the protocol and enforces the deadlines until the socket is closed. If the connection
    /// was evicted, returns the guard that notifies its successor.
    async fn hold(
        &self,
        spoken: impl Future<Output = ()>,
        mut give_way: oneshot::Receiver<Gone>,
    ) -> Option<Gone> {
        let mut spoken = pin!(spoken);
        let mut look = pin!(tokio::time::sleep(self.deadlines.first_request));
        let mut told = None;
        loop {
            tokio::select! {
                () = spoken.as_mut() => return None,
                gone = &mut give_way => return gone.ok(),
                () = self.stop.cancelled(), if told.is_none() => {
                    self.go.cancel();
                    told = Some(self.usage.since().elapsed());
                    look.as_mut().reset(tokio::time::Instant::now());
                }
                () = look.as_mut() => {
                    let age = self.usage.since().elapsed();
                    match self.deadlines.judge(self.usage.seen(told), age) {
                        Verdict::LookAt(age) => look.as_mut().reset(self.usage.since() + age),
                        Verdict::Tell(late) => {
                            self.note(late);
                            self.go.cancel();
                            told = Some(age);
                        }
                        Verdict::Close(late) => {
                            self.note(late);
                            return None;
                        }
                    }
                }
            }
        }
    }

    fn note(&self, late: Late) {
        let reason = match late {
            Late::Request => "no_request",
            Late::Answer => "answer_not_taken",
            // Closing an idle connection is no refusal. A connection that ignores the shutdown was
            // already counted when the shutdown began.
            Late::Idle | Late::Going => return,
        };
        self.counts.refused(reason);
    }
}
