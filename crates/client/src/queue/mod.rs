//! A queue's worker and its sender.
//!
//! | module | purpose |
//! | --- | --- |
//! | `builder`, `worker`, `message`, `sender` | the application's handles |
//! | `ledger` | the rules: credit, renewals, and acknowledgements until they are answered |
//! | `shared` | the ledger behind its lock, and the signals between handles and driver |
//! | `driver` | the task that keeps a stream open, and resumes it at another broker |

mod builder;
mod driver;
mod ledger;
mod message;
mod sender;
mod shared;
#[cfg(test)]
mod tests;
mod worker;

pub use builder::WorkerBuilder;
pub use message::{Confirmation, Message};
pub use sender::QueueSender;
pub use worker::Worker;

pub use crate::queue_types::{
    Acknowledgement, Hindrance, Outcome, QueueMessage, QueueRecord, ReceiveOptions, ReceivedMessages,
    RecordPosition,
};
