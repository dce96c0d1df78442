//! Reads a connection's request frames.
//!
//! All clients share one memory limit for incomplete requests. A request counts against that limit
//! with its buffer, which grows as bytes arrive. So a client that announces a large request and
//! then sends nothing holds little memory.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use thiserror::Error;
use tidelog_broker_net::{Charge, InFlightGuard, Memory, Usage};
use tidelog_kafka::ProtocolError;
use tidelog_kafka::request::{HEAD_BYTES, frame_bytes};
use tidelog_types::limits::travel_time;
use tokio::io::{AsyncRead, AsyncReadExt, BufReader};
use tokio::time::{Instant, timeout_at};

/// Read buffer size of a connection, in bytes. Most requests are shorter.
const READ_AHEAD: usize = 2048;
/// Maximum initial buffer size of a request, in bytes.
const INITIAL_CAPACITY: usize = 64 * 1024;
/// A full buffer grows by this factor, up to the request's length. Each step copies the buffer.
const GROWTH: usize = 16;
/// Maximum size of a frame before the client has logged in, in bytes.
const MAX_LOGIN_FRAME_BYTES: usize = 64 * 1024;
/// Size of the length prefix, which is not part of the frame.
const LENGTH_BYTES: usize = 4;

/// Reason why no more requests can be read.
#[derive(Debug, Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Refused(#[from] ProtocolError),
    #[error("connection failed: {0}")]
    Io(#[from] io::Error),
    #[error("timed out waiting for the rest of a request")]
    TimedOut,
}

/// An undecoded request frame.
pub(crate) struct Frame {
    /// The frame without its length prefix.
    pub(crate) bytes: Bytes,
    pub(crate) held: Charge,
    pub(crate) in_flight: InFlightGuard,
}

/// Reader of request frames.
pub(crate) struct Frames<R> {
    io: BufReader<R>,
    usage: Arc<Usage>,
    frame_timeout: Duration,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    /// In each `frame_timeout`, a partially received frame must keep up with the slowest link.
    pub(crate) fn new(io: R, usage: Arc<Usage>, frame_timeout: Duration) -> Self {
        Self {
            io: BufReader::with_capacity(READ_AHEAD, io),
            usage,
            frame_timeout,
        }
    }

    /// Reads the next frame. Returns `None` if the client has closed the connection. A client
    /// that `is_stranger` may send only small frames.
    pub(crate) async fn next(&mut self, is_stranger: bool) -> Result<Option<Frame>, ReadError> {
        let mut head = [0; HEAD_BYTES];
        let received = self.io.read(&mut head).await?;
        if received == 0 {
            return Ok(None);
        }
        let deadline = Instant::now() + self.frame_timeout;
        within(deadline, self.io.read_exact(&mut head[received..])).await?;
        let length = frame_bytes(head)?;
        let length = if is_stranger { small(length)? } else { length };
        self.body(length, &head[LENGTH_BYTES..], deadline).await.map(Some)
    }

    /// Reads a SASL token that has a length prefix but no request header.
    pub(crate) async fn bare_token(&mut self) -> Result<Frame, ReadError> {
        let deadline = Instant::now() + self.frame_timeout;
        let length = small(within(deadline, self.io.read_u32()).await? as usize)?;
        self.body(length, &[], deadline).await
    }

    /// Reads a frame of `length` bytes, of which `start` has been read.
    async fn body(&mut self, length: usize, start: &[u8], mut deadline: Instant) -> Result<Frame, ReadError> {
        let in_flight = self.usage.request();
        let mut frame = Vec::with_capacity(length.min(INITIAL_CAPACITY));
        let mut held = self.usage.charge(Memory::Requests, frame.capacity());
        frame.extend_from_slice(start);
        let mut judged_bytes = 0;
        while frame.len() < length {
            let missing = length - frame.len();
            if frame.len() == frame.capacity() {
                let more = missing.min((GROWTH - 1) * frame.len());
                held.set(frame.len() + more);
                if self.usage.is_shed() {
                    return Err(io::Error::from(io::ErrorKind::OutOfMemory).into());
                }
                frame.reserve_exact(more);
            }
            if within(deadline, self.io.read_buf(&mut (&mut frame).limit(missing))).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            if travel_time(frame.len() - judged_bytes) >= self.frame_timeout {
                (judged_bytes, deadline) = (frame.len(), Instant::now() + self.frame_timeout);
            }
        }
        Ok(Frame {
            bytes: frame.into(),
            held,
            in_flight,
        })
    }
}

async fn within<T>(deadline: Instant, read: impl Future<Output = io::Result<T>>) -> Result<T, ReadError> {
    Ok(timeout_at(deadline, read)
        .await
        .map_err(|_| ReadError::TimedOut)??)
}

fn small(length: usize) -> Result<usize, ProtocolError> {
    if length > MAX_LOGIN_FRAME_BYTES {
        return Err(ProtocolError::Length {
            bytes: length as i32,
            max: MAX_LOGIN_FRAME_BYTES,
        });
    }
    Ok(length)
}
