//! Shared test support: a cluster of scripted brokers, and default consumers and producers for it.
//!
//! The brokers speak real gRPC over loopback and share one in-memory [`Model`](model::Model). By
//! default they behave like real brokers: they store a batch once and in order, refuse requests for
//! another leader, and hold a fetch until there is data. A test injects faults explicitly:
//! `cluster.answer_produces(Reply::Silence)`.
//!
//! | module | purpose |
//! | --- | --- |
//! | `cluster` | the test's handle to the cluster |
//! | `defaults` | default consumers and producers |
//! | `session` | a member's stream, seen from the coordinator |
//! | `model`, `partition` | shared broker state, received requests, injected faults |
//! | `broker`, `log`, `groups`, `admin` | a broker and its three services |
//! | `queues` | a worker's stream, seen from the broker |
//! | `records` | batches and partition names |

/// Implements unused RPCs, each given as `name(Request) -> Response;`, by returning UNIMPLEMENTED.
macro_rules! unserved {
    ($($call:ident($request:ident) -> $response:ident;)+) => {$(
        async fn $call(
            &self,
            _: tonic::Request<v1::$request>,
        ) -> Result<tonic::Response<v1::$response>, tonic::Status> {
            Err(tonic::Status::unimplemented("no test asks for this"))
        }
    )+};
}

mod admin;
mod broker;
mod cluster;
mod defaults;
mod groups;
mod log;
mod model;
mod partition;
mod queues;
mod records;
mod session;

use std::time::Duration;

pub(crate) use cluster::FakeCluster;
pub(crate) use model::Reply;
pub(crate) use partition::Leadership;
pub(crate) use queues::FakeWork;
pub(crate) use records::{assigned, batch, partition, topic_id, value_at};
pub(crate) use session::FakeSession;

/// The default topic of the tests.
pub(crate) const TOPIC: &str = "t";

/// Timeout after which a test fails. Longer than any operation takes here.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Awaits a future, and panics if it exceeds the test timeout.
pub(crate) async fn within<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, what)
        .await
        .expect("done in time")
}
