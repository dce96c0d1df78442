//! Limits what an HTTP/2 connection reads in one turn on an async worker.
//!
//! h2 reads and decodes until the socket is empty. A megabyte of data costs it little, but a few
//! kilobytes can open hundreds of calls.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt as _;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;

/// The turn ends if decoding one read has taken this long.
const MAX_DECODING: Duration = Duration::from_micros(100);
/// A longer pause ends the connection if the client has left. Its thousands of unread calls would
/// otherwise all be started, for nobody.
const MAX_BLIND_PAUSE: Duration = Duration::from_millis(200);

pub(super) trait Socket: AsyncRead + AsyncWrite + Unpin {
    /// True if the client has closed its side, even if data is still unread.
    fn has_hung_up(&self) -> bool;
}

impl Socket for TcpStream {
    fn has_hung_up(&self) -> bool {
        matches!(self.ready(Interest::READABLE).now_or_never(), Some(Ok(ready)) if ready.is_read_closed())
    }
}

#[cfg(test)]
impl Socket for tokio::io::DuplexStream {
    fn has_hung_up(&self) -> bool {
        false
    }
}

pub(super) struct Intake<'a, T> {
    io: T,
    /// Nothing is read while this is true. The connection must be polled once it is cleared.
    is_paused: &'a AtomicBool,
    /// Set by each read.
    is_heard: &'a AtomicBool,
    /// The end of the last read of this turn.
    read_at: Option<Instant>,
    paused_at: Option<Instant>,
}

impl<'a, T> Intake<'a, T> {
    pub(super) const fn new(io: T, [is_paused, is_heard]: &'a [AtomicBool; 2]) -> Self {
        Self {
            io,
            is_paused,
            is_heard,
            read_at: None,
            paused_at: None,
        }
    }
}

impl<T: Socket> AsyncRead for Intake<'_, T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read_at = self.read_at.take();
        if self.is_paused.load(Ordering::Relaxed) {
            let pause = self.paused_at.get_or_insert_with(Instant::now).elapsed();
            if pause >= MAX_BLIND_PAUSE && self.io.has_hung_up() {
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
            return Poll::Pending;
        }
        self.paused_at = None;
        if read_at.is_some_and(|at| at.elapsed() >= MAX_DECODING) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let read = ready!(Pin::new(&mut self.io).poll_read(context, buffer));
        self.read_at = Some(Instant::now());
        self.is_heard.store(true, Ordering::Relaxed);
        Poll::Ready(read)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Intake<'_, T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_decoding_ends_one_turn_and_a_pause_ends_all() {
        let flags @ [is_paused, _] = &[false; 2].map(AtomicBool::new);
        let (mut near, far) = tokio::io::duplex(4);
        near.write_all(&[1, 2, 3, 4]).await.unwrap();
        let mut intake = Intake::new(far, flags);
        let mut read = || intake.read_u8().now_or_never().map(Result::unwrap);
        assert_eq!([read(), read()], [Some(1), Some(2)]);
        tokio::time::advance(MAX_DECODING).await;
        assert_eq!([read(), read()], [None, Some(3)]);
        is_paused.store(true, Ordering::Relaxed);
        assert_eq!([read(), read()], [None, None]);
        is_paused.store(false, Ordering::Relaxed);
        assert_eq!(read(), Some(4));
    }

    #[tokio::test]
    async fn long_pause_notices_a_client_that_left_behind_unread_data() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let flags = &[true; 2].map(AtomicBool::new);
        let mut intake = Intake::new(listener.accept().await.unwrap().0, flags);
        client.write_all(b"calls").await.unwrap();
        intake.io.readable().await.unwrap();
        assert!(!intake.io.has_hung_up());
        drop(client);
        for _ in 0..600 {
            if let Ok(read) = tokio::time::timeout(MAX_BLIND_PAUSE / 2, intake.read_u8()).await {
                return assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
            }
        }
        panic!("the connection stays open");
    }
}
