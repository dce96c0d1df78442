//! A queue's entry in the cluster metadata. Its records' states are in its coordinator.

pub mod changes;
pub mod configs;
pub(crate) mod extras;
pub mod filter;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{ErrorCode, GroupId, QueueId, Refusal, TopicId};

pub use self::configs::{Precedence, QueueSettings, QueueStart, Tenant};
pub use self::extras::{
    DELAY_NOTE, EndStep, MAX_MOVE_TASKS, MAX_NOTES_BYTES, MoveState, MoveTask, QueueEnd, QueueExtras,
    QueueOwner,
};
pub(crate) use self::extras::{POLICY_NOTE, notes_bytes, notes_fit, queue_weight};
pub use self::filter::Filter;
use crate::routing::{AppliedPolicy, Governance, INSTANT_TTL, PolicyTarget, QueueDeclaration};
pub use crate::routing::{DeadLetterExchange, Overflow};

/// Maximum number of topics of one queue.
pub const MAX_QUEUE_TOPICS: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueImage {
    pub id: QueueId,
    /// A queue is Kafka's share group, so its name is a group id.
    pub name: GroupId,
    pub topics: Vec<QueueTopic>,
    /// True if a Kafka client created the queue. It then gains the topics that its members name.
    pub follows_members: bool,
    /// The configs that were set, by name. Policies may replace some.
    pub configs: BTreeMap<String, String>,
    /// The meaning of [`Self::configs_in_force`].
    pub settings: QueueSettings,
    pub extras: QueueExtras,
}

impl QueueImage {
    pub fn has_topic(&self, topic: TopicId) -> bool {
        self.topics.iter().any(|own| own.id == topic)
    }

    pub fn has_ttl_of_policy(&self) -> bool {
        let governance = self.extras.governance.as_ref();
        governance.is_some_and(|own| own.configs.contains_key(configs::TIME_TO_LIVE_MS))
    }

    /// Returns the length beyond which the oldest records die.
    pub fn dropping_length(&self) -> Option<u64> {
        let settings = &self.settings;
        settings
            .max_length
            .filter(|length| settings.overflow == Overflow::DropHead && (!self.is_instant() || *length == 0))
    }

    /// Returns the length at which messages are refused. Dead letters that wait count for it.
    pub fn refusing_length(&self) -> Option<u64> {
        let settings = &self.settings;
        let may_fill = settings.awaits_route || !self.is_instant();
        settings
            .max_length
            .filter(|length| settings.overflow != Overflow::DropHead && (may_fill || *length == 0))
    }

    /// Returns the size of available records beyond which the oldest die.
    pub fn dropping_bytes(&self) -> Option<u64> {
        let drops = self.settings.overflow == Overflow::DropHead;
        self.settings.max_bytes.filter(|_| drops && !self.is_instant())
    }

    /// Returns the size of available records beyond which messages are refused.
    pub fn refusing_bytes(&self) -> Option<u64> {
        let drops = self.settings.overflow == Overflow::DropHead;
        self.settings.max_bytes.filter(|_| !drops && !self.is_instant())
    }

    /// True for a time to live of 0. No message then counts as waiting, although each lives for a
    /// moment.
    fn is_instant(&self) -> bool {
        let declared = self
            .declaration_in_force()
            .and_then(|own| own.options.message_ttl);
        declared == Some(Duration::ZERO) && self.settings.time_to_live == Some(INSTANT_TTL)
    }

    pub fn declaration(&self) -> Option<&QueueDeclaration> {
        self.extras.declaration.as_deref()
    }

    /// Returns the declaration with the values of the queue's policies.
    pub fn declaration_in_force(&self) -> Option<&QueueDeclaration> {
        let governance = self.extras.governance.as_ref();
        governance.map(|own| &own.declaration).or(self.declaration())
    }

    /// Returns the configs with the values of the queue's policies.
    pub fn configs_in_force(&self) -> BTreeMap<String, String> {
        let changed = self.extras.governance.iter().flat_map(|own| &own.configs);
        let mut all = self.configs.clone();
        all.extend(changed.map(|(name, (value, _))| (name.clone(), value.clone())));
        all
    }

    /// Returns the name of the policy that gives a config its value.
    pub fn policy_of(&self, config: &str) -> Option<&str> {
        let governance = self.extras.governance.as_ref()?;
        Some(&governance.policies[governance.configs.get(config)?.1].name)
    }

    /// Replaces the queue's policies, and derives its settings.
    pub fn set_policies(&mut self, policies: Vec<AppliedPolicy>) {
        let governance = self
            .declaration()
            .and_then(|declared| Governance::new(declared, self.kind(), &self.configs, policies));
        self.extras.governance = governance.map(Arc::new);
        self.settings = QueueSettings::trusted(&self.configs_in_force());
    }

    /// Returns the queue's type, as policies name it.
    pub fn kind(&self) -> PolicyTarget {
        if self.is_stream() {
            PolicyTarget::Stream
        } else if self
            .configs
            .get(configs::QUEUE_TYPE)
            .is_some_and(|kind| kind == "quorum")
        {
            PolicyTarget::QuorumQueue
        } else {
            PolicyTarget::ClassicQueue
        }
    }

    /// True if the queue has no state, and its consumers read its topic.
    pub fn is_stream(&self) -> bool {
        self.declaration().is_some_and(|own| own.options.is_stream)
    }

    /// Refuses an action that needs the state of single records.
    pub fn check_not_stream(&self, action: &str) -> Result<(), Refusal> {
        if !self.is_stream() {
            return Ok(());
        }
        let text = format!("queue \"{}\" is a stream, and so cannot {action}", self.name);
        Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice("use its topic instead"))
    }

    /// True if the queue keeps the messages of a delayed exchange until they are due.
    pub fn holds_delays(&self) -> bool {
        self.extras.notes.contains_key(DELAY_NOTE)
    }

    /// Returns the name by which the clients of the queue's vhost know it.
    pub fn declared_name(&self) -> &str {
        self.declaration()
            .map_or(self.name.as_str(), |declaration| declaration.name.as_str())
    }

    pub const fn is_ending(&self) -> bool {
        self.extras.ending.is_some()
    }

    /// Refuses to use a deleted queue, or its name, while it has dead letters to send.
    pub fn check_alive(&self, code: ErrorCode) -> Result<(), Refusal> {
        if !self.is_ending() {
            return Ok(());
        }
        let text = format!(
            "queue \"{}\" has been deleted, but still has dead letters to send",
            self.name
        );
        Err(Refusal::new(code, text).with_advice("if that lasts, see `tidelog queue describe`"))
    }

    /// True if only the oldest consumer is active.
    pub fn has_single_consumer(&self) -> bool {
        self.declaration()
            .is_some_and(|declaration| declaration.options.single_active_consumer)
    }

    /// Returns the time without use after which the queue is deleted.
    pub fn expires(&self) -> Option<Duration> {
        self.declaration_in_force()?.options.expires
    }

    /// True if SQS's retention deletes unfinished messages, and no user has confirmed that.
    fn expires_as_at_sqs(&self) -> bool {
        self.extras.notes.contains_key(extras::SQS_NOTE)
            && !self.configs.contains_key(configs::RETENTION_HOLD)
    }

    /// Refuses a declaration that contradicts this queue.
    pub fn check_declaration(&self, received: &QueueDeclaration) -> Result<(), Refusal> {
        match self.declaration() {
            Some(first) => first.check_equivalent(received),
            None if received.durable
                && self.expires_as_at_sqs()
                && received.options.message_ttl.is_none() =>
            {
                let text = format!(
                    "queue \"{}\" was created by SQS, and drops messages after its MessageRetentionPeriod",
                    self.name
                );
                Err(Refusal::new(ErrorCode::InvalidConfig, text)
                    .with_advice("set its config share.retention.hold to true to keep them, or to false"))
            }
            None => received.check_met_by(&self.configs),
        }
    }

    /// True if a further declaration asks for at-least-once dead letters, which this queue lacks
    /// although no operator has chosen so. 1.0.0 did not store that argument.
    pub fn lacks_strategy_of(&self, received: &QueueDeclaration) -> bool {
        let declared = self
            .declaration()
            .and_then(QueueDeclaration::dead_letter_strategy);
        let stored = self.configs.get(configs::DEAD_LETTER_STRATEGY);
        received.dead_letter_strategy() == Some("at-least-once")
            && self.settings.dead_letter_exchange.is_some()
            && !self.settings.awaits_route
            && stored.is_none_or(|stored| Some(stored.as_str()) == declared)
    }

    /// True if `other` has the name of this queue's dead-letter topic.
    pub fn sends_dead_letters_to(&self, other: &Self) -> bool {
        let topic = self.settings.dead_letter_topic.as_ref();
        topic.is_some_and(|topic| topic.as_str() == other.name.as_str())
    }
}

/// Returns the note of a queue whose member has named this topic before it existed. The queue then
/// reads it from its start.
pub fn awaiting_note(topic: &tidelog_types::TopicName) -> String {
    format!("awaits.{topic}")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueTopic {
    pub id: TopicId,
    /// Number of partitions when the queue got the topic. Later ones begin at their log start.
    pub first_partitions: u32,
}
