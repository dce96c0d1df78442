//! A pure state machine for a producer's batches to one partition. It decides which batches are
//! sent, retried or failed.
//!
//! This crate never reads a clock, waits or sends. Responses and the time are passed to the methods
//! of [`SendQueue`], which return [`Effect`]s for a driver to perform in order. The client and the
//! simulation drive the same state machine.
//!
//! - [`mod@send_queue`]: the state machine
//! - [`backoff`]: pauses between retries

pub mod backoff;
pub mod send_queue;

pub use send_queue::{
    AttemptOutcome, BatchId, Cause, Effect, FailureReason, Identity, NewBatch, Part, SendQueue,
    SendQueueSettings,
};
