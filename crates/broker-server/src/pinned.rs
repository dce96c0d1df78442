//! Reaches a data directory through an open handle, whatever is later mounted, renamed or linked at
//! its path. RocksDB opens its files by path, so it gets the handle's path below `/proc`.

use std::borrow::Cow;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::RwLock;
use tidelog_broker::ticks;

const INTERVAL: Duration = Duration::from_millis(250);

/// No handle is ever closed. A database that closes late would write to the number's next holder.
static OPENED: RwLock<Vec<(File, PinnedDir)>> = RwLock::new(Vec::new());

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PinnedDir {
    /// The path that the configuration names.
    pub(crate) named: PathBuf,
    /// The path for all access.
    pub(crate) held: PathBuf,
    identity: (u64, u64),
}

fn identity(found: &Metadata) -> (u64, u64) {
    (found.dev(), found.ino())
}

impl PinnedDir {
    pub(crate) fn open(named: &Path) -> io::Result<Self> {
        let handle = File::open(named)?;
        let pinned = Self {
            named: named.to_owned(),
            held: format!("/proc/self/fd/{}/", handle.as_raw_fd()).into(),
            identity: identity(&handle.metadata()?),
        };
        if let Err(error) = std::fs::metadata(&pinned.held) {
            return Err(io::Error::other(format!(
                "/proc is not usable ({error}); mount it"
            )));
        }
        let mut opened = OPENED.write();
        let is_same = |known: &PinnedDir| (&known.named, known.identity) == (&pinned.named, pinned.identity);
        if let Some((_, known)) = opened.iter().find(|(_, known)| is_same(known)) {
            return Ok(known.clone());
        }
        opened.push((handle, pinned.clone()));
        Ok(pinned)
    }

    /// Waits until the path leads elsewhere, and describes that. The broker must then stop, because
    /// its next start would not find what it acknowledges.
    pub(crate) async fn replaced(self) -> String {
        let mut checks = ticks::every(INTERVAL);
        loop {
            checks.tick().await;
            let pinned = self.clone();
            if let Ok(true) = tokio::task::spawn_blocking(move || pinned.is_replaced()).await {
                return format!(
                    "the data directory {} was moved, or something was mounted over it, and nothing is written \
                     to what is there now; start the broker when its own disk is mounted at that path",
                    self.named.display()
                );
            }
        }
    }

    fn is_replaced(&self) -> bool {
        // The store reports a deleted directory, and a disk that fails.
        match [&self.named, &self.held].map(std::fs::metadata) {
            [Ok(found), Ok(own)] => identity(&found) != identity(&own),
            [Err(error), Ok(own)] => error.kind() == io::ErrorKind::NotFound && own.nlink() > 0,
            [_, Err(_)] => false,
        }
    }
}

/// Replaces the paths of handles in a message by the data directories' own.
pub fn with_named_paths(text: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(text);
    for (_, pinned) in OPENED.read().iter() {
        let (held, named) = (pinned.held.to_string_lossy(), pinned.named.join(""));
        if text.contains(&*held) {
            let named = named.to_string_lossy();
            let parts = text.split(&*held).enumerate().map(|(index, rest)| match index {
                0 => rest.to_owned(),
                _ if rest.starts_with(char::is_alphanumeric) => format!("{named}{rest}"),
                _ => format!("{}{rest}", pinned.named.display()),
            });
            text = parts.collect::<String>().into();
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn writes_stay_in_a_directory_whose_path_passes_to_another() {
        let root = tempfile::tempdir().unwrap();
        let (named, moved) = (root.path().join("data"), root.path().join("moved"));
        std::fs::create_dir(&named).unwrap();
        let pinned = PinnedDir::open(&named).unwrap();
        assert!(!pinned.is_replaced() && PinnedDir::open(&named).unwrap() == pinned);
        std::fs::rename(&named, &moved).unwrap();
        std::fs::create_dir(&named).unwrap();
        let file = pinned.held.join("late");
        std::fs::write(&file, "").unwrap();
        assert!(moved.join("late").exists() && !named.join("late").exists());
        let message = format!("{} is in {}.", file.display(), pinned.held.display());
        assert_eq!(
            with_named_paths(&message),
            format!("{0}/late is in {0}.", named.display())
        );
        assert!(pinned.replaced().await.contains("mounted over it"));
    }
}
