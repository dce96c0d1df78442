//! Conversions between messages and domain types, one module for each message family.

mod bucket;
mod connection;
mod error;
mod limit_use;
mod progress;
mod queue;
mod schema;
mod trouble;
