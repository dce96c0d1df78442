//! Tests batches against other implementations, against corruption, and against each validation
//! rule.

#![allow(clippy::unwrap_used, reason = "a test fails by it")]
#![expect(clippy::disallowed_methods, reason = "fixtures stand in files")]

mod arrive;
mod build;
mod craft;
mod fixtures;
mod hostile;
mod oracle;
mod refuse;
