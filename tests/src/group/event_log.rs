//! A member's event log. Each line is written in one piece before the member acts on the event, so
//! that a killed member's log is accurate.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// One line of a member's event log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedEvent {
    /// Microseconds since 1970: all processes of a test share one clock.
    pub at_us: u64,
    pub what: MemberEvent,
}

/// An event in a member's life cycle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberEvent {
    /// The member joined the group.
    Joined,
    /// The member owns these partitions from now on.
    Assigned(Vec<u32>),
    /// The member gave up these partitions, and is about to report that to the coordinator.
    Revoked(Vec<u32>),
    /// The member lost these partitions.
    Lost(Vec<u32>),
    /// The member received a record.
    Delivered { partition: u32, offset: u64, row: u64 },
    /// A commit was acknowledged.
    Committed {
        /// The time at which the commit was sent, in microseconds since 1970.
        asked_us: u64,
        /// Partitions and offsets.
        offsets: Vec<(u32, u64)>,
    },
    /// A commit was refused or failed.
    NotCommitted(String),
    /// The member left the group gracefully.
    Left,
}

/// Writer for a member's event log.
#[derive(Debug)]
pub struct EventLog(Mutex<File>);

impl EventLog {
    /// Creates the log file.
    pub fn begin(path: &Path) -> Result<Self> {
        let file = File::create(path).with_context(|| format!("making {}", path.display()))?;
        Ok(Self(Mutex::new(file)))
    }

    /// Writes one event.
    ///
    /// # Panics
    ///
    /// If the write fails, because a member without its log cannot be checked.
    pub fn note(&self, what: MemberEvent) {
        let mut file = self.0.lock();
        // Take the timestamp under the lock, so that lines are in time order.
        let line = serde_json::to_string(&LoggedEvent {
            at_us: now_us(),
            what,
        })
        .expect("a line is plain data");
        file.write_all(format!("{line}\n").as_bytes())
            .expect("the diary can be written");
    }
}

/// Reads all complete lines of an event log. A partial line left by a killed writer is ignored.
pub fn read(path: &Path) -> Result<Vec<LoggedEvent>> {
    let text = match std::fs::read_to_string(path) {
        Ok(text) => text,
        // The member has not created the file yet.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error).with_context(|| format!("reading {}", path.display())),
    };
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    let line = |line: &str| serde_json::from_str(line).with_context(|| format!("reading {line:?}"));
    whole.lines().map(line).collect()
}

/// Returns the current time in microseconds since 1970.
pub fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_micros() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complete_lines_are_read_and_partial_line_ignored() -> Result<()> {
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("diary");
        assert!(read(&path)?.is_empty());
        let diary = EventLog::begin(&path)?;
        diary.note(MemberEvent::Joined);
        let committed = MemberEvent::Committed {
            asked_us: 7,
            offsets: vec![(3, 42)],
        };
        diary.note(committed.clone());
        drop(diary);
        let mut text = std::fs::read_to_string(&path)?;
        text.push_str("{\"at_us\":1,\"wh");
        std::fs::write(&path, text)?;
        let told: Vec<MemberEvent> = read(&path)?.into_iter().map(|told| told.what).collect();
        assert_eq!(told, [MemberEvent::Joined, committed]);
        Ok(())
    }
}
