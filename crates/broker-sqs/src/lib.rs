//! The SQS front end: decodes a request, calls the queue service, and encodes the result.
//!
//! An SQS queue is a queue, and its messages are the records of that queue's topic. Any broker
//! serves every action. [`tidelog_sqs`] has the wire formats, and the services check all rights.
//!
//! - `front_end`: one HTTP request, from its head to its response
//! - `login`: its caller
//! - `call`, `dispatch`: its context, and the handler of its action
//! - `queues`, `attributes`: creating and changing queues, whose attributes are configs and notes
//! - `send`, `receive`, `receipts`, `moves`: the actions on messages
//! - `sns`: SNS's topics, subscriptions and publishes
//! - `records`: between messages and records
//! - `identity`: a message's id and sequence number
//! - `errors`: between refusals and SQS's errors

mod accounts;
mod attributes;
mod call;
mod dispatch;
mod errors;
mod front_end;
mod identity;
mod login;
mod moves;
mod queues;
mod receipts;
mod receive;
mod records;
mod send;
mod sns;

pub use call::SqsSettings;
pub use front_end::{LISTENER, routes};
pub use tidelog_sqs::{Action, Service};
