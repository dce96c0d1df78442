//! The table: for every call, the requests with the largest response and the longest work.
//!
//! Counts are those of the limits, and are scaled by the fixture. A row that removes something
//! creates it first, or follows the rows that need it.

mod amqp_calls;
pub(super) mod contents;
pub(super) mod grpc_calls;
pub(super) mod http_calls;
pub(super) mod kafka_calls;
mod rabbitmq_calls;
mod sns_calls;
mod sqs_calls;

use super::fixture::Recipe;

pub fn recipes() -> Vec<Recipe> {
    [
        grpc_calls::ROWS,
        kafka_calls::ROWS,
        http_calls::REGISTRY,
        http_calls::API,
        sqs_calls::ROWS,
        sns_calls::ROWS,
        amqp_calls::ROWS,
        rabbitmq_calls::ROWS,
    ]
    .concat()
}
