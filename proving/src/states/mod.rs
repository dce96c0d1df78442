//! The costliest things that a user can store, and the work that a broker then does by itself.
//!
//! - [`table`]: the rows. A test fails for a setting or background task that has none
//! - [`row`]: the parts of a row
//! - [`state`]: builds a row, lets it fall due, and checks its end
//! - `declared`: the steps that use AMQP
//! - [`site`]: the capped broker and its two users

mod declared;
pub mod row;
pub mod site;
pub mod state;
pub mod table;
#[cfg(test)]
mod tests;
