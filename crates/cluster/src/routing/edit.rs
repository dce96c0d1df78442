//! The command that changes the routing.

use std::sync::Arc;

use tidelog_types::{GroupId, QueueId, UserName};

use super::binding::Binding;
use super::entry::{Consumer, ConsumerId, Subscriber};
use super::exchange::Exchange;
use super::memory_id::MemoryQueueId;
use super::names::{ExchangeName, MAX_NAME_BYTES, Vhost};
use super::policy::{Policy, PolicyId};
use super::value::{Arguments, size_bytes};
use crate::ids::{BrokerIncarnation, MetadataIndex};

/// See [`crate::Command::AlterRouting`].
///
/// After an unknown outcome, the sender repeats the edits with a higher `sequence`. The earlier
/// command is refused from then on, so a late attach cannot undo its own detach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterRouting {
    /// It must be unfenced.
    pub sender: BrokerIncarnation,
    pub sequence: u64,
    pub edits: Vec<EditRequest>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EditRequest {
    /// The caller's vhost, for reserved names and refusals. The edit has the cluster's names.
    pub vhost: Vhost,
    pub user: Option<UserName>,
    /// Set for a policy, and for a binding to a stored queue or an exchange.
    pub subscriber: Option<Arc<Subscriber>>,
    pub edit: Edit,
}

/// Adding what exists succeeds, and so does removing what is missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    DeclareExchange(ExchangeName, Exchange),
    DeleteExchange {
        name: ExchangeName,
        if_unused: bool,
    },
    Bind(Arc<Binding>),
    Unbind(Arc<Binding>),
    DeleteQueue {
        queue: QueueId,
        if_unused: bool,
        /// If set, a lasting queue's own topic is deleted too, and can be restored. The proposer's
        /// clock, in milliseconds since 1970.
        topic_deleted_ms: Option<i64>,
    },
    Attach(ConsumerId, Consumer),
    Detach(ConsumerId),
    /// Like `Detach`, for a consumer that its broker has ended. A durable queue stays.
    Evict(ConsumerId),
    Claim(MemoryQueueId, GroupId),
    /// Removes a memory queue's name and bindings.
    Release(MemoryQueueId),
    /// Notes a use of a queue that expires.
    Touch(QueueId),
    /// Adds or replaces a policy, and applies it to the queues that exist.
    SetPolicy(Arc<Policy>),
    DeletePolicy(PolicyId),
    /// Sets attributes and tags of an SNS topic. A void value removes one.
    Annotate(ExchangeName, Arguments),
    /// Adds or replaces a queue's subscription to an SNS topic in one step, so that it misses no
    /// message. The index is that of the subscription which the sender has seen.
    Subscribe(Arc<Binding>, Option<MetadataIndex>),
}

impl EditRequest {
    /// Returns an upper bound of the encoded size.
    pub fn size_bytes(&self) -> usize {
        let content = match &self.edit {
            Edit::Bind(binding) | Edit::Unbind(binding) | Edit::Subscribe(binding, _) => binding.size_bytes(),
            Edit::Annotate(_, changes) => size_bytes(changes),
            Edit::SetPolicy(policy) => policy.pattern.as_str().len() + size_bytes(&policy.definition),
            Edit::DeclareExchange(_, exchange) => size_bytes(&exchange.arguments),
            _ => 0,
        };
        let teams = self.subscriber.iter().flat_map(|own| &own.teams);
        4 * MAX_NAME_BYTES + content + teams.map(|team| team.as_str().len() + 3).sum::<usize>()
    }
}
