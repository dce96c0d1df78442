//! Byte-level tests of Kafka's protocol. They cover behaviour that its schemas do not show, and
//! that has broken clients with other brokers. The `kafka_w…` numbers refer to one list that is
//! used throughout the workspace.

mod absent;
mod acks;
mod acls;
mod admin;
mod everything;
mod fetch;
mod members;
mod offsets;
mod order;
mod polled;
mod positions;
mod security;
mod share;
mod starting;
mod tools;
mod transactions;
