//! Standard output as a pipe whose reader takes one record at a time.
//!
//! Most programs read all that a pipe holds into a buffer of their own, which is lost if they fail.
//! So a record is written only when the one before it has left the pipe. Linux wakes a writer only
//! when a full pipe gets room, so the pipe is shrunk to one page. It then has room only if it is
//! empty.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{ioctl_fionread, retry_on_intr};
use rustix::pipe::{fcntl_getpipe_size, fcntl_setpipe_size};

use super::terminal;

/// Time between two looks into a pipe that could not be shrunk.
const LOOK_INTERVAL: Duration = Duration::from_millis(1);

/// Dropping it gives the pipe its size back.
pub(crate) struct Pipe {
    size_bytes: usize,
    taken: Arc<AtomicU64>,
}

impl Pipe {
    /// Returns `None` unless standard output is a pipe.
    pub(crate) fn of_stdout() -> Option<Self> {
        Some(Self {
            size_bytes: fcntl_getpipe_size(io::stdout()).ok()?,
            taken: Arc::default(),
        })
    }

    /// Returns the number of records that the reader has taken.
    pub(crate) fn taken(&self) -> u64 {
        self.taken.load(Ordering::Relaxed)
    }

    /// Returns a function that blocks until the reader has taken the records with these ends.
    pub(crate) fn hand_over(&self, ends: Vec<usize>) -> impl FnOnce(&[u8]) -> io::Result<()> + use<> {
        let taken = Arc::clone(&self.taken);
        move |bytes| {
            // This fails while the pipe holds more than a page from another writer.
            let _ = fcntl_setpipe_size(io::stdout(), 1);
            let mut start = 0;
            for end in ends {
                terminal::write(&bytes[start..end])?;
                wait_until_empty()?;
                taken.fetch_add(1, Ordering::Relaxed);
                start = end;
            }
            Ok(())
        }
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        // Later commands may write to it. A small pipe only makes them slower.
        let _ = fcntl_setpipe_size(io::stdout(), self.size_bytes);
    }
}

fn wait_until_empty() -> io::Result<()> {
    let out = io::stdout();
    loop {
        let mut waits = [PollFd::new(&out, PollFlags::OUT)];
        retry_on_intr(|| poll(&mut waits, None))?;
        if ioctl_fionread(&out)? == 0 {
            return Ok(());
        }
        if waits[0].revents().contains(PollFlags::ERR) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
}
