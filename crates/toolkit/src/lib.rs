//! The syntax and the rules that the command line and the console share, so that both take the same
//! words and give the same answers.
//!
//! - [`admin`]: operators' calls and procedures, on top of the client's `Admin::call`
//! - [`moment`], [`position`]: points in time, and places in a partition
//! - [`record_output`], [`record_input`]: a record as JSON
//! - [`amqp`]: the AMQP message in a record
//! - [`schemas`]: keys and values as JSON, by the registry's schemas
//! - [`filter`]: selects records by regular expressions
//! - [`lag`], [`reset`]: a group's progress, and the offsets to which it is reset
//! - [`reordering`]: the groups whose order added partitions would break
//! - [`queue`]: a queue's options, and its JSON forms
//! - [`exchanges`]: exchanges and bindings as JSON, and their arguments
//! - [`definitions`]: vhosts and their contents in RabbitMQ's format
//! - [`settings`]: the values of settings as users write them
//! - [`moves`]: how far the moves of partitions have come
//! - [`verdict`]: decides whether a cluster is well
//! - [`units`]: durations, and sizes in configs
//! - [`suggest`]: finds the name that was probably meant

pub mod admin;
pub mod amqp;
pub mod definitions;
pub mod exchanges;
pub mod filter;
mod finding_kind;
pub mod lag;
pub mod moment;
pub mod moves;
pub mod position;
pub mod queue;
pub mod quotas;
pub mod record_input;
pub mod record_output;
pub mod reordering;
pub mod reset;
pub mod schemas;
pub mod settings;
pub mod suggest;
pub mod tiers;
pub mod units;
pub mod verdict;

pub use finding_kind::FindingKind;
