//! The outcome of a Kafka request.

use std::future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::BoxFuture;
use tidelog_broker::service::log::FetchPermit;
use tokio::runtime::Handle;

/// The broker's reaction to a request: a frame, nothing, or closing the connection.
pub(crate) enum Response {
    Frame {
        /// The response frame, in chunks.
        pieces: Vec<Bytes>,
        /// Share of the memory budget for fetch responses, held while the chunks are written.
        permit: Option<FetchPermit>,
    },
    /// No response, for a produce with acks=0.
    Nothing,
    /// Close the connection, because there is no other way to report the error to this client.
    Close,
}

/// A future that yields the response to a request. Work on the request has either started already,
/// or starts when the future is first polled.
pub(crate) type PendingResponse = BoxFuture<'static, Response>;

/// Wraps a response that is ready immediately.
pub(crate) fn immediate(response: Response) -> PendingResponse {
    Box::pin(future::ready(response))
}

/// Makes a request complete even if its connection closes first. Used for the requests that clients
/// send just before they disconnect.
pub(crate) fn run_to_completion(response: PendingResponse) -> PendingResponse {
    Box::pin(RunToCompletion(Some(response)))
}

struct RunToCompletion(Option<PendingResponse>);

impl Future for RunToCompletion {
    type Output = Response;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Response> {
        let pending = self.0.as_mut().expect("the value is taken only once");
        let response = ready!(pending.as_mut().poll(context));
        self.0 = None;
        Poll::Ready(response)
    }
}

impl Drop for RunToCompletion {
    fn drop(&mut self) {
        if let (Some(pending), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(pending);
        }
    }
}

impl Response {
    pub(crate) fn frame(frame: Bytes) -> Self {
        Self::Frame {
            pieces: vec![frame],
            permit: None,
        }
    }
}
