//! Tests batches against other implementations, against corruption, and against each validation
//! rule.

#![allow(clippy::unwrap_used, reason = "a test fails by it")]
#![expect(clippy::disallowed_methods, reason = "fixtures stand in files")]

mod build;
mod craft;
mod fixtures;
mod hostile;
mod markers;
mod oracle;
mod record_check;
mod refuse;
