//! The front end for Confluent's Schema Registry API. [`tidelog_registry`] has the rules and checks
//! the rights.
//!
//! - `front_end`: one HTTP request, from its head to its response
//! - `route`: its method and path; `input`: its parameters and body
//! - `schemas`, `settings`: the handlers
//! - `output`, `errors`: responses

mod errors;
mod front_end;
mod input;
mod output;
mod route;
mod schemas;
mod settings;

pub use front_end::{HostCheck, LISTENER, routes};
