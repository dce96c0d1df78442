//! Checks that a leader's log agrees with the entries that this node has applied.
//!
//! Raft guarantees this agreement, and openraft relies on it: openraft skips incoming entries at
//! already applied indexes without comparing them. But the guarantee depends on disks keeping what
//! they synced. If a majority restarted from older backups, the log may have diverged, and this
//! node would forever hold different metadata under the same index. This module detects such a
//! divergence.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tidelog_cluster::MetadataIndex;
use tokio::sync::watch;

use super::db::{Db, DbError};
use super::log::entry_id;
use crate::raft_types::LogId;

/// Compares the log ids that a leader sends with this node's applied entries. Holds only a weak
/// reference, so it does not keep the database open.
#[derive(Debug, Clone)]
pub(crate) struct Agreement {
    db: Weak<Db>,
    applied: watch::Receiver<MetadataIndex>,
    /// The last log id that matched a local entry. Cached because every heartbeat carries the same
    /// id again.
    known: Arc<Mutex<Option<LogId>>>,
}

impl Agreement {
    pub(super) fn new(db: &Arc<Db>, applied: watch::Receiver<MetadataIndex>) -> Self {
        Self {
            db: Arc::downgrade(db),
            applied,
            known: Arc::default(),
        }
    }

    /// Checks the log ids sent by the current leader against the local log. Skips entries that are
    /// not applied yet, which may legitimately differ, and purged entries, which cannot be
    /// compared.
    pub(crate) fn check(&self, named: impl IntoIterator<Item = LogId>) -> Result<(), DbError> {
        let applied = self.applied.borrow().0;
        for id in named {
            if id.index > applied || *self.known.lock() == Some(id) {
                continue;
            }
            let Some(own) = self
                .db
                .upgrade()
                .and_then(|db| entry_id(&db, id.index).transpose())
            else {
                continue;
            };
            let own = own?;
            if own != id {
                return Err(DbError::Contradicted {
                    index: id.index,
                    own: own.leader_id.term,
                    other: id.leader_id.term,
                });
            }
            *self.known.lock() = Some(id);
        }
        Ok(())
    }
}
