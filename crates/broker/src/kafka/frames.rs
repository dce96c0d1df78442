//! The requests of a connection, one frame after the other.
//!
//! What there is of a request counts against the bytes that all clients' unfinished requests may
//! take, and grows as it comes: a client that announces a large one and sends nothing holds
//! nothing.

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

/// What is read ahead of a connection, bytes: most requests are shorter.
const READ_AHEAD: usize = 2048;
/// What a request gets before anything of it has come, bytes.
const FIRST_ROOM: usize = 64 * 1024;
/// A full buffer grows by this factor, up to the request's length: each step copies it.
const GROWTH: usize = 16;
/// A frame's length does not count as a part of it.
const LENGTH_BYTES: usize = 4;

/// Why no more requests are read.
#[derive(Debug, Error)]
pub(super) enum Broken {
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error("a connection broke: {0}")]
    Io(#[from] io::Error),
    #[error("a request was not complete in time")]
    Late,
}

/// A request as it came.
pub(super) struct Frame {
    /// Without its length.
    pub(super) bytes: Bytes,
    pub(super) held: Held,
    pub(super) answering: Answering,
}

/// Memory that a client's request takes, until this is dropped.
pub(super) struct Held {
    usage: Arc<Usage>,
    bytes: usize,
}

impl Held {
    /// Says how much it takes now.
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

/// The requests that are still to come.
pub(super) struct Frames<R> {
    io: BufReader<R>,
    usage: Arc<Usage>,
    patience: Duration,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    /// `patience` is how long the rest of a frame may take of which a part has come.
    pub(super) fn new(io: R, usage: Arc<Usage>, patience: Duration) -> Self {
        Self {
            io: BufReader::with_capacity(READ_AHEAD, io),
            usage,
            patience,
        }
    }

    /// The next one; `None` where the client has closed the connection.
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
