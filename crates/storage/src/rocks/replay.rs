//! When a format 2 directory is opened, replays the log file frames that are missing from the
//! RocksDB index.

use bytes::Bytes;
use tidelog_log::StoreError;
use tidelog_types::DirectoryId;
use tidelog_types::advice::Explanation;

use super::changes::{Changes, write_unlogged};
use super::db::{Db, failed};
use super::journal::{self, io_failed};
use super::log_files::{Extent, Scan, file_name};
use super::reference::Reference;

/// Scans the log from the index's last frame on. `marked` is the frame number in the sync mark.
pub(crate) fn scan(db: &Db, directory: DirectoryId, marked: u64) -> Result<Scan, StoreError> {
    let from = journal::applied_position(db)?;
    Scan::of(db.files.folder(), directory, from, marked).map_err(|error| io_failed("reading the log", &error))
}

/// Applies the frames after the index's last frame.
pub(crate) fn apply(db: &Db, scan: &Scan) -> Result<(), StoreError> {
    scan.later_frames()
        .try_for_each(|(at, extent)| apply_frame(db, extent, &journal::applied(at)))
}

/// Applies the changes that lie at `extent`, and `also` in the same write.
pub(crate) fn apply_frame(db: &Db, extent: Extent, also: &Changes) -> Result<(), StoreError> {
    let unread = |error| io_failed("reading the log", &error);
    let mut failure = None;
    let copy = |reference: Reference| match db.files.read(reference.extent) {
        Ok(batch) if reference.matches(&batch) => batch,
        // The batch is damaged or unreadable, so store its reference instead of a copy. A later
        // read then detects the damage, which a copy would hide.
        read => {
            failure = failure.take().or(read.err());
            Bytes::copy_from_slice(&reference.encode())
        }
    };
    let changes = Changes::decode(db.files.read(extent).map_err(unread)?, copy);
    failure.map_or(Ok(()), |error| Err(unread(error)))?;
    let changes = changes.ok_or_else(|| {
        StoreError::Failed(Explanation::new(
            format!("{} contains an unsupported change", file_name(extent.file)),
            "if a newer Tidelog version wrote it, run that version",
        ))
    })?;
    write_unlogged(db, [&changes, also]).map_err(|error| failed("replaying the log", &error))
}
