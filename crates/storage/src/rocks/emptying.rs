//! Empties log files into RocksDB and deletes them, for the cleaner and the eraser. Both may work
//! on the same file at once.

use std::io::ErrorKind;
use std::time::Duration;

use tidelog_log::StoreError;
use tidelog_types::crash::point;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{LocalPartition, Offset};

use super::changes::Changes;
use super::db::{Family, failed};
use super::entries::{Entries, Entry, Value};
use super::journal::{self, Journal, io_failed};
use super::queue::MAX_GROUP_BYTES;
use super::shared::SharedState;
use super::{keys, spans};

/// Interval between checks of whether the readers that may still use a log file have finished.
const READER_POLL: Duration = Duration::from_millis(2);

/// True if the disk has space for a file's live batches and the memtables, with a margin. The
/// margin is needed because other writes continue meanwhile, and a flush that runs out of space
/// would fail the store.
pub(crate) fn has_room_to_move(shared: &SharedState, live_bytes: u64) -> bool {
    let room = shared.room.disk().map_or(0, |disk| disk.free_bytes / 4 * 3);
    live_bytes == 0 || live_bytes + shared.engine.db.memtable_bytes() <= room
}

/// Copies the next live batches of log file `file` into RocksDB, up to about `MAX_GROUP_BYTES`.
/// Returns their size in bytes, or 0 if none are left.
pub(crate) fn move_some(
    shared: &SharedState,
    journal: &Journal,
    local: LocalPartition,
    file: u32,
    entries: &mut Entries<'_>,
) -> Result<u64, StoreError> {
    let db = &shared.engine.db;
    let (mut found, mut places, mut bytes) = (Vec::<Entry>::new(), Vec::<(Offset, _)>::new(), 0);
    while bytes < MAX_GROUP_BYTES
        && let Some(entry) = entries.next().transpose()?
    {
        if let Value::Reference(reference) = entry.value
            && reference.extent.file == file
        {
            bytes += entry.size_bytes();
            places.push((entry.base, reference));
            found.push(entry);
        }
    }
    if found.is_empty() {
        return Ok(0);
    }
    let batches: Vec<_> = entries.load(found).into_iter().collect::<Result<_, _>>()?;
    journal.change_index(db, || {
        let mut changes = Changes::default();
        for ((base, reference), batch) in places.into_iter().zip(batches) {
            let now = db.get(Family::Records, &keys::record_key(local, base));
            let now = now.map_err(|error| failed("reading the index", &error))?;
            // Skip a batch that was deleted or replaced meanwhile.
            if now.as_deref() == Some(&reference.encode()) {
                changes.put_batch(local, base, batch.bytes);
            }
        }
        Ok(changes)
    })?;
    point("crash:storage/clean/moved");
    Ok(bytes as u64)
}

/// Flushes the index, and deletes `files`, which must no longer be referenced.
pub(crate) fn delete(shared: &SharedState, journal: &Journal, files: &[u32]) -> Result<(), StoreError> {
    let db = &shared.engine.db;
    // A renewed pin covers only the readers since the previous renewal.
    let _alone = shared.deleting.lock();
    let applied = journal::applied_position(db)?;
    assert!(
        files.iter().all(|file| *file < applied.file),
        "replay must begin after every deleted log file"
    );
    journal.change_index(db, || {
        let mut changes = Changes::default();
        for &file in files {
            spans::forget(&mut changes, file);
        }
        Ok(changes)
    })?;
    point("crash:storage/clean/flush-begun");
    if !mutant::is_on(Mutant::DeleteLogFileEarly) {
        shared.engine.flush()?;
    }
    point("crash:storage/clean/flushed");
    if files.is_empty() {
        return Ok(());
    }
    let earlier_readers = db.files.renew_pin();
    while !earlier_readers.is_last() {
        std::thread::sleep(READER_POLL);
    }
    for &file in files {
        journal.ledger.forget(file);
        match db.files.delete(file) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(io_failed("deleting a log file", &error));
            }
            _ => point("crash:storage/clean/deleted"),
        }
    }
    Ok(())
}
