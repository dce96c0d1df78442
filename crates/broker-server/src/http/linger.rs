//! Reads the rest of a request's body after the request was refused.
//!
//! Many clients send their whole body before they read the response. Closing the connection with
//! unread bytes resets it, and such a client would see a broken pipe instead of the 413 or 401.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Version, header};
use bytes::Bytes;
use futures::StreamExt;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::runtime::Handle;

/// Limits on the rest of a body, which is read and thrown away.
const MAX_BYTES: usize = 64 * 1024 * 1024;
const MAX_TIME: Duration = Duration::from_secs(10);

/// Makes the request's body read itself to its end when it is dropped. HTTP/2 needs none of this.
pub(crate) fn lingering(request: Request) -> Request {
    if request.version() > Version::HTTP_11 || request.body().is_end_stream() {
        return request;
    }
    let is_coming = !request.headers().contains_key(header::EXPECT);
    request.map(|body| {
        Body::new(LingeringBody {
            body,
            is_coming,
            runtime: Handle::current(),
        })
    })
}

struct LingeringBody {
    body: Body,
    /// False after the end, and while the client waits for `100 Continue`.
    is_coming: bool,
    runtime: Handle,
}

impl HttpBody for LingeringBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.is_coming = matches!(frame, Some(Ok(_)));
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for LingeringBody {
    fn drop(&mut self) {
        if !self.is_coming || self.body.is_end_stream() {
            return;
        }
        let mut rest = std::mem::take(&mut self.body).into_data_stream();
        self.runtime.spawn(async move {
            let draining = async {
                let mut bytes = 0;
                while bytes < MAX_BYTES
                    && let Some(Ok(chunk)) = rest.next().await
                {
                    bytes += chunk.len();
                }
            };
            // At the limit the connection is closed, as it would have been at once.
            let _ = tokio::time::timeout(MAX_TIME, draining).await;
        });
    }
}
