//! Distinguishes a slow HTTP/2 connection from a dead one.
//!
//! A ping and its answer wait behind the data in their direction, which can take minutes. So every
//! byte that arrives counts as life. A side that only receives shows its own life once a second, by
//! an empty frame of an unassigned type. RFC 9113 (section 5.5) demands that a peer ignores it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// The timeout of a ping on a [`Lively`] connection. It ends one that no longer reads at all.
pub const LONGEST_PING: Duration = Duration::from_mins(10);

const SIGN: [u8; 9] = [0, 0, 0, 0xf7, 0, 0, 0, 0, 0];
const SIGN_INTERVAL: Duration = Duration::from_secs(1);

/// The transport of an HTTP/2 connection.
#[derive(Debug)]
pub struct Lively<T> {
    io: T,
    /// The time of the first read since the last write.
    receiving_since: Option<Instant>,
    /// True from a flush until the next write. HTTP/2 flushes only between frames.
    is_between_frames: bool,
    /// The rest of a sign, which goes before any other write.
    unsent: &'static [u8],
    watch: Option<Watch>,
}

/// A process that has slept must first ping, so the two times do not run as one.
#[derive(Debug)]
struct Watch {
    ping_after: Duration,
    answer_within: Duration,
    heard_at: Instant,
    is_waiting: bool,
    timer: Pin<Box<Sleep>>,
}

impl Watch {
    fn poll_silence(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            ready!(self.timer.as_mut().poll(context));
            if self.is_waiting {
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, "keep-alive timed out"));
            }
            let (now, ping_at) = (Instant::now(), self.heard_at + self.ping_after);
            self.is_waiting = now >= ping_at;
            let next = if self.is_waiting {
                now + self.answer_within
            } else {
                ping_at
            };
            self.timer.as_mut().reset(next);
        }
    }

    fn heard(&mut self, now: Instant) {
        self.heard_at = now;
        if std::mem::take(&mut self.is_waiting) {
            self.timer.as_mut().reset(now + self.ping_after);
        }
    }
}

impl<T> Lively<T> {
    /// Wraps a transport, which then shows its life.
    pub const fn new(io: T) -> Self {
        Self {
            io,
            receiving_since: None,
            is_between_frames: false,
            unsent: &[],
            watch: None,
        }
    }

    /// Lets reads fail if nothing arrives for both times. The caller must ping after the first.
    #[must_use]
    pub fn watched(self, ping_after: Duration, answer_within: Duration) -> Self {
        let watch = Some(Watch {
            ping_after,
            answer_within,
            heard_at: Instant::now(),
            is_waiting: false,
            timer: Box::pin(sleep(ping_after)),
        });
        Self { watch, ..self }
    }
}

impl<T: AsyncWrite + Unpin> Lively<T> {
    fn poll_sign(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(context, self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => self.unsent = &self.unsent[bytes..],
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut T>>> {
        (self.is_between_frames, self.receiving_since) = (false, None);
        ready!(self.poll_sign(context))?;
        Poll::Ready(Ok(Pin::new(&mut self.io)))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Lively<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if Pin::new(&mut self.io).poll_read(context, buffer)?.is_pending() {
            let watch = self.watch.as_mut();
            return watch.map_or(Poll::Pending, |watch| watch.poll_silence(context).map(Err));
        }
        let now = Instant::now();
        if let Some(watch) = &mut self.watch {
            watch.heard(now);
        }
        let is_due = now >= *self.receiving_since.get_or_insert(now) + SIGN_INTERVAL;
        if is_due && self.is_between_frames && self.unsent.is_empty() {
            // HTTP/2 flushes when it has read all, and that sends the sign.
            (self.unsent, self.receiving_since) = (&SIGN, None);
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Lively<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_turn(context))?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_turn(context))?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_between_frames = true;
        ready!(self.poll_sign(context))?;
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_turn(context))?.poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn trickle_counts_as_life_and_silence_ends_the_connection() {
        let (near, mut far) = duplex(64);
        let (mut near, began) = (Lively::new(near).watched(3 * SECOND, 4 * SECOND), Instant::now());
        let trickle = async {
            for _ in 0..5 {
                sleep(6 * SECOND).await;
                far.write_u8(1).await.unwrap();
            }
        };
        let mut got = Vec::new();
        let (read, ()) = tokio::join!(near.read_to_end(&mut got), trickle);
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!((got.len(), began.elapsed().as_secs()), (5, 37));
    }

    #[tokio::test(start_paused = true)]
    async fn receiver_shows_its_life_only_between_frames() {
        let (near, mut far) = duplex(64);
        let mut near = Lively::new(near);
        for half in [b"ab", b"cd"] {
            near.write_all(half).await.unwrap();
            if half == b"cd" {
                near.flush().await.unwrap();
            }
            for _ in 0..2 {
                far.write_u8(1).await.unwrap();
                near.read_u8().await.unwrap();
                tokio::time::advance(SECOND).await;
            }
        }
        near.write_all(b"e").await.unwrap();
        near.shutdown().await.unwrap();
        let mut sent = Vec::new();
        far.read_to_end(&mut sent).await.unwrap();
        assert_eq!(sent, [&b"abcd"[..], &SIGN, b"e"].concat());
    }
}
