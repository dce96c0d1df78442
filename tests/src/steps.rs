//! Steps that the tests of one feature share, in `smoke`, `cluster` and `interop`.

pub mod health;
pub mod queues;
pub mod schemas;
pub mod transactions;
