//! The handle of a bucket.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tidelog_archive::objects::{BucketError, Folder, Folders, ListedObject, ObjectName};
use tidelog_archive::segment::{Block, Footer, Footers, NewSegment, Segments};
use tidelog_fair::Resources;
use tidelog_types::archive::{Extent, SegmentName, SegmentRef};
use tidelog_types::{ClusterId, Offset, ProducerState, TopicId, TopicIdPartition};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::check::{CheckStep, check};
use crate::reader::{ColdBatches, ColdRead, Lookup, Reader};
use crate::settings::{Settings, SettingsError};
use crate::status::{Operation, Status};
use crate::store::{Lane, Store};
use crate::transfer::{Item, damaged};
use crate::{names, segment};

/// Interval at which the files of keys are read, and the cache expires.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);
const MAX_WORKERS: usize = 4;
/// More than a hanging directory can hold.
const MAX_BLOCKING_THREADS: usize = 24;

/// An object store. Cheap to clone. Dropping the last clone ends its downloads.
#[derive(Clone)]
pub struct Bucket {
    store: Arc<Store>,
    pub(crate) reader: Arc<Reader>,
    uploads: Arc<Semaphore>,
    _threads: Arc<Threads>,
}

/// Memory for the bytes of an upload.
#[derive(Debug)]
pub struct UploadPermit {
    _room: OwnedSemaphorePermit,
}

/// A segment that is ready for its upload.
pub struct EncodedSegment {
    partition: TopicIdPartition,
    at: SegmentRef,
    footer: Arc<Footer>,
    parts: Vec<Bytes>,
}

/// A runtime whose end waits for no hanging request.
struct Threads(Option<Runtime>);

impl Threads {
    fn start() -> std::io::Result<(Handle, Self)> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = Builder::new_multi_thread()
            .worker_threads(cores.clamp(2, MAX_WORKERS))
            .max_blocking_threads(MAX_BLOCKING_THREADS)
            .thread_name("tidelog-bucket")
            .enable_all()
            .build()?;
        Ok((runtime.handle().clone(), Self(Some(runtime))))
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Bucket {
    /// Reads the keys, and creates a directory that is to be the store. It makes no request.
    pub fn open(settings: &Settings) -> Result<Self, SettingsError> {
        Self::open_with(settings, &Resources::default())
    }

    /// Like [`Self::open`], for a broker that reports the limits which its readers share.
    pub fn open_with(settings: &Settings, resources: &Resources) -> Result<Self, SettingsError> {
        let (runtime, threads) = Threads::start().map_err(|error| {
            SettingsError::of("bucket.url")(format!("cannot start the bucket's threads: {error}"))
        })?;
        let store = Arc::new(Store::open(settings, runtime)?);
        let memory_bytes = settings.memory_bytes as usize;
        let reader = Arc::new(Reader::new(
            Arc::clone(&store),
            memory_bytes / 8,
            memory_bytes / 8 * 5,
            resources,
        ));
        store
            .runtime
            .spawn(keep_up(Arc::clone(&store), Arc::clone(&reader)));
        Ok(Self {
            store,
            reader,
            uploads: Arc::new(Semaphore::new(memory_bytes / 4)),
            _threads: Arc::new(threads),
        })
    }

    pub fn url(&self) -> &str {
        &self.store.settings.url
    }

    /// Returns an object's URL, for messages.
    pub fn path(&self, name: ObjectName) -> String {
        format!("{}/{}", self.url().trim_end_matches('/'), names::path(name))
    }

    /// Returns the memory for all uploads together.
    pub fn upload_bytes(&self) -> usize {
        self.store.settings.memory_bytes as usize / 4
    }

    /// Waits in line for memory, or for all of it if `bytes` is more. A caller that already holds a
    /// permit may wait forever.
    pub async fn reserve_upload(&self, bytes: usize) -> UploadPermit {
        let bytes = bytes.min(self.upload_bytes()).try_into().unwrap_or(u32::MAX);
        let room = Arc::clone(&self.uploads).acquire_many_owned(bytes).await;
        UploadPermit {
            _room: room.expect("the semaphore is never closed"),
        }
    }

    /// Writes an object durably, and whole or not at all.
    pub async fn put(&self, name: ObjectName, parts: Vec<Bytes>) -> Result<(), BucketError> {
        self.store.put(&names::path(name), parts).await
    }

    /// Like [`Self::put`], but reads all of the object back.
    pub async fn put_verified(&self, name: ObjectName, parts: Vec<Bytes>) -> Result<(), BucketError> {
        self.put(name, parts.clone()).await?;
        self.store.compare(&names::path(name), parts).await
    }

    /// Lets the search for the segments before a lost one go on in other clusters' folders. For a
    /// partition and a cluster, `writers` returns those before it, each with the end of its part.
    pub fn set_earlier_writers(
        &self,
        writers: impl Fn(TopicIdPartition, ClusterId) -> Vec<(ClusterId, Offset)> + Send + Sync + 'static,
    ) {
        self.reader.footers.set_earlier_writers(Arc::new(writers));
    }

    /// Copies an object within the store, without a download.
    pub(crate) async fn copy(&self, from: ObjectName, to: ObjectName) -> Result<(), BucketError> {
        self.store.copy(&names::path(from), names::path(to)).await
    }

    pub async fn get(&self, name: ObjectName) -> Result<Bytes, BucketError> {
        self.store.get(&names::path(name)).await
    }

    /// An object that ends within the range counts as damaged.
    pub async fn get_range(&self, name: ObjectName, range: Range<u64>) -> Result<Bytes, BucketError> {
        let sizes = vec![range.end.saturating_sub(range.start)];
        Ok(self
            .store
            .read(Lane::Read, &names::path(name), range.start, sizes)
            .await?
            .remove(0))
    }

    /// Like [`Self::get_range`], but verifies the checksum.
    pub async fn get_extent(&self, name: ObjectName, extent: Extent) -> Result<Bytes, BucketError> {
        self.store.extent(&names::path(name), extent, Ok).await
    }

    /// Returns the clusters that have objects here.
    pub async fn clusters(&self) -> Result<Vec<ClusterId>, BucketError> {
        Ok(self.store.folders("").await?.into_iter().map(ClusterId).collect())
    }

    /// Adds a checksum, and encrypts if there is a key. The result is valid only under `name`.
    pub fn seal(&self, name: ObjectName, plain: &[u8]) -> Result<Bytes, BucketError> {
        // The operator may remove the former key right after this point.
        self.store.reload();
        self.store.keys().seal(&names::path(name), plain)
    }

    /// Reverses [`Self::seal`]. Without the right key, the failure is `Forbidden`.
    pub fn unseal(&self, name: ObjectName, sealed: Bytes) -> Result<Bytes, BucketError> {
        self.store.keys().unseal(&names::path(name), &sealed)
    }

    /// Returns batches from the cache, or starts their download. It never waits.
    pub fn read(&self, read: &ColdRead) -> Result<Lookup<ColdBatches>, BucketError> {
        self.reader.read(read)
    }

    /// Writes, reads, lists and deletes a small object. A failed write is the only step.
    pub async fn check(&self) -> Vec<CheckStep> {
        check(&self.store).await
    }

    pub fn status(&self) -> Status {
        Status {
            cache_bytes: self.reader.size_bytes() as u64,
            upload_bytes: (self.upload_bytes() - self.uploads.available_permits()) as u64,
            ..self.store.monitor.status()
        }
    }

    /// Adds an error to [`Status::losses`] if it is a loss. A download of the offset removes it.
    pub fn note_loss(&self, partition: TopicIdPartition, offset: Offset, error: &BucketError) {
        self.store.monitor.note_loss(partition, offset, error);
    }

    /// Removes the losses of deleted records. `is_deleted` must not call the bucket.
    pub fn forget_losses(&self, is_deleted: impl FnMut(TopicIdPartition, Offset) -> bool) {
        self.store.monitor.forget_losses(is_deleted);
    }
}

async fn keep_up(store: Arc<Store>, reader: Arc<Reader>) {
    let mut reload = None;
    loop {
        tokio::time::sleep(UPKEEP_INTERVAL).await;
        reader.expire(Instant::now());
        if reload.as_ref().is_none_or(tokio::task::JoinHandle::is_finished) {
            let store = Arc::clone(&store);
            reload = Some(tokio::task::spawn_blocking(move || store.reload()));
        }
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Bucket").field(&self.url()).finish()
    }
}

impl Footers for Bucket {
    async fn footer(
        &self,
        partition: TopicIdPartition,
        segment: SegmentRef,
    ) -> Result<Arc<Footer>, BucketError> {
        self.reader.footers.footer(partition, segment).await
    }

    async fn fresh_footer(
        &self,
        partition: TopicIdPartition,
        segment: SegmentRef,
    ) -> Result<Arc<Footer>, BucketError> {
        self.reader.footers.fresh_footer(partition, segment).await
    }

    async fn before(
        &self,
        partition: TopicIdPartition,
        lost: SegmentName,
    ) -> Result<Option<SegmentRef>, BucketError> {
        self.reader.footers.before(partition, lost).await
    }
}

impl Segments for Bucket {
    type Batch = Bytes;
    type Object = EncodedSegment;

    async fn encode(
        &self,
        partition: TopicIdPartition,
        new: NewSegment<Bytes>,
    ) -> Result<(SegmentRef, Arc<Footer>, EncodedSegment), BucketError> {
        let name = ObjectName::Segment(partition, new.name);
        let encoded = self.store.compute(move || segment::encode(new)).await?;
        let (parts, at, footer) = encoded.map_err(|fault| {
            self.store
                .explain(Operation::Write, &names::path(name), damaged(fault))
        })?;
        let footer = Arc::new(footer);
        Ok((
            at,
            Arc::clone(&footer),
            EncodedSegment {
                partition,
                at,
                footer,
                parts,
            },
        ))
    }

    async fn upload(&self, segment: EncodedSegment) -> Result<(), BucketError> {
        self.put_verified(
            ObjectName::Segment(segment.partition, segment.at.name),
            segment.parts,
        )
        .await?;
        self.reader
            .footers
            .keep((segment.partition, segment.at), segment.footer);
        Ok(())
    }

    async fn producers(
        &self,
        partition: TopicIdPartition,
        at: SegmentRef,
    ) -> Result<Vec<ProducerState>, BucketError> {
        let extent = self.footer(partition, at).await?.producers;
        self.store
            .extent(
                &names::segment(partition, at.name),
                extent,
                segment::decode_producers,
            )
            .await
    }

    async fn blocks(
        &self,
        partition: TopicIdPartition,
        name: SegmentName,
        blocks: &[Block],
    ) -> Result<Vec<Vec<Bytes>>, BucketError> {
        let (path, blocks) = (names::segment(partition, name), blocks.to_vec());
        let at = blocks.first().map_or(0, |block| block.extent.at);
        let sizes = blocks
            .iter()
            .map(|block| block.extent.size_bytes.into())
            .collect();
        let pieces = self.store.read(Lane::Read, &path, at, sizes).await?;
        let split = |(block, bytes): (Block, Bytes)| {
            segment::verify(block.extent, &bytes)?;
            segment::split_batches(bytes)
        };
        let all: Result<_, _> = self
            .store
            .compute(move || blocks.into_iter().zip(pieces).map(split).collect())
            .await?;
        all.map_err(|fault| self.store.damage(&path, fault))
    }
}

impl Folders for Bucket {
    async fn list(
        &self,
        folder: Folder,
        visit: &mut (impl FnMut(ListedObject) + Send),
    ) -> Result<(), BucketError> {
        let mut visit = |item: Item| {
            if let Some(name) = names::parse(&item.path) {
                visit(ListedObject {
                    name,
                    size_bytes: item.size_bytes,
                    written_ms: item.written_ms,
                });
            }
        };
        self.store.list(&names::folder(folder), &mut visit).await
    }

    async fn topics(&self, cluster: ClusterId) -> Result<Vec<TopicId>, BucketError> {
        Ok(self
            .store
            .folders(&names::topics(cluster))
            .await?
            .into_iter()
            .map(TopicId)
            .collect())
    }

    async fn delete(&self, names: Vec<ObjectName>) -> Result<(), BucketError> {
        self.store
            .delete(names.into_iter().map(names::path).collect())
            .await
    }
}
