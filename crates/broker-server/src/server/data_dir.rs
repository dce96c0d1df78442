//! Creates the data directory, keeps it private, and watches its path.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::geteuid;
use tidelog_broker::ticks;
use tidelog_log::StoreListener;
use tidelog_metadata::Metadata;
use tidelog_storage::pinned::PinnedDir;
use tidelog_storage::rocks::READ_ONLY_REMEDY;
use tidelog_storage::{RocksOptions, RocksStore, create_dir_durably};
use tidelog_types::shell::ShellWord;

use super::StartError;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Directory mode that denies all access to other users.
const PRIVATE: u32 = 0o700;
/// The metadata directories. They are created durably, so that a crash cannot lose the Raft votes,
/// or the snapshots that replace the purged metadata log.
const FOLDERS: [&str; 3] = ["metadata", "metadata/db", "metadata/snapshots"];

/// Creates a data directory if it is missing. If this process's user owns the directory, its
/// mode is set to 0700, because other users must not read records or metadata. A directory owned by
/// another user, such as a volume mounted by an orchestrator, keeps its mode but must be writable.
pub(super) fn make(data_dir: &Path) -> Result<PinnedDir, StartError> {
    let failed = |source: io::Error| StartError::DataDir {
        path: data_dir.to_owned(),
        source: match source.kind() {
            kind @ io::ErrorKind::ReadOnlyFilesystem => {
                io::Error::new(kind, format!("{source}; {READ_ONLY_REMEDY}"))
            }
            _ => source,
        },
    };
    if data_dir.join(tidelog_metadata::SAVED_FILE).exists() {
        return Err(StartError::NotRecovered(data_dir.to_owned()));
    }
    create_dir_durably(data_dir).map_err(failed)?;
    let found = std::fs::metadata(data_dir).map_err(failed)?;
    let user = geteuid().as_raw();
    if found.uid() == user && found.mode() & 0o777 != PRIVATE {
        std::fs::set_permissions(data_dir, Permissions::from_mode(PRIVATE)).map_err(failed)?;
    }
    let writable = access(data_dir, Access::WRITE_OK | Access::EXEC_OK);
    if writable == Err(Errno::ACCESS) {
        return Err(failed(not_writable(data_dir, found.uid(), user)));
    }
    writable.map_err(|error| failed(error.into()))?;
    PinnedDir::open(data_dir).map_err(failed)
}

/// Opens the store, unless it or the metadata is refused. Then nothing is written. Blocks.
pub(super) fn open_store(
    dir: &Path,
    options: RocksOptions,
    listener: Arc<dyn StoreListener>,
) -> Result<Arc<RocksStore>, StartError> {
    let broker = options.broker;
    RocksStore::open_if(dir, options, listener, |found| {
        Metadata::check_folder(&dir.join(tidelog_metadata::FOLDER), broker, found)?;
        let created = FOLDERS
            .iter()
            .try_for_each(|folder| create_dir_durably(&dir.join(folder)));
        created.map_err(|source| StartError::DataDir {
            path: dir.to_owned(),
            source,
        })
    })
}

/// Waits until the path of the directory or of one of its folders leads elsewhere, and describes
/// that. The broker must then stop, because its next start would not find what it acknowledges.
pub(super) async fn replaced(dir: PinnedDir) -> String {
    let mut checks = ticks::every(CHECK_INTERVAL);
    loop {
        checks.tick().await;
        let dir = dir.clone();
        if let Ok(Some(path)) = tokio::task::spawn_blocking(move || dir.replaced()).await {
            return format!(
                "the directory {} was moved, or something was mounted over it, and nothing is written to what \
                 is there now; start the broker when its own disk is mounted at that path",
                path.display()
            );
        }
    }
}

fn not_writable(data_dir: &Path, owner: u32, user: u32) -> io::Error {
    let text = format!(
        "it is owned by uid {owner} and is not writable by the broker, which runs as uid {user}; run \
         `chown -R {user} {}`, or in Kubernetes give the pod `fsGroup: {user}`",
        ShellWord(data_dir.display())
    );
    io::Error::new(io::ErrorKind::PermissionDenied, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_directory_has_remedies_for_hosts_and_pods() {
        let text = not_writable(Path::new("data"), 0, 10_001).to_string();
        assert!(
            text.contains("`chown -R 10001 data`") && text.contains("`fsGroup: 10001`"),
            "{text}"
        );
    }

    #[test]
    fn data_directory_is_private() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("data");
        let mode = || std::fs::metadata(&dir).unwrap().mode() & 0o777;
        std::fs::create_dir(&dir).unwrap();
        std::fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
        make(&dir).unwrap();
        assert_eq!(mode(), PRIVATE);
        assert_eq!(dir.read_dir().unwrap().count(), 0, "a start may still be refused");
    }
}
