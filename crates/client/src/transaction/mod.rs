//! Transactions: records in several partitions, and a group's offsets, all or nothing.
//!
//! | module | purpose |
//! | --- | --- |
//! | `builder` | the options, and the start of an instance |
//! | `producer` | the public handles, and the order of a commit's steps |
//! | `session` | the calls to the coordinators |

mod builder;
mod producer;
mod session;

pub use builder::TransactionsBuilder;
pub use producer::{Transaction, TransactionalProducer};
