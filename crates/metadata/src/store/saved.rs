//! The metadata outside a running broker: in a backup, and while a directory is recovered.
//!
//! Such a directory has one snapshot in the file [`SAVED_FILE`], and a broker refuses to start on
//! it. The snapshot then counts, whatever the metadata folder holds.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use openraft::BasicNode;
use rocksdb::{DB, WriteBatch};
use tidelog_cluster::{Change, ClusterImage, MetadataIndex, archives};
use tidelog_storage::rocks::{DirectoryMeta, create_dir_durably, open_unchanged, with_frozen};
use tidelog_types::{BrokerId, ClusterId};
use tokio_util::sync::CancellationToken;

use super::db::{self, Db, DbError};
use super::identity::{self, Owner};
use super::keys::{RAFT, RaftKey};
use super::snapshot::{self, SnapshotFile, SnapshotState};
use super::state::{self, StateMachine};
use super::{SNAPSHOTS, log};
use crate::codec::raft::{log_id_to, vote_to};
use crate::codec::{Value, encode};
use crate::node_id::RaftNodeId;
use crate::raft_types::{StoredMembership, Vote, log_id};

/// Name of the file with the saved metadata, in a data directory.
pub const SAVED_FILE: &str = "metadata.snapshot";
/// Name of the metadata folder, in a data directory.
pub const FOLDER: &str = "metadata";

/// How much of a broker's metadata log is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    Applied,
    /// Also the later entries, which the lost voters may have acknowledged.
    Stored,
}

/// A cluster's metadata at one position.
#[derive(Debug, Clone, PartialEq)]
pub struct SavedMetadata(SnapshotState);

impl SavedMetadata {
    /// Reads a data directory's metadata without changing it. A broker may be running there.
    /// Returns `None` if it has none.
    pub fn read(data_dir: &Path, reach: Reach) -> Result<Option<Self>, DbError> {
        if let Some(saved) = read_snapshot(&data_dir.join(SAVED_FILE))? {
            return Ok(Some(Self(saved)));
        }
        let folder = data_dir.join(FOLDER);
        if !Db::is_in(&folder) {
            return Ok(None);
        }
        let read = |frozen: &Path| {
            let db = open_unchanged(frozen, db::families())?;
            let applied = state::load(&db)?;
            match reach {
                Reach::Applied => Ok(applied),
                Reach::Stored => with_later_entries(&folder, &db, applied),
            }
        };
        let state = with_frozen(data_dir, &folder.join(db::DATABASE), read)
            .map_err(|error| db::io("reading it")(io::Error::other(error)))??;
        Ok(Some(Self(state)))
    }

    /// Wraps the image of a restore point. It has no position and no voters.
    pub fn of_image(image: Arc<ClusterImage>) -> Self {
        Self(SnapshotState {
            last_applied: None,
            membership: StoredMembership::default(),
            image,
        })
    }

    /// Decodes the result of [`Self::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DbError> {
        Ok(Self(SnapshotState::from_bytes(bytes)?))
    }

    /// Returns the content of [`SAVED_FILE`].
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.to_bytes()
    }

    /// Takes the archives of a later state. A log that was read in between may have evicted records
    /// which only those have.
    #[must_use]
    pub fn with_archives_of(mut self, later: &Self) -> Self {
        if later.position() > self.position() {
            let image = Arc::make_mut(&mut self.0.image);
            let known = later
                .image()
                .archives()
                .filter(|(id, _)| archives::of(image, *id).is_some());
            let changes: Vec<_> = known
                .map(|(partition, archive)| Change::Archive {
                    partition,
                    archive: Some(*archive),
                })
                .collect();
            image.replay(image.index, &changes);
        }
        self
    }

    pub fn image(&self) -> &Arc<ClusterImage> {
        &self.0.image
    }

    /// Returns the index of the last log entry that it covers.
    pub fn position(&self) -> u64 {
        self.0.last_applied.map_or(0, |id| id.index)
    }

    pub fn voters(&self) -> Vec<BrokerId> {
        let nodes = self.0.membership.voter_ids();
        let brokers: BTreeSet<_> = nodes.filter_map(|node| RaftNodeId(node).broker()).collect();
        brokers.into_iter().collect()
    }

    /// Replaces the metadata folder with that of the only voter of the new cluster `image`.
    pub async fn found(
        &self,
        data_dir: &Path,
        owner: DirectoryMeta,
        image: ClusterImage,
    ) -> Result<(), DbError> {
        let node = RaftNodeId::new(owner.broker, owner.directory).0;
        let term = self.0.last_applied.map_or(0, |id| id.leader_id.term) + 1;
        let id = log_id(term, node, image.index.0);
        let address = image.broker(owner.broker).map(|known| known.peer_address.clone());
        let nodes = BTreeMap::from([(node, BasicNode::new(address.unwrap_or_default()))]);
        let state = SnapshotState {
            last_applied: Some(id),
            membership: StoredMembership::new(Some(id), nodes.into()),
            image: Arc::new(image),
        };
        let (db, snapshots) = start_over(data_dir, owner, &state).await?;
        snapshots.replace(Some(id.index), &state.to_bytes())?;
        let mut batch = WriteBatch::default();
        for (key, value) in [
            (RaftKey::Vote, Value::Vote(vote_to(&Vote::new(term, node)))),
            (RaftKey::Purged, Value::LogId(log_id_to(&id))),
            (RaftKey::Committed, Value::LogId(log_id_to(&id))),
        ] {
            batch.put_cf(&db.family(RAFT), key.bytes(), encode(value));
        }
        db.write(batch, true).await
    }

    /// Replaces the metadata folder with that of a new node, which knows only the id of the cluster
    /// that it shall join. It has never voted there (M30).
    pub async fn join(data_dir: &Path, owner: DirectoryMeta, cluster: ClusterId) -> Result<(), DbError> {
        let mut image = ClusterImage::default();
        image.replay(MetadataIndex(0), &[Change::ClusterNamed(cluster)]);
        let state = SnapshotState {
            last_applied: None,
            membership: StoredMembership::default(),
            image: Arc::new(image),
        };
        start_over(data_dir, owner, &state).await.map(drop)
    }
}

pub(super) fn read_snapshot(path: &Path) -> Result<Option<SnapshotState>, DbError> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(SnapshotState::from_bytes(&bytes)?)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(db::io("reading the snapshot")(error)),
    }
}

fn with_later_entries(folder: &Path, db: &DB, applied: SnapshotState) -> Result<SnapshotState, DbError> {
    // The snapshot is newer if the broker died while it installed one.
    let installed = read_snapshot(&folder.join(SNAPSHOTS).join(snapshot::CURRENT))?;
    let newer = installed.filter(|installed| installed.last_applied > applied.last_applied);
    let mut state = newer.unwrap_or(applied);
    while let Some(entry) = log::entry(db, state.last_applied.map_or(0, |id| id.index + 1))?
        && Some(entry.log_id) > state.last_applied
    {
        state::advance(&mut state, entry)?;
    }
    Ok(state)
}

/// Creates the metadata folder again, with `state` and an empty log.
async fn start_over(
    data_dir: &Path,
    DirectoryMeta {
        broker, directory, ..
    }: DirectoryMeta,
    state: &SnapshotState,
) -> Result<(Arc<Db>, Arc<SnapshotFile>), DbError> {
    let folder = data_dir.join(FOLDER);
    // The folder itself may be a mount point.
    for name in [db::DATABASE, SNAPSHOTS] {
        let part = folder.join(name);
        if part.exists() {
            std::fs::remove_dir_all(&part).map_err(db::io("removing the old files"))?;
        }
        create_dir_durably(&part).map_err(db::io("creating its folder"))?;
    }
    let mark = folder.join(db::MARK);
    if mark.exists() {
        std::fs::remove_file(mark).map_err(db::io("removing the old files"))?;
    }
    let db = Arc::new(Db::open(&folder, CancellationToken::new())?);
    let owner = Owner {
        broker,
        directory,
        cluster: None,
    };
    identity::claim(&db, &folder, &owner, false).await?;
    let snapshots = Arc::new(SnapshotFile::open(&folder.join(SNAPSHOTS))?);
    let machine = StateMachine::open(Arc::clone(&db), Arc::clone(&snapshots))?;
    machine.replace(state).await?;
    Ok((db, snapshots))
}
