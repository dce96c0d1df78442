//! The address of a memory queue, and the names that hold it.

use tidelog_types::{BrokerEpoch, BrokerId};

use crate::ids::BrokerIncarnation;

/// The queue that a client consumes to get direct replies.
pub const REPLY_TO: &str = "amq.rabbitmq.reply-to";
/// Begins the name of every other queue that a broker has named.
pub const GENERATED_PREFIX: &str = "amq.gen-";

/// A queue that a broker names has its id in that name, so it is found without any metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemoryQueueId {
    pub owner: BrokerIncarnation,
    /// Chosen at random, because any user that knows it may publish to such a queue.
    pub token: u128,
}

impl MemoryQueueId {
    /// Notes in the token whether the queue has a dead-letter exchange. Only the queue's broker
    /// knows its declaration, but any broker must know whether a message to it can end on a disk.
    #[must_use]
    pub const fn with_letters(mut self, sends_letters: bool) -> Self {
        self.token = self.token & !1 | sends_letters as u128;
        self
    }

    /// It is arbitrary for the queue of a broker that does not speak feature level 6.
    pub const fn sends_letters(self) -> bool {
        self.token & 1 == 1
    }

    /// Returns the name of a queue that was declared without one.
    pub fn name(self) -> String {
        format!("{GENERATED_PREFIX}{}", self.text())
    }

    /// Returns the name to which direct replies are sent.
    pub fn reply_name(self) -> String {
        format!("{REPLY_TO}.{}", self.text())
    }

    /// Parses either kind of name.
    pub fn from_name(name: &str) -> Option<Self> {
        let text = name
            .strip_prefix(GENERATED_PREFIX)
            .or_else(|| name.strip_prefix(REPLY_TO)?.strip_prefix('.'))?;
        let mut parts = text.splitn(3, '.');
        let owner = BrokerIncarnation {
            broker: BrokerId::new(parts.next()?.parse().ok()?)?,
            epoch: BrokerEpoch(parts.next()?.parse().ok()?),
        };
        let token = u128::from_str_radix(parts.next()?, 16).ok()?;
        Some(Self { owner, token })
    }

    fn text(self) -> String {
        format!("{}.{}.{:032x}", self.owner.broker, self.owner.epoch.0, self.token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::incarnation;

    #[test]
    fn only_names_made_from_an_id_parse() {
        let id = MemoryQueueId {
            owner: incarnation(3, 77),
            token: u128::MAX,
        };
        for name in [id.name(), id.reply_name()] {
            assert_eq!(MemoryQueueId::from_name(&name), Some(id));
        }
        for name in [
            REPLY_TO,
            "amq.gen-1f",
            "amq.gen-0.1.f",
            "amq.gen-1.1.f.f",
            "1.1.f",
        ] {
            assert_eq!(MemoryQueueId::from_name(name), None, "{name}");
        }
    }
}
