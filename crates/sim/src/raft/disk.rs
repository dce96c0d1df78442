//! A broker's metadata database: vote, log and state snapshots. Writes are durable only once
//! synced.

use std::collections::VecDeque;
use std::sync::Arc;

use tidelog_cluster::Change;

use super::{LogEntry, NodeId};
use crate::random::Random;

/// The metadata state at a log index, stored as the list of changes that rebuild it from scratch.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) index: u64,
    pub(crate) changes: Vec<Change>,
}

/// The state that survives a crash.
#[derive(Debug, Clone, Default)]
pub(crate) struct DurableState {
    pub(crate) term: u64,
    pub(crate) vote: Option<NodeId>,
    /// The log, starting at index 1.
    pub(crate) log: Vec<Arc<LogEntry>>,
    /// The last persisted commit index. It may lag behind the node's commit index in memory.
    pub(crate) commit: u64,
    pub(crate) snapshot: Snapshot,
}

/// A write to the metadata database.
#[derive(Debug)]
pub(crate) enum Save {
    Vote(u64, Option<NodeId>),
    /// Replaces the entries from an index onwards.
    Entries(u64, Vec<Arc<LogEntry>>),
    Commit(u64),
    Snapshot(Snapshot),
}

/// The metadata database of one node.
#[derive(Debug, Default)]
pub(crate) struct MetadataDisk {
    pub(crate) saved: DurableState,
    pending: VecDeque<Save>,
    enqueued: u64,
    syncing: Option<usize>,
}

impl MetadataDisk {
    /// Creates a disk that holds the log of an already formed cluster.
    pub(crate) fn formed(log: Vec<Arc<LogEntry>>) -> Self {
        Self {
            saved: DurableState {
                log,
                ..DurableState::default()
            },
            ..Self::default()
        }
    }

    /// Enqueues a write.
    pub(crate) fn save(&mut self, save: Save) {
        self.pending.push_back(save);
        self.enqueued += 1;
    }

    /// Total number of writes enqueued so far.
    pub(crate) fn enqueued(&self) -> u64 {
        self.enqueued
    }

    /// Number of enqueued writes that are durable.
    pub(crate) fn synced(&self) -> u64 {
        self.enqueued - self.pending.len() as u64
    }

    /// Starts a sync of all enqueued writes. Returns false if a sync is in progress or there is
    /// nothing to sync.
    pub(crate) fn begin_sync(&mut self) -> bool {
        let begins = self.syncing.is_none() && !self.pending.is_empty();
        if begins {
            self.syncing = Some(self.pending.len());
        }
        begins
    }

    /// Completes the sync in progress.
    pub(crate) fn end_sync(&mut self) {
        let count = self.syncing.take().unwrap_or(0);
        self.make_durable(count);
    }

    /// Loses the unsynced writes, except for a random prefix.
    pub(crate) fn crash(&mut self, random: &mut Random) {
        let kept = random.below(self.pending.len() as u64 + 1) as usize;
        self.make_durable(kept);
        self.lose_unsynced();
    }

    /// Loses everything that was not synced.
    pub(crate) fn lose_unsynced(&mut self) {
        self.pending.clear();
        self.syncing = None;
    }

    /// Returns the term and index of the last entry.
    pub(crate) fn last(&self) -> (u64, u64) {
        let term = self.saved.log.last().map_or(0, |entry| entry.term);
        (term, self.saved.log.len() as u64)
    }

    /// Discards the synced entries after `index`. Votes and snapshots are kept. Returns true if any
    /// entry was discarded.
    pub(crate) fn roll_back(&mut self, index: u64) -> bool {
        let saved = &mut self.saved;
        // Keep the first entry, which defines the voters.
        let index = index.max(saved.snapshot.index).max(1);
        let forgets = index < saved.log.len() as u64;
        saved.log.truncate(index as usize);
        saved.commit = saved.commit.min(index);
        forgets
    }

    /// Syncs all writes.
    pub(crate) fn close(&mut self) {
        self.make_durable(self.pending.len());
        self.syncing = None;
    }

    fn make_durable(&mut self, count: usize) {
        for save in self.pending.drain(..count) {
            match save {
                Save::Vote(term, vote) => (self.saved.term, self.saved.vote) = (term, vote),
                Save::Entries(from, entries) => {
                    self.saved.log.truncate(from as usize - 1);
                    self.saved.log.extend(entries);
                }
                Save::Commit(index) => self.saved.commit = index,
                Save::Snapshot(snapshot) => self.saved.snapshot = snapshot,
            }
        }
    }
}
