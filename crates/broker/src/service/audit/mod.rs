//! The audit trail: a line for each call that destroys or reconfigures.
//!
//! A line is made before its change, and written when it is dropped. So a caller cannot avoid it by
//! leaving early. Only a certain refusal leaves no line.

mod commands;
mod line;

pub(super) use commands::{of_command, of_routing, of_schemas};
pub use line::AUDIT_TARGET;
pub(super) use line::{Deed, Line, list};
