//! Amazon SQS and SNS as bytes. This crate knows no queue, topic or connection.
//!
//! SQS has two protocols for the same actions. JSON names its action in the header `X-Amz-Target`.
//! The older Query protocol posts a form, and gets XML. Both are read into one tree, and written
//! from one, so each action is described once.
//!
//! - [`Protocol`]: decodes a [`Request`], and encodes a [`Response`] or an [`Error`]
//! - [`request`], [`response`]: the actions' parameters and results
//! - [`sns`]: the same for SNS, which has only the Query protocol
//! - [`attributes`]: a queue's attributes, and their allowed values; `iam`: access policies
//! - [`message`]: a message's attributes, characters and checksums
//! - [`names`]: a queue's name, URL and ARN
//! - [`limits`]: the sizes and counts that AWS documents
//! - `decode`, `encode`: between the actions and the trees of `params` and `output`
//! - `json`, `form`, `xml`: between those trees and bytes

mod action;
pub mod attributes;
mod decode;
mod encode;
mod error;
mod form;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod iam;
mod json;
pub mod limits;
pub mod message;
pub mod names;
mod output;
mod params;
mod protocol;
pub mod request;
pub mod response;
pub mod sns;
#[cfg(test)]
mod tests;
mod xml;

pub use action::{Action, Service};
pub use error::{Error, ErrorKind};
pub use protocol::{AnyRequest, AnyResponse, Envelope, Protocol};
pub use request::Request;
pub use response::Response;
