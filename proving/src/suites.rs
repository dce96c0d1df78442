//! Runs the test suites of Kafka's clients, for the judges and the measurements.

pub mod brokers;
pub mod librdkafka;
pub mod list;
