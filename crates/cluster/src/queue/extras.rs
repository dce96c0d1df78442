//! The parts of a queue's entry beside its topics and configs.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use tidelog_types::{GroupId, LeaderEpoch, TopicId, TopicName, UserName};

use crate::ids::MetadataIndex;
use crate::routing::{Governance, QueueDeclaration};

/// Maximum size of a queue's notes, names and values together, in bytes.
pub const MAX_NOTES_BYTES: usize = 8 * 1024;
/// The note with a queue's access policy. From level 6, it has a limit of its own.
pub(crate) const POLICY_NOTE: &str = "sqs.Policy";
/// A note of every queue that SQS's CreateQueue has made.
pub(crate) const SQS_NOTE: &str = "sqs.CreatedTimestamp";
/// The note that marks the queue of a delayed exchange. Clients cannot set it.
pub const DELAY_NOTE: &str = "holds-delays";

/// Returns as how many queues one with these notes counts in its creator's share. The queue of a
/// delayed exchange has four partitions, and takes memory for each.
pub(crate) fn queue_weight(notes: &BTreeMap<String, String>) -> usize {
    if notes.contains_key(DELAY_NOTE) { 4 } else { 1 }
}

/// Returns about the memory that notes take.
pub(crate) fn notes_bytes(notes: &BTreeMap<String, String>) -> usize {
    notes
        .iter()
        .map(|(name, value)| name.len() + value.len() + 64)
        .sum()
}

/// Number of move tasks that a queue remembers.
pub const MAX_MOVE_TASKS: usize = 10;
/// Time without a report after which a move task has lost its broker, in milliseconds.
const ABANDONED_MS: i64 = 60_000;

/// True if notes are within [`MAX_NOTES_BYTES`]. The one named `apart` may be as long again.
pub(crate) fn notes_fit<'a>(notes: impl Iterator<Item = (&'a str, &'a str)>, apart: Option<&str>) -> bool {
    let sizes = notes.map(|(name, value)| match value.len() {
        bytes if Some(name) == apart && bytes <= MAX_NOTES_BYTES => 0,
        bytes => name.len() + bytes,
    });
    sizes.sum::<usize>() <= MAX_NOTES_BYTES
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueueExtras {
    /// The topic that was created with the queue.
    pub own_topic: Option<TopicId>,
    /// Tags, and the settings that only a front end reads.
    pub notes: BTreeMap<String, String>,
    /// The newest tasks that have moved this queue's records away, the oldest first.
    pub moves: Vec<MoveTask>,
    /// `None` unless dead letters are copied, or if that was set without a login or below level 5.
    pub owner: Option<QueueOwner>,
    /// The user to whose share the queue's runs count. `None` without a login, or below level 5.
    pub creator: Option<UserName>,
    /// Set if a client declared the queue, as AMQP's do. It never changes.
    pub declaration: Option<Arc<QueueDeclaration>>,
    /// The index of that declaration, or 0.
    pub declared_at: MetadataIndex,
    pub ending: Option<QueueEnd>,
    /// The names of the queue's purged topics, the latest last. See [`crate::namesakes`].
    pub lost_topics: Vec<TopicName>,
    /// Set while policies apply to a declared queue.
    pub governance: Option<Arc<Governance>>,
}

/// Marks a deleted queue that may still owe dead letters. It keeps its name and its topic, but has
/// no bindings or workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueEnd {
    /// The index of the deletion.
    pub since: MetadataIndex,
    /// If set, a lasting queue's own topic is deleted with it, as of this time.
    pub topic_deleted_ms: Option<i64>,
}

/// A step in the deletion of a queue. Those with an index apply only to that [`QueueEnd`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndStep {
    /// Deletes the queue with its own topic, at this time in milliseconds since 1970.
    Begin(i64),
    /// The queue owes nothing more.
    Finish(MetadataIndex),
    /// A client has declared the queue again, and the coordinator of this epoch has emptied it. A
    /// later one with old metadata would drop the new messages too.
    Revive(MetadataIndex, LeaderEpoch),
}

/// The user who last set a queue's dead-letter topic or exchange. The copies need its rights.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueOwner {
    pub user: UserName,
    /// The user's teams at that time.
    pub teams: Arc<[UserName]>,
    /// The address of that request, for the rules that name a host.
    pub address: Option<IpAddr>,
}

/// A task that sends the records of a dead-letter queue to other queues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveTask {
    /// Chosen at random by the broker that runs it.
    pub id: u64,
    pub state: MoveState,
    /// `None` means the queue in which each record died.
    pub destination: Option<GroupId>,
    pub max_per_second: Option<u32>,
    pub moved: u64,
    /// Number of available records at the start.
    pub to_move: u64,
    /// Milliseconds since 1970.
    pub started_ms: i64,
    /// The time of the last report, in milliseconds since 1970.
    pub updated_ms: i64,
    /// Empty unless the task has failed.
    pub failure: String,
}

/// A task's state. It never goes back to an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveState {
    Running,
    Cancelling,
    Cancelled,
    Completed,
    Failed,
}

impl QueueExtras {
    /// True if an SQS client has stored an access policy, which grants nothing.
    pub fn has_access_policy(&self) -> bool {
        self.notes.contains_key(POLICY_NOTE)
    }
}

impl MoveState {
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Running | Self::Cancelling)
    }
}

impl MoveTask {
    /// Returns the task as it stands at this time. One whose broker is silent has failed.
    #[must_use]
    pub fn at(&self, now_ms: i64) -> Self {
        let mut task = self.clone();
        if task.state.is_active() && now_ms.saturating_sub(task.updated_ms) > ABANDONED_MS {
            task.state = MoveState::Failed;
            "the broker that ran the task has stopped; start another task".clone_into(&mut task.failure);
        }
        task
    }
}
