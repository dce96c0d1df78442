//! Measures queues on three brokers, with each record acknowledged by itself.
//!
//! - [`compare`], [`backlog`], [`routing`] and [`overtake`] are the measurements, and `load`
//!   defines their loads.
//! - `tidelog` puts a load on Tidelog, and `peer` on another system.
//! - `programs` installs the other systems. `rabbitmq` and `nats` start them as `servers`.

pub(crate) mod backlog;
pub(crate) mod compare;
mod load;
mod nats;
pub(crate) mod overtake;
mod peer;
mod programs;
mod rabbitmq;
pub(crate) mod routing;
mod servers;
mod tidelog;
