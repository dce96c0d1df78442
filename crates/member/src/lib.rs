//! The rules of a consumer group's member. The client and the simulation drive them.
//!
//! The crate uses no I/O, clock or randomness: the time is passed in.
//!
//! - [`membership`]: a member's epoch, its deadlines and its removal
//! - [`reconcile`]: the steps to an assignment, and when Revoked is due
//! - [`marks`]: the finished records of a partition, and the offset that may be committed
//! - [`ranges`]: the finished records beyond that offset, as a commit's metadata
//! - [`scheduler`]: the order in which handlers get records, their retries and their memory
//! - [`covers`]: the inputs that a transaction commits

pub mod covers;
pub mod marks;
pub mod membership;
pub mod quick_map;
pub mod ranges;
pub mod reconcile;
pub mod scheduler;
