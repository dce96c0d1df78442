//! Online migration from storage format 1 (RocksDB's WAL) to format 2 (log files). Stored batches
//! are not moved.
//!
//! 1. The log file folder is created, with a sync mark and a first log file that holds one empty
//!    frame.
//! 2. One synced write to RocksDB's WAL records the new format and that frame. A crash before this
//!    write leaves the directory in format 1, and the next attempt removes the leftover sync mark
//!    and log file.

use std::io;
use std::sync::Arc;

use tidelog_log::StoreError;
use tidelog_types::advice::Explanation;
use tidelog_types::crash::point;

use super::db::Family;
use super::directory::create_dir_durably;
use super::journal::{self, Journal};
use super::keys::{self, FORMAT_LOG_FILES, MetaKind};
use super::log_files::{self, Appender, Position};
use super::shared::SharedState;
use super::sync_mark::SyncMark;

const FIRST_FRAME: Position = Position::first_in(1, 1);

/// Migrates the directory to format 2. Runs on the writer thread. If the inner `io::Result` is an
/// error, the directory is intact and still in format 1.
pub(crate) fn to_log_files(shared: &SharedState) -> Result<io::Result<()>, StoreError> {
    let engine = &shared.engine;
    if engine.journal().is_some() {
        return Ok(Ok(()));
    }
    let journal = match begin_log(shared) {
        Ok(journal) => journal,
        Err(error) => return Ok(Err(error)),
    };
    point("crash:storage/migration/log-begun");
    let mut changes = journal::applied(FIRST_FRAME);
    let key = keys::meta_key(MetaKind::FormatVersion);
    changes.put(Family::Meta, &key, &FORMAT_LOG_FILES.to_be_bytes());
    engine.write(changes, true)?;
    point("crash:storage/migration/done");
    engine.set_journal(journal, engine.sequence());
    Ok(Ok(()))
}

fn begin_log(shared: &SharedState) -> io::Result<Journal> {
    let _waiting = shared.engine.waits.write();
    let folder = shared.layout.log_files();
    create_dir_durably(&folder)?;
    let leftovers = ["mark", "mark.new", &log_files::file_name(FIRST_FRAME.file)];
    for entry in std::fs::read_dir(&folder)? {
        let entry = entry?;
        // The folder may be the root of a filesystem.
        if entry.file_name() == "lost+found" {
            continue;
        }
        if !leftovers.iter().any(|name| entry.file_name() == *name) {
            let path = entry.path();
            return Err(io::Error::other(Explanation::new(
                format!("unexpected file {} in the data directory", path.display()),
                "move it elsewhere",
            )));
        }
        std::fs::remove_file(entry.path())?;
    }
    let mark = SyncMark::open(&shared.layout.log_mark())?;
    let directory = shared.identity.lock().directory;
    let waits = Arc::clone(&shared.engine.waits);
    let mut appender = Appender::create(&folder, directory, FIRST_FRAME, shared.budget.data_file, waits)?;
    appender.append(&[], &[])?;
    appender.syncer().sync()?;
    let end = appender.syncer().end();
    Ok(Journal::new(appender, end, mark))
}
