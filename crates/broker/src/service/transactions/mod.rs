//! Transactions, for producers and operators.
//!
//! A transactional id is served by its coordinator, the leader of one partition of
//! `__transaction_state`. Any other broker responds with NOT_COORDINATOR and names the coordinator.

mod inspect;
mod producers;

pub use inspect::{HangingTransaction, ListScope, TransactionDescription};
pub use producers::{MAX_WAIT, TransactionOffsets, TransactionService};
