//! Makes the calls of the gRPC API, and converts their messages to domain types.

pub(crate) mod admin;
pub(crate) mod exchanges;
pub(crate) mod fetch;
pub(crate) mod groups;
pub(crate) mod log;
pub(crate) mod metadata;
pub(crate) mod mirrors;
pub(crate) mod produce;
pub(crate) mod queue_messages;
pub(crate) mod queues;
pub(crate) mod session;
pub(crate) mod transactions;
pub(crate) mod work;

use std::error::Error as _;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use http::uri::PathAndQuery;
use tidelog_api::call::{Call, StreamCall};
use tidelog_api::codec::SizedCodec;
use tidelog_api::{keys, older_brokers, v1};
use tidelog_types::advice::Explanation;
use tidelog_types::limits::MAX_GRPC_MESSAGE_BYTES;
use tidelog_types::{BrokerId, ErrorCode, LeaderEpoch, PartitionIndex, Refusal, TopicId, TopicPartition};
use tonic::client::Grpc;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::connection::{Channel, NoResponse};
use crate::error::{Error, ErrorKind, Result, SecurityHint};
use crate::metadata::LeaderHint;

/// Makes one attempt at a call. The timeout is sent to the broker and also enforced locally. An
/// error in the response stays there.
pub(crate) async fn unary<R: Call>(channel: Channel, message: R, timeout: Duration) -> Result<R::Response> {
    received(exchange(channel, message, timeout).await?)
}

/// Like [`unary`], but keeps the status of a call that was sent.
async fn exchange<R: Call>(
    channel: Channel,
    message: R,
    timeout: Duration,
) -> Result<Result<Response<R::Response>, Status>> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    let (mut grpc, path) = (ready(channel).await?, PathAndQuery::from_static(R::PATH));
    Ok(grpc.unary(request, path, SizedCodec::default()).await)
}

async fn open_stream<R: StreamCall>(
    channel: Channel,
    messages: impl Stream<Item = R> + Send + 'static,
) -> Result<Streaming<R::Response>> {
    let (mut grpc, path) = (ready(channel).await?, PathAndQuery::from_static(R::PATH));
    received(
        grpc.streaming(Request::new(messages), path, SizedCodec::default())
            .await,
    )
}

async fn ready(channel: Channel) -> Result<Grpc<Channel>> {
    let mut grpc = Grpc::new(channel)
        .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES);
    let readiness = grpc.ready().await;
    readiness.map_err(|failure| failure.to_error(ErrorKind::Unreachable).unsent())?;
    Ok(grpc)
}

fn received<T>(result: Result<Response<T>, Status>) -> Result<T> {
    result
        .map(Response::into_inner)
        .map_err(|status| status_error(&status))
}

/// Returns the request for the next page, or `None` after the last page.
pub(crate) fn next_page(token: String) -> Option<v1::PageRequest> {
    (!token.is_empty()).then_some(v1::PageRequest { size: 0, token })
}

/// Returns true if a broker refused a call because it belongs to another cluster.
fn is_of_other_cluster(status: &Status) -> bool {
    status.metadata().contains_key(keys::OTHER_CLUSTER)
}

/// Converts the gRPC status of a failed call into an error.
pub(crate) fn status_error(status: &Status) -> Error {
    let broken = status.source().is_some();
    let kind = match status.code() {
        // The address now belongs to a broker of a different cluster. Treat it as unreachable so
        // that other brokers are tried. If there are none, the metadata task reports the problem.
        Code::FailedPrecondition if is_of_other_cluster(status) => ErrorKind::Unreachable,
        Code::Unavailable => ErrorKind::Unreachable,
        Code::DeadlineExceeded => ErrorKind::TimedOut,
        // tonic uses this code both for a client-side timeout and for a call that the broker
        // dropped.
        Code::Cancelled => ErrorKind::TimedOut,
        // The last is HTTP/2's ENHANCE_YOUR_CALM, which follows many calls that were given up.
        Code::Unknown | Code::Internal | Code::ResourceExhausted if broken => ErrorKind::Unreachable,
        // The next attempt has a newer token, or is refused with the cause.
        Code::Unauthenticated if status.metadata().contains_key(keys::LOGIN_ENDED) => ErrorKind::Unreachable,
        Code::PermissionDenied | Code::Unauthenticated => ErrorKind::Denied,
        Code::Unimplemented => ErrorKind::Unsupported,
        Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => ErrorKind::InvalidArgument,
        _ => ErrorKind::Refused(ErrorCode::UnknownServerError),
    };
    // The text of a `NoResponse` error already names the call, the address and the cause.
    if let Some(unanswered) = status
        .source()
        .and_then(|source| source.downcast_ref::<NoResponse>())
    {
        if unanswered.security_failure.is_some() {
            let error = unanswered.to_error(ErrorKind::Unreachable);
            return error.with_security_hint(SecurityHint::Refusal);
        }
        let mut error = unanswered.to_error(kind);
        if unanswered.may_need_tls() {
            error = error.with_security_hint(SecurityHint::MayNeedTls);
        }
        return if is_refused(status) { error.unsent() } else { error };
    }
    let cause = root_cause(status);
    match (status.message(), cause) {
        (_, None) if is_unknown_method(status) => Error::new(
            kind,
            "the broker runs an older version that does not support this request",
        )
        .with_advice("upgrade the broker, or use another broker"),
        ("", None) => Error::new(kind, status.code().description()),
        (message, Some(cause)) if cause != message => Error::new(kind, format!("{message}: {cause}")),
        (message, None) if kind == ErrorKind::Unreachable || is_not_for_clients(status) => {
            Error::new(kind, message).turned_away()
        }
        (message, _) => Error::new(kind, message),
    }
}

/// Returns true if the broker lacks the method.
fn is_unknown_method(status: &Status) -> bool {
    status.code() == Code::Unimplemented
        && !is_not_for_clients(status)
        && older_brokers::lacks_method(status.message())
}

fn is_not_for_clients(status: &Status) -> bool {
    status.metadata().contains_key(keys::NOT_FOR_CLIENTS)
}

/// Returns the message of a broker that belongs to another cluster.
fn other_cluster(status: &Status) -> Explanation {
    match status.metadata().get(keys::ADVICE) {
        Some(advice) => {
            Explanation::from_whole(status.message().to_owned(), advice.to_str().unwrap_or_default())
        }
        None => older_brokers::explanation(status.message()),
    }
}

/// Returns true if the connection was refused.
fn is_refused(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        let io = error.downcast_ref::<std::io::Error>();
        if io.is_some_and(|io| io.kind() == std::io::ErrorKind::ConnectionRefused) {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Returns the innermost cause: "Connection refused" is more useful than "tcp connect error".
fn root_cause(status: &Status) -> Option<String> {
    let mut cause = status.source()?;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    Some(cause.to_string())
}

/// A partition-level refusal, with the leader that the broker named.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RefusalWithHint {
    pub(crate) error: Error,
    pub(crate) leader: Option<LeaderHint>,
    /// The indexes of the invalid records in a refused batch. Set only if the batch's other records
    /// could be stored without them.
    pub(crate) records: Vec<u32>,
}

impl RefusalWithHint {
    pub(crate) fn new(error: Error) -> Self {
        Self {
            error,
            leader: None,
            records: Vec::new(),
        }
    }
}

impl From<Error> for RefusalWithHint {
    fn from(error: Error) -> Self {
        Self::new(error)
    }
}

impl From<v1::Error> for RefusalWithHint {
    fn from(mut error: v1::Error) -> Self {
        let leader = error.leader.take().and_then(hint);
        let records = std::mem::take(&mut error.records);
        Self {
            error: Refusal::from(error).into(),
            leader,
            records,
        }
    }
}

pub(crate) fn hint(leader: v1::Leader) -> Option<LeaderHint> {
    Some(LeaderHint {
        broker: BrokerId::new(leader.broker_id)?,
        epoch: LeaderEpoch(leader.leader_epoch),
        address: leader.address,
    })
}

/// Fails if a response carries an error.
pub(crate) fn accepted(error: Option<v1::Error>) -> Result<()> {
    match error {
        Some(error) => Err(RefusalWithHint::from(error).error),
        None => Ok(()),
    }
}

/// Fails if a response carries an error, keeping the error's leader hint.
fn refused(error: Option<v1::Error>) -> Result<(), RefusalWithHint> {
    error.map_or(Ok(()), |error| Err(error.into()))
}

/// Encodes a topic id for a request.
fn id_bytes(id: TopicId) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

/// Returns the error for a malformed response.
pub(crate) fn malformed(what: &str) -> Error {
    let text = format!("the broker's response has no valid {what}");
    Error::new(ErrorKind::Corrupt, text)
        .with_advice("check that the client and broker versions are compatible")
}

fn topic_partition(topic: &str, partition: u32) -> Result<TopicPartition> {
    let topic = topic.parse().map_err(|_| malformed("topic name"))?;
    Ok(TopicPartition {
        topic,
        partition: PartitionIndex(partition),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_keeps_code_message_and_leader() {
        let refusal = RefusalWithHint::from(v1::Error {
            code: 6,
            message: "broker 2 leads".into(),
            leader: Some(v1::Leader {
                broker_id: 2,
                leader_epoch: 9,
                address: "two:7171".into(),
            }),
            records: vec![3],
            ..Default::default()
        });
        assert_eq!(refusal.error.code(), Some(ErrorCode::NotLeaderOrFollower));
        assert_eq!(refusal.records, [3]);
        let leader = refusal.leader.unwrap();
        assert_eq!(
            (leader.broker.get(), leader.epoch, leader.address.as_str()),
            (2, LeaderEpoch(9), "two:7171")
        );
    }

    #[test]
    fn unknown_method_or_service_asks_for_upgrade() {
        let asks = |message| {
            status_error(&Status::unimplemented(message))
                .message()
                .contains("upgrade")
        };
        assert!(asks(""));
        assert!(asks(
            "there is no /tidelog.v1.Queues/Create: this is a client listener"
        ));
        assert!(!asks("the peer listener does not serve this request"));
    }

    #[test]
    fn closed_connection_is_retriable_whatever_its_reason() {
        for code in [Code::Unknown, Code::Internal, Code::ResourceExhausted] {
            let mut status = Status::new(code, "h2 protocol error");
            status.set_source(std::sync::Arc::new(std::io::Error::other("too_many_resets")));
            assert_eq!(status_error(&status).kind(), ErrorKind::Unreachable, "{code}");
        }
    }

    #[test]
    fn grpc_statuses_map_to_error_kinds() {
        let kind = |code| status_error(&Status::new(code, "x")).kind();
        assert_eq!(kind(Code::Unavailable), ErrorKind::Unreachable);
        assert_eq!(kind(Code::DeadlineExceeded), ErrorKind::TimedOut);
        assert_eq!(kind(Code::PermissionDenied), ErrorKind::Denied);
        assert_eq!(kind(Code::InvalidArgument), ErrorKind::InvalidArgument);
        assert_eq!(
            kind(Code::Internal),
            ErrorKind::Refused(ErrorCode::UnknownServerError)
        );
    }
}
