//! Group membership of a consumer.
//!
//! Two tasks share the work, so that heartbeats never wait for the application:
//!
//! ```text
//! coordinator <--> session <--> reconciler <--> application
//! ```
//!
//! 1. The *session* keeps one stream to the coordinator alive. It joins the group, sends
//!    heartbeats, and after a reconnect resumes with the partitions that the member still owns. It
//!    passes each assignment to the reconciler as a `Directive`. If the member is fenced or gets no
//!    response for the session timeout, the session stops record delivery at once and joins again
//!    as a new *incarnation* of the member. Each response renews the member's *lease*. Without a
//!    lease, delivery pauses, but the member keeps its partitions and buffers.
//! 2. The *reconciler* applies each assignment. It starts fetching the new partitions, and stops
//!    fetching the revoked ones. As each of those becomes free, it runs the application's hook,
//!    commits the marked records and drops the partition. Only then does it pass a `Command` to the
//!    session, which sends Revoked to the coordinator.

mod reconciler;
mod session;
mod stream;

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::mpsc;

use crate::wire::session::{AssignedPartition, Subscription};

pub(super) use reconciler::Reconciler;
pub(super) use session::Session;

/// The settings that a member sends to its coordinator when it joins.
#[derive(Debug, Clone)]
pub(super) struct Membership {
    pub(super) group: std::sync::Arc<str>,
    pub(super) instance_id: Option<String>,
    pub(super) subscription: Subscription,
    pub(super) max_poll_interval: Duration,
}

/// The latest assignment from the coordinator, as passed to the reconciler.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Directive {
    /// The member's incarnation, which increases each time it is removed from the group and joins
    /// again. Partitions assigned to an earlier incarnation are lost.
    pub(super) incarnation: u64,
    /// Sequence number of the session stream.
    pub(super) stream: u64,
    pub(super) version: u64,
    /// The target assignment. `None` if no assignment has arrived on the present stream.
    pub(super) target: Option<BTreeSet<AssignedPartition>>,
}

/// A message that the reconciler wants the session to send to the coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Command {
    /// The member has given up partitions that this assignment revoked, or with `is_whole` all.
    Reconciled {
        stream: u64,
        version: u64,
        is_whole: bool,
    },
    /// The member leaves the group, which ends the session.
    Leave,
}

pub(super) type Commands = mpsc::UnboundedSender<Command>;
