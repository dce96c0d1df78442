//! The measurements of `docs/reference/performance.md`, run against real broker processes. Run by
//! `cargo xtask measure WHAT`; `--help` lists the measurements.

mod amqp;
mod console;
mod crowd;
mod failover;
mod footprint;
mod growth;
mod handler;
mod kafka;
mod kills;
mod librdkafka;
mod machine;
mod mirror;
mod pace;
mod payload;
mod peers;
mod plot;
mod process;
mod queue;
mod rebalance;
mod schemas;
mod security;
mod shapes;
mod sick;
mod sns;
mod space;
mod states;
mod steady;
mod table;
mod throughput;
mod tiered;
mod versions;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::Ordering;

use anyhow::Result;
use clap::{Parser, Subcommand};
use tidelog_proving::suites;

#[derive(Parser)]
struct Args {
    #[command(subcommand)]
    what: Measurement,
    /// Do not fill the page cache before a turn. A virtual machine that returns idle memory to its
    /// host would do so during the turn, which stalls its disk
    #[arg(long, global = true)]
    leave_page_cache: bool,
}

#[derive(Subcommand)]
enum Measurement {
    /// Idle CPU and memory of three brokers, and how long starting and restarting take
    Footprint {
        /// The year's departures to load before the restart; by default the bundled week, repeated
        /// to fill a year
        #[arg(long)]
        file: Option<PathBuf>,
        /// Idle time before the measurement, and the measurement's duration, in seconds each
        #[arg(long, default_value_t = 60)]
        idle_seconds: u64,
    },
    /// MB/s and latencies with 1 KiB records, replication 3, acks=all, 6 partitions
    Throughput {
        /// Duration of each load, in seconds
        #[arg(long, default_value_t = 20)]
        seconds: u64,
        /// Retention of each partition in the first load, in MiB; 0 keeps everything
        #[arg(long, default_value_t = 0)]
        retained_mib: u64,
        /// Instead, compare this program with another `tidelog` in alternating floods
        #[arg(
            long,
            value_name = "PROGRAM",
            group = "compared",
            conflicts_with = "retained_mib"
        )]
        against: Option<PathBuf>,
        /// Instead, compare a secure cluster with an open one in alternating floods
        #[arg(long, group = "compared", conflicts_with = "retained_mib")]
        tls: bool,
        /// Partition counts of those floods
        #[arg(
            long,
            value_delimiter = ',',
            default_value = "6,64,1000",
            requires = "compared"
        )]
        partitions: Vec<u32>,
        /// Record sizes of those floods, in bytes
        #[arg(
            long,
            value_delimiter = ',',
            default_value = "100,1024,16384",
            requires = "compared"
        )]
        record_sizes: Vec<u32>,
        /// How many times each of those floods runs
        #[arg(long, default_value_t = 3, requires = "compared")]
        rounds: u32,
    },
    /// Tidelog compared with NATS, RabbitMQ's streams and Apache Kafka: many small senders, a lone
    /// record, and a flood
    Peers(peers::Options),
    #[command(hide = true)]
    OwnClient(peers::own_client::Options),
    /// Tidelog compared with Apache Kafka: throughput by client, latency, CPU, memory, bytes
    /// written
    Kafka(kafka::Options),
    /// Keyed records over many partitions, readers of quiet partitions, and a lone record's tail,
    /// compared with Apache Kafka
    Shapes(shapes::Options),
    /// Small transactions a second, compared with Apache Kafka
    Transactions(kafka::transactions::Options),
    /// How fast `tidelog mirror` copies a backlog from Apache Kafka, and in how much memory,
    /// compared with MirrorMaker 2
    Mirror(mirror::Options),
    /// A flood of Avro records, with and without the topic's check
    Schemas {
        /// Duration of each flood
        #[arg(long, default_value_t = 5)]
        seconds: u64,
        /// How many times each topic is measured
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
        rounds: u32,
    },
    /// How often brokers meet the limits of librdkafka's own latency test, 0055
    LibrdkafkaLatency {
        /// How many times each part of the test runs
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
        rounds: u32,
    },
    /// Tidelog's queues compared with Kafka's, RabbitMQ's and NATS's: the time from produce to
    /// worker, and how fast workers finish a backlog
    Queue(queue::compare::Options),
    /// Tidelog's AMQP compared with RabbitMQ's quorum queues, under PerfTest
    Amqp(amqp::Options),
    /// The latency of SNS's Publish compared with SendMessage, and the cost of 200 filters
    Sns(sns::Options),
    /// The brokers' memory and the workers' speed with a large backlog and with a small one
    Backlog(queue::backlog::Options),
    /// A producer's speed while 1,000 queues pick its records by subject, and without queues
    Routing(queue::routing::Options),
    /// How soon an urgent record, or a quiet tenant's, overtakes a backlog of a million
    Overtake(queue::overtake::Options),
    /// How long producers wait when a leader is killed, paused, cut off or stopped
    Failover {
        /// How many times each fault is injected
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
        repetitions: u16,
        /// Only this fault
        #[arg(long, value_enum)]
        only: Option<failover::Fault>,
    },
    /// How long each client library waits when each broker in turn is killed
    Kills(kills::Options),
    /// How many records are late while one broker stutters, is frozen, or has a slow disk or link,
    /// compared with NATS, RabbitMQ and Apache Kafka
    Sick(sick::Options),
    /// Whether floods on a healthy cluster move leaderships or shrink ISRs
    Steady(steady::Options),
    /// The rate and the CPU of the Rust client's handlers, compared with `recv_many` and with
    /// Confluent's parallel consumer
    Handler(handler::Options),
    /// How soon a group's new member gets its first record, and the effect on the other members
    Rebalance {
        /// Number of joins
        #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
        repetitions: u16,
    },
    /// The brokers' CPU time for one change of a topic or queue, among 100 and among 10,000
    Growth(growth::Options),
    /// The memory of idle TLS connections, and how floods and a throttled user affect others
    Security,
    /// How fast the console's screens load with many topics, and how a search affects producers
    Console(console::Options),
    /// How long a user waits while another sends the costliest requests of each call
    Crowd(crowd::Options),
    /// A broker's memory, and another user's wait, with each costly thing that a user can store
    States(states::Options),
    /// How soon disk space is freed after 5 GiB are cut to a tenth, and the effect on producers
    Retention,
    /// How soon a deleted large topic's space is freed, and the effect on producers
    Purge {
        /// Size of the topic, in GiB
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(5..))]
        gib: u64,
    },
    /// How fast a large topic moves to another broker, and the effect on producers
    Moves {
        /// Size of the topic, in GiB
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
        gib: u64,
        /// The move rate, in MiB/s
        #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..))]
        rate_mib: u64,
    },
    /// The cost of a bucket to producers, and the speed of old reads, moves and restores
    Tiered(tiered::Options),
    /// The speed of a flood while deleted records are erased, and without that
    Erasure(space::erasure::Options),
    /// Disk usage when some records are short-lived and others are kept
    Turnover(space::turnover::Load),
    /// Whether disk, memory and file counts level off under a load that keeps creating and deleting
    /// data
    Week {
        /// Duration; one minute simulates one day
        #[arg(long, default_value_t = 14, value_parser = clap::value_parser!(u64).range(1..))]
        minutes: u64,
    },
}

#[tokio::main]
async fn main() -> ExitCode {
    tidelog_tests::report(run().await)
}

async fn run() -> Result<()> {
    let args = Args::parse();
    machine::LEAVES_PAGE_CACHE.store(args.leave_page_cache, Ordering::Relaxed);
    match args.what {
        Measurement::Footprint { file, idle_seconds } => {
            footprint::measure(file.as_deref(), idle_seconds).await
        }
        Measurement::Throughput {
            seconds,
            against,
            tls,
            partitions,
            record_sizes,
            rounds,
            ..
        } if tls || against.is_some() => {
            versions::measure(against.as_deref(), (seconds, rounds), &partitions, &record_sizes).await
        }
        Measurement::Peers(options) => peers::measure(&options).await,
        Measurement::OwnClient(options) => peers::own_client::run(&options).await,
        Measurement::Kafka(options) => kafka::measure(&options).await,
        Measurement::Mirror(options) => mirror::measure(&options).await,
        Measurement::Schemas { seconds, rounds } => schemas::measure(seconds, rounds).await,
        Measurement::Transactions(options) => kafka::transactions::measure(&options).await,
        Measurement::Throughput {
            seconds,
            retained_mib,
            ..
        } => throughput::measure(seconds, retained_mib).await,
        Measurement::LibrdkafkaLatency { rounds } => suites::librdkafka::measure_latency(rounds).await,
        Measurement::Queue(options) => queue::compare::measure(&options).await,
        Measurement::Amqp(options) => amqp::measure(&options).await,
        Measurement::Sns(options) => sns::measure(&options).await,
        Measurement::Overtake(options) => queue::overtake::measure(&options).await,
        Measurement::Routing(options) => queue::routing::measure(&options).await,
        Measurement::Backlog(options) => queue::backlog::measure(&options).await,
        Measurement::Rebalance { repetitions } => rebalance::measure(repetitions.into()).await,
        Measurement::Handler(options) => handler::measure(&options).await,
        Measurement::Growth(options) => growth::measure(&options).await,
        Measurement::Kills(options) => kills::measure(&options).await,
        Measurement::Shapes(options) => shapes::measure(&options).await,
        Measurement::Sick(options) => sick::measure(&options).await,
        Measurement::Steady(options) => steady::measure(&options).await,
        Measurement::Security => security::measure().await,
        Measurement::Console(options) => console::measure(&options).await,
        Measurement::Crowd(options) => crowd::measure(&options).await,
        Measurement::States(options) => states::measure(&options).await,
        Measurement::Retention => space::cut::measure().await,
        Measurement::Purge { gib } => space::purge::measure(gib).await,
        Measurement::Moves { gib, rate_mib } => space::moves::measure(gib, rate_mib).await,
        Measurement::Tiered(options) => tiered::measure(&options).await,
        Measurement::Erasure(options) => space::erasure::measure(&options).await,
        Measurement::Turnover(load) => space::turnover::measure(&load).await,
        Measurement::Week { minutes } => space::week::measure(minutes).await,
        Measurement::Failover { repetitions, only } => failover::measure(repetitions.into(), only).await,
    }
}
