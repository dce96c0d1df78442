//! The drivers of transactions. [`tidelog_transaction`] has the coordinator's rules.
//!
//! - `kind`, `codec`: run the state machine on `__transaction_state`
//! - `jobs`: delivers its replies, and sends its markers
//! - `markers`: writes a marker at this broker or another
//! - `coordinators`, `route`: make a request at this broker's coordinator or another
//! - `peer`: serves both kinds of calls for other brokers
//! - `hanging`: finds the transactions that no coordinator will end
//! - `metrics`: the figures for operators
//! - `start`: puts all together

mod codec;
mod coordinators;
mod hanging;
mod jobs;
mod kind;
mod markers;
mod metrics;
mod peer;
mod route;
mod start;

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use codec::fuzz_target as fuzz_records;
pub use coordinators::{IdPage, TransactionCoordinators};
pub use hanging::HangingTransactions;
pub use peer::TransactionPeerService;
pub use start::start;
