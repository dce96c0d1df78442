//! A data directory: its layout, its owner, and the errors from opening it.
//!
//! ```text
//! <dir>/lock      held by the process that has the directory open
//! <dir>/mark      the sync mark of RocksDB's WAL
//! <dir>/db/       RocksDB
//! <dir>/batches/  log files and their sync mark, in format 2
//! <dir>/deleted/  files that were deleted, and hard links to the others
//! <dir>/ballast   space reserved for the next start
//! <dir>/look-*    hard links to the database's files, for read-only access
//! ```

use std::fs::{DirEntry, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use tidelog_log::StoreError;
use tidelog_types::advice::Explanation;
use tidelog_types::{BrokerId, ClusterId, DirectoryId, LocalPartition, Offset, TopicIdPartition};

use super::codec::{self, DecodeError, DirectoryIdentity};
use super::db::{Db, Family};
use super::error_text::{REMEDY, is_damage, remedy};
use super::keys::{self, FORMAT_LOG_FILES, FORMAT_WAL, MetaKind};
use super::options::RocksOptions;
use crate::pinned::pin_folder;

/// Identity and state of a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DirectoryMeta {
    /// Version of the layout of keys and values.
    pub format_version: u32,
    /// Id assigned when the directory was initialized.
    pub directory: DirectoryId,
    /// The broker that owns the directory.
    pub broker: BrokerId,
    /// The cluster that the directory belongs to, once that has formed.
    pub cluster: Option<ClusterId>,
    /// True if the directory was closed cleanly before this opening, or is fresh.
    pub was_clean: bool,
}

/// Returns the advice to append to an error of the operating system. The store's own errors have
/// their advice already.
fn io_remedy(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(_) => format!("; {}", remedy(&error.to_string())),
        None => String::new(),
    }
}

/// Error from opening a data directory. No stored batch was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has the directory open.
    #[error(
        "{dir} is in use by another process; stop that process, or give this broker its own data directory"
    )]
    Locked { dir: PathBuf },
    /// The directory was written by another version of the program.
    #[error(
        "{dir} has storage format {found}, but this Tidelog version supports only up to format \
         {FORMAT_LOG_FILES}; run the version that wrote it"
    )]
    Format {
        dir: PathBuf,
        /// The directory's format version.
        found: u32,
    },
    /// The directory belongs to another broker.
    #[error("{dir} belongs to broker {found}, not {expected}; correct broker.id or broker.data_dir")]
    ForeignBroker {
        dir: PathBuf,
        /// The actual owner.
        found: BrokerId,
        /// The expected owner.
        expected: BrokerId,
    },
    /// The directory belongs to another cluster.
    #[error("{dir} belongs to cluster {found}, not {expected}; correct broker.data_dir or cluster.voters")]
    ForeignCluster {
        dir: PathBuf,
        /// The directory's actual cluster.
        found: ClusterId,
        /// The expected cluster.
        expected: ClusterId,
    },
    /// The path is not a data directory. Returned only for read-only access.
    #[error("{dir} is not a broker's data directory")]
    Missing { dir: PathBuf },
    /// Some of the directory's files are missing.
    #[error("{dir} is incomplete or damaged: {what}; put back any moved or deleted files, or {REMEDY}")]
    Incomplete {
        dir: PathBuf,
        /// Description of what is missing.
        what: String,
    },
    /// The disk lost writes that it had reported to be on stable storage.
    #[error(
        "{dir} lost synced writes: its database has {found} writes, but {marked} were synced to disk; \
         check the disk, then {REMEDY}"
    )]
    LostWrites {
        dir: PathBuf,
        /// The latest sequence number found in RocksDB.
        found: u64,
        /// The sequence number that the sync mark records as synced.
        marked: u64,
    },
    /// Frames that were synced are missing from the log files, or damaged.
    #[error("{dir} lost synced writes: {what}; check the disk, then {REMEDY}")]
    LostFrames {
        dir: PathBuf,
        /// Description of where the log ends.
        what: String,
    },
    /// A partition's log has a hole or a damaged batch at its end, or its state cannot be read.
    #[error(
        "{dir} is damaged in partition {} of the topic with id {}, at offset {offset}: {what}; check the \
         disk, then {REMEDY}",
        .partition.partition,
        .partition.topic_id
    )]
    Damaged {
        dir: PathBuf,
        partition: TopicIdPartition,
        /// The partition's local number in the directory.
        local: LocalPartition,
        /// The base offset of the batch that is damaged or missing.
        offset: Offset,
        /// Description of the damage.
        what: String,
    },
    /// RocksDB cannot open its files.
    #[error("RocksDB cannot open {dir}: {detail}; {}", remedy(detail))]
    Database {
        dir: PathBuf,
        /// RocksDB's error message.
        detail: String,
    },
    /// Reading or writing the index or the log files failed.
    #[error("cannot open {dir}: {}", detail.or_advice(&remedy(detail.as_str())))]
    Store {
        dir: PathBuf,
        /// The failed operation and its error.
        detail: Explanation,
    },
    /// An operating system call failed.
    #[error("{what} failed in {dir}: {source}{}", io_remedy(source))]
    Io {
        dir: PathBuf,
        /// The failed operation.
        what: &'static str,
        source: io::Error,
    },
}

impl OpenError {
    /// True if the error will recur on every start, until the data directory, the configuration or
    /// the Tidelog version is changed.
    pub fn is_lasting(&self) -> bool {
        match self {
            Self::Locked { .. } | Self::Missing { .. } => false,
            // `InvalidData` means that a file's content is damaged.
            Self::Io { source, .. } => {
                source.kind() == io::ErrorKind::InvalidData || is_damage(&source.to_string())
            }
            Self::Database { detail, .. } => is_damage(detail),
            Self::Store { detail, .. } => is_damage(detail.as_str()),
            Self::Format { .. }
            | Self::ForeignBroker { .. }
            | Self::ForeignCluster { .. }
            | Self::Incomplete { .. }
            | Self::LostWrites { .. }
            | Self::LostFrames { .. }
            | Self::Damaged { .. } => true,
        }
    }
}

/// Creates a folder and its missing parents, and makes their directory entries durable. An entry is
/// durable only after its parent folder is synced. Syncing the folder itself or its contents is not
/// enough.
pub fn create_dir_durably(path: &Path) -> io::Result<()> {
    let sync_name = |folder: &Path| File::open(folder.join(".."))?.sync_all();
    let missing: Vec<_> = path
        .ancestors()
        .take_while(|folder| !folder.as_os_str().is_empty() && !folder.exists())
        .collect();
    if missing.is_empty() {
        // Sync even though the folder exists: an earlier start may have created it and died before
        // the sync. If permission to open the parent is denied, the broker cannot have created the
        // folder, so no sync is needed.
        return sync_name(path).or_else(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => Ok(()),
            _ => Err(error),
        });
    }
    std::fs::create_dir_all(path)?;
    missing.into_iter().try_for_each(sync_name)
}

/// The paths within a data directory, and constructors for its errors.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    pub(crate) dir: PathBuf,
    database: PathBuf,
    log_files: PathBuf,
}

impl Layout {
    pub(crate) fn new(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            database: dir.join("db"),
            log_files: dir.join("batches"),
        }
    }

    pub(crate) fn database(&self) -> PathBuf {
        self.database.clone()
    }

    /// Returns the folder of hard links through which deleted files are freed gradually. See
    /// `freeing.rs`.
    pub(crate) fn deleted(&self) -> PathBuf {
        self.dir.join("deleted")
    }

    pub(crate) fn mark(&self) -> PathBuf {
        self.dir.join("mark")
    }

    pub(crate) fn log_files(&self) -> PathBuf {
        self.log_files.clone()
    }

    /// Path of the log files' sync mark, which holds a frame number. This cannot share the file
    /// `mark`, because Tidelog versions that know only format 1 compare `mark` with RocksDB's
    /// sequence number before they check the format version.
    pub(crate) fn log_mark(&self) -> PathBuf {
        self.log_files().join("mark")
    }

    /// Returns the total size of the WALs, in bytes.
    pub(crate) fn wal_bytes(&self) -> u64 {
        let Ok(files) = std::fs::read_dir(self.database()) else {
            return 0;
        };
        let is_wal = |file: &DirEntry| file.path().extension().is_some_and(|end| end == "log");
        let wals = files.filter_map(Result::ok).filter(is_wal);
        wals.filter_map(|file| file.metadata().ok())
            .map(|wal| wal.len())
            .sum()
    }

    /// True if the directory contains a database.
    pub(crate) fn has_database(&self) -> bool {
        self.database().join("CURRENT").exists()
    }

    /// True if any database files exist, even if the database is incomplete.
    pub(crate) fn has_database_files(&self) -> bool {
        std::fs::read_dir(self.database()).is_ok_and(|files| {
            files.filter_map(Result::ok).any(|file| {
                let name = file.file_name();
                let name = name.to_string_lossy();
                [".sst", ".blob", ".log"].iter().any(|end| name.ends_with(end))
                    || name.starts_with("MANIFEST")
            })
        })
    }

    /// Locks the directory until the returned file is dropped or the process ends.
    pub(crate) fn lock(&self) -> Result<File, OpenError> {
        create_dir_durably(&self.dir).map_err(|error| self.io("creating the directory", error))?;
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.dir.join("lock"))
            .map_err(|error| self.io("opening the lock file", error))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(file),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(OpenError::Locked {
                dir: self.dir.clone(),
            }),
            Err(error) => Err(self.io("locking the directory", error.into())),
        }
    }

    /// True if a process has the directory open, or if that cannot be determined.
    pub(crate) fn is_in_use(&self) -> bool {
        match File::open(self.dir.join("lock")) {
            Ok(file) => flock(&file, FlockOperation::NonBlockingLockShared).is_err(),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    /// Creates the database's folder. In a pinned directory, also pins that and the log files'.
    pub(crate) fn make_folders(&mut self) -> Result<(), OpenError> {
        let made = create_dir_durably(&self.database).and_then(|()| {
            self.database = pin_folder(self.database())?;
            self.log_files = pin_folder(self.log_files())?;
            Ok(())
        });
        made.map_err(|error| self.io("creating the folders `db` and `batches`", error))
    }

    pub(crate) fn io(&self, what: &'static str, source: io::Error) -> OpenError {
        OpenError::Io {
            dir: self.dir.clone(),
            what,
            source,
        }
    }

    pub(crate) fn database_error(&self, error: &rocksdb::Error) -> OpenError {
        OpenError::Database {
            dir: self.dir.clone(),
            detail: error.to_string(),
        }
    }

    pub(crate) fn store_error(&self, error: StoreError) -> OpenError {
        OpenError::Store {
            dir: self.dir.clone(),
            detail: match error {
                StoreError::Failed(cause) => cause,
                other => other.for_operator(),
            },
        }
    }

    pub(crate) fn store_error_in(&self, partition: TopicIdPartition, error: StoreError) -> OpenError {
        match error {
            StoreError::Corrupt {
                partition: local,
                offset,
                what,
            } => OpenError::Damaged {
                dir: self.dir.clone(),
                partition,
                local,
                offset,
                what,
            },
            other => self.store_error(other),
        }
    }

    fn meta_error(&self, error: DecodeError) -> OpenError {
        OpenError::Incomplete {
            dir: self.dir.clone(),
            what: error.to_string(),
        }
    }

    /// Reads the directory's identity and its next local partition number. Returns `None` if its
    /// creation was never completed.
    pub(crate) fn read_meta(&self, db: &Db) -> Result<Option<(DirectoryMeta, u32)>, OpenError> {
        let get = |kind| {
            db.get(Family::Meta, &keys::meta_key(kind))
                .map_err(|error| self.database_error(&error))
        };
        let Some(version) = get(MetaKind::FormatVersion)? else {
            return Ok(None);
        };
        let found = version.try_into().map_or(0, u32::from_be_bytes);
        if !(FORMAT_WAL..=FORMAT_LOG_FILES).contains(&found) {
            return Err(OpenError::Format {
                dir: self.dir.clone(),
                found,
            });
        }
        let missing = |what: &str| OpenError::Incomplete {
            dir: self.dir.clone(),
            what: what.to_owned(),
        };
        let identity =
            get(MetaKind::Directory)?.ok_or_else(|| missing("the broker id is missing from its database"))?;
        let identity = codec::decode_directory(&identity).map_err(|error| self.meta_error(error))?;
        let next = get(MetaKind::NextLocalPartition)?
            .ok_or_else(|| missing("the partition counter is missing from its database"))?;
        let next = codec::decode_next_local(&next).map_err(|error| self.meta_error(error))?;
        let was_clean = get(MetaKind::CleanShutdown)?.is_some();
        let DirectoryIdentity {
            directory,
            broker,
            cluster,
        } = identity;
        Ok(Some((
            DirectoryMeta {
                format_version: found,
                directory,
                broker,
                cluster,
                was_clean,
            },
            next,
        )))
    }

    /// Checks that the directory belongs to the expected broker and cluster.
    pub(crate) fn check_owner(&self, meta: &DirectoryMeta, options: &RocksOptions) -> Result<(), OpenError> {
        if meta.broker != options.broker {
            let (found, expected) = (meta.broker, options.broker);
            return Err(OpenError::ForeignBroker {
                dir: self.dir.clone(),
                found,
                expected,
            });
        }
        match (meta.cluster, options.cluster) {
            (Some(found), Some(expected)) if found != expected => Err(OpenError::ForeignCluster {
                dir: self.dir.clone(),
                found,
                expected,
            }),
            _ => Ok(()),
        }
    }
}
