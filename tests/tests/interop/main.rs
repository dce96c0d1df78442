//! Tests against real brokers that need more than Rust: other languages' clients, a browser, the
//! programs that the pages use, root or Docker.

mod bucket;
mod console;
mod curl;
mod docker;
mod documented;
mod full_disk;
mod kafka_clients;
mod members;
mod mounts;
mod observed;
mod python;
mod queues;
mod schema_checks;
mod secure_clients;
mod serializers;
mod services;
mod sqs;
mod transactions;
