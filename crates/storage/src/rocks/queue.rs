//! The queue in front of the writer thread.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::SyncSender;

use parking_lot::{Condvar, Mutex};
use tidelog_log::{Append, Repair, Replace, ResetLog, StoreError, Truncate};
use tidelog_types::{ClusterId, LocalPartition, Offset, TopicIdPartition};

/// Maximum size of the appends in one write, in bytes, unless a single append is larger.
pub(crate) const MAX_GROUP_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of commands in one write.
const MAX_GROUP_COMMANDS: usize = 4096;
/// Approximate overhead of a command, in bytes.
const COMMAND_OVERHEAD_BYTES: usize = 128;

/// Channel for the result of a command.
pub(crate) type Reply<T> = SyncSender<Result<T, StoreError>>;

/// A command for the writer thread.
pub(crate) enum Command {
    Append(Append),
    Checkpoint(LocalPartition, Offset),
    Trim(LocalPartition, Offset),
    Truncate(Truncate),
    ResetLog(ResetLog),
    Replace(Replace),
    Repair(Repair),
    Create(Vec<TopicIdPartition>, Reply<Vec<LocalPartition>>),
    Delete(LocalPartition, Reply<()>),
    /// Deletes a partition without erasing it.
    Discard(LocalPartition, Reply<()>),
    /// Deletes the data below the given log starts.
    Reclaim(Vec<(LocalPartition, Offset)>, Reply<()>),
    /// Replies once all earlier commands are written.
    Barrier(Reply<()>),
    AdoptCluster(ClusterId, Reply<()>),
    /// Converts the directory to format 2 (log files). If the inner `io::Result` is an error, the
    /// directory is intact and still in format 1.
    UseLogFiles(Reply<std::io::Result<()>>),
    /// Starts a new log file.
    Roll(Reply<()>),
    /// Deletes the erasure requests with these numbers.
    Erased(Range<u32>, Reply<()>),
}

impl Command {
    fn cost(&self) -> usize {
        COMMAND_OVERHEAD_BYTES
            + match self {
                Self::Append(append) => append.batches.iter().map(|batch| batch.bytes.len()).sum(),
                Self::Replace(replace) => {
                    let new = replace.batches.iter().map(|new| new.batch.bytes.len());
                    new.sum()
                }
                Self::Repair(repair) => repair.batches.iter().map(|new| new.bytes.len()).sum(),
                _ => 0,
            }
    }
}

/// Commands in call order. The queue itself is unbounded: callers limit it by checking
/// [`Queue::bytes`].
#[derive(Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
    arrived: Condvar,
    /// Size of the commands that are queued or being written.
    bytes: AtomicUsize,
    written_bytes: AtomicU64,
}

#[derive(Default)]
struct State {
    commands: VecDeque<Command>,
    waiting: bool,
    closed: bool,
}

/// Commands to be written together, and their total size.
pub(crate) struct Group {
    pub(crate) commands: Vec<Command>,
    pub(crate) bytes: usize,
}

impl Queue {
    /// Enqueues a command. If the queue is closed, the command is dropped along with any [`Reply`],
    /// so a waiting caller sees a closed channel.
    pub(crate) fn push(&self, command: Command) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        self.bytes.fetch_add(command.cost(), Ordering::Relaxed);
        state.commands.push_back(command);
        if state.waiting {
            state.waiting = false;
            drop(state);
            self.arrived.notify_one();
        }
    }

    /// Waits for commands, and returns as many as fit into one write. Returns `None` once the queue
    /// is closed and empty.
    pub(crate) fn next_group(&self) -> Option<Group> {
        let mut state = self.state.lock();
        while state.commands.is_empty() {
            if state.closed {
                return None;
            }
            state.waiting = true;
            self.arrived.wait(&mut state);
        }
        let mut group = Group {
            commands: Vec::new(),
            bytes: 0,
        };
        while let Some(command) = state.commands.front() {
            let cost = command.cost();
            let full = group.bytes + cost > MAX_GROUP_BYTES || group.commands.len() == MAX_GROUP_COMMANDS;
            if full && !group.commands.is_empty() {
                break;
            }
            group.bytes += cost;
            group.commands.extend(state.commands.pop_front());
        }
        Some(group)
    }

    /// Records that a group was written.
    pub(crate) fn written(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Returns the size of all commands written so far.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    /// Bytes queued or being written.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Refuses new commands. Queued commands can still be taken.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.arrived.notify_all();
    }

    /// Drops the queued commands and refuses new ones. Waiting callers see their reply channel
    /// close.
    pub(crate) fn abandon(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.commands.clear();
        self.bytes.store(0, Ordering::Relaxed);
        drop(state);
        self.arrived.notify_all();
    }
}
