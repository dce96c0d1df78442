//! On-disk storage of the metadata group: one RocksDB for log and state, one snapshot file, and one
//! sync mark file.

pub(crate) mod agreement;
pub(crate) mod db;
mod identity;
mod keys;
pub(crate) mod log;
pub(crate) mod saved;
pub(crate) mod snapshot;
pub(crate) mod state;

#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::{Arc, Weak};

pub use db::DbError;
pub(crate) use identity::Owner;

use agreement::Agreement;
use db::Db;
use log::LogStore;
use snapshot::SnapshotFile;
use state::StateMachine;
use tidelog_storage::pinned::pin_folder;
use tidelog_storage::rocks::DiskWaits;
use tokio_util::sync::CancellationToken;

const SNAPSHOTS: &str = "snapshots";

/// An opened metadata folder.
pub(crate) struct Stores {
    /// Cancelled when the database has closed.
    pub(crate) closed: CancellationToken,
    pub(crate) db: Weak<Db>,
    pub(crate) log: LogStore,
    pub(crate) agreement: Agreement,
    pub(crate) state: StateMachine,
    pub(crate) waits: Arc<DiskWaits>,
}

/// Fails where [`open`] would refuse the folder, and changes nothing. Blocks.
pub(crate) fn check(path: &Path, owner: &Owner) -> Result<(), DbError> {
    let has_snapshot = SnapshotFile::is_in(&path.join(SNAPSHOTS));
    let Some(db) = db::look(path)? else {
        return if Db::is_in(path) {
            Ok(())
        } else {
            owner.refuse_lost(path, has_snapshot)
        };
    };
    identity::check(&db, path, owner, has_snapshot)?;
    let snapshot = saved::read_snapshot(&path.join(SNAPSHOTS).join(snapshot::CURRENT))?;
    let applied = state::load(&db)?
        .last_applied
        .max(snapshot.and_then(|state| state.last_applied));
    log::check_gaps(&db, path, applied.map(|id| id.index)).map(drop)
}

/// Opens or creates the metadata folder at `path`. Refuses a folder that belongs to another broker
/// or data directory, or that has lost its vote and log.
pub(crate) async fn open(path: &Path, owner: &Owner) -> Result<Stores, DbError> {
    let closed = CancellationToken::new();
    let snapshot_folder = path.join(SNAPSHOTS);
    let has_snapshot = SnapshotFile::is_in(&snapshot_folder);
    if !Db::is_in(path) {
        // Check before anything is created.
        owner.refuse_lost(path, has_snapshot)?;
    }
    let db = Arc::new(Db::open(path, closed.clone())?);
    identity::claim(&db, path, owner, has_snapshot).await?;
    let waits = db.waits();
    let snapshot_folder = pin_folder(snapshot_folder).map_err(db::io("opening the folder `snapshots`"))?;
    let snapshots = Arc::new(SnapshotFile::open(&snapshot_folder)?);
    let mut state = StateMachine::open(Arc::clone(&db), Arc::clone(&snapshots))?;
    state.recover().await?;
    let log = LogStore::new(Arc::clone(&db), &snapshots);
    state.count_log(log::check_gaps(db.rocks(), path, state.last_applied())?);
    Ok(Stores {
        agreement: Agreement::new(&db, state.published().applied.subscribe()),
        db: Arc::downgrade(&db),
        log,
        state,
        waits,
        closed,
    })
}
