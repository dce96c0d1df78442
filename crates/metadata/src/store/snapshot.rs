//! Snapshots of the cluster image: one file, replaced as a whole.
//!
//! ```text
//! magic (8) | header | record … | CRC-32C of all before (4, LE)       header and records: length (varint) ‖ Versioned
//! ```
//!
//! A new snapshot is written to a temporary file, synced, and renamed over the old one. The folder
//! is then synced, before Raft purges the entries that the snapshot covers.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tidelog_cluster::{Change, ClusterImage, MetadataIndex};
use tidelog_proto::storage::v1 as pb;
use tidelog_types::crash::point;
use tidelog_types::mutant::{self, Mutant};
use tokio::sync::watch;

use super::db::DbError;
use crate::codec::raft::{applied_from, applied_to};
use crate::codec::{self, Value, record};
use crate::raft_types::{LogId, SnapshotMeta, StoredMembership};

const CRC_BYTES: usize = 4;
pub(super) const CURRENT: &str = "current.snapshot";
pub(super) const ASIDE: &str = "next.snapshot";

/// The content of a snapshot.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct SnapshotState {
    pub(crate) last_applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    pub(crate) image: Arc<ClusterImage>,
}

impl SnapshotState {
    /// First bytes of every snapshot.
    pub(crate) const MAGIC: &[u8; 8] = b"TDLGMET1";

    /// Returns the name that the header gives to this state.
    fn id(&self) -> String {
        self.last_applied.as_ref().map_or_else(
            || "empty".to_owned(),
            |id| format!("{}-{:x}-{}", id.leader_id.term, id.leader_id.node_id, id.index),
        )
    }

    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.last_applied,
            last_membership: self.membership.clone(),
        }
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let changes = self.image.to_changes();
        let mut bytes = Self::MAGIC.to_vec();
        let header = Value::Snapshot(pb::SnapshotHeader {
            snapshot_id: self.id(),
            applied: Some(applied_to(self.last_applied.as_ref(), &self.membership)),
            records: changes.len() as u64,
            image_index: self.image.index.0,
        });
        push(&mut bytes, &codec::encode(header));
        for change in changes {
            push(
                &mut bytes,
                &codec::encode(Value::Record(record::to_message(&change))),
            );
        }
        let crc = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Checks a snapshot and describes it, without the memory for a second image.
    pub(crate) fn meta_of(bytes: &[u8]) -> Result<SnapshotMeta, DbError> {
        let (header, _) = Self::split(bytes)?;
        let (last_log_id, last_membership) = applied_from(header.applied.unwrap_or_default());
        Ok(SnapshotMeta {
            last_log_id,
            last_membership,
        })
    }

    /// Verifies the checksum, and returns the header and the encoded records.
    fn split(bytes: &[u8]) -> Result<(pb::SnapshotHeader, &[u8]), DbError> {
        let (body, crc) = bytes
            .split_last_chunk::<CRC_BYTES>()
            .ok_or_else(|| damaged("the file is too short"))?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return Err(damaged("checksum mismatch"));
        }
        let mut rest = body
            .strip_prefix(Self::MAGIC)
            .ok_or_else(|| damaged("not a metadata snapshot"))?;
        let Value::Snapshot(header) = pull(&mut rest)? else {
            return Err(damaged("the header is missing"));
        };
        Ok((header, rest))
    }

    /// Decodes a snapshot.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, DbError> {
        let (header, mut rest) = Self::split(bytes)?;
        let (last_applied, membership) = applied_from(header.applied.unwrap_or_default());
        let mut changes = Vec::<Change>::new();
        while !rest.is_empty() {
            let Value::Record(message) = pull(&mut rest)? else {
                return Err(damaged("unexpected record type"));
            };
            match record::from_message(message)? {
                record::StoredRecord::Change(change) => changes.push(change),
                record::StoredRecord::ImageIndex(_) => return Err(damaged("unexpected record type")),
            }
        }
        if changes.len() as u64 != header.records {
            return Err(damaged("records are missing"));
        }
        record::check(&changes)?;
        let mut image = ClusterImage::default();
        image.replay(MetadataIndex(header.image_index), &changes);
        Ok(Self {
            last_applied,
            membership,
            image: Arc::new(image),
        })
    }
}

fn push(bytes: &mut Vec<u8>, value: &[u8]) {
    prost::encode_length_delimiter(value.len(), bytes).expect("writing to a Vec cannot fail");
    bytes.extend_from_slice(value);
}

fn damaged(what: &str) -> DbError {
    let remedy = super::db::REMEDY;
    DbError::Snapshot(format!("is damaged: {what}; check the disk, then {remedy}"))
}

fn pull(rest: &mut &[u8]) -> Result<Value, DbError> {
    let truncated = || damaged("the file is truncated");
    let length = prost::decode_length_delimiter(&mut *rest).map_err(|_| truncated())?;
    let (value, after) = rest.split_at_checked(length).ok_or_else(truncated)?;
    *rest = after;
    Ok(codec::decode(value)?)
}

/// The part of the log that a snapshot on stable storage covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Durable {
    /// The log is covered up to this index.
    Upto(Option<u64>),
    /// Writing a snapshot that Raft is waiting for has failed. Holds the reason.
    Never(String),
}

/// The file that holds the current snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotFile {
    folder: PathBuf,
    /// Held while a snapshot is written, so that two writes never interleave.
    writing: Mutex<()>,
    durable: watch::Sender<Durable>,
}

impl SnapshotFile {
    /// True if `folder` contains a snapshot.
    pub(super) fn is_in(folder: &Path) -> bool {
        folder.join(CURRENT).exists()
    }

    pub(crate) fn open(folder: &Path) -> Result<Self, DbError> {
        std::fs::create_dir_all(folder).map_err(|source| DbError::Io {
            what: "creating the snapshot folder",
            source,
        })?;
        Ok(Self {
            folder: folder.to_owned(),
            writing: Mutex::new(()),
            durable: watch::Sender::new(Durable::Upto(None)),
        })
    }

    /// Subscribes to the part of the log that a durable snapshot covers.
    pub(super) fn durable(&self) -> watch::Receiver<Durable> {
        self.durable.subscribe()
    }

    /// Records the last index covered by the snapshot found at startup.
    pub(super) fn found(&self, last_applied: Option<u64>) {
        self.durable.send_replace(Durable::Upto(last_applied));
    }

    /// Fails all log purges that are waiting for a snapshot to become durable.
    pub(super) fn give_up(&self, why: String) {
        self.durable.send_replace(Durable::Never(why));
    }

    fn path(&self) -> PathBuf {
        self.folder.join(CURRENT)
    }

    /// Returns the current snapshot's size, or 0 if that is unknown.
    pub(super) fn size_bytes(&self) -> usize {
        std::fs::metadata(self.path()).map_or(0, |file| file.len() as usize)
    }

    /// Reads the current snapshot's bytes. Blocking.
    pub(crate) fn read(&self) -> Result<Option<Vec<u8>>, DbError> {
        match std::fs::read(self.path()) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(DbError::Io {
                what: "reading the snapshot",
                source,
            }),
        }
    }

    /// Durably replaces the current snapshot with `bytes`, unless the current snapshot is newer.
    /// Blocking.
    pub(crate) fn replace(&self, last_applied: Option<u64>, bytes: &[u8]) -> Result<(), DbError> {
        let _writing = self.writing.lock();
        if matches!(&*self.durable.borrow(), Durable::Upto(latest) if *latest > last_applied) {
            return Ok(());
        }
        self.write(bytes).map_err(|source| DbError::Io {
            what: "writing the snapshot",
            source,
        })?;
        self.durable.send_replace(Durable::Upto(last_applied));
        Ok(())
    }

    fn write(&self, bytes: &[u8]) -> std::io::Result<()> {
        let sync = !mutant::is_on(Mutant::PurgeBeforeSnapshotSync);
        let aside = self.folder.join(ASIDE);
        let mut file = File::create(&aside)?;
        point("crash:metadata/snapshot/begun");
        file.write_all(bytes)?;
        point("crash:metadata/snapshot/written");
        if sync {
            file.sync_all()?;
            point("crash:metadata/snapshot/synced");
        }
        std::fs::rename(&aside, self.path())?;
        point("crash:metadata/snapshot/renamed");
        if sync {
            File::open(&self.folder)?.sync_all()?;
            point("crash:metadata/snapshot/folder-synced");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_round_trips_and_damage_is_detected() {
        let state = SnapshotState {
            last_applied: None,
            membership: StoredMembership::default(),
            image: Arc::new(ClusterImage::default()),
        };
        let bytes = state.to_bytes();
        assert_eq!(SnapshotState::from_bytes(&bytes).unwrap(), state);
        for position in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[position] ^= 1;
            SnapshotState::from_bytes(&bad).unwrap_err();
            SnapshotState::from_bytes(&bytes[..position]).unwrap_err();
        }
    }

    #[test]
    fn older_snapshot_does_not_replace_newer() {
        let folder = tempfile::tempdir().unwrap();
        let file = SnapshotFile::open(folder.path()).unwrap();
        assert_eq!(file.read().unwrap(), None);
        file.replace(Some(5), b"five").unwrap();
        file.replace(Some(4), b"four").unwrap();
        assert_eq!(file.read().unwrap().unwrap(), b"five");
    }
}
