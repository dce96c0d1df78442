//! Converts keys and values to and from JSON, by the registry's schemas.
//!
//! - `models`: schemas that are ready for use
//! - `decoder`: shows a record that names a schema as JSON
//! - `encoder`: stores JSON by a topic's latest schemas
//! - `json`: the JSON forms of schemas

mod decoder;
mod encoder;
mod json;
mod models;

pub use decoder::{Decoder, JsonPart, JsonParts};
pub use encoder::Encoder;
pub use json::{ShownSchema, ShownVersion};
pub use models::Models;
