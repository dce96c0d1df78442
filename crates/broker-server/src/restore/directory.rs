//! Writes one broker's data directory.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tidelog_archive::points::restore::{self, Chunk, Sink};
use tidelog_cluster::recovery;
use tidelog_log::{Append, BatchToAppend, LogStore as _, Progress, ResetLog, StoreError, StoreListener};
use tidelog_metadata::{SAVED_FILE, SavedMetadata};
use tidelog_storage::{RocksOptions, RocksStore, create_dir_durably};
use tidelog_types::{BrokerId, LocalPartition, Offset, ProducerState};

use super::error::RestoreError;
use super::plan::Plan;

/// This file marks a directory whose restore has not ended.
pub(super) const MARK: &str = "restoring";
/// The store's files and folders, which a repeated restore removes.
const STORE_PARTS: [&str; 4] = ["db", "batches", "deleted", "mark"];
const LOGS_AT_ONCE: usize = 8;
const MAX_QUEUED_BYTES: usize = 32 * 1024 * 1024;

/// For a store without a broker. A failure shows in the result of closing it.
pub struct NoListener;

impl StoreListener for NoListener {
    fn written(&self, _: &[Progress]) {}
    fn durable(&self, _: &[Progress]) {}
    fn failed(&self, _: &StoreError) {}
}

/// True if a restore may write to the directory.
pub fn is_unused(dir: &Path) -> bool {
    let has_data = |name: &str| {
        let path = dir.join(name);
        path.is_file() || path.read_dir().is_ok_and(|mut entries| entries.next().is_some())
    };
    let mut parts = STORE_PARTS.into_iter().chain(["metadata/db", SAVED_FILE]);
    (has_data(MARK) || !parts.any(has_data)) && !RocksStore::is_in_use(dir)
}

impl Plan {
    /// Writes the directory of one of the plan's brokers. `progress` gets the size of each append.
    /// Returns the losses that it accepted.
    pub async fn write(
        &self,
        dir: &Path,
        broker: BrokerId,
        accepts_loss: bool,
        progress: &dyn Fn(usize),
    ) -> Result<Vec<String>, RestoreError> {
        let known = self
            .image
            .broker(broker)
            .ok_or(RestoreError::UnknownBroker(broker))?;
        if !is_unused(dir) {
            return Err(RestoreError::NotEmpty(dir.to_owned()));
        }
        let failed = |error| RestoreError::Directory(dir.to_owned(), error);
        begin(dir).map_err(failed)?;
        let mut options = RocksOptions::new(broker, None, known.directory);
        options.keeps_ballast = false;
        let store = RocksStore::open(dir, options, Arc::new(NoListener))?;
        store.adopt_cluster(self.source.successor)?;
        store.use_log_files()?;
        let losses = self.write_logs(&store, accepts_loss, progress).await?;
        if broker == self.founder {
            let old = SavedMetadata::of_image(Arc::clone(&self.point().image));
            old.found(dir, store.directory(), self.image.clone()).await?;
        } else {
            SavedMetadata::join(dir, store.directory(), self.source.successor).await?;
        }
        store.close()?;
        fs::remove_file(dir.join(MARK))
            .and_then(|()| File::open(dir)?.sync_all())
            .map_err(failed)?;
        Ok(losses)
    }

    async fn write_logs(
        &self,
        store: &RocksStore,
        accepts_loss: bool,
        progress: &dyn Fn(usize),
    ) -> Result<Vec<String>, RestoreError> {
        let broker = store.directory().broker;
        let own = self
            .image
            .kept_partitions()
            .filter(|(_, known)| recovery::is_complete(known, broker));
        let ids: Vec<_> = own.map(|(id, _)| id).collect();
        let locals = store.create_all(&ids)?;
        let copies = stream::iter(ids.into_iter().zip(locals)).map(async |(id, partition)| {
            let mut sink = LogSink {
                store,
                partition,
                progress,
            };
            let outcome = restore::log(&self.store, self.point(), id, &mut sink).await?;
            store.checkpoint(partition, outcome.end);
            let gap = outcome
                .lost
                .first()
                .map(|lost| format!("no object has offset {}", lost.start));
            let cause = outcome.loss.map(|error| error.text).or(gap);
            match cause.map(|cause| format!("{} lacks records: {cause}", self.name(id))) {
                Some(loss) if !accepts_loss => Err(RestoreError::Loss(loss)),
                loss => Ok(loss),
            }
        });
        let losses: Vec<_> = copies.buffer_unordered(LOGS_AT_ONCE).try_collect().await?;
        store.sync()?;
        Ok(losses.into_iter().flatten().collect())
    }
}

/// Marks the directory, and removes what an interrupted restore has left.
fn begin(dir: &Path) -> io::Result<()> {
    create_dir_durably(dir)?;
    File::create(dir.join(MARK))?;
    File::open(dir)?.sync_all()?;
    for path in STORE_PARTS.map(|name| dir.join(name)) {
        if path.is_dir() {
            fs::remove_dir_all(path)?;
        } else if path.exists() {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

struct LogSink<'a> {
    store: &'a RocksStore,
    partition: LocalPartition,
    progress: &'a dyn Fn(usize),
}

impl Sink<Bytes> for LogSink<'_> {
    type Error = RestoreError;

    async fn reset(&mut self, start: Offset, producers: Vec<ProducerState>) -> Result<(), RestoreError> {
        // A reset costs a sync, and the log is new.
        if start > Offset::ZERO {
            self.store.reset_log(ResetLog {
                partition: self.partition,
                start,
                producers,
            });
        }
        Ok(())
    }

    async fn append(&mut self, chunk: Chunk<Bytes>) -> Result<(), RestoreError> {
        (self.progress)(chunk.batches.iter().map(|(_, bytes)| bytes.len()).sum());
        let batches = chunk.batches.into_iter();
        self.store.append(Append {
            partition: self.partition,
            batches: batches
                .map(|(info, bytes)| BatchToAppend { info, bytes })
                .collect(),
            epochs: chunk.epochs,
            producers: chunk.producers,
            aborts: chunk.aborts,
            append_ms: chunk.append_ms,
        });
        if self.store.queued_bytes() > MAX_QUEUED_BYTES {
            self.store.sync()?;
        }
        Ok(())
    }
}
