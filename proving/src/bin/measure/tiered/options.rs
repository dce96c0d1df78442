//! The parts of the measurement, and their sizes.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};

#[derive(Args)]
pub(crate) struct Options {
    /// Only these parts
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(super) only: Vec<Part>,
    /// Duration of each load
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u64).range(1..))]
    pub(super) seconds: u64,
    /// How many times each load and read runs; the median counts
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    pub(super) rounds: u32,
    /// Records of 1 KiB a second, of the producer whose latency counts and of the paced cold reader
    #[arg(long, default_value_t = 20_000, value_parser = value_parser!(u32).range(1..))]
    pub(super) rate: u32,
    /// Size of each topic that is read from the bucket
    #[arg(long, default_value_t = 1024, value_parser = value_parser!(u32).range(1..=100_000))]
    pub(super) cold_mib: u32,
    /// Size of the topic that is moved and restored
    #[arg(long, default_value_t = 10_240, value_parser = value_parser!(u64).range(10..))]
    pub(super) large_mib: u64,
    /// Number of quiet partitions
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(1..=10_000))]
    pub(super) partitions: u32,
    /// Time between restore points, in the parts that wait for one
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u64).range(1..=60))]
    interval_seconds: u64,
    /// Size of each small disk, which is in memory
    #[arg(long, default_value_t = 512)]
    pub(super) disk_mib: u32,
    /// bucket.memory of the brokers on small disks
    #[arg(long, default_value_t = 256)]
    pub(super) memory_mib: u32,
    /// The folder for directory stores. By default they share the brokers' disk
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    pub(super) buckets_in: PathBuf,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Part {
    /// Producers while segments are uploaded
    Produce,
    /// Producers while the store hangs
    Hanging,
    /// Reads from a directory, beside Kafka's
    Cold,
    /// Reads from a far store
    Far,
    /// Readers of new records, beside a reader of a far store
    Hot,
    /// The move of a large topic
    Move,
    /// Requests for many quiet partitions
    Puts,
    /// The restores of a large and a small topic
    Restore,
    /// A large and a small topic that come back into the living cluster
    Copy,
    /// The bytes and requests that a day of history adds to a week's retention, at scaled times
    History,
    /// The records that a restore lacks
    Loss,
    /// Transactions while restore points are cut
    Commits,
    /// A topic of ten times a broker's disk; needs root
    SmallDisk,
}

impl Options {
    pub(super) const fn duration(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    pub(super) const fn interval(&self) -> Duration {
        Duration::from_secs(self.interval_seconds)
    }
}
