//! Starts and stops the store's threads.

use std::sync::Arc;
use std::thread::JoinHandle;

use tidelog_log::StoreError;

use super::ballast::Ballast;
use super::blobs::BlobGc;
use super::cleaner::Cleaner;
use super::deleted_ranges::DeletedRanges;
use super::freeing::GradualDeleter;
use super::health::Health;
use super::options::RocksOptions;
use super::reclaim::Reclaimer;
use super::shared::SharedState;
use super::sync_mark::SyncMark;
use super::writer::Writer;
use super::{eraser, index_thread, sync_thread, upkeep};

pub(super) struct Threads {
    writer: JoinHandle<()>,
    syncer: JoinHandle<()>,
    indexer: JoinHandle<()>,
    upkeep: JoinHandle<SyncMark>,
    reclaim: JoinHandle<()>,
    eraser: JoinHandle<()>,
    cleaner: JoinHandle<()>,
    freeing: JoinHandle<()>,
}

/// Stops the reclaim and eraser threads on drop, aborting any running compaction. Drop it only when
/// the database has no more work to do.
pub(super) struct ReclaimGuard<'a> {
    shared: &'a SharedState,
    threads: Vec<JoinHandle<()>>,
}

impl Drop for ReclaimGuard<'_> {
    fn drop(&mut self) {
        // After this, RocksDB accepts no flush and starts no background work.
        self.shared.engine.db.inner.cancel_all_background_work(false);
        for thread in self.threads.drain(..) {
            join(&self.shared.health, thread);
        }
    }
}

impl Threads {
    /// Stops the threads once all queued commands are written and synced. Returns the sync mark for
    /// its final update, and a guard for the threads that may still be compacting. They stop when
    /// the guard is dropped.
    pub(super) fn stop(self, shared: &SharedState) -> (Option<SyncMark>, ReclaimGuard<'_>) {
        let health = &shared.health;
        shared.upkeep.stop();
        shared.to_reclaim.stop();
        shared.cleaning.stop();
        shared.erasures.stop();
        shared.queue.close();
        join(health, self.writer);
        join(health, self.syncer);
        shared.indexing.stop();
        join(health, self.indexer);
        let mark = join(health, self.upkeep);
        join(health, self.cleaner);
        join(health, self.freeing);
        let reclaiming = ReclaimGuard {
            shared,
            threads: vec![self.reclaim, self.eraser],
        };
        (mark, reclaiming)
    }
}

/// Joins a thread, unless it is the current thread. A listener may drop the last handle on one of
/// the store's threads, which then exits by itself.
fn join<T>(health: &Health, thread: JoinHandle<T>) -> Option<T> {
    if thread.thread().id() == std::thread::current().id() {
        return None;
    }
    let ended = thread.join();
    if ended.is_err() {
        health.poison(panicked());
    }
    ended.ok()
}

pub(super) fn panicked() -> StoreError {
    StoreError::Bug {
        partition: None,
        what: "a storage thread panicked".to_owned(),
    }
}

/// Held by every thread of the store. A panic poisons the store like a failed write: the other
/// threads stop, every waiting caller gets an error, and the listener is notified.
struct PanicGuard(Arc<SharedState>);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.health.poison(panicked());
            self.0.queue.abandon();
            self.0.tickets.close();
            self.0.cleaning.stop();
        }
    }
}

pub(super) fn spawn(
    shared: &Arc<SharedState>,
    writer: Writer,
    mark: SyncMark,
    options: &RocksOptions,
    (ballast, collection, freeing): (Ballast, BlobGc, GradualDeleter),
) -> std::io::Result<Threads> {
    fn guarded<T: Send + 'static>(
        shared: &Arc<SharedState>,
        name: &str,
        run: impl FnOnce(&SharedState) -> T + Send + 'static,
    ) -> std::io::Result<JoinHandle<T>> {
        let guard = PanicGuard(Arc::clone(shared));
        let thread = std::thread::Builder::new().name(name.to_owned());
        thread.spawn(move || {
            let guard = guard;
            run(&guard.0)
        })
    }
    let reclaimer = Reclaimer {
        interval: options.reclaim_interval,
        ballast: options.keeps_ballast.then_some(ballast),
        collection,
        deleted_ranges: DeletedRanges::default(),
    };
    let erase_interval = options.erase_interval;
    Ok(Threads {
        writer: guarded(shared, "store-write", move |_| writer.run())?,
        syncer: guarded(shared, "store-sync", |shared| {
            sync_thread::run(&shared.tickets, &shared.engine, &shared.health);
        })?,
        indexer: guarded(shared, "store-index", |shared| {
            index_thread::run(&shared.indexing, &shared.engine, &shared.health);
        })?,
        upkeep: guarded(shared, "store-upkeep", move |shared| upkeep::run(shared, mark))?,
        reclaim: guarded(shared, "store-reclaim", move |shared| reclaimer.run(shared))?,
        eraser: guarded(shared, "store-erase", move |shared| {
            eraser::run(shared, erase_interval);
        })?,
        cleaner: guarded(shared, "store-clean", |shared| {
            Cleaner::new(shared.budget.moved_per_flush()).run(shared);
        })?,
        freeing: guarded(shared, "store-free", move |shared| {
            freeing.run(&shared.upkeep, || upkeep::is_whole(shared));
        })?,
    })
}
