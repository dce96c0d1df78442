//! Amazon SNS, as far as it delivers to queues. A `topic` and a `queue` are names.
//!
//! - `request`, `response`: the actions' parameters and results
//! - [`attributes`]: those of topics and subscriptions, and their allowed values
//! - `notification`: the envelope in which a queue gets a message

pub mod attributes;
mod decode;
mod notification;
mod request;
mod response;
#[cfg(test)]
mod tests;

pub(crate) use decode::{decode, unserved};
pub use notification::Notification;
pub use request::{Publication, Request, SubscriptionAction, SubscriptionName, TopicAction};
pub(crate) use response::members;
pub use response::{ListedSubscription, Receipt, Response};

/// Number of topics or subscriptions in one list.
pub const PAGE_SIZE: usize = 100;
