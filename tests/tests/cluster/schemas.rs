//! The schema registry, and the tools that use its schemas.

mod checks;
mod command_line;
mod failures;
mod guards;
