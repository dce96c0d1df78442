//! Storage for Raft's log, its vote, and the committed and purged log ids.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use rocksdb::{DB, Direction, IteratorMode, WriteBatch};
use tidelog_types::crash::point;
use tidelog_types::mutant::{self, Mutant};
use tokio::sync::watch;

use super::db::{Db, DbError, family};
use super::keys::{RAFT, RaftKey};
use super::snapshot::{Durable, SnapshotFile};
use crate::codec::raft::{entry_from, entry_to, log_id_from, log_id_to, vote_from, vote_to};
use crate::codec::{DecodeError, Value, decode, encode};
use crate::raft_types::{Entry, LogId, MAX_MESSAGE_BYTES, TypeConfig, Vote};

/// Maximum time that a log purge waits for the snapshot that covers the purged entries. This is far
/// longer than it takes to write the largest image.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_mins(1);

/// The log store. Votes and log entries are durable before they are acknowledged, and both go
/// through one ordered queue. A purge waits for the snapshot that covers it.
#[derive(Clone)]
pub(crate) struct LogStore {
    db: Arc<Db>,
    /// The part of the log that a durable snapshot covers.
    snapshot: watch::Receiver<Durable>,
    /// True once a vote was saved since the start.
    has_voted: Arc<AtomicBool>,
}

impl LogStore {
    pub(crate) fn new(db: Arc<Db>, snapshots: &SnapshotFile) -> Self {
        Self {
            db,
            snapshot: snapshots.durable(),
            has_voted: Arc::default(),
        }
    }

    /// Returns a store that purges the log without waiting for a snapshot, because openraft's test
    /// suite purges without snapshots.
    #[cfg(test)]
    pub(super) fn unguarded(self) -> Self {
        let (_, snapshot) = watch::channel(Durable::Upto(Some(u64::MAX)));
        Self { snapshot, ..self }
    }

    /// Waits until a snapshot that covers the log up to `index` is on stable storage.
    ///
    /// For a snapshot that it *built* itself, openraft purges the log only afterwards. But for a
    /// snapshot *installed* from the leader, it purges the log while the state machine's task is
    /// still writing the snapshot. A crash at that point would leave a node that claims to have the
    /// log up to `index`, but has neither the entries nor the state (M27).
    async fn wait_for_snapshot(&self, index: u64) -> Result<(), DbError> {
        let mut snapshot = self.snapshot.clone();
        let covers = snapshot.wait_for(|durable| match durable {
            Durable::Upto(last) => *last >= Some(index),
            Durable::Never(_) => true,
        });
        let never = |why: String| {
            DbError::Snapshot(format!(
                "{index} was not written ({why}); fix any earlier errors in this log, then restart the \
                 broker"
            ))
        };
        match tokio::time::timeout(SNAPSHOT_TIMEOUT, covers).await {
            Ok(Ok(durable)) => match &*durable {
                Durable::Upto(_) => Ok(()),
                Durable::Never(why) => Err(never(why.clone())),
            },
            Ok(Err(_)) => Err(never("a shutdown or an earlier error interrupted it".to_owned())),
            Err(_) => Err(never("timed out".to_owned())),
        }
    }

    fn last_log_id(&self) -> Result<Option<LogId>, DbError> {
        let end = RaftKey::after_log();
        let mut backwards = self.db.rocks().iterator_cf(
            &self.db.family(RAFT),
            IteratorMode::From(&end, Direction::Reverse),
        );
        match backwards.next().transpose()? {
            Some((key, value)) if key.as_ref() >= RaftKey::Log(0).bytes().as_slice() => {
                Ok(Some(decode_entry(&value)?.log_id))
            }
            _ => Ok(None),
        }
    }

    fn read(&self, first: u64, end: u64, max_bytes: usize) -> Result<Vec<Entry>, DbError> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        let start = RaftKey::Log(first).bytes();
        let family = self.db.family(RAFT);
        let end = if end == u64::MAX {
            RaftKey::after_log()
        } else {
            RaftKey::Log(end).bytes()
        };
        for item in self
            .db
            .rocks()
            .iterator_cf(&family, IteratorMode::From(&start, Direction::Forward))
        {
            let (key, value) = item?;
            if key.as_ref() >= end.as_slice() || (bytes > 0 && bytes + value.len() > max_bytes) {
                break;
            }
            bytes += value.len();
            entries.push(decode_entry(&value)?);
        }
        Ok(entries)
    }

    async fn put(&self, key: RaftKey, value: Value, sync: bool) -> Result<(), DbError> {
        let mut batch = WriteBatch::default();
        batch.put_cf(&self.db.family(RAFT), key.bytes(), encode(value));
        self.db.write(batch, sync).await
    }
}

/// Checks that the log has no gap after its purged prefix, and that it contains every committed
/// entry beyond `applied`. openraft would notice a gap only when it replicates or applies those
/// entries. Returns the log's size in bytes.
pub(super) fn check_gaps(db: &DB, path: &Path, applied: Option<u64>) -> Result<usize, DbError> {
    let missing = |from: u64, before: u64| DbError::Gap {
        path: path.to_owned(),
        from,
        to: before.saturating_sub(1),
    };
    let purged = get_log_id(db, RaftKey::Purged)?.map(|id| id.index);
    let mut next = purged.map_or(0, |index| index + 1);
    let (start, mut bytes) = (RaftKey::Log(0).bytes(), 0);
    let from = IteratorMode::From(&start, Direction::Forward);
    for item in db.iterator_cf(&family(db, RAFT), from) {
        let (key, value) = item?;
        bytes += value.len();
        let index = RaftKey::log_index(&key).ok_or(DecodeError::Field("log key"))?;
        if index != next {
            return Err(missing(next, index));
        }
        next += 1;
    }
    let committed = get_log_id(db, RaftKey::Committed)?.map(|id| id.index);
    match committed {
        Some(index) if index >= next && committed > applied => Err(missing(next, index + 1)),
        _ => Ok(bytes),
    }
}

fn get(db: &DB, key: RaftKey) -> Result<Option<Value>, DbError> {
    let bytes = db.get_cf(&family(db, RAFT), key.bytes())?;
    Ok(bytes.as_deref().map(decode).transpose()?)
}

fn get_log_id(db: &DB, key: RaftKey) -> Result<Option<LogId>, DbError> {
    match get(db, key)? {
        None => Ok(None),
        Some(Value::LogId(id)) => Ok(Some(log_id_from(&id))),
        Some(_) => Err(DecodeError::Field("log id").into()),
    }
}

/// Returns the id of the entry at `index`, unless it was purged.
pub(super) fn entry_id(db: &Db, index: u64) -> Result<Option<LogId>, DbError> {
    Ok(entry(db.rocks(), index)?.map(|entry| entry.log_id))
}

pub(super) fn entry(db: &DB, index: u64) -> Result<Option<Entry>, DbError> {
    let bytes = db.get_cf(&family(db, RAFT), RaftKey::Log(index).bytes())?;
    Ok(bytes.as_deref().map(decode_entry).transpose()?)
}

fn decode_entry(bytes: &[u8]) -> Result<Entry, DecodeError> {
    match decode(bytes)? {
        Value::Entry(entry) => entry_from(entry),
        _ => Err(DecodeError::Field("log entry")),
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let first = match range.start_bound() {
            Bound::Included(first) => *first,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        Ok(self.read(first, end, usize::MAX)?)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        Ok(self.read(start, end, MAX_MESSAGE_BYTES)?)
    }

    /// After a start, the node remembers whom it voted for, but not that the candidate won.
    /// Otherwise openraft would keep that leader's lease, although no message from it has arrived.
    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        match get(self.db.rocks(), RaftKey::Vote)? {
            None => Ok(None),
            Some(Value::Vote(mut vote)) => {
                vote.committed &= self.has_voted.load(Ordering::Relaxed);
                Ok(Some(vote_from(&vote)))
            }
            Some(_) => Err(DbError::from(DecodeError::Field("vote")).into()),
        }
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let last_purged_log_id = get_log_id(self.db.rocks(), RaftKey::Purged)?;
        Ok(LogState {
            last_purged_log_id,
            last_log_id: self.last_log_id()?.or(last_purged_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let sync = !mutant::is_on(Mutant::AnswerVoteBeforeSync);
        self.put(RaftKey::Vote, Value::Vote(vote_to(vote)), sync).await?;
        self.has_voted.store(true, Ordering::Relaxed);
        point("crash:metadata/vote/saved");
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // This write is not synced. If a crash leaves an older committed log id, the node only
        // applies fewer entries until the leader sends its commit index.
        let Some(id) = committed else { return Ok(()) };
        self.put(RaftKey::Committed, Value::LogId(log_id_to(&id)), false)
            .await?;
        point("crash:metadata/committed/saved");
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(get_log_id(self.db.rocks(), RaftKey::Committed)?)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut batch = WriteBatch::default();
        for entry in entries {
            let key = RaftKey::Log(entry.log_id.index).bytes();
            batch.put_cf(&self.db.family(RAFT), key, encode(Value::Entry(entry_to(entry))));
        }
        self.db.write(batch, true).await?;
        point("crash:metadata/log/appended");
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let mut batch = WriteBatch::default();
        let from = RaftKey::Log(last.map_or(0, |id| id.index + 1)).bytes();
        batch.delete_range_cf(&self.db.family(RAFT), from, RaftKey::after_log());
        self.db.write(batch, true).await?;
        point("crash:metadata/log/truncated");
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.wait_for_snapshot(log_id.index).await?;
        let mut batch = WriteBatch::default();
        {
            let family = self.db.family(RAFT);
            batch.put_cf(
                &family,
                RaftKey::Purged.bytes(),
                encode(Value::LogId(log_id_to(&log_id))),
            );
            batch.delete_range_cf(
                &family,
                RaftKey::Log(0).bytes(),
                RaftKey::Log(log_id.index + 1).bytes(),
            );
        }
        self.db.write(batch, true).await?;
        point("crash:metadata/log/purged");
        Ok(())
    }
}
