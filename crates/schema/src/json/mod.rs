//! JSON Schema, drafts 4, 6, 7, 2019-09 and 2020-12. The default is draft 7.
//!
//! A `$ref` resolves only within the schema and its references; nothing is fetched. `format` is
//! not checked.

mod choices;
mod compare;
mod compile;
mod model;
mod pattern;
mod resources;
#[cfg(test)]
mod tests;
mod validate;

pub(crate) use compare::compare;
pub(crate) use compile::compile;
pub(crate) use model::Model;
pub(crate) use resources::other_documents;
pub use resources::with_local_references;
pub(crate) use validate::validate;
