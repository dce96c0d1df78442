//! Runs three brokers under load with a nemesis that injects faults, for minutes. Run by `cargo
//! xtask torture`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Parser;
use tidelog_proving::torture::nemesis::Fault;
use tidelog_proving::torture::security::Security;
use tidelog_proving::torture::{self, ByKind, Kind, Plan, Report};

#[derive(Parser)]
struct Args {
    /// Duration of the faults in minutes; settling takes additional time
    #[arg(long, default_value_t = 3.0, value_parser = minutes)]
    minutes: f64,
    /// Seed for choosing the faults; random by default. It does not replay a run
    #[arg(long)]
    seed: Option<u64>,
    /// Leave the brokers' data and logs where they are
    #[arg(long)]
    keep: bool,
    /// Only this kind of fault
    #[arg(long, value_enum)]
    only: Option<Fault>,
    /// The brokers' security
    #[arg(long, value_enum, default_value = "open")]
    security: Security,
    /// Evict all topics to a failing S3 server; at the end, delete all disks and restore from it
    #[arg(long)]
    bucket: bool,
    /// Limit each broker to 1 GiB of memory and a budget of 256 MiB, as the compose files do
    #[arg(long)]
    capped: bool,
    /// Account for each record of six libraries' groups, with default settings. A fixed round of
    /// some minutes comes first
    #[arg(long, conflicts_with_all = ["only", "security", "bucket", "capped"])]
    groups: bool,
}

fn minutes(text: &str) -> Result<f64, String> {
    text.parse()
        .ok()
        .filter(|minutes| (0.1..=24.0 * 60.0).contains(minutes))
        .ok_or_else(|| "not a number of minutes from 0.1 to 1440".to_owned())
}

fn main() -> Result<ExitCode> {
    let runtime = tokio::runtime::Runtime::new()?;
    let code = tidelog_tests::report(runtime.block_on(run()));
    // Dropping the tasks kills their clients' processes. After a failure, blocking tasks may still
    // retry at brokers that have stopped.
    runtime.shutdown_timeout(Duration::from_secs(5));
    Ok(code)
}

async fn run() -> Result<()> {
    let args = Args::parse();
    let seed = args.seed.unwrap_or_else(rand::random);
    println!(
        "torture for {} minute(s), faults drawn from seed {seed}",
        args.minutes
    );
    let (began, faults_for) = (Instant::now(), Duration::from_secs_f64(args.minutes * 60.0));
    if args.groups {
        torture::groups::run(faults_for, seed, args.keep).await?;
        println!("no record was lost in {:.0} s", began.elapsed().as_secs_f64());
        return Ok(());
    }
    let report = torture::run(Plan {
        faults_for,
        seed,
        keep: args.keep,
        only: args.only,
        security: args.security,
        has_bucket: args.bucket,
        is_capped: args.capped,
    })
    .await?;
    print(&report, began.elapsed());
    Ok(())
}

fn print(report: &Report, took: Duration) {
    println!("no invariant was violated in {:.0} s", took.as_secs_f64());
    println!("  faults               {}", by_kind(&report.faults));
    println!("  events checked       {}", report.events);
    println!("  acknowledged         {}", by_client(&report.acknowledged));
    println!("  fate unknown         {}", report.unknown);
    println!("  handed to the group  {}", by_client(&report.delivered));
    let queue = report.queue;
    println!(
        "  handed to workers    {}, dead letters {}",
        queue.deliveries, queue.dead_letters
    );
    for (name, counts) in &report.ordered {
        println!(
            "  {name:20} stored {}, sends repeated {}, handed to workers {}",
            counts.stored, counts.repeated_sends, counts.deliveries
        );
    }
    println!(
        "  redriven through SQS {} of {} orders, and a group found none twice",
        report.redrives.redriven, report.redrives.orders
    );
    let sns = report.sns;
    println!(
        "  confirmed by SNS     {} with {} copies, requests repeated {}, changes of subscriptions {}",
        sns.confirmed, sns.copies, sns.repeated, sns.changes
    );
    let amqp = report.amqp;
    println!(
        "  confirmed by AMQP    {} on {} channels, nacks {}, consumers' acks {}, full prefetches {}",
        amqp.confirmed, amqp.channels, amqp.nacks, amqp.acknowledged, amqp.full_prefetches
    );
    println!(
        "  short-lived queues   {} with {} confirmed messages: {} accepted, all others dead letters",
        amqp.ends.queues, amqp.ends.confirmed, amqp.ends.accepted
    );
    println!(
        "  delayed messages     {} confirmed, all read from a stream, beside {} changes of their policy",
        amqp.relay.confirmed, amqp.relay.policy_changes
    );
    println!(
        "{} schemas kept their ids, and their topic stored no bad record",
        report.schemas
    );
    for counts in &report.copies {
        let name = format!("copied by {}", counts.library);
        println!(
            "  {name:20} {}, each once, by {} instances",
            counts.copied, counts.instances
        );
    }
    println!("  copied by a mirror   {}, each at its offset", report.mirrored);
    println!("  with keys, compacted {}", report.keyed);
    println!("  changes of a topic   {}", by_kind(&report.changes));
    if !report.security_changes.is_empty() {
        println!("  changes of security  {}", by_kind(&report.security_changes));
    }
    println!(
        "  slowest to acknowledge again after healing  {:.2} s",
        report.slowest_recovery.as_secs_f64()
    );
    println!("  batches compared     {}", report.batches_compared);
    if let Some(restore) = &report.restore {
        println!(
            "  faults of the store  {}",
            by_kind(&Vec::from_iter(restore.store_faults.clone()))
        );
        println!(
            "  restored             all {} earlier records, and {} of the last load's {}, from a point {:.1?} old",
            restore.compared, restore.restored, restore.acknowledged, restore.point_age
        );
        println!(
            "  went back            to points {:.1?} old",
            restore.earlier_ages
        );
    }
}

fn by_client(counts: &ByKind) -> String {
    let named = counts.iter().map(|(kind, count)| match kind {
        Kind::Tidelog => ("by Tidelog's client", *count),
        Kind::Librdkafka => ("by librdkafka", *count),
    });
    by_kind(&named.collect::<Vec<_>>())
}

/// Formats the total count, followed by the count of each kind.
fn by_kind(counts: &[(&str, usize)]) -> String {
    let total: usize = counts.iter().map(|(_, count)| count).sum();
    let kinds: Vec<_> = counts
        .iter()
        .map(|(name, count)| format!("{name} {count}"))
        .collect();
    format!("{total} ({})", kinds.join(", "))
}
