//! Requests by path. Each runs on the bucket's threads, has a deadline, and is counted.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tidelog_archive::objects::{BucketError, FailureKind};
use tidelog_types::archive::Extent;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::cloud::Cloud;
use crate::credentials::Credentials;
use crate::directory::Directory;
use crate::keys::Keys;
use crate::patience::Patience;
use crate::segment::verify;
use crate::settings::{CloudLocation, Location, Settings, SettingsError};
use crate::status::{Monitor, Operation};
use crate::transfer::{Comparison, Item, PAGE, damaged};

/// Requests wait only for those of their own lane.
#[derive(Clone, Copy)]
pub(crate) enum Lane {
    Write,
    ReadBack,
    Read,
    /// Blocks for clients.
    Download,
    List,
    Delete,
    Copy,
}

/// The operation of each lane, and its maximum number of requests in flight.
const LANES: [(Operation, usize); 7] = [
    (Operation::Write, 16),
    (Operation::Read, 16),
    (Operation::Read, 32),
    (Operation::Read, 64),
    (Operation::List, 8),
    (Operation::Delete, 4),
    (Operation::Write, 32),
];

#[derive(Clone)]
enum Backend {
    Directory(Directory),
    Cloud(Arc<Cloud>),
}

/// Returns the future of a method that both backends have.
macro_rules! call {
    ($store:ident.$method:ident($first:expr $(, $argument:ident)*)) => {{
        let first = $first;
        match $store.backend() {
            Backend::Directory(one) => async move { one.$method(first $(, $argument)*).await }.boxed(),
            Backend::Cloud(one) => async move { one.$method(first $(, $argument)*).await }.boxed(),
        }
    }};
}

pub(crate) struct Store {
    pub(crate) settings: Settings,
    pub(crate) runtime: Handle,
    pub(crate) monitor: Monitor,
    backend: Mutex<Backend>,
    keys: Mutex<Arc<Keys>>,
    lanes: [Arc<Semaphore>; LANES.len()],
    patience: Patience,
}

impl Store {
    pub(crate) fn open(settings: &Settings, runtime: Handle) -> Result<Self, SettingsError> {
        let (location, keys) = (settings.location()?, read_keys(settings)?);
        let backend = match location {
            Location::Directory(root) => Backend::Directory(Directory::open(&root).map_err(|error| {
                SettingsError::of("bucket.url")(format!(
                    "cannot create the directory {}: {error}",
                    root.display()
                ))
            })?),
            Location::Cloud(location) => {
                let credentials = read_credentials(settings, &location)?;
                Backend::Cloud(Arc::new(Cloud::open(settings, location, credentials)?))
            }
        };
        Ok(Self {
            settings: settings.clone(),
            runtime,
            monitor: Monitor::default(),
            patience: Patience::default(),
            backend: Mutex::new(backend),
            keys: Mutex::new(keys),
            lanes: LANES.map(|(_, count)| Arc::new(Semaphore::new(count))),
        })
    }

    fn backend(&self) -> Backend {
        self.backend.lock().clone()
    }

    pub(crate) fn keys(&self) -> Arc<Keys> {
        Arc::clone(&self.keys.lock())
    }

    /// Reads the credentials and the keys again. It blocks.
    pub(crate) fn reload(&self) {
        let keys = read_keys(&self.settings).map(|keys| *self.keys.lock() = keys);
        let both = self.reload_credentials().and(keys);
        self.monitor
            .set_key_error(both.err().map(|error| error.to_string()));
    }

    fn reload_credentials(&self) -> Result<(), SettingsError> {
        let Backend::Cloud(old) = self.backend() else {
            return Ok(());
        };
        let credentials = read_credentials(&self.settings, &old.location)?;
        if credentials.options != old.credentials.options {
            let text = "the file names another endpoint, region or account than before; restart the broker";
            return Err(SettingsError::of("bucket.credentials")(text.to_owned()));
        }
        if credentials != old.credentials {
            let new = Cloud::open(&self.settings, old.location.clone(), credentials)?;
            *self.backend.lock() = Backend::Cloud(Arc::new(new));
            tracing::info!("the bucket's credentials were replaced");
        }
        Ok(())
    }

    /// Adds the operation and the object to an error's cause.
    pub(crate) fn explain(&self, operation: Operation, path: &str, cause: BucketError) -> BucketError {
        let url = self.settings.url.trim_end_matches('/');
        BucketError::new(
            cause.kind,
            format!("cannot {} {url}/{path}: {cause}", operation.name()),
        )
    }

    pub(crate) fn damage(&self, path: &str, fault: String) -> BucketError {
        self.explain(Operation::Read, path, damaged(fault))
    }

    /// Runs long work that has no pauses.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, BucketError> {
        self.runtime.spawn_blocking(work).await.map_err(|_| closed())
    }

    /// Dropping the future cancels the request.
    async fn request<T: Send + 'static>(
        &self,
        lane: Lane,
        path: &str,
        bytes: u64,
        work: BoxFuture<'static, Result<T, BucketError>>,
    ) -> Result<T, BucketError> {
        let (operation, turns) = (LANES[lane as usize].0, Arc::clone(&self.lanes[lane as usize]));
        let (flight, began) = (self.monitor.begin(), std::time::Instant::now());
        let limit = self.patience.limit(self.settings.request_timeout, bytes);
        let task = self.runtime.spawn(async move {
            let in_turn = async {
                let _turn = turns.acquire().await;
                work.await
            };
            tokio::time::timeout(limit, in_turn).await.unwrap_or_else(|_| {
                let text =
                    format!("the store did not respond within {limit:?}; check the store and the network");
                Err(BucketError::new(FailureKind::Timeout, text))
            })
        });
        let result = AbortOnDropHandle::new(task)
            .await
            .unwrap_or_else(|_| Err(closed()));
        if result
            .as_ref()
            .err()
            .is_none_or(|error| error.kind == FailureKind::Timeout)
        {
            self.patience.note(bytes, began.elapsed());
        }
        let result = result.map_err(|mut cause| {
            // A store that loses what it has just acknowledged does not work.
            if cause.kind.is_loss() && !matches!(lane, Lane::Read | Lane::Download | Lane::Copy) {
                cause.kind = FailureKind::Unavailable;
            }
            self.explain(operation, path, cause)
        });
        flight.end(operation, bytes, result.as_ref().err());
        result
    }

    pub(crate) async fn put(&self, path: &str, parts: Vec<Bytes>) -> Result<(), BucketError> {
        self.request(
            Lane::Write,
            path,
            size_bytes(&parts),
            call!(self.put(path.to_owned(), parts)),
        )
        .await
    }

    pub(crate) async fn copy(&self, path: &str, to: String) -> Result<(), BucketError> {
        self.request(Lane::Copy, path, 0, call!(self.copy(path.to_owned(), to)))
            .await
    }

    /// Fails unless the object consists of these parts.
    pub(crate) async fn compare(&self, path: &str, parts: Vec<Bytes>) -> Result<(), BucketError> {
        let (bytes, expected) = (size_bytes(&parts), Comparison::new(parts));
        self.request(
            Lane::ReadBack,
            path,
            bytes,
            call!(self.compare(path.to_owned(), expected)),
        )
        .await
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Bytes, BucketError> {
        let found = self
            .request(Lane::Read, path, 0, call!(self.get(path.to_owned())))
            .await?;
        self.monitor.count_read(found.len() as u64);
        Ok(found)
    }

    /// Reads adjacent pieces with one request. Each gets a buffer of its own.
    pub(crate) async fn read(
        &self,
        lane: Lane,
        path: &str,
        at: u64,
        sizes: Vec<u64>,
    ) -> Result<Vec<Bytes>, BucketError> {
        match sizes.iter().sum() {
            0 => Ok(vec![Bytes::new(); sizes.len()]),
            bytes => {
                self.request(lane, path, bytes, call!(self.read(path.to_owned(), at, sizes)))
                    .await
            }
        }
    }

    /// Reads an extent, verifies it, and decodes it.
    pub(crate) async fn extent<T: Send + 'static>(
        &self,
        path: &str,
        extent: Extent,
        decode: fn(Bytes) -> Result<T, String>,
    ) -> Result<T, BucketError> {
        let bytes = self
            .read(Lane::Read, path, extent.at, vec![extent.size_bytes.into()])
            .await?
            .remove(0);
        let decoded = self
            .compute(move || verify(extent, &bytes).and_then(|()| decode(bytes)))
            .await?;
        decoded.map_err(|fault| self.damage(path, fault))
    }

    /// Each page has a deadline of its own.
    pub(crate) async fn list(
        &self,
        folder: &str,
        visit: &mut (dyn FnMut(Item) + Send),
    ) -> Result<(), BucketError> {
        let mut pages = match self.backend() {
            Backend::Directory(one) => one.list(folder.to_owned()),
            Backend::Cloud(one) => one.list(folder),
        };
        loop {
            let next = async move { Ok((pages.try_next().await?.unwrap_or_default(), pages)) };
            let page;
            (page, pages) = self.request(Lane::List, folder, 0, next.boxed()).await?;
            let is_last = page.len() < PAGE;
            page.into_iter().for_each(&mut *visit);
            if is_last {
                return Ok(());
            }
        }
    }

    /// Returns the ids that name folders in `parent`, in order.
    pub(crate) async fn folders(&self, parent: &str) -> Result<Vec<Uuid>, BucketError> {
        let mut names = self
            .request(Lane::List, parent, 0, call!(self.folders(parent.to_owned())))
            .await?;
        names.sort();
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    pub(crate) async fn delete(&self, paths: Vec<String>) -> Result<(), BucketError> {
        for page in paths.chunks(PAGE) {
            self.request(Lane::Delete, &page[0], 0, call!(self.delete(page.to_vec())))
                .await?;
        }
        Ok(())
    }
}

fn read_keys(settings: &Settings) -> Result<Arc<Keys>, SettingsError> {
    let keys = settings.key_file.as_deref().map(Keys::read).transpose();
    Ok(Arc::new(
        keys.map_err(SettingsError::of("bucket.key_file"))?
            .unwrap_or_default(),
    ))
}

fn read_credentials(settings: &Settings, location: &CloudLocation) -> Result<Credentials, SettingsError> {
    Credentials::read(
        location.provider,
        settings.credentials.as_deref().unwrap_or_default(),
    )
    .map_err(SettingsError::of("bucket.credentials"))
}

fn size_bytes(parts: &[Bytes]) -> u64 {
    parts.iter().map(|part| part.len() as u64).sum()
}

pub(crate) fn closed() -> BucketError {
    BucketError::new(FailureKind::Unavailable, "the bucket's threads have stopped")
}
