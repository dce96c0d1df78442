//! A few tests of each feature against real brokers, and the clusters that releases stored. A plain
//! `cargo xtask test` runs them, so they need only Rust, and little CPU time.

mod amqp;
mod amqp_arguments;
mod backup;
mod bucket;
mod command_line;
mod commands_page;
mod compaction;
mod dead_letters;
mod exchanges;
mod groups;
mod handlers;
mod holds;
mod http;
mod imported_logins;
mod interfaces;
mod kafka;
mod lost_disk;
mod message_ids;
mod metrics;
mod mirror;
mod moves;
mod parked;
mod queues;
mod quiet_partitions;
mod rabbitmq_api;
mod releases;
mod retention;
mod rights;
mod schemas;
mod shape;
mod shipped;
mod sign_on;
mod skipping;
mod sns;
mod transactions;
