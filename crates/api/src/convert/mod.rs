//! Conversions between messages and domain types, one module for each message family.

mod bucket;
mod cluster;
mod connection;
mod error;
mod exchange;
mod limit_use;
mod progress;
mod queue;
mod schema;
mod trouble;
