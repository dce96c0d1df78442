//! Moves a large body between the console and a caller, whose speed decides how long it holds room.
//!
//! A caller may be slow as long as no other request waits for that room. Otherwise its transfer
//! breaks off. The body therefore goes through a task, which can let go of it at any time.

use std::io::{self, BufWriter, Write};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use tidelog_fair::Lease;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Size of the pieces of a response, in bytes. A response of one piece needs no room.
pub(crate) const CHUNK_BYTES: usize = 32 * 1024;
/// The least room for a thread that writes a response, in bytes.
pub(crate) const THREAD_BYTES: usize = 8 * 1024 * 1024;
/// The rate that a transfer must keep while others wait, and the longest pause that it may make.
const MIN_BYTES_PER_SECOND: f64 = 512.0 * 1024.0;
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// Interval at which a slow transfer looks whether others wait.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which others wait before it is given up.
const STARVATION: Duration = Duration::from_millis(500);

/// The progress of a body that holds room.
pub(crate) struct Transfer {
    pub(crate) claim: Lease,
    /// The time at which the transfer becomes slow, unless more bytes move.
    due: Instant,
}

impl Transfer {
    pub(crate) fn begin(claim: Lease) -> Self {
        Self {
            claim,
            due: Instant::now() + MAX_PAUSE,
        }
    }

    /// Waits for the caller's next step. Returns `None` if the transfer must give up its room.
    pub(crate) async fn step<T>(&self, step: impl Future<Output = T>) -> Option<T> {
        let overdue = async {
            tokio::time::sleep_until(self.due).await;
            let mut wanted = Duration::ZERO;
            while wanted < STARVATION {
                tokio::time::sleep(CHECK_INTERVAL).await;
                wanted = if self.claim.is_wanted() {
                    wanted + CHECK_INTERVAL
                } else {
                    Duration::ZERO
                };
            }
        };
        tokio::select! {
            biased;
            result = step => Some(result),
            () = overdue => None,
        }
    }

    /// Credits the time that these bytes may take.
    pub(crate) fn credit(&mut self, bytes: usize) {
        self.extend(Duration::from_secs_f64(bytes as f64 / MIN_BYTES_PER_SECOND));
    }

    fn extend(&mut self, time: Duration) {
        self.due = (self.due + time).min(Instant::now() + MAX_PAUSE);
    }
}

/// Returns a body of these parts. They hold `claim` until they are sent.
pub(crate) fn of_parts(claim: Lease, parts: Vec<Bytes>) -> Body {
    if parts.iter().map(Bytes::len).sum::<usize>() <= CHUNK_BYTES {
        return parts.concat().into();
    }
    let (mut parts, mut part) = (parts.into_iter(), Bytes::new());
    // The chunks are copies, because a slice in a connection's buffer would keep its part alive.
    let chunks = std::iter::from_fn(move || {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        while chunk.len() < CHUNK_BYTES {
            if part.is_empty() {
                let Some(next) = parts.next() else { break };
                part = next;
            }
            chunk.extend_from_slice(&part.split_to(part.len().min(CHUNK_BYTES - chunk.len())));
        }
        (!chunk.is_empty()).then(|| Ok(chunk.into()))
    });
    of_chunks(claim, stream::iter(chunks))
}

/// Returns a body that a thread writes while it is sent. `claim` must be large enough to bound the
/// number of such threads.
pub(crate) fn of_writer(
    claim: Lease,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> Body {
    let (sender, mut chunks) = mpsc::channel(4);
    tokio::task::spawn_blocking(move || {
        let mut out = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(sender.clone()));
        if let Err(error) = write(&mut out).and_then(|()| out.flush()) {
            // If that fails too, the response has been given up.
            let _ = sender.blocking_send(Err(error));
        }
    });
    of_chunks(claim, stream::poll_fn(move |context| chunks.poll_recv(context)))
}

fn of_chunks(
    claim: Lease,
    mut chunks: impl Stream<Item = io::Result<Bytes>> + Send + Unpin + 'static,
) -> Body {
    // `None` marks the end, so that a response that broke off cannot pass for a whole one.
    let (sender, mut receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut transfer = Transfer::begin(claim);
        loop {
            let began = Instant::now();
            let chunk = chunks.next().await;
            // The time for making the chunk is not the caller's.
            transfer.extend(began.elapsed());
            transfer.credit(CHUNK_BYTES);
            let is_last = chunk.is_none();
            if !matches!(transfer.step(sender.send(chunk)).await, Some(Ok(()))) || is_last {
                return;
            }
        }
    });
    let broken = || {
        Some(Err(io::Error::other(
            "the console aborted an HTTP response because the client was reading it too slowly while \
             other requests were waiting",
        )))
    };
    Body::from_stream(stream::poll_fn(move |context| {
        receiver
            .poll_recv(context)
            .map(|chunk| chunk.unwrap_or_else(broken))
    }))
}

struct ChunkWriter(mpsc::Sender<io::Result<Bytes>>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(chunk)));
        sent.map(|()| chunk.len())
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;
    use tidelog_fair::Party;

    use super::*;
    use crate::limits::pool;

    #[tokio::test(start_paused = true)]
    async fn slow_response_breaks_off_only_if_another_request_waits() {
        let room = pool(1);
        let parts = || {
            vec![
                Bytes::from(vec![1; 100_000]),
                Bytes::new(),
                vec![2; 100_000].into(),
            ]
        };
        let alone = of_parts(room.take(&Party::Brokers, 1).await, parts());
        tokio::time::sleep(100 * MAX_PAUSE).await;
        assert_eq!(to_bytes(alone, usize::MAX).await.unwrap(), parts().concat());

        let in_the_way = of_parts(room.take(&Party::Brokers, 1).await, parts());
        let _next = tokio::time::timeout(2 * MAX_PAUSE, room.take(&Party::Brokers, 1))
            .await
            .unwrap();
        assert!(to_bytes(in_the_way, usize::MAX).await.is_err());
    }
}
