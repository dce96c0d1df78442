//! The write path of format 2. Changes go to the log files first, and to the RocksDB index once
//! they are durable in those files.
//!
//! ```text
//! 1. A write appends one frame to the current log file.
//! 2. The frame stays pending until the log file is synced.
//! 3. The frame's changes are then applied to RocksDB, bypassing its WAL.
//! ```
//!
//! RocksDB may flush at any time: when a memtable is full, before a compaction, or on close. Every
//! flush is safe, because RocksDB never holds a change that the log files could lose. Flushes are
//! atomic across all column families, and include the position of the last applied frame. Recovery
//! replays from that position.
//!
//! The index therefore lags behind the log files. A reader that needs the newest state calls
//! [`Journal::catch_up`].

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tidelog_log::StoreError;
use tidelog_types::advice::Explanation;
use tidelog_types::crash::point;
use tidelog_types::mutant::{self, Mutant};

use super::changes::{Changes, write_unlogged};
use super::codec;
use super::contents::OpenContents;
use super::db::{Db, Family, failed};
use super::keys::{self, MetaKind};
use super::log_files::{Appender, Ledger, Position, Syncer};
use super::spans::{self, OpenSpans};
use super::sync_mark::SyncMark;
use super::tails::Tails;
use super::waits::DiskWaits;

/// The writer waits for a sync once the unapplied frames exceed this size, in bytes. A new append
/// becomes durable only after those frames, so a higher limit would let a busy partition slow down
/// quiet partitions.
const MAX_PENDING_BYTES: u64 = 12 * 1024 * 1024;

/// Frames are applied once they have this size or number. Together they cost RocksDB a
/// fraction, because their keys are inserted in order, and repeated ones once. More small frames
/// would keep a core from new writes for over a millisecond.
const APPLY_BYTES: u64 = 256 * 1024;
const APPLY_FRAMES: usize = 64;

pub(crate) struct Journal {
    tail: Mutex<Tail>,
    pub(crate) syncer: Arc<Syncer>,
    pub(crate) ledger: Arc<Ledger>,
    pending: Mutex<PendingFrames>,
    /// Held during every write to the index.
    applying: Mutex<()>,
    mark: Mutex<SyncMark>,
    /// Number of frames that the log files had when they were opened.
    pub(crate) found_frames: u64,
}

struct Tail {
    appender: Appender,
    spans: OpenSpans,
    contents: OpenContents,
    /// The end of the last frame.
    end: Position,
}

/// Frames that are not applied to the index yet, oldest first.
#[derive(Default)]
struct PendingFrames {
    frames: VecDeque<Arc<PendingFrame>>,
    bytes: u64,
}

struct PendingFrame {
    at: Position,
    bytes: u64,
    changes: Changes,
}

impl Journal {
    /// Continues a log whose last frame ends at `end`.
    pub(crate) fn new(appender: Appender, end: Position, mark: SyncMark) -> Self {
        Self {
            found_frames: appender.syncer().synced(),
            syncer: appender.syncer(),
            ledger: appender.ledger(),
            tail: Mutex::new(Tail {
                appender,
                spans: OpenSpans::default(),
                contents: OpenContents::default(),
                end,
            }),
            pending: Mutex::default(),
            applying: Mutex::default(),
            mark: Mutex::new(mark),
        }
    }

    /// Appends one frame.
    pub(crate) fn write(&self, mut changes: Changes, tails: &Tails) -> Result<(), StoreError> {
        let mut tail = self.tail.lock();
        let at = tail
            .appender
            .prepare()
            .map_err(|error| io_failed("a write", &error))?;
        let (batches, runs) = changes.place(at);
        tail.spans.extend(at.file, &runs, &mut changes);
        tail.contents.extend(at.file, &mut changes, tails);
        if tail.end.file != at.file {
            spans::close(&mut changes, tail.end);
        }
        let written = tail.appender.append(&batches, &changes.encode());
        let bytes = written.map_err(|error| io_failed("a write", &error))?.into();
        tail.end = self.syncer.end();
        let mut pending = self.pending.lock();
        pending.bytes += bytes;
        pending
            .frames
            .push_back(Arc::new(PendingFrame { at, bytes, changes }));
        Ok(())
    }

    /// Makes the next frame start a new file.
    pub(crate) fn roll(&self) -> Result<(), StoreError> {
        let rolled = self.tail.lock().appender.roll();
        rolled.map_err(|error| io_failed("creating a log file", &error))
    }

    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        self.syncer.sync().map_err(|error| io_failed("a sync", &error))
    }

    /// True if enough frames are pending to apply them.
    pub(crate) fn is_due(&self) -> bool {
        let pending = self.pending.lock();
        pending.bytes >= APPLY_BYTES || pending.frames.len() >= APPLY_FRAMES
    }

    /// Blocks while the pending frames exceed `MAX_PENDING_BYTES`.
    pub(crate) fn keep_up(&self, db: &Db) -> Result<(), StoreError> {
        loop {
            let pending = self.pending.lock();
            let oldest = pending.frames.front().map(|frame| frame.at.frame);
            let Some(oldest) = oldest.filter(|_| pending.bytes > MAX_PENDING_BYTES) else {
                return Ok(());
            };
            drop(pending);
            self.apply_up_to(db, oldest)?;
        }
    }

    /// Applies all pending frames up to the last frame for which `is_needed` is true, waiting for
    /// their sync if necessary. Returns true if there was such a frame.
    pub(crate) fn catch_up(&self, db: &Db, is_needed: impl Fn(&Changes) -> bool) -> Result<bool, StoreError> {
        let frames = self.pending.lock().frames.clone();
        let Some(needed) = frames.iter().rfind(|frame| is_needed(&frame.changes)) else {
            return Ok(false);
        };
        self.apply_up_to(db, needed.at.frame).map(|()| true)
    }

    /// Applies the changes that `decide` returns directly to the RocksDB index. They are not
    /// written to a log file, so a crash before the next flush undoes them. No frame is applied
    /// while `decide` runs or before its changes are written.
    pub(crate) fn change_index(
        &self,
        db: &Db,
        decide: impl FnOnce() -> Result<Changes, StoreError>,
    ) -> Result<(), StoreError> {
        let _applying = self.applying.lock();
        write_unlogged(db, [&decide()?]).map_err(|error| failed("a write", &error))
    }

    /// Advances the sync mark to the last durable frame.
    pub(crate) fn keep_mark(&self, waits: &DiskWaits) -> io::Result<()> {
        let mut mark = self.mark.lock();
        let synced = self.syncer.synced();
        if synced > mark.sequence() {
            let _waiting = waits.write();
            mark.record(synced)?;
        }
        Ok(())
    }

    /// Returns the size of the pending frames, in bytes.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending.lock().bytes
    }

    fn apply_up_to(&self, db: &Db, frame: u64) -> Result<(), StoreError> {
        let synced = self.syncer.sync_to(frame);
        synced.map_err(|error| io_failed("a sync", &error))?;
        let applying = self.applying.lock();
        let oldest = self.pending.lock().frames.front().map(|oldest| oldest.at.frame);
        if oldest.is_some_and(|oldest| oldest <= frame) {
            self.apply(db, &applying)
        } else {
            Ok(())
        }
    }

    pub(crate) fn apply_durable(&self, db: &Db) -> Result<(), StoreError> {
        self.apply(db, &self.applying.lock())
    }

    fn apply(&self, db: &Db, _applying: &MutexGuard<'_, ()>) -> Result<(), StoreError> {
        let durable = if mutant::is_on(Mutant::IndexBeforeSync) {
            u64::MAX
        } else {
            self.syncer.synced()
        };
        let frames: Vec<_> = {
            let pending = self.pending.lock();
            let frames = pending.frames.iter();
            frames
                .take_while(|frame| frame.at.frame <= durable)
                .cloned()
                .collect()
        };
        let Some(last) = frames.last() else {
            return Ok(());
        };
        point("crash:storage/index/begun");
        let changes = frames.iter().map(|frame| &frame.changes);
        write_unlogged(db, changes.chain([&applied(last.at)])).map_err(|error| failed("a write", &error))?;
        point("crash:storage/index/written");
        let mut pending = self.pending.lock();
        pending.frames.drain(..frames.len());
        pending.bytes -= frames.iter().map(|frame| frame.bytes).sum::<u64>();
        Ok(())
    }
}

/// Returns the change that marks the frame at `at`, and all earlier frames, as applied to the
/// index.
pub(crate) fn applied(at: Position) -> Changes {
    let mut changes = Changes::default();
    let key = keys::meta_key(MetaKind::LogPosition);
    changes.put(Family::Meta, &key, &codec::encode_position(at));
    changes
}

/// Returns the position of the last log file frame that has been applied to the RocksDB index.
pub(crate) fn applied_position(db: &Db) -> Result<Position, StoreError> {
    let value = db
        .get(Family::Meta, &keys::meta_key(MetaKind::LogPosition))
        .map_err(|error| failed("reading the index", &error))?;
    codec::decode_position(&value.unwrap_or_default()).map_err(codec::unreadable)
}

pub(crate) fn io_failed(what: &str, error: &io::Error) -> StoreError {
    StoreError::Failed(explain(error).context(format_args!("{what} failed")))
}

/// Returns the text of an error. The store's own errors bring their advice.
pub(crate) fn explain(error: &io::Error) -> Explanation {
    match error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<Explanation>())
    {
        Some(own) => own.clone(),
        None => error.to_string().into(),
    }
}
