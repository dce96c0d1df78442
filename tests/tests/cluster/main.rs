//! Tests against real brokers, one module per subject. They form one test binary, because each
//! binary takes seconds to compile and link.

mod administration;
mod bad_input;
mod command_line;
mod compaction;
mod console;
mod damage;
mod delete_records;
mod documented;
mod examples;
mod foreign_cluster;
mod full_disk;
mod group_bad_input;
mod groups;
mod hanging_disk;
mod kafka_clients;
mod log_volume;
mod logging;
mod lost_disk;
mod one_way;
mod packages;
mod produce_consume;
mod python;
mod releases;
mod retention;
mod revoked;
mod rights;
mod secure_clients;
mod securing;
mod shipped;
mod signals;
mod starting;
mod survival;
mod topic_recreated;
mod topics_change;
mod users;
