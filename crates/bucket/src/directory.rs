//! A directory as an object store. Several brokers may share it.

use std::collections::BTreeSet;
use std::fs::{self, File, ReadDir};
use std::io::{
    self, BufRead as _, BufReader, BufWriter, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _,
};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tidelog_archive::objects::{BucketError, FailureKind};
use tokio::sync::Semaphore;
use uuid::Uuid;

use crate::transfer::{Comparison, Item, PAGE, Pages, check_whole, missing, too_short};

/// The folder of files that are being written.
const INCOMING: &str = "incoming";
/// Age at which a file in [`INCOMING`] counts as left by a crash. No request takes longer.
const ABANDONED_AFTER: Duration = Duration::from_mins(10);
/// Maximum number of threads that read, and of those that write. A thread outlives its deadline.
const MAX_THREADS: usize = 8;
/// Number of tries to move a file into a folder that a deletion may remove meanwhile.
const MOVES: usize = 8;
const BUFFER_BYTES: usize = 128 * 1024;

#[derive(Clone)]
pub(crate) struct Directory {
    root: Arc<Path>,
    readers: Arc<Semaphore>,
    writers: Arc<Semaphore>,
}

impl Directory {
    pub(crate) fn open(root: &Path) -> io::Result<Self> {
        let root = std::path::absolute(root)?;
        let new_count = root.ancestors().take_while(|folder| !folder.exists()).count();
        fs::create_dir_all(&root)?;
        root.ancestors().skip(1).take(new_count).try_for_each(sync)?;
        let [readers, writers] = [MAX_THREADS; 2].map(|count| Arc::new(Semaphore::new(count)));
        Ok(Self {
            root: root.into(),
            readers,
            writers,
        })
    }

    async fn run<T: Send + 'static>(
        &self,
        threads: &Arc<Semaphore>,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, BucketError> {
        let (root, permit) = (Arc::clone(&self.root), Arc::clone(threads).acquire_owned().await);
        let task = tokio::task::spawn_blocking(move || {
            let (_permit, result) = (permit, work(&root));
            // Otherwise every object would look lost, and every folder empty.
            if !root.is_dir() {
                let text = "the bucket's directory is missing; mount it again, or put it back";
                return Err(BucketError::new(FailureKind::Unavailable, text));
            }
            result.map_err(classify)
        });
        task.await.map_err(|error| classify(error.into()))?
    }

    pub(crate) async fn put(&self, path: String, parts: Vec<Bytes>) -> Result<(), BucketError> {
        self.run(&self.writers, move |root| {
            create_folders(root, INCOMING.as_ref())?;
            // A file that stays is tried again at the next write.
            let _ = remove_abandoned(&root.join(INCOMING));
            let draft = root.join(INCOMING).join(Uuid::new_v4().to_string());
            let result = write(&draft, &parts).and_then(|()| publish(root, &draft, path.as_ref()));
            result.inspect_err(|_| drop(fs::remove_file(&draft)))
        })
        .await
    }

    /// Makes a hard link if the file system has them. No object changes after its write.
    pub(crate) async fn copy(&self, from: String, to: String) -> Result<(), BucketError> {
        self.run(&self.writers, move |root| {
            create_folders(root, INCOMING.as_ref())?;
            let (from, draft) = (
                root.join(from),
                root.join(INCOMING).join(Uuid::new_v4().to_string()),
            );
            // A link has its file's age, so a draft would look abandoned.
            let target = Path::new(&to);
            let parent = target.parent().unwrap_or(target);
            match create_folders(root, parent).and_then(|()| fs::hard_link(&from, root.join(target))) {
                Err(error) if error.kind() != ErrorKind::AlreadyExists => {}
                _ => return parent.ancestors().try_for_each(|folder| sync(&root.join(folder))),
            }
            let copied = fs::copy(from, &draft).and_then(|_| sync(&draft));
            let result = copied.and_then(|()| publish(root, &draft, target));
            result.inspect_err(|_| drop(fs::remove_file(&draft)))
        })
        .await
    }

    pub(crate) async fn get(&self, path: String) -> Result<Bytes, BucketError> {
        self.run(&self.readers, move |root| {
            let path = root.join(path);
            check_whole(path.metadata()?.len()).map_err(io::Error::other)?;
            Ok(fs::read(path)?.into())
        })
        .await
    }

    pub(crate) async fn read(
        &self,
        path: String,
        at: u64,
        sizes: Vec<u64>,
    ) -> Result<Vec<Bytes>, BucketError> {
        self.run(&self.readers, move |root| {
            let mut file = File::open(root.join(path))?;
            if file.metadata()?.len().saturating_sub(at) < sizes.iter().sum() {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            file.seek(SeekFrom::Start(at))?;
            let piece = |size| {
                let mut piece = Vec::with_capacity(size as usize);
                if (&file).take(size).read_to_end(&mut piece)? < size as usize {
                    return Err(ErrorKind::UnexpectedEof.into());
                }
                Ok(piece.into())
            };
            sizes.into_iter().map(piece).collect()
        })
        .await
    }

    pub(crate) async fn compare(&self, path: String, mut expected: Comparison) -> Result<(), BucketError> {
        self.run(&self.writers, move |root| {
            let mut file = BufReader::with_capacity(BUFFER_BYTES, File::open(root.join(path))?);
            while !file.fill_buf()?.is_empty() {
                expected.feed(file.buffer()).map_err(io::Error::other)?;
                file.consume(file.buffer().len());
            }
            expected.finish().map_err(io::Error::other)
        })
        .await
    }

    pub(crate) fn list(&self, folder: String) -> Pages {
        let start = (self.clone(), Some(folder), Vec::new());
        let pages = stream::try_unfold(start, |(this, first, mut open)| async move {
            let reading = this.run(&this.readers, move |root| {
                if let Some(folder) = first {
                    open.extend(if_present(fs::read_dir(root.join(folder)))?);
                }
                Ok((next_page(root, &mut open)?, open))
            });
            let (page, open) = reading.await?;
            Ok(Some((page, (this, None, open))))
        });
        pages.boxed()
    }

    pub(crate) async fn folders(&self, parent: String) -> Result<Vec<String>, BucketError> {
        self.run(&self.readers, move |root| {
            let mut names = Vec::new();
            for entry in if_present(fs::read_dir(root.join(parent)))?.into_iter().flatten() {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                // Another name may be an unreadable `lost+found`.
                if Uuid::try_parse(&name).is_ok() && entry.path().is_dir() && has_file(&entry.path())? {
                    names.push(name);
                }
            }
            Ok(names)
        })
        .await
    }

    pub(crate) async fn delete(&self, paths: Vec<String>) -> Result<(), BucketError> {
        self.run(&self.writers, move |root| {
            let mut folders = BTreeSet::new();
            for path in paths.iter().map(Path::new) {
                if_present(fs::remove_file(root.join(path)))?;
                folders.extend(path.ancestors().skip(1));
            }
            // Each folder comes before its parent. Only an empty one can be removed.
            for folder in folders.into_iter().rev().map(|folder| root.join(folder)) {
                if folder == root || fs::remove_dir(&folder).is_err() {
                    if_present(sync(&folder))?;
                }
            }
            Ok(())
        })
        .await
    }
}

fn write(path: &Path, parts: &[Bytes]) -> io::Result<()> {
    let mut file = BufWriter::with_capacity(BUFFER_BYTES / 4, File::create_new(path)?);
    parts.iter().try_for_each(|part| file.write_all(part))?;
    file.into_inner()?.sync_all()
}

fn publish(root: &Path, draft: &Path, path: &Path) -> io::Result<()> {
    let parent = path.parent().unwrap_or(path);
    for _ in 0..MOVES {
        let moving = create_folders(root, parent).and_then(|()| fs::rename(draft, root.join(path)));
        if if_present(moving)?.is_some() {
            // Another writer may have created a folder, and not synced it yet.
            return parent.ancestors().try_for_each(|folder| sync(&root.join(folder)));
        }
    }
    Err(io::Error::other(
        "the file or its folder was deleted during the write",
    ))
}

/// Never creates the root.
fn create_folders(root: &Path, folder: &Path) -> io::Result<()> {
    let mut path = root.to_owned();
    for part in folder {
        path.push(part);
        match fs::create_dir(&path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn remove_abandoned(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let is_ours = Uuid::try_parse(&entry.file_name().to_string_lossy()).is_ok();
        if is_ours
            && entry
                .metadata()?
                .modified()?
                .elapsed()
                .is_ok_and(|age| age > ABANDONED_AFTER)
        {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn next_page(root: &Path, open: &mut Vec<ReadDir>) -> io::Result<Vec<Item>> {
    let mut page = Vec::new();
    while page.len() < PAGE
        && let Some(folder) = open.last_mut()
    {
        let Some(entry) = folder.next() else {
            open.pop();
            continue;
        };
        let path = entry?.path();
        let Some(metadata) = if_present(path.metadata())? else {
            continue;
        };
        if metadata.is_dir() {
            open.extend(if_present(fs::read_dir(path))?);
        } else if let Ok(path) = path.strip_prefix(root) {
            let written = metadata.modified()?.duration_since(SystemTime::UNIX_EPOCH);
            page.push(Item {
                path: path.to_string_lossy().into_owned(),
                size_bytes: metadata.len(),
                written_ms: written.unwrap_or_default().as_millis() as i64,
            });
        }
    }
    Ok(page)
}

/// A crash may leave empty folders, which a cloud would not list.
fn has_file(folder: &Path) -> io::Result<bool> {
    for entry in if_present(fs::read_dir(folder))?.into_iter().flatten() {
        let entry = entry?;
        if !entry.file_type()?.is_dir() || has_file(&entry.path())? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn classify(error: io::Error) -> BucketError {
    let kind = match error.kind() {
        ErrorKind::NotFound => return missing(),
        ErrorKind::UnexpectedEof => return too_short(),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => FailureKind::Forbidden,
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => FailureKind::Full,
        _ => FailureKind::Unavailable,
    };
    error
        .downcast()
        .unwrap_or_else(|error| BucketError::new(kind, error.to_string()))
}
