//! Charges every response over gRPC or HTTP, until the transport has sent it.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::Body;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};

use super::usage::{CALL_BYTES, InFlightGuard};

/// The memory that the transport takes for a frame beside its data, in bytes.
const FRAME_BYTES: usize = 512;

struct Guarded<G> {
    bytes: Bytes,
    _guard: G,
}

impl<G> AsRef<[u8]> for Guarded<G> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Returns bytes with which `guard` is dropped.
pub fn guarded(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Guarded { bytes, _guard: guard })
}

/// A response body that keeps its request in flight, and charges each of its frames.
pub(super) struct ResponseBody {
    body: Body,
    in_flight: InFlightGuard,
    /// What the next frame costs beside its data. The first keeps the call's buffer and headers.
    overhead: usize,
}

impl ResponseBody {
    pub(super) const fn new(body: Body, in_flight: InFlightGuard) -> Self {
        Self {
            body,
            in_flight,
            overhead: CALL_BYTES,
        }
    }
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context).map_ok(|frame| {
            frame.map_data(|data| {
                let bytes = data.len() + std::mem::replace(&mut self.overhead, FRAME_BYTES);
                guarded(data, self.in_flight.response(bytes))
            })
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
