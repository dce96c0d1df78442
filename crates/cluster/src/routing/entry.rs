//! The stored parts of the routing.

use std::net::IpAddr;
use std::sync::Arc;

use tidelog_types::{BrokerId, GroupId, QueueId, UserName};

use super::binding::Binding;
use super::exchange::Exchange;
use super::memory_id::MemoryQueueId;
use super::names::ExchangeName;
use super::policy::{Policy, PolicyId};
use crate::ids::{BrokerIncarnation, MetadataIndex};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    Exchange(ExchangeName, Exchange),
    Binding(Arc<Binding>),
    Consumer(ConsumerId, Consumer),
    /// The name that a client gave to a memory queue. No stored queue has it.
    Claim(MemoryQueueId, GroupId),
    /// Its stamp marks the last known use of a queue that expires.
    LastUse(QueueId),
    /// The number of the last command from a broker's current incarnation.
    Sequence(BrokerId, u64),
    /// Its stamp has the user with whose rights it sends dead letters.
    Policy(Arc<Policy>),
}

/// Identifies an [`Entry`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Key {
    Exchange(ExchangeName),
    Binding(Arc<Binding>),
    Consumer(ConsumerId),
    Claim(MemoryQueueId),
    LastUse(QueueId),
    Sequence(BrokerId),
    Policy(PolicyId),
}

impl Entry {
    pub fn key(&self) -> Key {
        match self {
            Self::Exchange(name, _) => Key::Exchange(name.clone()),
            Self::Binding(binding) => Key::Binding(Arc::clone(binding)),
            Self::Consumer(id, _) => Key::Consumer(*id),
            Self::Claim(id, _) => Key::Claim(*id),
            Self::LastUse(queue) => Key::LastUse(*queue),
            Self::Sequence(broker, _) => Key::Sequence(*broker),
            Self::Policy(policy) => Key::Policy(policy.id()),
        }
    }
}

/// The origin of an [`Entry`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stamp {
    /// The index of the command that wrote the entry.
    pub index: MetadataIndex,
    /// The user to whose share the entry counts.
    pub creator: Option<UserName>,
    /// Set for a policy, and for a binding to a stored queue or an exchange. From level 6.
    pub subscriber: Option<Arc<Subscriber>>,
}

/// The facts beside a user's name by which rules matched its request to bind.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Subscriber {
    pub teams: Vec<UserName>,
    pub address: Option<IpAddr>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConsumerId {
    pub owner: BrokerIncarnation,
    /// Counted up by the owner.
    pub number: u64,
}

/// A consumer of a stored queue. The workers of other protocols are not listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Consumer {
    pub queue: QueueId,
    pub tag: Arc<str>,
    /// True if the queue can have no other consumer.
    pub exclusive: bool,
}

/// A consumer's state. It never goes back to an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsumerState {
    /// The queue has a single active consumer, which is an older one.
    Waiting,
    Active,
    /// The consumer is detached, or its queue or its broker's incarnation has ended.
    Ended,
}
