//! Closes channels and the connection.
//!
//! A channel ends its consumers, requeues its messages and waits for all that it has begun. Only
//! then does the client get `close-ok` or the error (A4). A connection first runs the methods that
//! it has read, then closes its channels, and then deletes its memory queues. It takes the same
//! steps if its socket is lost.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tidelog_amqp::method::Close;
use tidelog_amqp::{Error, Method, MethodKind, ReplyCode};
use tidelog_share::DropReason;
use tidelog_types::Refusal;
use tokio::task::yield_now;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::state::{CALL_BYTES, CHANNEL_BYTES, Consumer, Load, Phase};
use super::{CLOSE_GRACE, Session, Threads};
use crate::client::Client;

/// Time that a client gets to read the last frame, and to close its side.
const HANG_UP_WAIT: Duration = Duration::from_secs(5);
/// Time for the methods that were read before the socket closed. The cleanup gets as much again.
const PARTING_WAIT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct End {
    /// True once no further method is read.
    pub(super) has_begun: bool,
    /// The last frame, until it is in the output.
    farewell: Option<Method>,
    /// True if the client has answered that frame.
    pub(super) is_answered: bool,
    /// True if the broker ends the connection for a reason of its own, such as an ended login.
    pub(super) is_forced: bool,
    must_hang_up: bool,
    pub(super) is_socket_closed: bool,
}

impl Session {
    /// Closes the channel or the connection, as the error's code demands.
    pub(super) fn fail(&mut self, number: u16, error: &Error, cause: Option<MethodKind>) {
        self.wake(number);
        let Ok(channel) = self.channel(number) else {
            return;
        };
        channel.begin_closing();
        if error.code.closes_connection() {
            channel.owes_close_ok = false;
            self.close_connection(error, cause);
        } else if channel.error.is_none() {
            channel.error = Some(Close::of(error, cause));
            self.report(error);
        }
    }

    /// Fails for a publish or an acknowledgement that was not stored. A client that is closing its
    /// connection would overlook a channel's error, and must not get `close-ok`.
    pub(super) fn fail_flush(&mut self, number: u16, mut error: Error, cause: MethodKind) {
        if self.end.has_begun {
            error.code = ReplyCode::InternalError;
        }
        self.fail(number, &error, Some(cause));
    }

    pub(super) fn report(&self, error: &Error) {
        self.client.shared.report(&self.client.caller, error);
    }

    /// Logs a failure whose reason the client cannot get.
    pub(super) fn warn(&self, what: &str, refusal: &Refusal) {
        if let Some(others) = self.client.shared.log_limiter.due() {
            tracing::warn!(client = %self.client.caller, others, "{what}: {}", refusal.message);
        }
    }

    /// Takes the next steps of a channel that is to close.
    pub(super) fn advance_closing(&mut self, number: u16) {
        let Some(channel) = self.channels.get_mut(&number).filter(|channel| !channel.is_busy) else {
            return;
        };
        if self.end.has_begun && channel.backlog.front().is_none() {
            channel.begin_closing();
        }
        match channel.phase {
            Phase::Closed if self.end.has_begun => return self.remove_channel(number),
            Phase::Open | Phase::Closed => return,
            Phase::Closing => {}
        }
        // The end of an auto-delete queue must not overtake the rejections that came before it.
        let mut own = channel.consumers.values().filter_map(|id| self.consumers.get(id));
        if !channel.rules.is_flushed() && own.any(Consumer::may_delete_queue) {
            return self.flush_channel(number);
        }
        let (consumers, unacked) = (std::mem::take(&mut channel.consumers), channel.rules.close());
        for id in consumers.into_values() {
            self.remove_consumer(id);
        }
        self.apply(number, unacked);
        self.flush_channel(number);
        let Some(channel) = self
            .channels
            .get_mut(&number)
            .filter(|channel| channel.rules.may_close())
        else {
            return;
        };
        channel.phase = Phase::Closed;
        let error = channel.error.take().map(Method::ChannelClose);
        if let Some(error) = &error {
            self.output.method(number, error);
        }
        if channel.owes_close_ok {
            self.output.method(number, &Method::ChannelCloseOk);
        }
        if error.is_none() || self.end.has_begun {
            self.remove_channel(number);
        }
    }

    pub(super) fn remove_channel(&mut self, number: u16) {
        if let Some(channel) = self.channels.remove(&number) {
            self.usage.visitor().channels.lock().remove(&number);
            self.load.replace(channel.counted, Load::default());
        }
    }

    /// Closes the connection when the broker stops or is fenced, or when the login ends.
    pub(super) fn watch_broker(&mut self, shutdown: CancellationToken) {
        let (client, visitor) = (Arc::clone(&self.client), Arc::clone(self.usage.visitor()));
        let stopped = async move {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = client.shared.drain.cancelled() => {}
            }
            if client.is_stopping() {
                "broker forced connection closure with reason 'shutdown'"
            } else if visitor.dismissal.is_cancelled() {
                "the connection was closed by an operator, or at the limit of connections"
            } else {
                "the connection was idle for too long; open a channel, or send heartbeats"
            }
        };
        self.spawn(stopped, |session, text| {
            if !session.end.has_begun {
                session.close_connection(&ReplyCode::ConnectionForced.because(text), None);
            }
        });
        let disowned = disowned(Arc::clone(&self.client));
        self.spawn(disowned, |session, text| {
            session.abort(&ReplyCode::ConnectionForced.because(text));
        });
    }

    /// The first error counts.
    pub(super) fn close_connection(&mut self, error: &Error, cause: Option<MethodKind>) {
        let has_error = matches!(self.end.farewell, Some(Method::ConnectionClose(_)));
        if has_error || (self.output.is_closed && self.end.has_begun) {
            return;
        }
        self.report(error);
        self.end.is_forced = !self.end.has_begun
            && matches!(error.code, ReplyCode::ConnectionForced | ReplyCode::InternalError);
        self.begin_end(Method::ConnectionClose(Close::of(error, cause)));
        self.after(CLOSE_GRACE, Self::send_farewell);
    }

    /// Closes the connection at once, and begins nothing further for its client.
    pub(super) fn abort(&mut self, error: &Error) {
        self.close_connection(error, None);
        self.send_farewell();
        self.abandon();
    }

    pub(super) fn begin_end(&mut self, farewell: Method) {
        (self.end.has_begun, self.end.farewell) = (true, Some(farewell));
        self.runnable.extend(self.channels.keys().copied());
    }

    /// Drops all work that has not begun.
    fn abandon(&mut self) {
        let bytes = self.load.backlog + self.input.frames.len();
        if bytes > 0 {
            let text = format!("{bytes} bytes of a closed connection's last methods were dropped");
            self.report(&ReplyCode::ResourceError.because(text));
        }
        self.input.frames = Bytes::new();
        for (claim, ..) in std::mem::take(&mut self.letters.unsent) {
            self.note_dropped(Some(&claim), DropReason::LetterFailed, 1);
        }
        self.delete_memory_queues();
        for (number, channel) in &mut self.channels {
            channel.begin_closing();
            self.runnable.push_back(*number);
        }
    }

    pub(super) fn advance_end(&mut self) {
        if self.end.is_socket_closed && !self.end.has_begun && self.input.frames.is_empty() {
            self.begin_end(Method::ConnectionCloseOk);
        }
        if self.end.has_begun && self.channels.is_empty() {
            self.delete_memory_queues();
        }
        if self.is_clean() {
            self.send_farewell();
            if self.output.unsent_bytes() == 0 {
                drop(self.unfinished.take());
            }
        }
    }

    fn is_clean(&self) -> bool {
        let has_letters = self.letters.is_waiting || !self.letters.unsent.is_empty();
        self.end.has_begun && self.channels.is_empty() && self.memory.is_released() && !has_letters
    }

    fn send_farewell(&mut self) {
        if let Some(farewell) = self.end.farewell.take() {
            self.output.method(0, &farewell);
            self.output.is_closed = true;
            self.hang_up_soon();
        }
    }

    pub(crate) fn hang_up_soon(&mut self) {
        self.after(HANG_UP_WAIT, Self::hang_up);
    }

    pub(super) const fn hang_up(&mut self) {
        self.end.must_hang_up = true;
    }

    /// True if the socket is to be closed.
    pub(crate) fn is_over(&self) -> bool {
        self.end.must_hang_up || (self.end.is_answered && self.output.unsent_bytes() == 0)
    }

    /// Goes on without the socket, in a task of its own.
    pub(crate) fn part(mut self) {
        if self.is_clean() {
            return;
        }
        self.end.is_socket_closed = true;
        self.threads = Threads::Long;
        self.output.discard();
        // The limits on connections no longer count this memory.
        let (client, size_bytes) = (
            Arc::clone(&self.client),
            self.load.backlog
                + self.input.frames.len()
                + self.channels.len() * CHANNEL_BYTES
                + self.long_calls * CALL_BYTES,
        );
        let lease = client
            .shared
            .parting_bytes
            .try_take(&client.caller.party(), size_bytes);
        if lease.is_none() || self.usage.is_shed() {
            self.abandon();
        }
        self.after(PARTING_WAIT, Self::abandon);
        let stop = client.stop.clone();
        let parting = async move {
            let _ = stop
                .run_until_cancelled(timeout(2 * PARTING_WAIT, self.clean_up()))
                .await;
            drop(lease);
        };
        client
            .tasks
            .spawn(client.resources.cpu.run(&client.caller.party(), parting));
    }

    async fn clean_up(&mut self) {
        while !self.is_clean() {
            let turn = poll_fn(|context| {
                if self.turn(context) || self.is_clean() {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            });
            turn.await;
            yield_now().await;
        }
    }
}

/// Waits until the broker may no longer act for a client, and returns the reason.
async fn disowned(client: Arc<Client>) -> &'static str {
    let revoked = async {
        match &client.login {
            Some(login) => Box::pin(client.logins.invalidated(login)).await,
            None => pending().await,
        }
    };
    tokio::select! {
        () = revoked => "the login was revoked or has expired; log in again",
        () = client.tenure.ended() => "this broker has lost contact with its cluster; connect to another",
    }
}
