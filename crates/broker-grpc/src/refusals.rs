//! Encoding of errors for gRPC. There are two kinds:
//!
//! 1. If Tidelog refuses an operation, the error is part of the response, as a [`v1::Error`] with
//!    Kafka's error code. It is attached to the affected partition, topic or group, or else to the
//!    whole request.
//! 2. If the call itself fails, the error is a gRPC status. This happens when the call is meant for
//!    another cluster or listener, the method does not exist, the broker is stopping, or the
//!    response has no field for the error ([`malformed`], [`denied`]). Earlier requests on the
//!    same stream may still have taken effect.

use tidelog_broker::service::{Caller, TopicRef};
use tidelog_cluster::image::ClusterImage;
use tidelog_proto::v1;
use tidelog_types::limits::MAX_PARTITIONS_PER_REQUEST;
use tidelog_types::{BrokerId, ErrorCode, Refusal, TopicId};
use tonic::{Response, Status};

/// Converts a refusal to its protobuf message. If the refusal redirects the caller to another
/// broker, adds that broker's address for the listener that received the call.
pub(super) fn refusal(caller: &Caller, image: &ClusterImage, error: Refusal) -> v1::Error {
    let mut error = v1::Error::from(error);
    if let Some(leader) = &mut error.leader
        && let Some(broker) = BrokerId::new(leader.broker_id)
    {
        leader.address = caller.listener.address(image, broker);
    }
    error
}

/// A response with an error field for the whole request.
pub(super) trait Refusable: Default {
    /// Builds a response that contains only the error.
    fn refused(error: v1::Error) -> Self;
}

macro_rules! refusable {
    ($($answer:ident)*) => {
        $(impl Refusable for v1::$answer {
            #[allow(clippy::field_reassign_with_default, reason = "some responses have no other field")]
            fn refused(error: v1::Error) -> Self {
                let mut response = Self::default();
                response.error = Some(error);
                response
            }
        })*
    };
}

refusable! {
    MetadataResponse DescribeTopicResponse UpdateFeaturesResponse
    CreateTopicResponse AlterTopicConfigsResponse AddPartitionsResponse
    DeleteTopicResponse RestoreTopicResponse
    CheckBucketResponse ClaimBucketResponse ListConnectionsResponse CloseConnectionsResponse
    ListRestorePointsResponse CreateTopicFromPointResponse RefillPartitionsResponse ResumeRetentionResponse
    AlterMirrorResponse ListMirrorsResponse
    MovePartitionsResponse SetMoveRateResponse RetireBrokerResponse SetVotersResponse ListPlacementsResponse
    CommitResponse OffsetsResponse ListGroupsResponse
    AlterSecurityResponse ListSecurityResponse RefusedResponse RightsResponse
    ReceiveResponse AcknowledgeResponse CreateQueueResponse AlterQueueResponse DescribeQueueResponse
    ListQueuesResponse InspectResponse ListDeadLettersResponse RedriveResponse PurgeQueueResponse
    DeleteQueueResponse LocateQueueResponse PeekResponse FreeLocksResponse
    TransactionResponse ListTransactionsResponse DescribeTransactionResponse HangingResponse
    ListSchemasResponse GetSchemaResponse RegisterSchemaResponse DeleteSchemaResponse
    ConfigureSchemasResponse
    ListVhostQueuesResponse
    ListExchangesResponse DescribeExchangeResponse ListBindingsResponse DescribeDeclaredQueueResponse
    ListPoliciesResponse
    RouteResponse RoutingChangeResponse PublishResponse
}

/// Builds the gRPC response from a request's result or refusal.
pub(super) fn respond<A: Refusable>(answer: Result<A, impl Into<v1::Error>>) -> Response<A> {
    Response::new(answer.unwrap_or_else(|error| A::refused(error.into())))
}

/// Builds the status for an invalid request whose response has no field for the error.
pub(super) fn malformed(what: impl Into<String>) -> Status {
    Status::invalid_argument(what)
}

/// Builds the status for a call that lacks a right, if its response has no field for the error.
pub(super) fn denied(refusal: Refusal) -> Status {
    Status::permission_denied(refusal.message)
}

/// Builds the status for a call that ends because the broker is stopping.
pub(super) fn stopping() -> Status {
    Status::unavailable("the broker is stopping; connect to another broker")
}

/// Refuses a request for too many partitions.
pub(super) fn check_count(partitions: usize) -> Result<(), Status> {
    if partitions > MAX_PARTITIONS_PER_REQUEST {
        return Err(malformed(format!(
            "the request has {partitions} partitions, but at most {MAX_PARTITIONS_PER_REQUEST} are \
             allowed; split the request"
        )));
    }
    Ok(())
}

/// Builds the refusal for a page token that this method did not issue.
pub(super) fn invalid_token() -> Refusal {
    let text = "invalid page token";
    Refusal::new(ErrorCode::InvalidRequest, text)
        .with_advice("use the previous page's next_token, or omit it")
}

/// Parses a request's optional topic id. Only its length can be invalid.
pub(super) fn topic_id(named: Option<&[u8]>) -> Result<Option<TopicId>, Refusal> {
    let Some(bytes) = named else {
        return Ok(None);
    };
    TopicId::from_slice(bytes).map(Some).ok_or_else(|| {
        let text = format!("a topic id must have 16 bytes, not {}", bytes.len());
        Refusal::new(ErrorCode::InvalidRequest, text)
    })
}

/// Returns the topic that a request names, with its id if given.
pub(super) fn topic_ref(name: String, id: Option<&[u8]>) -> Result<TopicRef, Refusal> {
    Ok(TopicRef::Named {
        name: name.into(),
        id: topic_id(id)?,
    })
}
