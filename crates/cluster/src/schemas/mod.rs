//! The schema registry's state: schemas by id, and subjects with their versions and settings.
//!
//! Applying a command never parses a schema. The broker that got the request parses and compares,
//! and then proposes the result with the index of the metadata that it saw. If a subject that
//! mattered has changed since, the command is refused, and that broker judges again (S4).
//!
//! - `content`: one schema
//! - `image`: the state, its changes and its lookups
//! - `switches`: the settings that only Confluent's API has
//! - `edit`: the command
//! - `decide`: its rules
//! - [`refusals`]: the errors that lookups and commands share

mod content;
mod decide;
mod edit;
mod image;
pub mod refusals;
mod switches;
#[cfg(test)]
mod tests;

pub use content::SchemaContent;
pub(crate) use decide::{after_recovery, decide};
pub use edit::{SchemaEdit, SchemaResult, SettingsEdit, VersionToAdd};
pub use image::{RegistryState, SchemaChange, SchemaImage, SubjectImage, VersionEntry};
pub use switches::Switches;

/// The highest id and version. Java's clients have 31 bits for them.
pub const MAX_NUMBER: u32 = i32::MAX as u32;
