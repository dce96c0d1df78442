//! A binding, and its rule for headers.

use std::sync::Arc;

use tidelog_types::{ErrorCode, QueueId, Refusal};

use super::exchange::ExchangeKind;
use super::memory_id::MemoryQueueId;
use super::names::{ExchangeName, MAX_NAME_BYTES};
use super::value::{Arguments, Value, size_bytes};

const MATCH: &str = "x-match";
/// Maximum size of a binding's arguments, in bytes.
const MAX_ARGUMENTS_BYTES: usize = 4096;
/// Maximum nesting of arguments. Every broker must be able to decode a stored command.
const MAX_DEPTH: usize = 8;
/// A binding counts once more for each such part of its key and arguments, in bytes.
const UNIT_BYTES: usize = 256;
/// The argument with the filter policy of an SNS subscription.
pub(super) const FILTER: &str = "FilterPolicy";
/// Size of such a part of a filter, which can take twenty times as much once it is parsed.
const FILTER_UNIT_BYTES: usize = 16;

/// Queues are named by id, so a new queue of the same name inherits no binding.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    Queue(QueueId),
    Memory(MemoryQueueId),
    Exchange(ExchangeName),
}

/// All fields together identify a binding.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Binding {
    pub source: ExchangeName,
    pub destination: Destination,
    pub key: Arc<str>,
    pub arguments: Arguments,
}

/// The meaning of `x-match`.
#[derive(Clone, Copy)]
struct HeaderRule {
    needs_all: bool,
    /// True if the arguments that begin with `x-` are compared too.
    includes_x: bool,
}

impl Binding {
    pub fn size_bytes(&self) -> usize {
        self.key.len() + size_bytes(&self.arguments)
    }

    /// Returns how often the binding counts against the limit of bindings.
    pub(crate) fn weight(&self) -> usize {
        let filter = self.arguments.get(FILTER).and_then(Value::as_str);
        1 + self.size_bytes() / UNIT_BYTES + filter.map_or(0, str::len) / FILTER_UNIT_BYTES
    }

    /// Refuses a binding that an exchange of this kind cannot have.
    pub(crate) fn check(&self, kind: ExchangeKind) -> Result<(), Refusal> {
        let advice = if self.key.len() > MAX_NAME_BYTES {
            format!("use a key of up to {MAX_NAME_BYTES} bytes")
        } else if size_bytes(&self.arguments) > MAX_ARGUMENTS_BYTES
            || self.arguments.values().any(|value| value.depth() > MAX_DEPTH)
        {
            format!("use up to {MAX_ARGUMENTS_BYTES} bytes of arguments, nested at most {MAX_DEPTH} deep")
        } else if kind == ExchangeKind::Headers && self.header_rule().is_none() {
            format!("set {MATCH} to all, any, all-with-x or any-with-x")
        } else if kind == ExchangeKind::ConsistentHash && self.share().is_none() {
            "give the binding's weight as its key, such as 1".to_owned()
        } else {
            return Ok(());
        };
        let text = format!("invalid binding of exchange '{}'", self.source);
        Err(Refusal::new(ErrorCode::InvalidConfig, text).with_advice(advice))
    }

    /// Returns the key as a weight, for an exchange that hashes.
    pub(crate) fn share(&self) -> Option<u32> {
        self.key.parse().ok().filter(|weight| *weight > 0)
    }

    /// True if a headers exchange follows this binding. A void argument matches any value.
    pub(crate) fn matches(&self, headers: &Arguments) -> bool {
        let Some(rule) = self.header_rule() else {
            return false;
        };
        let mut results = self
            .arguments
            .iter()
            .filter(|(name, _)| name.as_str() != MATCH && (rule.includes_x || !name.starts_with("x-")))
            .map(|(name, wanted)| {
                headers.get(name).is_some_and(|value| match (wanted, value) {
                    (Value::Void, _) => true,
                    (Value::Text(one) | Value::Bytes(one), Value::Text(other) | Value::Bytes(other)) => {
                        one == other
                    }
                    _ => value == wanted,
                })
            });
        if rule.needs_all {
            results.all(|is_met| is_met)
        } else {
            results.any(|is_met| is_met)
        }
    }

    fn header_rule(&self) -> Option<HeaderRule> {
        let (needs_all, includes_x) = match self.arguments.get(MATCH).map_or(Some("all"), Value::as_str)? {
            "all" => (true, false),
            "any" => (false, false),
            "all-with-x" => (true, true),
            "any-with-x" => (false, true),
            _ => return None,
        };
        Some(HeaderRule {
            needs_all,
            includes_x,
        })
    }
}
