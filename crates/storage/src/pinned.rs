//! Reaches a data directory and its folders through open handles, whatever is later mounted,
//! renamed or linked at their paths. RocksDB opens its files by path, so it gets a handle's path in
//! `/proc`.

use std::borrow::Cow;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use parking_lot::RwLock;

const HANDLES: &str = "/proc/self/fd/";

/// No handle is ever closed. A database that closes late would write to the number's next holder.
static OPENED: RwLock<Vec<Handle>> = RwLock::new(Vec::new());

#[derive(Debug)]
struct Handle {
    _file: File,
    pinned: PinnedDir,
    /// False from the time at which a directory around it is opened again, until it is itself.
    is_used: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinnedDir {
    /// The path that messages name.
    pub named: PathBuf,
    /// The path for all access.
    pub held: PathBuf,
    identity: (u64, u64),
}

fn identity(found: &Metadata) -> (u64, u64) {
    (found.dev(), found.ino())
}

impl PinnedDir {
    pub fn open(path: &Path) -> io::Result<Self> {
        let (file, mut opened) = (File::open(path)?, OPENED.write());
        let named_below = |known: &Handle| {
            Some(
                known
                    .pinned
                    .named
                    .join(path.strip_prefix(&known.pinned.held).ok()?),
            )
        };
        let pinned = Self {
            named: opened
                .iter()
                .find_map(named_below)
                .unwrap_or_else(|| path.to_owned()),
            held: format!("{HANDLES}{}/", file.as_raw_fd()).into(),
            identity: identity(&file.metadata()?),
        };
        if let Err(error) = std::fs::metadata(&pinned.held) {
            return Err(io::Error::other(format!(
                "/proc is not usable ({error}); mount it"
            )));
        }
        let mut same = None;
        for known in opened
            .iter_mut()
            .filter(|known| known.pinned.named.starts_with(&pinned.named))
        {
            known.is_used = (&known.pinned.named, known.pinned.identity) == (&pinned.named, pinned.identity);
            same = same.or_else(|| known.is_used.then(|| known.pinned.clone()));
        }
        Ok(same.unwrap_or_else(|| {
            opened.push(Handle {
                _file: file,
                pinned: pinned.clone(),
                is_used: true,
            });
            pinned
        }))
    }

    /// Returns the path of this directory, or of a pinned folder in it, if that leads elsewhere
    /// now. Blocks.
    pub fn replaced(&self) -> Option<PathBuf> {
        let is_within = |known: &&Handle| known.is_used && known.pinned.named.starts_with(&self.named);
        let within: Vec<_> = OPENED
            .read()
            .iter()
            .filter(is_within)
            .map(|known| known.pinned.clone())
            .collect();
        within
            .into_iter()
            .filter(Self::is_replaced)
            .map(|pinned| pinned.named)
            .min()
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

/// Creates and pins a folder if it lies in a pinned directory. Returns the path for all access.
pub fn pin_folder(folder: PathBuf) -> io::Result<PathBuf> {
    if !folder.starts_with(HANDLES) {
        return Ok(folder);
    }
    std::fs::create_dir_all(&folder)?;
    Ok(PinnedDir::open(&folder)?.held)
}

/// Replaces the paths of handles in a message by those of their directories.
pub fn with_named_paths(text: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(text);
    if !text.contains(HANDLES) {
        return text;
    }
    for Handle { pinned, .. } in OPENED.read().iter() {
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

    #[test]
    fn writes_stay_in_a_folder_whose_path_passes_to_another() {
        for (replaced, kept) in [("data", "moved/db/late"), ("data/db", "moved/late")] {
            let root = tempfile::tempdir().unwrap();
            let path = |name| root.path().join(name);
            std::fs::create_dir(path("data")).unwrap();
            let pinned = PinnedDir::open(&path("data")).unwrap();
            assert_eq!(PinnedDir::open(&path("data")).unwrap(), pinned);
            let file = pin_folder(pinned.held.join("db")).unwrap().join("late");
            assert_eq!(pinned.replaced(), None);
            std::fs::rename(path(replaced), path("moved")).unwrap();
            std::fs::create_dir_all(path("data/db")).unwrap();
            std::fs::write(&file, "").unwrap();
            assert!(path(kept).exists() && !path("data/db/late").exists());
            let message = format!("{} is in {}.", file.display(), pinned.held.display());
            assert_eq!(
                with_named_paths(&message),
                format!("{0}/db/late is in {0}.", path("data").display())
            );
            assert_eq!(pinned.replaced(), Some(path(replaced)));
            assert_eq!(
                PinnedDir::open(&path("data")).unwrap().replaced(),
                None,
                "after a new start"
            );
        }
    }
}
