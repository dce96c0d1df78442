//! The outcome of a Kafka request.

use std::future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::runtime::Handle;

use crate::partition::FetchPermit;

/// The broker's reaction to a request: a frame, nothing, or closing the connection.
pub(super) enum Said {
    Answer {
        /// The response frame, in chunks.
        pieces: Vec<Bytes>,
        /// Held until the last chunk is written.
        permit: Option<FetchPermit>,
    },
    /// No response, for a produce with acks=0.
    Nothing,
    /// Close the connection, because there is no other way to report the error to this client.
    End,
}

/// Future of a response. The request may be in progress already, or start when the future is first
/// polled.
pub(super) type Begun = BoxFuture<'static, Said>;

/// Wraps a response that is ready immediately.
pub(super) fn at_once(said: Said) -> Begun {
    Box::pin(future::ready(said))
}

/// Makes a request complete even if its connection closes first. Used for the requests that clients
/// send just before they disconnect.
pub(super) fn to_its_end(said: Begun) -> Begun {
    Box::pin(ToItsEnd(Some(said)))
}

struct ToItsEnd(Option<Begun>);

impl Future for ToItsEnd {
    type Output = Said;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Said> {
        let begun = self.0.as_mut().expect("it is asked once");
        let said = ready!(begun.as_mut().poll(context));
        self.0 = None;
        Poll::Ready(said)
    }
}

impl Drop for ToItsEnd {
    fn drop(&mut self) {
        if let (Some(begun), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(begun);
        }
    }
}

impl Said {
    pub(super) fn answer(frame: Bytes) -> Self {
        Self::Answer {
            pieces: vec![frame],
            permit: None,
        }
    }
}
