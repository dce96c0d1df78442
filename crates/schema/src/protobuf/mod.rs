//! Protocol Buffers 2 and 3. protox compiles schemas, and prost-reflect converts JSON. Neither is
//! safe with a stranger's input, so records pass our own walk first.
//!
//! A `map` field has a hidden nested message. Python's serializer counts it in message indexes,
//! and Java's counts only the messages that the text declares. Therefore:
//!
//! 1. Indexes count the messages that the stored text declares.
//! 2. A descriptor is printed with its map entries as messages, in their places.
//! 3. A descriptor that is made from text has the hidden entries last.
//! 4. Two schemas are equal only if their messages have equal indexes.

mod built_in;
mod compare;
mod compile;
mod convert;
mod essence;
mod floats;
mod model;
mod print;
#[cfg(test)]
mod tests;
mod walk;

pub use built_in::is_built_in;
pub(crate) use compare::compare;
pub(crate) use compile::{compile, imports};
pub use compile::{is_base64_descriptor, with_base64_descriptor};
pub(crate) use convert::{encode, to_json};
pub(crate) use essence::{entries_displace, essence};
pub(crate) use model::Model;
pub(crate) use walk::check;
