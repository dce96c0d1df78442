//! Transactions: their coordinator, and the parts of partition leaders and group coordinators.

mod calls;
mod coordinator;
mod leader;

pub(super) use calls::TransactionCalls;
pub(super) use coordinator::Transactions;
