//! Installs and starts the systems that Tidelog is compared with, apart from Kafka.
//!
//! `programs` installs them and their load programs. `rabbitmq` and `nats` start them as `servers`.

pub(crate) mod nats;
pub(crate) mod programs;
pub(crate) mod rabbitmq;
pub(crate) mod servers;

const BROKERS: u32 = 3;
