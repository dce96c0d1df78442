//! What the README records, measured on brokers as real processes. Run by
//! `cargo xtask measure WHAT`, with `--help` for what there is.

mod failover;
mod footprint;
mod groups;
mod kafka;
mod kills;
mod librdkafka;
mod machine;
mod pace;
mod partitions;
mod plot;
mod process;
mod space;
mod table;
mod throughput;
mod versions;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

#[derive(Parser)]
struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Idle CPU and memory of three brokers, and how long starting and restarting take
    Footprint {
        /// The year's departures to load before the restart; without it the week that comes with
        /// the sources, as often as makes a year
        #[arg(long)]
        file: Option<PathBuf>,
        /// How long the brokers idle before and during the measurement, seconds each
        #[arg(long, default_value_t = 60)]
        idle_seconds: u64,
    },
    /// MB/s and latencies with 1 KiB records, replication 3, acks=all, 6 partitions
    Throughput {
        /// How long each load lasts, seconds
        #[arg(long, default_value_t = 20)]
        seconds: u64,
        /// How much each partition of the first load keeps, MiB; 0 for all of it
        #[arg(long, default_value_t = 0)]
        retained_mib: u64,
        /// Instead, let floods take turns at this program and at another `tidelog`
        #[arg(long, value_name = "PROGRAM", conflicts_with = "retained_mib")]
        against: Option<PathBuf>,
        /// How many partitions those floods go to
        #[arg(
            long,
            value_delimiter = ',',
            default_value = "6,64,1000",
            requires = "against"
        )]
        partitions: Vec<u32>,
        /// How large their records are, bytes
        #[arg(
            long,
            value_delimiter = ',',
            default_value = "100,1024,16384",
            requires = "against"
        )]
        record_sizes: Vec<u32>,
    },
    /// Tidelog beside Apache Kafka: throughput by each client, latency, CPU, memory, bytes written
    Kafka(kafka::Options),
    /// librdkafka's throughput beside that of Tidelog's own client, with batches of the same size
    Librdkafka {
        /// How many of 1 KiB each sends and reads in a round
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..))]
        records: u32,
        /// How often they take turns
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
        rounds: u32,
    },
    /// How long producers wait when a leader is killed, paused, cut off or stopped
    Failover {
        /// How often each is done
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
        repetitions: u16,
        /// Only this
        #[arg(long, value_enum)]
        only: Option<failover::Fault>,
    },
    /// How long each client library waits when each broker in turn is killed
    Kills(kills::Options),
    /// How soon a group's new member is handed its first record, and whether the other members
    /// notice
    Rebalance {
        /// How often one joins
        #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
        repetitions: u16,
    },
    /// How soon many members of Kafka's clients have their partitions after their coordinator was
    /// killed every 10 s, and others came and left every second
    Storm {
        /// How many members
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(2..=500))]
        members: u32,
        /// How often the coordinator is killed
        #[arg(long, default_value_t = 6)]
        kills: u32,
    },
    /// What many partitions cost three brokers, and how long their starts, losses and ends take
    Partitions {
        /// How many, of one topic with three replicas
        #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
        partitions: u32,
        /// How long the brokers idle before and during the measurement, seconds each
        #[arg(long, default_value_t = 20)]
        idle_seconds: u64,
    },
    /// How soon another coordinator answers 500 groups with 10 million commits
    Offsets,
    /// What commits notice while their coordinator copies its state to cut its log
    Snapshots,
    /// How soon the disks have room after 5 GiB were cut to a tenth, and what producers notice
    Retention,
    /// How soon the space of a large topic is back once it is deleted, and what producers notice
    Purge {
        /// How large it is, GiB
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(5..))]
        gib: u64,
    },
    /// What a disk takes where some records live shortly and others stay
    Turnover(space::turnover::Load),
    /// Whether disk, memory and files become level under a load in which everything comes and goes
    Week {
        /// How long: a day is a minute
        #[arg(long, default_value_t = 14, value_parser = clap::value_parser!(u64).range(1..))]
        minutes: u64,
    },
    /// How soon a topic has one value of each key once it is to be compacted, how large it is then,
    /// and what producers notice
    Compaction {
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..))]
        keys: u32,
        /// How often each is written
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
        rounds: u32,
    },
    /// Many groups of ten members on one broker: commit latencies, sessions lost, CPU
    Groups {
        /// How many groups
        #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=2000))]
        groups: u32,
        /// How long they are measured, seconds
        #[arg(long, default_value_t = 600)]
        seconds: u64,
    },
}

#[tokio::main]
async fn main() -> ExitCode {
    tidelog_tests::report(run().await)
}

async fn run() -> Result<()> {
    match Args::parse().what {
        What::Footprint { file, idle_seconds } => footprint::measure(file.as_deref(), idle_seconds).await,
        What::Throughput {
            seconds,
            against: Some(other),
            partitions,
            record_sizes,
            ..
        } => versions::measure(&other, seconds, &partitions, &record_sizes).await,
        What::Kafka(options) => kafka::measure(&options).await,
        What::Throughput {
            seconds,
            retained_mib,
            ..
        } => throughput::measure(seconds, retained_mib).await,
        What::Librdkafka { records, rounds } => librdkafka::measure(records, rounds).await,
        What::Rebalance { repetitions } => groups::rebalance::measure(repetitions.into()).await,
        What::Storm { members, kills } => groups::storm::measure(members, kills).await,
        What::Groups { groups, seconds } => groups::scale::measure(groups, seconds).await,
        What::Partitions {
            partitions,
            idle_seconds,
        } => partitions::measure(partitions, idle_seconds).await,
        What::Kills(options) => kills::measure(&options).await,
        What::Offsets => groups::loading::measure().await,
        What::Snapshots => groups::snapshots::measure().await,
        What::Retention => space::cut::measure().await,
        What::Purge { gib } => space::purge::measure(gib).await,
        What::Turnover(load) => space::turnover::measure(&load).await,
        What::Week { minutes } => space::week::measure(minutes).await,
        What::Compaction { keys, rounds } => space::keys::measure(keys, rounds).await,
        What::Failover { repetitions, only } => failover::measure(repetitions.into(), only).await,
    }
}
