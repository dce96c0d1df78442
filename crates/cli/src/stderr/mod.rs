//! Non-blocking standard error. Every line that the program writes to standard error goes through
//! this module.
//!
//! Writing a line never blocks or fails, even if the reader is gone, because a broker must keep
//! running when its log collector stops. A separate thread writes the lines. It counts the lines
//! that it cannot write, and reports their number once writing works again. On exit, including
//! after a panic, the program waits briefly for the remaining lines.

mod queue;

use std::fmt;
use std::io::{self, Write};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

use indicatif::ProgressBar;
use tidelog_types::{Printable, plural};

use queue::Queue;

/// Maximum time to wait for the remaining lines on exit.
pub(crate) const EXIT_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time for which a progress bar stays hidden while a line is written.
const BAR_FLUSH_TIMEOUT: Duration = Duration::from_millis(100);
/// Size of the queue up to which it still takes audit lines, in bytes.
const AUDIT_BYTES: usize = 64 * 1024 * 1024;

/// The process-wide queue, which is global like standard error itself.
static QUEUE: LazyLock<Queue> = LazyLock::new(|| Queue::start(io::stderr(), plain_notice));
static BAR: Mutex<Option<ProgressBar>> = Mutex::new(None);

/// Writes a line to standard error, like `eprintln!`, but never panics or blocks.
#[macro_export]
macro_rules! report {
    ($($text:tt)*) => { $crate::stderr::line(::std::format_args!($($text)*)) };
}

/// Writes one line to standard error. Unprintable characters are escaped, including newlines,
/// because the text may contain names chosen by clients.
pub(crate) fn line(text: fmt::Arguments<'_>) {
    emit(escaped(text).into_bytes());
}

fn escaped(text: fmt::Arguments<'_>) -> String {
    format!("{}\n", Printable(&text.to_string()))
}

/// Writes several lines at once. The text must hold nothing that a client chose.
pub(crate) fn lines(text: &str) {
    let lines = text.split('\n').map(|line| escaped(format_args!("{line}")));
    emit(lines.collect::<String>().into_bytes());
}

/// Writes bytes that end with a newline to standard error.
pub(crate) fn emit(mut bytes: Vec<u8>) {
    if let Ok(std::borrow::Cow::Owned(text)) =
        str::from_utf8(&bytes).map(tidelog_storage::pinned::with_named_paths)
    {
        bytes = text.into_bytes();
    }
    let bar = BAR.lock().unwrap_or_else(PoisonError::into_inner).clone();
    match bar {
        None => QUEUE.push(bytes),
        // Hide the bar, and redraw it below the line.
        Some(bar) => bar.suspend(|| {
            QUEUE.push(bytes);
            QUEUE.flush(BAR_FLUSH_TIMEOUT);
        }),
    }
}

/// Waits until all lines are written, for at most `within`.
pub(crate) fn flush(within: Duration) {
    QUEUE.flush(within);
}

/// Sets the progress bar above which lines are written. `None` removes it.
pub(crate) fn set_bar(bar: Option<ProgressBar>) {
    *BAR.lock().unwrap_or_else(PoisonError::into_inner) = bar;
}

/// Sets the function that formats the notice about lost lines.
pub(crate) fn set_notice(notice: fn(u64) -> Vec<u8>) {
    QUEUE.set_notice(notice);
}

fn plain_notice(lost: u64) -> Vec<u8> {
    format!(
        "tidelog: dropped {} because standard error was blocked\n",
        plural(lost, "line")
    )
    .into_bytes()
}

/// A writer for code that formats a whole line and writes it at once. It never fails.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Stderr {
    Plain,
    Audit,
}

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain => emit(bytes.to_vec()),
            Self::Audit => QUEUE.push_within(bytes.to_vec(), AUDIT_BYTES),
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_cannot_begin_a_line_of_a_notice() {
        let client_id = "x\ntidelog: forged";
        assert_eq!(
            escaped(format_args!("owned by {client_id}")),
            "owned by x\\ntidelog: forged\n"
        );
    }
}
