//! Finds the boundaries of gRPC messages in HTTP/2 frames.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame};
use tower_service::Service;

/// Frames smaller than this many bytes are not worth splitting.
const LARGE_BYTES: usize = 8 * 1024;
/// Size of the prefix of each message: a compression flag and a four-byte length.
const HEAD_BYTES: usize = 5;

/// Tracks message boundaries in the bytes of a request or response.
#[derive(Debug, Default)]
pub struct MessageScanner {
    /// Length of the current message, as far as its prefix has been read.
    length: u32,
    /// Bytes of the current message received so far, including its prefix.
    received: usize,
    /// Number of complete messages before the current one.
    complete: u64,
}

impl MessageScanner {
    /// Returns the number of complete messages.
    pub fn complete(&self) -> u64 {
        self.complete
    }

    /// Consumes the next bytes of the body. Returns how many bytes of the current, still incomplete
    /// message have been received.
    pub fn take(&mut self, mut bytes: &[u8]) -> usize {
        while let Some((&first, rest)) = bytes.split_first() {
            if self.received < HEAD_BYTES {
                self.length = match self.received {
                    0 => 0,
                    _ => self.length << 8 | u32::from(first),
                };
                self.received += 1;
                bytes = rest;
            } else {
                let missing = self.length as usize + HEAD_BYTES - self.received;
                let more = missing.min(bytes.len());
                self.received += more;
                bytes = &bytes[more..];
            }
            if self.received >= HEAD_BYTES && self.received == self.length as usize + HEAD_BYTES {
                self.received = 0;
                self.complete += 1;
            }
        }
        self.received
    }
}

/// A body wrapper that yields the five-byte gRPC prefix of a large message as a separate frame.
///
/// tonic copies a frame into its buffer, reads the prefix, and then reserves the message length in
/// addition to the buffered data. With a whole message in one frame, that copies the frame again,
/// into a buffer of twice its size. A cached batch would keep that oversized buffer alive. If the
/// first frame holds only the prefix, tonic reserves the right size before it copies the message.
pub struct SplitPrefixBody<B> {
    body: B,
    messages: MessageScanner,
    /// The remainder of the frame whose prefix was yielded last.
    rest: Option<Bytes>,
    partial_bytes: Option<Arc<AtomicUsize>>,
}

impl<B> SplitPrefixBody<B> {
    /// Wraps a body that has not been read from yet.
    pub fn new(body: B) -> Self {
        Self {
            body,
            messages: MessageScanner::default(),
            rest: None,
            partial_bytes: None,
        }
    }

    /// Adds the size of each frame that leaves a message incomplete.
    #[must_use]
    pub fn counting(self, partial_bytes: Arc<AtomicUsize>) -> Self {
        Self {
            partial_bytes: Some(partial_bytes),
            ..self
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for SplitPrefixBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if let Some(rest) = self.rest.take() {
            return Poll::Ready(Some(Ok(Frame::data(rest))));
        }
        let mut frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &mut frame
            && let Some(data) = frame.data_mut()
        {
            let begins_message = self.messages.received == 0;
            if self.messages.take(data) > 0
                && let Some(partial_bytes) = &self.partial_bytes
            {
                partial_bytes.fetch_add(data.len(), Ordering::Relaxed);
            }
            if begins_message && data.len() >= LARGE_BYTES {
                self.rest = Some(data.split_off(HEAD_BYTES));
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_none() && self.body.is_end_stream()
    }
}

/// A channel that wraps each response body in [`SplitPrefixBody`].
#[derive(Debug, Clone)]
pub struct LargeResponses<S>(pub S);

impl<S, R, B> Service<R> for LargeResponses<S>
where
    S: Service<R, Response = http::Response<B>, Future: Send + 'static>,
{
    type Response = http::Response<SplitPrefixBody<B>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: R) -> Self::Future {
        let calling = self.0.call(request);
        Box::pin(async move { Ok(calling.await?.map(SplitPrefixBody::new)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(length: usize) -> Vec<u8> {
        let mut message = vec![0];
        message.extend((length as u32).to_be_bytes());
        message.extend(vec![0xff; length]);
        message
    }

    #[test]
    fn incomplete_message_is_counted_for_any_chunking() {
        let stream = [message(0), message(3), message(70_000), message(1)].concat();
        let ends = [5, 13, 70_018, 70_024];
        for piece in [1, 2, 7, 4_096, 70_000, stream.len()] {
            let (mut messages, mut received) = (MessageScanner::default(), 0);
            for bytes in stream.chunks(piece) {
                received += bytes.len();
                let complete = ends.iter().rfind(|end| **end <= received).unwrap_or(&0);
                assert_eq!(
                    messages.take(bytes),
                    received - complete,
                    "{received} in pieces of {piece}"
                );
            }
        }
    }

    struct Frames(std::vec::IntoIter<Bytes>);

    impl Body for Frames {
        type Data = Bytes;
        type Error = std::convert::Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
            Poll::Ready(self.0.next().map(|data| Ok(Frame::data(data))))
        }
    }

    #[test]
    fn only_large_message_prefix_is_split_off() {
        let (small, large) = (Bytes::from(message(3)), Bytes::from(message(40_000)));
        let frames = vec![
            small.clone(),
            large.slice(..20_000),
            large.slice(20_000..),
            small.clone(),
        ];
        let mut body = SplitPrefixBody::new(Frames(frames.into_iter()));
        let mut context = Context::from_waker(std::task::Waker::noop());
        let mut given = Vec::new();
        while let Poll::Ready(Some(Ok(frame))) = Pin::new(&mut body).poll_frame(&mut context) {
            given.push(frame.into_data().unwrap());
        }
        let parts = [large.slice(..5), large.slice(5..20_000), large.slice(20_000..)];
        assert_eq!(given, [&[small.clone()][..], &parts, &[small]].concat());
    }
}
