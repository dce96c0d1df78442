//! Avro, Protobuf and JSON Schema. This crate has no I/O, and knows no subjects.
//!
//! 1. [`prepare`] turns a user's text into the form that the registry stores, with a digest that
//!    ignores spelling.
//! 2. [`Schema::load`] builds a model from that form.
//! 3. The model [compares](Schema::reads) itself with another, [checks](Schema::check) records, and
//!    converts them [to](Schema::to_json) and [from](Schema::encode) JSON.
//!
//! Schemas and records come from strangers, and a broker ends at any panic. So all work counts
//! against a budget of [`Steps`], all recursion has a depth limit, and no allocation is sized by a
//! count in the input (S7). The exception is [`prepare`] for Protobuf, whose compiler is a
//! library's: a broker runs it in a child process.
//!
//! | module | contents |
//! | --- | --- |
//! | `schema`, `source` | the functions that all formats have, and their input |
//! | `avro`, `protobuf`, `json` | one format each |
//! | `value`, `text` | parsed JSON; schema files as people save them |
//! | `steps`, `error` | the budget of a record; errors |
//! | `judge` | the state of a comparison, and its findings |

mod avro;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod json;
mod judge;
mod protobuf;
mod schema;
mod source;
mod steps;
#[cfg(test)]
mod testing;
mod text;
mod value;

pub use error::{Mismatch, SchemaError};
pub use json::with_local_references;
pub use judge::{Direction, Incompatibility};
pub use protobuf::{is_base64_descriptor, is_built_in, with_base64_descriptor};
pub use schema::{Encoding, Schema, StoredForm, needed_names, prepare};
pub use source::Source;
pub use steps::Steps;
