//! Conversions between messages and domain types, one module for each message family.

mod bucket;
mod error;
mod limit_use;
mod trouble;
