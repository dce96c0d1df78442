//! Refusals that begin with RabbitMQ's words, which some clients search for.

use std::fmt::Display;

use tidelog_types::printable::Printable;
use tidelog_types::{ErrorCode, Refusal};

use super::names::{MAX_NAME_BYTES, RESERVED, Vhost, cut};
use super::value::Value;

/// The class of a refusal, from which a front end chooses its protocol's code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// A right is missing, a name is reserved, or a consumer is exclusive.
    AccessRefused,
    NotFound,
    /// A queue's name is taken by something that the caller cannot use.
    Locked,
    /// The request is invalid, or contradicts what exists.
    Precondition,
    /// The cluster's feature level is too low.
    Unsupported,
    /// The caller has reached its share of a stored count.
    Exhausted,
    /// The request may succeed later, or at another broker.
    Unavailable,
}

impl Fault {
    pub fn of(refusal: &Refusal) -> Self {
        match refusal.code {
            _ if refusal.shortage.is_some() => Self::Exhausted,
            ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::SaslAuthenticationFailed
            | ErrorCode::InvalidTopicException
            | ErrorCode::GroupMaxSizeReached => Self::AccessRefused,
            ErrorCode::ResourceNotFound | ErrorCode::GroupIdNotFound => Self::NotFound,
            ErrorCode::DuplicateResource => Self::Locked,
            ErrorCode::UnsupportedVersion => Self::Unsupported,
            ErrorCode::StaleBrokerEpoch => Self::Unavailable,
            code if code.is_retriable() => Self::Unavailable,
            _ => Self::Precondition,
        }
    }
}

/// Each method takes a name without the vhost's prefix.
impl Vhost {
    pub fn no_queue(&self, name: &str) -> Refusal {
        Refusal::new(
            ErrorCode::GroupIdNotFound,
            format!("no {}", self.subject("queue", name)),
        )
    }

    pub fn no_exchange(&self, name: &str) -> Refusal {
        Refusal::new(
            ErrorCode::ResourceNotFound,
            format!("no {}", self.subject("exchange", name)),
        )
    }

    pub fn locked(&self, name: &str) -> Refusal {
        let text = format!(
            "cannot obtain exclusive access to locked {}",
            self.subject("queue", name)
        );
        Refusal::new(ErrorCode::DuplicateResource, text)
            .with_advice("use the connection and the `exclusive` flag that declared it, or another name")
    }

    /// Refuses to declare a name that the vhost `first` has declared. `kind` is `queue` or
    /// `exchange`.
    pub fn check_own(&self, first: &Self, kind: &str, name: &str) -> Result<(), Refusal> {
        if first.prefix() == self.prefix() {
            return Ok(());
        }
        let other = first.subject(kind, first.local(&[self.prefix(), name].concat()));
        let text = format!("{} would be the same as {other}", self.subject(kind, name));
        Err(Refusal::new(ErrorCode::InvalidConfig, text)
            .with_advice("rename one of them, or declare it passively"))
    }

    pub fn in_exclusive_use(&self, name: &str) -> Refusal {
        let text = format!("{} in exclusive use", self.subject("queue", name));
        Refusal::new(ErrorCode::GroupMaxSizeReached, text)
    }

    pub fn queue_in_use(&self, name: &str) -> Refusal {
        Refusal::new(
            ErrorCode::NonEmptyGroup,
            format!("{} in use", self.subject("queue", name)),
        )
    }

    pub fn queue_not_empty(&self, name: &str) -> Refusal {
        Refusal::new(
            ErrorCode::NonEmptyGroup,
            format!("{} not empty", self.subject("queue", name)),
        )
    }

    pub fn no_stream_property(&self, name: &str, property: &str) -> Refusal {
        let text = format!(
            "invalid property '{property}' for {}",
            self.subject("queue", name)
        );
        Refusal::new(ErrorCode::InvalidConfig, text)
            .with_advice("declare a stream as durable, and neither exclusive nor auto-delete")
    }

    /// Refuses a name that only brokers give. `kind` is `queue` or `exchange`.
    pub fn check_unreserved(&self, kind: &str, name: &str) -> Result<(), Refusal> {
        if !name.starts_with(RESERVED) {
            return Ok(());
        }
        let text = format!(
            "{kind} name '{}' contains reserved prefix '{RESERVED}*' in vhost '{self}'",
            quoted(name)
        );
        Err(Refusal::new(ErrorCode::InvalidTopicException, text).with_advice("choose another name"))
    }

    /// Returns the words for a queue or an exchange in a message.
    pub(crate) fn subject(&self, kind: &str, name: &str) -> String {
        format!("{kind} '{}' in vhost '{self}'", quoted(name))
    }
}

pub(super) fn quoted(text: &str) -> Printable<'_> {
    Printable(cut(text, MAX_NAME_BYTES))
}

pub(super) fn invalid_argument(subject: &str, argument: &str, advice: &str) -> Refusal {
    Refusal::new(
        ErrorCode::InvalidConfig,
        format!("invalid arg '{argument}' for {subject}"),
    )
    .with_advice(advice)
}

/// Returns the name of an exchange or a routing key. The error is advice.
pub(super) fn short_text(value: &Value) -> Result<&str, &'static str> {
    value
        .as_str()
        .filter(|text| text.len() <= MAX_NAME_BYTES)
        .ok_or("use a string of up to 255 bytes")
}

/// Refuses a second declaration whose argument differs from that of the first.
pub(super) fn check_equal<T: PartialEq + Display>(
    subject: &str,
    argument: &str,
    [received, current]: [Option<T>; 2],
) -> Result<(), Refusal> {
    if received == current {
        return Ok(());
    }
    let [received, current] = [received, current]
        .map(|value| value.map_or_else(|| "none".to_owned(), |value| format!("'{value}'")));
    let text =
        format!("inequivalent arg '{argument}' for {subject}: received {received} but current is {current}");
    Err(Refusal::new(ErrorCode::InvalidConfig, text))
}
