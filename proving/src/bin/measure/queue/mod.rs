//! Measures queues on three brokers, with each record acknowledged by itself.
//!
//! - [`compare`], [`backlog`], [`routing`] and [`overtake`] are the measurements, and `load`
//!   defines their loads.
//! - `tidelog` puts a load on Tidelog, and `peer` on another system.

pub(crate) mod backlog;
pub(crate) mod compare;
mod load;
pub(crate) mod overtake;
mod peer;
pub(crate) mod routing;
mod tidelog;
