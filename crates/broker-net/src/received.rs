//! Charges the requests that handlers have read.
//!
//! All that a call reads before its response begins stays charged until then, because the handler
//! holds it in some form. After that, a stream is charged for its incomplete message: a client
//! could otherwise start thousands of messages on one connection and finish none.
//!
//! An incomplete message also times out, unless it keeps up with the slowest link. Otherwise a
//! client could keep the total near its limit forever, so that legitimate senders of large messages
//! would be disconnected.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::BoxError;
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tidelog_proto::framing::MessageScanner;
use tidelog_types::limits::travel_time;
use tokio::time::{Instant, Sleep};
use tonic::Status;

use super::memory::Memory;
use super::usage::{Charge, Usage};

/// A request body that tracks how many bytes of a partially received gRPC message are buffered.
pub(super) struct MeteredBody<B> {
    body: B,
    messages: MessageScanner,
    /// Bytes of the incomplete message.
    unfinished: usize,
    /// The call's charge, until its response begins.
    call: Weak<Mutex<Charge>>,
    message: Charge,
    /// Time after which the progress of a message is judged.
    timeout: Duration,
    /// Position of the incomplete message in the stream, its bytes when its time began, and the end
    /// of that time.
    deadline: Option<(u64, usize, Pin<Box<Sleep>>)>,
}

impl<B> MeteredBody<B> {
    /// Also returns the call's charge, which is to be dropped when the response begins.
    pub(super) fn new(body: B, usage: &Arc<Usage>, timeout: Duration) -> (Self, Arc<Mutex<Charge>>) {
        let call = Arc::new(Mutex::new(usage.charge(Memory::Requests, 0)));
        let metered = Self {
            body,
            messages: MessageScanner::default(),
            unfinished: 0,
            call: Arc::downgrade(&call),
            message: usage.charge(Memory::Requests, 0),
            timeout,
            deadline: None,
        };
        (metered, call)
    }

    /// Becomes ready with an error when the incomplete message times out.
    fn poll_late(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        let (number, until) = (self.messages.complete(), Instant::now() + self.timeout);
        let begin = || (number, self.unfinished, Box::pin(tokio::time::sleep_until(until)));
        let (of, before, deadline) = self.deadline.get_or_insert_with(begin);
        let keeps_up = || travel_time(self.unfinished - *before) >= self.timeout;
        if *of != number || (deadline.as_mut().poll(context).is_ready() && keeps_up()) {
            (*of, *before) = (number, self.unfinished);
            deadline.as_mut().reset(until);
        }
        ready!(deadline.as_mut().poll(context));
        Poll::Ready(Status::deadline_exceeded(format!(
            "the request timed out: the broker had received only {} bytes of it, and too few in the last {} s; \
             send smaller batches, or use a faster network",
            self.unfinished,
            self.timeout.as_secs_f32()
        )))
    }

    fn count(&mut self, data: &[u8]) {
        self.unfinished = self.messages.take(data);
        match self.call.upgrade() {
            Some(call) => call.lock().add(data.len()),
            None => self.message.set(self.unfinished),
        }
    }
}

impl<B> Body for MeteredBody<B>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = match Pin::new(&mut self.body).poll_frame(context) {
            Poll::Ready(frame) => frame,
            Poll::Pending if self.unfinished == 0 => return Poll::Pending,
            Poll::Pending => {
                self.count(&[]);
                let late = ready!(self.poll_late(context));
                return Poll::Ready(Some(Err(late.into())));
            }
        };
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            self.count(data);
        }
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
