//! Shows that a build goes on while cargo prints nothing.

use std::io::{BufRead as _, BufReader, IsTerminal as _, Read};
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

const CLEAR_LINE: &str = "\r\x1b[K";

/// Prints cargo's messages until they end. During pauses it prints a status: every second in place
/// on a terminal, or every ten seconds on its own line in a log.
pub(crate) fn relay(messages: impl Read + Send + 'static, build_folder: &Path) {
    let (sender, lines) = sync_channel(64);
    std::thread::spawn(move || {
        let mut lines = BufReader::new(messages).split(b'\n').map_while(Result::ok);
        lines.try_for_each(|line| sender.send(line))
    });
    let (seconds, before, after) = if std::io::stderr().is_terminal() {
        (1, CLEAR_LINE, "")
    } else {
        (10, "", "\n")
    };
    let begun = Instant::now();
    loop {
        match lines.recv_timeout(Duration::from_secs(seconds)) {
            Ok(line) => eprintln!("{before}{}", String::from_utf8_lossy(&line)),
            Err(RecvTimeoutError::Timeout) => {
                let status = status(begun.elapsed(), &rocksdb_files(build_folder));
                eprint!("{before}{status}{after}");
            }
            Err(RecvTimeoutError::Disconnected) => return eprint!("{before}"),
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
    let seconds = elapsed.as_secs();
    format!("    Building for {}:{:02}{rocksdb}", seconds / 60, seconds % 60)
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
