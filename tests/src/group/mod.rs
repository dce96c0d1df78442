//! Runs group members as separate processes that tests can kill and pause, and checks their
//! behaviour.
//!
//! - [`event_log`]: the events that a member logs, one line each
//! - [`member`]: the member program
//! - [`process`]: a test's handle to a member process
//! - [`checker`]: checks the logged events against the group's guarantees

pub mod checker;
pub mod event_log;
pub mod member;
pub mod process;
