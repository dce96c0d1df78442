//! Tests a rolling upgrade under load. Three brokers of an earlier release are upgraded one at a
//! time, rolled back, and upgraded again. In each direction one of them needs a snapshot. After
//! each step a transaction must commit, and its record must die in a queue and be redriven. Then
//! the upgrade is finalized. If that raises the feature level, the old program must refuse to
//! start, and otherwise it must still serve. In the end every record must be stored exactly once,
//! and a queue must work off all of them. Run by `cargo xtask upgrade`. With `--secure`, an open
//! cluster is made secure instead.

mod bucket;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tidelog_client::admin::v1;
use tidelog_client::{Client, NewQueue, NewTopic, Record};
use tidelog_tests::cluster::{Broker, Cluster, READY};
use tidelog_tests::ledger::Ledger;
use tidelog_tests::migration::{self, MigrationReport};
use tidelog_tests::program::Program;
use tidelog_tests::scenario::{Member, RowHeader, Run, SharedLedger};
use tidelog_tests::{schemas, wait};
use tidelog_toolkit::admin::AdminExt as _;

use crate::bucket::Bucket;

const BROKERS: u32 = 3;
/// The load is a week of flights, sent this many times.
const ROUNDS: usize = 10;
/// Number of records produced before the next broker is upgraded.
const BETWEEN: usize = 1000;
/// Time allowed for reading after all records are sent.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The old programs' error messages for a data directory at the new level. One of them is logged.
const TOO_NEW: [&str; 2] = ["run the version that wrote it", "start the newer version"];
const QUEUE: &str = "upgraded";
/// The topic for transactions, and its queue.
const EVENTS: &str = "events";
/// Number of records that the queue's worker holds at a time.
const PREFETCH: usize = 500;

/// Brokers take a snapshot every 10,000 entries, and keep 2,000 entries before it.
const CHANGES_FOR_A_SNAPSHOT: usize = 12_100;
/// Two such schemas give a snapshot several segments.
const LARGE_SCHEMA_BYTES: usize = 800_000;

#[derive(Parser)]
struct Args {
    /// The `tidelog` program that the brokers ran before, of this feature level or the previous
    #[arg(long, value_name = "PROGRAM", required_unless_present = "secure")]
    from: Option<PathBuf>,
    /// Make an open cluster secure, one broker at a time
    #[arg(long)]
    secure: bool,
    /// Evict the load to an S3 server; at the end, delete all disks and restore from it
    #[arg(long, conflicts_with = "secure")]
    bucket: bool,
    /// Duration of the load, in seconds; the brokers must be upgraded by then
    #[arg(long, default_value_t = 600, default_value_if("bucket", "true", "780"))]
    seconds: u64,
}

#[tokio::main]
async fn main() -> ExitCode {
    tidelog_tests::report(run().await)
}

async fn run() -> Result<()> {
    let args = Args::parse();
    let find = |path: &PathBuf| {
        path.canonicalize()
            .with_context(|| format!("looking for {}", path.display()))
    };
    let old = args.from.as_ref().map(find).transpose()?;
    let old = old.as_deref();
    if args.secure {
        let MigrationReport {
            records,
            longest_wait,
        } = migration::run(old).await?;
        println!(
            "the cluster is secure; {records} records were produced and read, none lost, none stored twice; replicas \
             are equal; the slowest produce took {longest_wait:.2?}"
        );
        return Ok(());
    }
    let bucket = if args.bucket {
        Some(Bucket::start().await?)
    } else {
        None
    };
    upgrade(old, args.seconds, bucket.as_ref()).await
}

async fn upgrade(old: Option<&Path>, seconds: u64, bucket: Option<&Bucket>) -> Result<()> {
    let new = None;
    let mut cluster = match bucket {
        Some(bucket) => bucket.store.prepare(BROKERS, &[])?,
        None => Cluster::prepare(BROKERS, false, &[])?,
    };
    for id in 1..=BROKERS {
        cluster.broker(id).run_program(old);
    }
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let mut run = Run::begin(cluster, ROUNDS, Duration::from_secs(seconds)).await?;
    let read: SharedLedger = Arc::new(Mutex::new(Ledger::default()));
    let member = Member::join(
        run.client.clone(),
        "upgrade",
        Run::TOPIC,
        "member",
        Arc::clone(&read),
    );
    // The old program alone writes these records.
    run.until_acknowledged(BETWEEN).await?;
    let before = current_level(&run).await?;
    let retention_before = retention(&run).await?;
    run.client
        .admin()
        .create_topic(NewTopic::new(EVENTS).partitions(1))
        .await?;
    let events = NewQueue::new(EVENTS, [EVENTS]).dead_letters("events-dead");
    let load = NewQueue::new(QUEUE, [Run::TOPIC]).config("share.auto.offset.reset", "earliest");
    for queue in [events, load] {
        run.client.admin().create_queue(queue).await?;
    }

    if bucket.is_some() {
        bucket::evict_load(&run).await?;
    }
    // Until the level rises, both programs must be able to read the bucket.
    let verify = |run: &Run| bucket.map_or(Ok(()), |bucket| bucket.verify(&run.cluster, old));
    verify(&run)?;

    println!("one broker is upgraded, and goes back");
    for subject in ["large", "larger"] {
        let (tidelog, scratch) = (Program::of(&run.cluster), run.cluster.folder());
        schemas::register_large(&tidelog, scratch, subject, LARGE_SCHEMA_BYTES)?;
    }
    // The internal topics can only be created while all brokers run.
    redrive(&run, leave_dead_letter(&run).await?).await?;
    fall_behind(&mut run, 1).await?;
    replace(&mut run, 1, new).await?;
    ensure!(snapshots(&mut run, 1)? == 1, "the new program got no snapshot");
    verify(&run)?;
    replace(&mut run, 1, old).await?;
    println!("all are upgraded");
    replace_all(&mut run, new).await?;
    ensure!(current_level(&run).await? == before, "the feature level rose");
    verify(&run)?;
    println!("all go back");
    let earlier = snapshots(&mut run, 1)?;
    fall_behind(&mut run, 1).await?;
    replace(&mut run, 1, old).await?;
    ensure!(
        snapshots(&mut run, 1)? > earlier,
        "the old program got no snapshot"
    );
    replace_all(&mut run, old).await?;
    verify(&run)?;
    println!("all are upgraded again");
    replace_all(&mut run, new).await?;

    let level = run.client.admin().tools().update_features().await?;
    println!("the cluster is at feature level {level}; the old program is tried once more");
    let address = run.cluster.broker(1).client_address();
    let newest = run
        .client
        .admin()
        .tools()
        .describe_broker(&address)
        .await?
        .feature_level;
    ensure!(level == newest, "the brokers support feature level {newest}");
    // This waits until every broker has applied the new level.
    run.client
        .admin()
        .create_queue(NewQueue::new("later", [EVENTS]).config("share.auto.offset.reset", "latest"))
        .await?;
    if level > before {
        is_refused(run.cluster.broker(1), old).await?;
    } else {
        replace(&mut run, 1, old).await?;
    }
    replace(&mut run, 1, new).await?;
    let retention_after = retention(&run).await?;
    ensure!(
        retention_before.unwrap_or_else(|| "-1".to_owned()) == retention_after.context("no retention.ms")?,
        "the upgrade changed how long records are kept"
    );
    let acknowledged = run.acknowledged();
    println!(
        "{acknowledged} of {} records are acknowledged; the rest is waited for",
        run.total
    );
    let total = run.total;
    let rest = Duration::from_secs(seconds) + TIMEOUT;
    wait::until("the group to read everything", rest, async || {
        let rows = read.lock().rows_read();
        ensure!(rows == total, "{rows} of {total}");
        Ok(())
    })
    .await?;
    member.leave().await?;
    work_off(&run).await?;
    println!("a queue worked off all {total} records, each in its first delivery");
    match bucket {
        Some(bucket) => bucket.lose_and_restore(run).await?,
        None => run.settle().await?,
    }
    println!("{total} records were produced and read, none lost, none stored twice; replicas are equal");
    Ok(())
}

/// Gracefully stops a broker if it is running, and starts `program` on its data. Returns when the
/// broker has caught up and the load has continued for a while.
async fn replace(run: &mut Run, id: u32, program: Option<&Path>) -> Result<()> {
    let offset = leave_dead_letter(run).await?;
    let broker = run.cluster.broker(id);
    if broker.is_running()? {
        broker.stop().await?;
    }
    broker.run_program(program);
    broker.start()?;
    broker.wait_ready(READY).await?;
    run.wait_in_sync().await?;
    redrive(run, offset).await?;
    let enough = run.acknowledged() + BETWEEN;
    ensure!(
        enough <= run.total,
        "the load ends before the last broker is upgraded: give it more --seconds"
    );
    run.until_acknowledged(enough).await
}

/// Stops a broker, and changes the metadata until only a snapshot can bring it back.
async fn fall_behind(run: &mut Run, id: u32) -> Result<()> {
    run.cluster.broker(id).stop().await?;
    let admin = run.client.admin();
    let changes = (0..CHANGES_FOR_A_SNAPSHOT).map(|number| {
        let change = v1::AlterTopicConfigsRequest {
            set: [("max.message.bytes".to_owned(), (1_000_000 + number).to_string())].into(),
            ..Default::default()
        };
        admin.tools().alter_topic_configs(EVENTS, change)
    });
    Ok(futures::stream::iter(changes)
        .buffer_unordered(16)
        .try_collect()
        .await?)
}

/// Returns the number of snapshots that a broker has installed.
fn snapshots(run: &mut Run, id: u32) -> Result<usize> {
    let lines = run.cluster.broker(id).log_lines()?;
    Ok(lines
        .iter()
        .filter(|line| line.to_string().contains("installed a metadata snapshot"))
        .count())
}

async fn replace_all(run: &mut Run, program: Option<&Path>) -> Result<()> {
    for id in 1..=BROKERS {
        replace(run, id, program).await?;
    }
    Ok(())
}

/// Returns the cluster's feature level. Programs of the first level report 0.
async fn current_level(run: &Run) -> Result<u32> {
    Ok(run
        .client
        .admin()
        .tools()
        .describe_cluster()
        .await?
        .feature_level
        .max(1))
}

/// Commits a record and rejects it. Returns its offset once it is a dead letter.
async fn leave_dead_letter(run: &Run) -> Result<u64> {
    let mut producer = run.client.transactions(EVENTS).build().await?;
    producer.send_all([Record::to(EVENTS).value("event")]).await?;
    let worker = run.client.queue(EVENTS).build().await?;
    let message = tokio::time::timeout(TIMEOUT, worker.recv()).await??;
    let offset = message.offset;
    message.reject("not yet").await?;
    worker.close(TIMEOUT).await?;
    wait::until("a dead letter", READY, async || {
        let queue = run.client.admin().tools().queue_summary(EVENTS).await?;
        ensure!(queue.counts.is_some_and(|counts| counts.dead == 0), "{queue:?}");
        Ok(offset)
    })
    .await
}

async fn redrive(run: &Run, offset: u64) -> Result<()> {
    run.client
        .admin()
        .tools()
        .dead_letters(EVENTS)
        .redrive(&v1::RedriveRequest::default(), |_| ())
        .await?;
    let worker = run.client.queue(EVENTS).build().await?;
    let message = tokio::time::timeout(TIMEOUT, worker.recv()).await??;
    ensure!(
        message.offset == offset,
        "the redrive of {offset} gave {message:?}"
    );
    message.accept().await?;
    Ok(worker.close(TIMEOUT).await?)
}

/// Accepts every record of the load, and checks that each comes once and that the queue is then
/// empty.
async fn work_off(run: &Run) -> Result<()> {
    let worker = run.client.queue(QUEUE).prefetch(PREFETCH).build().await?;
    let (mut rows, mut confirmations) = (BTreeSet::new(), Vec::new());
    while rows.len() < run.total {
        let message = tokio::time::timeout(TIMEOUT, worker.recv()).await;
        let message = message.with_context(|| format!("the queue stops after {} records", rows.len()))??;
        let row = RowHeader::parse(
            message
                .header(RowHeader::NAME)
                .context("a record without its number")?,
        )?;
        ensure!(
            rows.insert(row) && message.delivery() == 1,
            "row {row} came again"
        );
        confirmations.push(message.accept());
    }
    futures::future::try_join_all(confirmations).await?;
    worker.close(TIMEOUT).await?;
    require_empty_queue(&run.client).await
}

async fn require_empty_queue(client: &Client) -> Result<()> {
    let counts = client.admin().tools().queue_summary(QUEUE).await?.counts;
    let left = counts
        .as_ref()
        .map(|it| it.available + it.acquired + it.delayed + it.dead);
    ensure!(left == Some(0), "the queue is not empty: {counts:?}");
    Ok(())
}

/// Returns the topic's `retention.ms`. Programs of the first level report none, and keep every
/// record.
async fn retention(run: &Run) -> Result<Option<String>> {
    let topic = run.client.admin().describe_topic(Run::TOPIC).await?;
    let mut configs = topic.effective_configs.into_iter();
    let retention = configs.find(|config| config.name == "retention.ms");
    Ok(retention.map(|config| config.value))
}

/// Checks that `program` refuses to start on this broker's data, and logs the reason.
async fn is_refused(broker: &mut Broker, program: Option<&Path>) -> Result<()> {
    broker.stop().await?;
    broker.run_program(program);
    broker.start()?;
    let code = broker.wait_ended(READY).await?;
    let log = broker.log_tail();
    ensure!(
        code != Some(0) && TOO_NEW.iter().any(|advice| log.contains(advice)),
        "it ended with {code:?}: {log}"
    );
    Ok(())
}
