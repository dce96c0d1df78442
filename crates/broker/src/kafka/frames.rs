//! Reads a connection's request frames.
//!
//! The received part of a request counts against the memory limit for all clients' incomplete
//! requests, and grows as data arrives. A client that announces a large request and sends nothing
//! holds no memory.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use thiserror::Error;
use tidelog_kafka::Refused;
use tidelog_kafka::request::{HEAD_BYTES, frame_bytes};
use tokio::io::{AsyncRead, AsyncReadExt, BufReader};
use tokio::time::timeout;

use crate::net::{Answering, Usage};

/// Read buffer size of a connection, in bytes. Most requests are shorter.
const READ_AHEAD: usize = 2048;
/// Maximum initial buffer size of a request, in bytes.
const FIRST_ROOM: usize = 64 * 1024;
/// A full buffer grows by this factor, up to the request's length. Each step copies the buffer.
const GROWTH: usize = 16;
/// Size of the length prefix, which is not part of the frame.
const LENGTH_BYTES: usize = 4;

/// Reason why no more requests can be read.
#[derive(Debug, Error)]
pub(super) enum Broken {
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error("a connection broke: {0}")]
    Io(#[from] io::Error),
    #[error("a request was not complete in time")]
    Late,
}

/// An undecoded request frame.
pub(super) struct Frame {
    /// The frame without its length prefix.
    pub(super) bytes: Bytes,
    pub(super) held: Held,
    pub(super) answering: Answering,
}

/// Accounts for the memory of one request until it is dropped.
pub(super) struct Held {
    usage: Arc<Usage>,
    bytes: usize,
}

impl Held {
    /// Updates the amount of memory that the request uses.
    pub(super) fn set(&mut self, bytes: usize) {
        self.usage.unfinished(self.bytes, bytes);
        self.bytes = bytes;
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Reader of request frames.
pub(super) struct Frames<R> {
    io: BufReader<R>,
    usage: Arc<Usage>,
    patience: Duration,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    /// `frame_timeout` limits the wait for the rest of a partially received frame.
    pub(super) fn new(io: R, usage: Arc<Usage>, patience: Duration) -> Self {
        Self {
            io: BufReader::with_capacity(READ_AHEAD, io),
            usage,
            patience,
        }
    }

    /// Reads the next frame. Returns `None` if the client has closed the connection.
    pub(super) async fn next(&mut self) -> Result<Option<Frame>, Broken> {
        let mut head = [0; HEAD_BYTES];
        let come = self.io.read(&mut head).await?;
        if come == 0 {
            return Ok(None);
        }
        let patience = self.patience;
        let rest = self.rest(head, come);
        timeout(patience, rest).await.map_err(|_| Broken::Late)?.map(Some)
    }

    async fn rest(&mut self, mut head: [u8; HEAD_BYTES], come: usize) -> Result<Frame, Broken> {
        self.io.read_exact(&mut head[come..]).await?;
        let length = frame_bytes(head)?;
        let answering = self.usage.request();
        let mut held = Held {
            usage: Arc::clone(&self.usage),
            bytes: 0,
        };
        let mut frame = Vec::with_capacity(length.min(FIRST_ROOM));
        frame.extend_from_slice(&head[LENGTH_BYTES..]);
        while frame.len() < length {
            let missing = length - frame.len();
            if frame.len() == frame.capacity() {
                frame.reserve_exact(missing.min((GROWTH - 1) * frame.len()));
            }
            if self.io.read_buf(&mut (&mut frame).limit(missing)).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            held.set(frame.len());
        }
        Ok(Frame {
            bytes: frame.into(),
            held,
            answering,
        })
    }
}
