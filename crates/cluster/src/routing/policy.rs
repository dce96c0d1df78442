//! A policy: arguments for all queues or exchanges of a vhost whose names match a pattern.

use std::str::FromStr;
use std::sync::Arc;

use tidelog_types::{ErrorCode, Refusal};

use super::dead_letters::DeadLetterExchange;
use super::declaration::QueueDeclaration;
use super::exchange::ALTERNATE;
use super::names::{ExchangeName, MAX_NAME_BYTES, Vhost};
use super::pattern::NamePattern;
use super::refusals::{quoted, short_text};
use super::value::{Arguments, Value, size_bytes};
use PolicyTarget::{ClassicQueue, Exchange, QuorumQueue, Stream};

/// Maximum size of a definition, in bytes.
const MAX_DEFINITION_BYTES: usize = 2048;
const DEAD_LETTER_EXCHANGE: &str = "dead-letter-exchange";
const DEAD_LETTER_KEY: &str = "dead-letter-routing-key";

/// The kind of thing to which a policy may apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyTarget {
    ClassicQueue,
    QuorumQueue,
    Stream,
    Exchange,
}

/// The way in which a key meets the queue's own argument.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Merge {
    Lowest,
    Argument,
    /// It stands for no argument of a queue, or chooses where RabbitMQ keeps messages.
    Nothing,
}

const QUEUES: &[PolicyTarget] = &[ClassicQueue, QuorumQueue];
const ANY_QUEUE: &[PolicyTarget] = &[ClassicQueue, QuorumQueue, Stream];

/// Each key, and the queues that know it. As in RabbitMQ 4.2, a policy with a key that a queue does
/// not know is passed over as a whole.
const KEYS: [(&str, Merge, &[PolicyTarget]); 22] = [
    (ALTERNATE, Merge::Nothing, ANY_QUEUE),
    ("consumer-timeout", Merge::Lowest, ANY_QUEUE),
    (DEAD_LETTER_EXCHANGE, Merge::Argument, QUEUES),
    (DEAD_LETTER_KEY, Merge::Argument, QUEUES),
    ("dead-letter-strategy", Merge::Argument, &[QuorumQueue]),
    ("delivery-limit", Merge::Lowest, &[QuorumQueue]),
    ("expires", Merge::Lowest, QUEUES),
    ("initial-cluster-size", Merge::Nothing, &[Stream]),
    ("max-age", Merge::Argument, &[Stream]),
    ("max-in-memory-bytes", Merge::Nothing, &[QuorumQueue]),
    ("max-in-memory-length", Merge::Nothing, &[QuorumQueue]),
    ("max-length", Merge::Lowest, QUEUES),
    ("max-length-bytes", Merge::Lowest, ANY_QUEUE),
    ("message-ttl", Merge::Lowest, QUEUES),
    ("overflow", Merge::Argument, QUEUES),
    ("queue-leader-locator", Merge::Nothing, ANY_QUEUE),
    ("queue-master-locator", Merge::Nothing, ANY_QUEUE),
    ("queue-mode", Merge::Nothing, &[ClassicQueue]),
    ("queue-version", Merge::Nothing, ANY_QUEUE),
    ("stream-filter-size-bytes", Merge::Nothing, &[Stream]),
    ("stream-max-segment-size-bytes", Merge::Nothing, &[Stream]),
    ("target-group-size", Merge::Nothing, &[QuorumQueue]),
];

fn rule_of(key: &str) -> Option<(Merge, &'static [PolicyTarget])> {
    // Exports of RabbitMQ 3 have these for mirroring.
    let mirroring = key.starts_with("ha-").then_some((Merge::Nothing, &QUEUES[..1]));
    let known = KEYS.iter().find(|(name, ..)| *name == key);
    known.map(|(_, merge, queues)| (*merge, *queues)).or(mirroring)
}

/// The value of `apply-to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApplyTo(&'static str, &'static [PolicyTarget]);

impl ApplyTo {
    const ALL: [Self; 6] = [
        Self("all", &[ClassicQueue, QuorumQueue, Stream, Exchange]),
        Self("queues", ANY_QUEUE),
        Self("classic_queues", &[ClassicQueue]),
        Self("quorum_queues", &[QuorumQueue]),
        Self("streams", &[Stream]),
        Self("exchanges", &[Exchange]),
    ];

    pub const fn name(self) -> &'static str {
        self.0
    }
}

impl FromStr for ApplyTo {
    type Err = Refusal;

    /// The empty text means `all`.
    fn from_str(name: &str) -> Result<Self, Refusal> {
        let mut all = Self::ALL.into_iter();
        all.find(|one| one.0 == name || name.is_empty()).ok_or_else(|| {
            let text = format!("a policy cannot apply to '{}'", quoted(name));
            let known = Self::ALL.map(Self::name).join(", ");
            Refusal::new(ErrorCode::InvalidConfig, text).with_advice(format!("use one of {known}"))
        })
    }
}

/// Identifies a policy. The policies of one vhost and layer are neighbours.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PolicyId {
    /// The vhost's prefix.
    pub prefix: Arc<str>,
    /// An operator's policy applies beside the ordinary one, and caps it.
    pub is_operator: bool,
    pub name: Arc<str>,
}

impl PolicyId {
    pub fn new(vhost: &Vhost, name: &str, is_operator: bool) -> Self {
        Self {
            prefix: vhost.prefix().into(),
            is_operator,
            name: name.into(),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct Policy {
    pub vhost: Vhost,
    pub name: Arc<str>,
    pub is_operator: bool,
    pub pattern: NamePattern,
    pub apply_to: ApplyTo,
    /// The rank among the policies that match a name. Only the highest applies.
    pub priority: i32,
    pub definition: Arguments,
}

impl Policy {
    pub fn id(&self) -> PolicyId {
        PolicyId::new(&self.vhost, &self.name, self.is_operator)
    }

    /// True if a definition may have this key.
    pub fn knows(key: &str) -> bool {
        rule_of(key).is_some()
    }

    /// Compiles the pattern of a new policy.
    pub fn pattern(text: &str) -> Result<NamePattern, Refusal> {
        NamePattern::new(text).ok_or_else(|| {
            let text = format!(
                "the pattern '{}' is malformed, or too costly to match",
                quoted(text)
            );
            Refusal::new(ErrorCode::InvalidConfig, text).with_advice(
                "use a short regular expression, with no look-around except a leading ^(?!…). Write < and > \
                     without a backslash, and [, && and ~~ within brackets with one",
            )
        })
    }

    /// Validates a new policy.
    pub fn check(&self) -> Result<(), Refusal> {
        self.problem().map_err(|(problem, advice)| {
            let text = format!("{} {problem}", self.vhost.subject("policy", &self.name));
            Refusal::new(ErrorCode::InvalidConfig, text).with_advice(advice)
        })
    }

    /// The error has the problem, and advice.
    fn problem(&self) -> Result<(), (String, String)> {
        let refuse = |problem: &str, advice: &str| Err((problem.to_owned(), advice.to_owned()));
        if !(1..=MAX_NAME_BYTES).contains(&self.name.len()) || self.name.contains(char::is_control) {
            return refuse("has an invalid name", "use 1 to 255 bytes of printable text");
        }
        if !(1..=MAX_DEFINITION_BYTES).contains(&size_bytes(&self.definition)) {
            return refuse(
                "has an empty or oversized definition",
                "set a key such as max-length",
            );
        }
        for (key, value) in &self.definition {
            self.check_key(key, value)
                .map_err(|advice| (format!("cannot set '{}' to '{value:.255}'", quoted(key)), advice))?;
        }
        let is_open =
            |own: &DeadLetterExchange| own.key.is_none() && own.vhost.exchange(&own.exchange).is_default();
        if self.dead_letter_exchange().as_ref().is_some_and(is_open) {
            let problem = "would let publishers choose any queue for their dead letters";
            return refuse(problem, "set dead-letter-routing-key too, or name an exchange");
        }
        Ok(())
    }

    /// The error is advice.
    fn check_key(&self, key: &str, value: &Value) -> Result<(), String> {
        let Some((merge, queues)) = rule_of(key) else {
            let served = KEYS
                .iter()
                .filter(|(name, merge, _)| *merge != Merge::Nothing || *name == ALTERNATE);
            let names: Vec<_> = served.map(|(name, ..)| *name).collect();
            return Err(format!("use one of {}", names.join(", ")));
        };
        if self.is_operator && ([ALTERNATE, "max-age"].contains(&key) || key.starts_with("dead-letter-")) {
            return Err("set it in an ordinary policy".to_owned());
        }
        if [ALTERNATE, DEAD_LETTER_KEY].contains(&key) {
            return Ok(short_text(value).map(drop)?);
        }
        if value.depth() > 1 {
            return Err("use a number, a string or a list".to_owned());
        }
        if merge == Merge::Nothing {
            return Ok(());
        }
        if key == "consumer-timeout" && !matches!(value, Value::Integer(1..)) {
            return Err("use a positive number of milliseconds".to_owned());
        }
        let mut arguments = Arguments::from([(format!("x-{key}"), value.clone())]);
        if queues == [Stream] {
            arguments.insert("x-queue-type".to_owned(), "stream".into());
        }
        let declared = QueueDeclaration::new(&self.vhost, "", true, false, &arguments);
        declared.map(drop).map_err(|refusal| refusal.advice.to_string())
    }

    /// True if the policy is one for such things, whatever their names.
    pub fn suits(&self, governed: PolicyTarget) -> bool {
        let knows = |key: &String| rule_of(key).is_some_and(|(_, queues)| queues.contains(&governed));
        self.apply_to.1.contains(&governed) && (governed == Exchange || self.definition.keys().all(knows))
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.definition.get(key)?.as_str()
    }

    pub fn alternate(&self) -> Option<ExchangeName> {
        Some(self.vhost.exchange(self.text(ALTERNATE)?))
    }

    pub fn dead_letter_exchange(&self) -> Option<DeadLetterExchange> {
        Some(DeadLetterExchange {
            vhost: self.vhost.clone(),
            exchange: self.text(DEAD_LETTER_EXCHANGE)?.to_owned(),
            key: self.text(DEAD_LETTER_KEY).map(str::to_owned),
        })
    }
}

impl QueueDeclaration {
    /// Returns the declaration under the definitions of its policy and its operator's policy.
    #[must_use]
    pub fn under<'a>(
        &self,
        governed: PolicyTarget,
        definitions: impl Iterator<Item = &'a Arguments>,
    ) -> QueueDeclaration {
        // A negative limit means none.
        let size = |value: &Value| match value {
            Value::Integer(number) => u64::try_from(*number).unwrap_or(u64::MAX),
            _ => u64::MAX,
        };
        let merge_of = |key: &str| rule_of(key).map_or(Merge::Nothing, |(merge, _)| merge);
        let mut wanted = Arguments::new();
        for (key, value) in definitions.flatten() {
            let is_higher = |known| merge_of(key) == Merge::Lowest && size(value) > size(known);
            if merge_of(key) != Merge::Nothing && !wanted.get(key).is_some_and(is_higher) {
                wanted.insert(key.clone(), value.clone());
            }
        }
        let mut arguments = self.arguments.clone();
        for (key, value) in wanted {
            let name = format!("x-{key}");
            // These are RabbitMQ's exceptions.
            let overrides = governed == Stream || (governed == QuorumQueue && key == "overflow");
            let is_lower = |own| merge_of(&key) == Merge::Lowest && size(&value) < size(own);
            if overrides || arguments.get(&name).is_none_or(is_lower) {
                arguments.insert(name, value);
            }
        }
        if !arguments.contains_key("x-dead-letter-exchange") {
            arguments.remove("x-dead-letter-routing-key");
        }
        Self::new(
            &self.vhost,
            &self.name,
            self.durable,
            self.auto_delete,
            &arguments,
        )
        .unwrap_or_else(|_| self.clone())
    }
}
