//! The context of a request: its listener, its connection and its caller.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tidelog_broker::service::access::authorizer::Direction;
use tidelog_broker::service::{Caller, Listener, Services};
use tidelog_broker_net::Usage;
use tidelog_fair::Pool;
use tidelog_kafka::apis::ServedRequest;
use tidelog_kafka::{Request, RequestInfo, StrBytes, errors};
use tidelog_types::{ErrorCode, Refusal};

use crate::connection_members::{ConnectionMembers, MemberKey};
use crate::convert::text;
use crate::fetch_session::NumberedSession;
use crate::kept_positions::KeptPositions;
use crate::lists::Lists;
use crate::overtaking::RefusedBatches;
use crate::refused_requests::RefusedRequests;
use crate::response::Response;
use crate::settings::KafkaSettings;
use crate::share_members::ShareMembers;
use crate::share_session::ShareSession;

/// The services and settings of one Kafka listener.
pub(crate) struct KafkaApi {
    pub(crate) services: Services,
    pub(crate) listener: Listener,
    pub(crate) settings: KafkaSettings,
    pub(crate) refused_requests: RefusedRequests,
    /// Shared by all of this broker's listeners.
    pub(crate) share_members: Arc<ShareMembers>,
    pub(crate) group_lists: Lists,
    pub(crate) transaction_lists: Lists,
    pub(crate) parting_bytes: Pool,
}

impl Deref for KafkaApi {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.services
    }
}

/// State shared by the requests of one connection.
#[derive(Default)]
pub(crate) struct Connection {
    /// A later connection to this broker has a higher number.
    pub(crate) number: u64,
    pub(crate) members: ConnectionMembers,
    pub(crate) kept_positions: KeptPositions,
    pub(crate) fetch_session: tokio::sync::Mutex<Option<NumberedSession>>,
    pub(crate) share_sessions: tokio::sync::Mutex<HashMap<MemberKey, ShareSession>>,
    /// Batches that were refused immediately, when the broker tried to append them.
    pub(crate) refused: RefusedBatches<()>,
    /// Batches whose final result was a retriable error. That result may be known only long after
    /// the append.
    pub(crate) failed: RefusedBatches<ErrorCode>,
    /// True if the client is known to display the error of a failed FindCoordinator request. This
    /// is inferred from the software name in its ApiVersions request.
    pub(crate) shows_coordinator_error: AtomicBool,
    /// True once the connection has carried a group member's request or a commit.
    pub(crate) serves_member: AtomicBool,
    /// Number of FindCoordinator requests that wait for their turn.
    pub(crate) queued_lookups: tokio::sync::watch::Sender<usize>,
}

/// The context of a request: everything except its body.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) api: Arc<KafkaApi>,
    pub(crate) caller: Arc<Caller>,
    pub(crate) connection: Arc<Connection>,
    pub(crate) usage: Arc<Usage>,
    pub(crate) info: RequestInfo,
}

impl Call {
    pub(crate) fn version(&self) -> i16 {
        self.info.version
    }

    /// Decodes the request body. A malformed body closes the connection.
    pub(crate) fn read<M: ServedRequest>(&self, request: Request) -> Result<M, Response> {
        let decoded = request.decode::<M>();
        decoded.map_err(|refused| self.api.close_for(&refused, &self.caller))
    }

    pub(crate) fn respond<M: ServedRequest>(&self, response: &M::Response) -> Response {
        match self.info.encode_response::<M>(response) {
            Ok(frame) => Response::frame(frame),
            Err(refused) => self.api.close_for(&refused, &self.caller),
        }
    }

    /// Converts an error code to one that this API version knows.
    pub(crate) fn code(&self, code: ErrorCode) -> i16 {
        errors::code(code, self.info.api.key, self.info.version)
    }

    /// Returns the value for a response's `throttle_time_ms`.
    pub(crate) fn throttle_time_ms(&self, direction: Direction) -> i32 {
        self.caller.throttle_time(direction).as_millis() as i32
    }

    /// Notes that heartbeats or commits use this connection, so that a quota does not stall it.
    pub(crate) fn note_member(&self) {
        self.connection.serves_member.store(true, Ordering::Relaxed);
    }

    /// Returns the error code and message of a result, which are 0 and none for a success.
    pub(crate) fn outcome<T>(&self, result: &Result<T, Refusal>) -> (i16, Option<StrBytes>) {
        let refusal = result.as_ref().err();
        refusal.map_or((0, None), |refusal| self.code_and_message(refusal))
    }

    /// Returns the error code and the human-readable message of a refusal.
    pub(crate) fn code_and_message(&self, refusal: &Refusal) -> (i16, Option<StrBytes>) {
        (self.code(refusal.code), Some(text(&refusal.message)))
    }
}
