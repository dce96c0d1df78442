//! Apache Avro, by its specification 1.12.
//!
//! A record's JSON form is plain: decimals are strings, times RFC 3339, and bytes base64. A union's
//! value is wrapped as `{"branch":…}` only where it would be ambiguous.

mod canonical;
mod compare;
mod defaults;
mod essence;
mod logical;
mod model;
mod parse;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub(crate) use canonical::canonical;
pub(crate) use compare::compare;
pub(crate) use essence::essence;
pub(crate) use model::Model;
pub(crate) use parse::{parse, undefined_names};
pub(crate) use read::{check, to_json};
pub(crate) use write::encode;
