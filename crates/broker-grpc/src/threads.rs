//! The layer that moves calls to the threads for long work.

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use tidelog_broker::service::Principal;
use tidelog_broker_net::http::HttpConnection;
use tidelog_fair::Cpu;

/// The calls that stay on the async workers, because every message waits for them. Each hands over
/// the work that its input can make long.
const QUICK: [&str; 12] = [
    "/tidelog.v1.Log/Produce",
    "/tidelog.v1.Log/ProduceStream",
    "/tidelog.v1.Log/Fetch",
    "/tidelog.v1.Log/FetchStream",
    "/tidelog.v1.Queues/Receive",
    "/tidelog.v1.Queues/Acknowledge",
    "/tidelog.v1.Queues/Work",
    "/tidelog.v1.Groups/Session",
    "/tidelog.v1.Groups/Commit",
    "/tidelog.v1.Transactions/End",
    "/tidelog.v1.Transactions/CommitOffsets",
    "/grpc.health.v1.Health/Check",
];

pub(crate) async fn choose(State(cpu): State<Cpu>, request: Request, next: Next) -> Response {
    if QUICK.contains(&request.uri().path()) {
        return next.run(request).await;
    }
    let connection = HttpConnection::of(request.extensions());
    let principal = request.extensions().get().unwrap_or(&Principal::Anonymous);
    let party = principal.party(Some(connection.origin.address));
    Box::pin(
        connection
            .long_calls
            .run(&cpu, &party, Box::pin(next.run(request))),
    )
    .await
}
