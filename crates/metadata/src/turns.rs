//! Bounds the commands of clients that are on their way through Raft.
//!
//! openraft syncs the commands in its queue one by one. Until that queue is empty, it sends no
//! heartbeats and takes in no acknowledgements, so a long queue costs the leader its lease and the
//! brokers their sessions. Commands of clients therefore wait outside: at their own broker, which
//! is fair between callers, and then at the leader. The brokers' own commands wait for neither.

use std::sync::Arc;

use tidelog_fair::{Limit, Pool, Resources};
use tokio::sync::Semaphore;

use crate::security_gate::SecurityGate;

const CHANGES: Limit = Limit {
    name: "metadata_changes",
    unit: "metadata changes in flight",
    capacity: 16,
};
/// Maximum number of clients' commands that the leader has given to Raft and not yet applied.
const MAX_IN_RAFT: usize = 8;

pub(crate) struct Turns {
    /// The commands of this broker's callers.
    pub(crate) of_callers: Pool,
    /// The commands of all brokers' callers, while this broker leads. It is never closed.
    pub(crate) in_raft: Arc<Semaphore>,
    /// A command enters this before it waits for `in_raft`.
    pub(crate) gate: SecurityGate,
}

impl Turns {
    pub(crate) fn new(resources: &Resources) -> Self {
        Self {
            of_callers: resources.pool(CHANGES),
            in_raft: Arc::new(Semaphore::new(MAX_IN_RAFT)),
            gate: SecurityGate::new(),
        }
    }
}
