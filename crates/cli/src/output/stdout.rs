//! Standard output for commands that must react to signals even if the output is not being read. A
//! separate thread does the writing.

use std::io;

use anyhow::Result;
use tokio::sync::{mpsc, oneshot};

use super::{printed, terminal};

/// A handle to the writer thread. Dropping the future of a write does not cancel the write.
#[derive(Debug)]
pub(crate) struct Stdout {
    jobs: mpsc::Sender<Job>,
}

type Write = Box<dyn FnOnce(&[u8]) -> io::Result<()> + Send>;

struct Job {
    bytes: Vec<u8>,
    write: Write,
    done: oneshot::Sender<io::Result<Vec<u8>>>,
}

impl Stdout {
    /// Starts the thread. It is never joined, because it cannot exit while a write is blocked.
    pub(crate) fn start() -> Self {
        let (jobs, mut receiver) = mpsc::channel::<Job>(1);
        std::thread::spawn(move || {
            while let Some(Job {
                mut bytes,
                write,
                done,
            }) = receiver.blocking_recv()
            {
                let outcome = write(&bytes);
                bytes.clear();
                // This fails only if the caller has stopped waiting.
                let _ = done.send(outcome.map(|()| bytes));
            }
        });
        Self { jobs }
    }

    /// Writes and flushes the bytes. Returns the emptied buffer for reuse.
    pub(crate) async fn write(&self, bytes: Vec<u8>) -> Result<Vec<u8>> {
        self.write_with(bytes, terminal::write).await
    }

    /// Like [`Self::write`], but the thread passes the bytes to `write`.
    pub(crate) async fn write_with(
        &self,
        bytes: Vec<u8>,
        write: impl FnOnce(&[u8]) -> io::Result<()> + Send + 'static,
    ) -> Result<Vec<u8>> {
        let write = Box::new(write);
        let (done, outcome) = oneshot::channel();
        let gone = |_| io::Error::other("an internal error stopped the output; run the command again");
        let handed_over = self.jobs.send(Job { bytes, write, done }).await;
        printed(
            handed_over
                .map_err(|_| io::Error::other("an internal error stopped the output; run the command again")),
        )?;
        let outcome = outcome.await.unwrap_or_else(|lost| Err(gone(lost)));
        let (outcome, buffer) = match outcome {
            Ok(buffer) => (Ok(()), buffer),
            Err(error) => (Err(error), Vec::new()),
        };
        printed(outcome)?;
        Ok(buffer)
    }
}
