//! State shared by the store's handle and its threads.

use std::sync::{Arc, mpsc};

use parking_lot::Mutex;
use tidelog_log::StoreError;

use super::cleaner_signal::CleanerSignal;
use super::codec::DirectoryIdentity;
use super::damage::DamageList;
use super::directory::Layout;
use super::disk_space::DataDisk;
use super::engine::Engine;
use super::erasures::Erasures;
use super::health::Health;
use super::index_thread::IndexSignal;
use super::options::Budget;
use super::queue::{Command, Queue, Reply};
use super::reclaim_queue::ReclaimQueue;
use super::stop_signal::StopSignal;
use super::sync_thread::Tickets;
use super::tails::Tails;
use crate::cache::TailCache;

pub(crate) struct SharedState {
    pub(crate) layout: Layout,
    pub(crate) budget: Budget,
    pub(crate) room: DataDisk,
    pub(crate) engine: Engine,
    pub(crate) health: Health,
    pub(crate) damage: DamageList,
    pub(crate) queue: Queue,
    pub(crate) tickets: Arc<Tickets>,
    pub(crate) tails: Tails,
    pub(crate) cache: TailCache,
    pub(crate) indexing: IndexSignal,
    pub(crate) upkeep: StopSignal,
    pub(crate) to_reclaim: ReclaimQueue,
    pub(crate) cleaning: CleanerSignal,
    pub(crate) erasures: Erasures,
    /// Held while log files are deleted.
    pub(crate) deleting: Mutex<()>,
    /// Held while blob files are collected.
    pub(crate) collecting: Mutex<()>,
    pub(crate) identity: Mutex<DirectoryIdentity>,
}

impl SharedState {
    /// Sends a command to the writer and waits for its result.
    pub(crate) fn call<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> Result<T, StoreError> {
        self.health.check()?;
        let (reply, answer) = mpsc::sync_channel(1);
        self.queue.push(command(reply));
        answer.recv().unwrap_or_else(|_| {
            self.health.check()?;
            Err(StoreError::Closed)
        })
    }
}
