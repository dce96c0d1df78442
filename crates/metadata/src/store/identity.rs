//! Checks that the metadata database belongs to this node and still holds its votes.
//!
//! A node's id comes from the record database (`db/`), while its vote and log are stored in the
//! metadata database (`metadata/`). Neither database may be used without the other (M30).
//!
//! 1. A new metadata database records the broker id and the data directory id before Raft writes to
//!    it.
//! 2. A database that names another broker or directory is refused: `db/` or `metadata/` was
//!    swapped, or `db/` was lost.
//! 3. An empty database is refused if the data directory has been part of a cluster, or if a
//!    snapshot exists: `metadata/` was lost. This check goes by the database's content rather than
//!    by whether it was just created, because a refused start may leave an empty database behind
//!    for the next start.

use std::path::Path;

use rocksdb::{DB, IteratorMode, WriteBatch};
use tidelog_proto::storage::v1 as pb;
use tidelog_types::{BrokerId, ClusterId, DirectoryId};

use super::db::{Db, DbError, family};
use super::keys::{RAFT, RaftKey, STATE};
use crate::codec::{self, DecodeError, Value};

/// The broker and data directory that a metadata folder is expected to belong to. A new folder is
/// assigned to this owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) broker: BrokerId,
    pub(crate) directory: DirectoryId,
    /// The cluster id that the data directory recorded in an earlier run, if any.
    pub(crate) cluster: Option<ClusterId>,
}

impl Owner {
    /// Called for a metadata folder that has no vote and no log. Fails if the folder must once have
    /// had them, because the data directory was part of a cluster or a snapshot exists.
    pub(super) fn refuse_lost(&self, folder: &Path, has_snapshot: bool) -> Result<(), DbError> {
        let why = match self.cluster {
            Some(cluster) => format!("this data directory is part of cluster {cluster}"),
            None if has_snapshot => "a metadata snapshot exists".to_owned(),
            None => return Ok(()),
        };
        Err(DbError::Lost {
            path: folder.to_owned(),
            why,
        })
    }
}

/// Checks that the database belongs to `owner` and has not lost its content. Returns false if it is
/// new.
pub(super) fn check(db: &DB, folder: &Path, owner: &Owner, has_snapshot: bool) -> Result<bool, DbError> {
    let known = read(db)?;
    let foreign = |found: String| DbError::Foreign {
        path: folder.to_owned(),
        found,
        broker: owner.broker,
        directory: owner.directory,
    };
    match known {
        Some((broker, directory)) if (broker, directory) != (owner.broker, owner.directory) => {
            return Err(foreign(format!(
                "belongs to broker {broker} with directory id {directory}"
            )));
        }
        None if !is_blank(db)? => {
            return Err(foreign("does not record which broker it belongs to".to_owned()));
        }
        _ => {}
    }
    if is_blank(db)? {
        owner.refuse_lost(folder, has_snapshot)?;
    }
    Ok(known.is_some())
}

/// Like [`check`], and assigns a new database to `owner`.
pub(super) async fn claim(db: &Db, folder: &Path, owner: &Owner, has_snapshot: bool) -> Result<(), DbError> {
    if check(db.rocks(), folder, owner, has_snapshot)? {
        return Ok(());
    }
    let node = Value::Node(pb::NodeIdentity {
        broker_id: owner.broker.get(),
        directory_id: owner.directory.as_bytes().to_vec().into(),
    });
    let mut batch = WriteBatch::default();
    batch.put_cf(&db.family(RAFT), RaftKey::Node.bytes(), codec::encode(node));
    db.write(batch, true).await
}

fn read(db: &DB) -> Result<Option<(BrokerId, DirectoryId)>, DbError> {
    let Some(bytes) = db.get_cf(&family(db, RAFT), RaftKey::Node.bytes())? else {
        return Ok(None);
    };
    let Value::Node(node) = codec::decode(&bytes)? else {
        return Err(DecodeError::Field("node identity").into());
    };
    let broker = codec::broker_id(node.broker_id)?;
    let directory = codec::uuid!(DirectoryId, node.directory_id, "directory id")?;
    Ok(Some((broker, directory)))
}

/// True if Raft never wrote anything: no vote, no log and no state.
fn is_blank(db: &DB) -> Result<bool, DbError> {
    for name in [RAFT, STATE] {
        for item in db.iterator_cf(&family(db, name), IteratorMode::Start) {
            let (key, _) = item?;
            if name != RAFT || *key != *RaftKey::Node.bytes() {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
