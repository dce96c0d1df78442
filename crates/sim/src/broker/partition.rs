//! A replica and the requests that wait on it.

use std::sync::Arc;
use std::time::Duration;

use tidelog_replica::Replica;
use tidelog_replica::subscriptions::Subscriptions;
use tidelog_types::{BrokerId, LeaderEpoch, Offset, RecordOffset};

use crate::message::{Address, Payload};
use crate::network::Handle;

/// A replica of this broker.
pub(super) struct Partition {
    pub(super) replica: Replica,
    /// Produces that wait for the high watermark, sorted by end offset.
    pub(super) waiters: Vec<Waiter>,
    /// Produces with message ids that wait for the high watermark.
    pub(super) id_waiters: Vec<IdWaiter>,
    /// `DeleteRecords` requests that wait for their new log start offset to be committed.
    pub(super) deletions: Vec<Deletion>,
    /// Consumer fetches that wait for the high watermark to move.
    pub(super) parked: Vec<ParkedFetch>,
    /// The followers' streams.
    pub(super) followers: Subscriptions<Handle>,
    /// True if the partition is on the list for periodic ticks.
    pub(super) is_ticking: bool,
    pub(super) to_checkpoint: bool,
    /// The maximal ISR as last recorded in the history.
    pub(super) maximal_isr: Vec<BrokerId>,
    pub(super) is_waking: bool,
}

/// A produce that has been appended but not acknowledged.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) end: Offset,
    pub(super) handle: Handle,
    pub(super) attempt: u64,
    pub(super) base_offset: Offset,
    /// The payload that the producer sent.
    pub(super) payload: Arc<Payload>,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) deadline: Duration,
}

/// A produce with message ids that has not been acknowledged.
#[derive(Debug)]
pub(super) struct IdWaiter {
    pub(super) caller: (Address, u64),
    pub(super) end: Offset,
    pub(super) records: Vec<RecordOffset>,
}

/// A pending `DeleteRecords` request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deletion {
    pub(super) caller: Address,
    pub(super) id: u64,
    /// All records below this offset are to be deleted.
    pub(super) log_start: Offset,
    pub(super) leader_epoch: LeaderEpoch,
}

/// A consumer fetch that is waiting for records.
#[derive(Debug, Clone)]
pub(super) struct ParkedFetch {
    pub(super) caller: Address,
    pub(super) id: u64,
    pub(super) leader_epoch: Option<LeaderEpoch>,
    pub(super) offset: Offset,
    pub(super) max_batches: usize,
    pub(super) deadline: Duration,
}

impl Partition {
    pub(super) fn new(replica: Replica) -> Self {
        Self {
            replica,
            waiters: Vec::new(),
            id_waiters: Vec::new(),
            deletions: Vec::new(),
            parked: Vec::new(),
            followers: Subscriptions::default(),
            is_ticking: false,
            to_checkpoint: false,
            maximal_isr: Vec::new(),
            is_waking: false,
        }
    }

    pub(super) fn wait(&mut self, waiter: Waiter) {
        let at = self.waiters.partition_point(|other| other.end <= waiter.end);
        self.waiters.insert(at, waiter);
    }

    /// Removes and returns the waiting produce requests whose records lie entirely below the high
    /// watermark `end`.
    pub(super) fn reached(&mut self, end: Offset) -> Vec<Waiter> {
        let count = self.waiters.partition_point(|waiter| waiter.end <= end);
        self.waiters.drain(..count).collect()
    }
}
