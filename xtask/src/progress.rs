//! Shows that work goes on, and how long it took.

use std::io::{BufRead as _, BufReader, IsTerminal as _, Read};
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

const CLEAR_LINE: &str = "\r\x1b[K";

/// A line about work in progress. During pauses in the output it is printed every second in place
/// on a terminal, or every ten seconds on its own line in a log.
pub(crate) struct Status {
    is_terminal: bool,
    last_output: Instant,
}

impl Status {
    pub(crate) fn new() -> Self {
        Self {
            is_terminal: std::io::stderr().is_terminal(),
            last_output: Instant::now(),
        }
    }

    /// Prints the status if it is due.
    pub(crate) fn show(&mut self, text: impl FnOnce() -> String) {
        let pause = self.last_output.elapsed().as_secs();
        if self.is_terminal && pause >= 1 {
            // A line that wraps could not be cleared.
            eprint!("{CLEAR_LINE}{:.79}", text());
            self.last_output = Instant::now();
        } else if pause >= 10 {
            self.print(&text());
        }
    }

    /// Prints lines that stay.
    pub(crate) fn print(&mut self, text: &str) {
        self.clear();
        eprintln!("{text}");
        self.last_output = Instant::now();
    }

    fn clear(&self) {
        if self.is_terminal {
            eprint!("{CLEAR_LINE}");
        }
    }
}

impl Drop for Status {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Runs a step, and prints its time if that is a second or more.
pub(crate) fn timed<T>(step: &str, run: impl FnOnce() -> T) -> T {
    let begun = Instant::now();
    let result = run();
    if begun.elapsed().as_secs() > 0 {
        Status::new().print(&format!("{step} took {}", minutes(begun.elapsed())));
    }
    result
}

/// Formats a time as minutes and seconds.
pub(crate) fn minutes(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}

/// Prints cargo's messages until they end, and a status between them.
pub(crate) fn relay(messages: impl Read + Send + 'static, build_folder: &Path) {
    let (sender, lines) = sync_channel(64);
    std::thread::spawn(move || {
        let mut lines = BufReader::new(messages).split(b'\n').map_while(Result::ok);
        lines.try_for_each(|line| sender.send(line))
    });
    let (begun, mut output) = (Instant::now(), Status::new());
    loop {
        match lines.recv_timeout(Duration::from_secs(1)) {
            Ok(line) => output.print(&String::from_utf8_lossy(&line)),
            Err(RecvTimeoutError::Timeout) => {
                output.show(|| status(begun.elapsed(), &rocksdb_files(build_folder)));
            }
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// The names of the files that `crates/rocksdb-build/build.rs` is working on.
fn rocksdb_files(build_folder: &Path) -> Vec<String> {
    let entries = |folder| std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries(build_folder.join("rocksdb"))
        .flat_map(|build| entries(build.path().join("work")))
        .filter_map(|file| file.file_name().into_string().ok())
        .collect()
}

fn status(elapsed: Duration, rocksdb_files: &[String]) -> String {
    let count = |ending| rocksdb_files.iter().filter(|name| name.ends_with(ending)).count();
    let rocksdb = match count(".cc") {
        0 => String::new(),
        parts => format!(", RocksDB: {} of {parts} parts done", count(".o")),
    };
    format!("    Building for {}{rocksdb}", minutes(elapsed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_counts_rocksdb_parts_if_present() {
        let elapsed = Duration::from_secs(65);
        assert_eq!(status(elapsed, &[]).trim(), "Building for 1:05");
        let files = ["part-0.cc", "part-1.cc", "5f-part-0.o"].map(str::to_owned);
        assert!(status(elapsed, &files).ends_with("RocksDB: 1 of 2 parts done"));
    }
}
