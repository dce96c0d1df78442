//! The error type of this crate.

use std::fmt;
use std::sync::Arc;

use tidelog_types::advice::{Explanation, HasAdvice, without_advice};
use tidelog_types::{ErrorCode, InvalidName, Refusal, TopicName};

/// The category of an [`Error`], which determines how a caller should handle it.
///
/// Before a call fails with a *retriable* error ([`Error::is_retriable`]), the client has retried
/// until the call's timeout; the same call may succeed later. After a *non-retriable* error the
/// same call will fail again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The cluster refused the call with a Kafka error code. Retriable according to
    /// [`ErrorCode::is_retriable`], with one exception: the error is not retriable if the topic was
    /// deleted, or did not appear while the client waited for it.
    Refused(ErrorCode),
    /// No broker could be reached: check the bootstrap addresses and the network. Retriable.
    Unreachable,
    /// The call timed out. [`Error::maybe_written`] shows whether a record may still be in the log.
    /// Retriable.
    TimedOut,
    /// The producer, consumer or worker was closed, or the client's runtime has ended: create a new
    /// one. Not retriable.
    Closed,
    /// The producer's buffer is full: wait, or use the call that waits for space. Retriable.
    BufferFull,
    /// An argument is invalid, or does not fit the topic: fix the program. Not retriable.
    InvalidArgument,
    /// Data fails its checksum or does not parse: alert the cluster's operator. Not retriable.
    Corrupt,
    /// A record's key or value is not what the program expects: it is null, malformed, or of
    /// another type. Set the record aside, or fix its producer. Not retriable.
    Decode,
    /// A handler has failed permanently, and its runner has
    /// [`GiveUp::Stop`](crate::handler::GiveUp). Not retriable.
    GaveUp,
    /// The login or a certificate was refused, or this client is not permitted to make the call.
    /// Not retriable.
    Denied,
    /// The broker is older than the client and does not support this call. Not retriable.
    Unsupported,
    /// The brokers that respond at this client's addresses all belong to a different cluster.
    /// Either the addresses are wrong, or the cluster was replaced. The message names both cluster
    /// ids. A client never switches clusters, so check the addresses and create a new client. Not
    /// retriable.
    ForeignCluster,
}

/// The error of a failed call. Cheap to clone: all records of a failed batch share one error.
///
/// ```
/// use tidelog_client::{Error, ErrorKind};
///
/// fn worth_another_try(error: &Error) -> bool {
///     // Resending a record that may have been written could store it twice.
///     error.is_retriable() && !error.maybe_written()
/// }
/// assert!(!worth_another_try(&Error::new(ErrorKind::Closed, "the producer was closed")));
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Error {
    kind: ErrorKind,
    message: Arc<Explanation>,
    maybe_written: bool,
    /// True if the broker's message warns that the request may have taken effect.
    warns_of_unknown_outcome: bool,
    /// True if a broker turned the call away, with a message that says where else to go.
    is_turned_away: bool,
    /// True if this error must not be retried, even though its error code is normally retriable.
    is_final: bool,
    /// True if the request was never sent, because nothing listened at the address.
    is_unsent: bool,
    security_hint: Option<SecurityHint>,
    /// The address that did not respond, and the cause alone.
    no_response: Option<Arc<(String, String)>>,
    end_offset: Option<u64>,
}

/// The part that TLS may have in a failed connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SecurityHint {
    /// The connection could not be secured. Calls retry this, because a broker's certificate may be
    /// renewed meanwhile.
    Refusal,
    /// A plain-text connection was closed.
    MayNeedTls,
}

/// `Result` with this crate's [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Creates an error with `maybe_written` set to false.
    pub fn new(kind: ErrorKind, message: impl Into<Arc<str>>) -> Self {
        let message: Arc<str> = message.into();
        Self::explained(kind, Explanation::from(&*message))
    }

    pub(crate) fn explained(kind: ErrorKind, message: Explanation) -> Self {
        Self {
            kind,
            message: Arc::new(message),
            maybe_written: false,
            warns_of_unknown_outcome: false,
            is_turned_away: false,
            is_final: false,
            is_unsent: false,
            security_hint: None,
            no_response: None,
            end_offset: None,
        }
    }

    #[must_use]
    pub(crate) fn with_security_hint(mut self, hint: SecurityHint) -> Self {
        self.security_hint = Some(hint);
        self
    }

    /// Records that `address` did not respond, and why.
    #[must_use]
    pub(crate) fn with_no_response(mut self, address: &str, cause: String) -> Self {
        self.no_response = Some(Arc::new((address.to_owned(), cause)));
        self
    }

    /// Returns the message for a sentence that names `address` already.
    pub(crate) fn message_at(&self, address: &str) -> &str {
        match self.no_response.as_deref() {
            Some((at, cause)) if at == address => cause,
            _ => self.message(),
        }
    }

    pub(crate) fn security_hint(&self) -> Option<SecurityHint> {
        self.security_hint
    }

    /// Returns true if the client's login or certificate, or the broker's, was refused.
    pub(crate) fn is_login_refusal(&self) -> bool {
        self.kind == ErrorKind::Denied || self.security_hint == Some(SecurityHint::Refusal)
    }

    /// Marks the request as never sent.
    #[must_use]
    pub(crate) fn unsent(mut self) -> Self {
        self.is_unsent = true;
        self
    }

    /// Returns true if the call may have taken effect despite the error.
    pub fn is_outcome_unknown(&self) -> bool {
        let is_late = self.kind == ErrorKind::Refused(ErrorCode::RequestTimedOut);
        !self.is_unsent && (is_late || self.warns_of_unknown_outcome || self.is_lost_connection())
    }

    /// Makes the error non-retriable regardless of its code, because retrying is known not to help.
    #[must_use]
    pub fn into_final(mut self) -> Self {
        self.is_final = true;
        self
    }

    /// If this is an unknown-topic or unknown-partition error, makes it non-retriable. Called once
    /// the client has waited long enough for the topic to appear.
    #[must_use]
    pub(crate) fn final_if_unknown_topic(self) -> Self {
        if self.is_unknown_topic() {
            self.into_final()
        } else {
            self
        }
    }

    /// Returns true if the error is about an unknown topic, partition or topic id.
    pub(crate) fn is_unknown_topic(&self) -> bool {
        matches!(
            self.kind,
            ErrorKind::Refused(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId)
        )
    }

    /// Sets whether the record may be in the log although the call failed.
    #[must_use]
    pub fn with_maybe_written(mut self, maybe_written: bool) -> Self {
        self.maybe_written = maybe_written;
        self
    }

    /// Prefixes the message with `what`, unless the message already contains it. `what` names the
    /// operation or its subject.
    #[must_use]
    pub fn context(mut self, what: impl fmt::Display) -> Self {
        let what = what.to_string();
        if !mentions(self.message(), &what) {
            self.message = Arc::new(self.message.context(what));
        }
        self
    }

    /// Replaces the advice at the end of the message, for a caller that knows better what to do.
    #[must_use]
    pub fn with_advice(mut self, advice: &str) -> Self {
        self.message = Arc::new(self.message.with_advice(advice));
        self
    }

    #[must_use]
    pub(crate) fn turned_away(mut self) -> Self {
        self.is_turned_away = true;
        self
    }

    /// Returns true if the message already says what to do.
    pub(crate) fn has_advice(&self) -> bool {
        self.advice().is_some() || self.is_turned_away || self.is_login_refusal()
    }

    /// Returns the error's text without its advice.
    pub(crate) fn fact(&self) -> String {
        without_advice(&self.to_string(), self.message.advice()).to_owned()
    }

    /// Returns the kind of error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the Kafka error code, if the cluster refused the call.
    pub fn code(&self) -> Option<ErrorCode> {
        match self.kind {
            ErrorKind::Refused(code) => Some(code),
            _ => None,
        }
    }

    /// Returns the partition's end, if [`Producer::send_at`](crate::Producer::send_at) expected
    /// another offset. Every record below it is committed.
    pub fn end_offset(&self) -> Option<u64> {
        self.end_offset
    }

    /// Returns true if a newer instance has taken over the transactional id, or if the cluster has
    /// forgotten the id. The program should stop.
    pub fn is_fenced(&self) -> bool {
        matches!(
            self.code(),
            Some(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerIdMapping)
        )
    }

    /// Returns the message, without the error code's name.
    pub fn message(&self) -> &str {
        self.message.as_str()
    }

    /// Returns the advice with which [`Error::message`] ends, if its sender has set it apart.
    pub fn advice(&self) -> Option<&str> {
        let advice = self.message.advice();
        (!advice.is_empty()).then_some(advice)
    }

    /// Returns true if the same call may succeed later. For a send, this does not mean that a retry
    /// is harmless: see [`Error::maybe_written`].
    ///
    /// Retrying while this is true does not loop forever on a missing topic. An unknown-topic error
    /// is retriable only for as long as the brokers' metadata might be lagging, and an error about
    /// a deleted topic is never retriable.
    pub fn is_retriable(&self) -> bool {
        match self.kind {
            _ if self.is_final => false,
            ErrorKind::Refused(code) => code.is_retriable(),
            ErrorKind::Unreachable | ErrorKind::TimedOut | ErrorKind::BufferFull => true,
            _ => false,
        }
    }

    /// Returns true if the call failed because this client lacks a right or a valid login. The
    /// message names what is missing.
    pub fn is_denied(&self) -> bool {
        matches!(
            self.kind,
            ErrorKind::Denied
                | ErrorKind::Refused(
                    ErrorCode::TopicAuthorizationFailed
                        | ErrorCode::GroupAuthorizationFailed
                        | ErrorCode::ClusterAuthorizationFailed
                        | ErrorCode::TransactionalIdAuthorizationFailed
                )
        )
    }

    /// Returns true if the record may have been written although the call failed. This happens if
    /// the request timed out after it was sent, or if the broker returned an error after appending
    /// the record. If false, the record is definitely not in the log.
    pub fn maybe_written(&self) -> bool {
        self.maybe_written
    }

    /// Returns true if the client's metadata was out of date. The client refreshes it
    /// automatically.
    pub fn needs_metadata(&self) -> bool {
        match self.kind {
            ErrorKind::Refused(code) => code.needs_metadata(),
            ErrorKind::Unreachable => true,
            _ => false,
        }
    }

    /// Prefixes the message with the topic's name, unless the message already contains it.
    #[must_use]
    pub(crate) fn about_topic(self, topic: &TopicName) -> Self {
        if mentions(self.message(), topic.as_str()) {
            return self;
        }
        self.context(format!("topic {topic}"))
    }

    /// Returns true if no broker responded.
    pub(crate) fn is_lost_connection(&self) -> bool {
        matches!(self.kind, ErrorKind::Unreachable | ErrorKind::TimedOut)
    }

    pub(crate) fn invalid(message: impl Into<Arc<str>>) -> Self {
        Self::new(ErrorKind::InvalidArgument, message)
    }
}

impl From<tidelog_api::v1::Error> for Error {
    fn from(error: tidelog_api::v1::Error) -> Self {
        Refusal::from(error).into()
    }
}

impl From<Refusal> for Error {
    fn from(error: Refusal) -> Self {
        Self {
            end_offset: error.end_offset.map(|end| end.0),
            warns_of_unknown_outcome: error.is_outcome_unknown,
            ..Self::explained(ErrorKind::Refused(error.code), error.explanation())
        }
    }
}

impl From<InvalidName> for Error {
    fn from(error: InvalidName) -> Self {
        Self::invalid(error.to_string())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let ErrorKind::Refused(code) = self.kind {
            write!(f, "{code}: ")?;
        }
        f.write_str(self.message())?;
        if self.maybe_written && !self.warns_of_unknown_outcome {
            f.write_str(" (the record may have been written)")?;
        }
        Ok(())
    }
}

/// Shows the message too, since a `main` that returns an error prints this.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            ErrorKind::Refused(_) => write!(f, "{self}"),
            kind => write!(f, "{kind:?}: {self}"),
        }
    }
}

impl std::error::Error for Error {}

/// Returns true if `sentence` contains `what` as a whole word.
fn mentions(sentence: &str, what: &str) -> bool {
    let ends = |c: Option<char>| c.is_none_or(|c| !c.is_alphanumeric() && !matches!(c, '-' | '_'));
    sentence.match_indices(what).any(|(at, _)| {
        ends(sentence[..at].chars().next_back()) && ends(sentence[at + what.len()..].chars().next())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_properties_follow_error_code() {
        let refused = |code| Error::from(Refusal::new(code, "because"));
        let moved = refused(ErrorCode::NotLeaderOrFollower);
        assert!(moved.is_retriable() && moved.needs_metadata());
        let large = refused(ErrorCode::MessageTooLarge);
        assert!(!large.is_retriable() && !large.needs_metadata() && !large.maybe_written());
        assert_eq!(large.to_string(), "MESSAGE_TOO_LARGE: because");
    }

    #[test]
    fn context_is_not_duplicated() {
        let context = |message: &str, what: &str| {
            let error = Error::new(ErrorKind::Unreachable, message).context(what);
            error.message().to_owned()
        };
        assert_eq!(context("there is no group g", "group g"), "there is no group g");
        assert_eq!(context("one:7171: refused", "one:7171"), "one:7171: refused");
        assert_eq!(context("refused", "one:7171"), "one:7171: refused");
        assert_eq!(context("t-10 is damaged", "t-1"), "t-1: t-10 is damaged");
        assert_eq!(context("not-t-1 is damaged", "t-1"), "t-1: not-t-1 is damaged");
        let topic = |message: &str| {
            let error = Error::new(ErrorKind::Unreachable, message);
            error.about_topic(&"orders".parse().unwrap()).message().to_owned()
        };
        assert_eq!(
            topic("topic \"orders\" does not exist"),
            "topic \"orders\" does not exist"
        );
        assert_eq!(topic("nobody answers"), "topic orders: nobody answers");
    }

    #[test]
    fn message_mentions_possible_write() {
        let error = Error::new(ErrorKind::TimedOut, "no answer within 30 s").with_maybe_written(true);
        assert_eq!(
            error.to_string(),
            "no answer within 30 s (the record may have been written)"
        );
        assert_eq!(
            error.context("orders-3").message(),
            "orders-3: no answer within 30 s"
        );
        let text = |refusal: Refusal| Error::from(refusal).with_maybe_written(true).to_string();
        let warning = Refusal::new(ErrorCode::RequestTimedOut, "the outcome is open");
        assert_eq!(
            text(warning.with_unknown_outcome()),
            "REQUEST_TIMED_OUT: the outcome is open"
        );
        let named = Refusal::new(ErrorCode::RequestTimedOut, "group may or may not is slow");
        assert!(text(named).ends_with("(the record may have been written)"));
    }

    #[test]
    fn name_with_semicolon_survives_change_of_advice() {
        let bare = Refusal::new(ErrorCode::UnknownMemberId, "group a; b has no member m");
        for refusal in [bare.clone(), bare.with_advice("rejoin the group")] {
            let error = Error::from(refusal).context("commit");
            assert_eq!(
                error.fact(),
                "UNKNOWN_MEMBER_ID: commit: group a; b has no member m"
            );
            let error = error.with_advice("wait");
            assert_eq!(error.message(), "commit: group a; b has no member m; wait");
            assert_eq!(error.advice(), Some("wait"));
        }
    }
}
