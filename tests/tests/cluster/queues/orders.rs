//! Eight worker processes charge orders while workers and brokers are killed.
//!
//! The charging program and the workers append to one journal, so its lines are in the order of the
//! events. With `TIDELOG_QUEUE_ORDERS=100000` this is the long proof, with a kill every 5 s.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidelog_client::{Admin, NewQueue, NewTopic, Record};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::Program;
use tidelog_tests::steps::queues::{TIMEOUT, connect};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::process::{Child, Command};

const WORKERS: usize = 8;
/// The orders are produced in this many parts, each followed by a kill.
const PARTS: usize = 4;
const CHARGE: &str = r#"read -r order
echo "{\"order\":$order,\"partition\":$TIDELOG_PARTITION,\"offset\":$TIDELOG_OFFSET,\"delivery\":$TIDELOG_DELIVERY}" >>"$0""#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_order_is_lost_or_charged_after_its_accept() -> Result<()> {
    // On a busy machine, kills without a limit would slow the short form down for minutes.
    let (orders, pace, max_kills) = match std::env::var("TIDELOG_QUEUE_ORDERS") {
        Ok(orders) => (orders.parse()?, Duration::from_secs(5), usize::MAX),
        Err(_) => (400_usize, Duration::from_secs(1), PARTS),
    };
    let mut cluster = Cluster::start(3).await?;
    let (client, journal) = (connect(&cluster).await?, cluster.folder().join("journal"));
    let (admin, program) = (client.admin(), Program::of(&cluster));
    admin.create_topic(NewTopic::new("orders").partitions(6)).await?;
    let queue = NewQueue::new("payment", ["orders"]).config("share.delivery.count.limit", "100");
    admin.create_queue(queue).await?;
    let producer = client.producer().build().await?;
    let workers = (0..WORKERS).map(|_| start_worker(&program, &journal));
    let mut workers = workers.collect::<Result<Vec<_>>>()?;

    let mut unsent = 0..orders;
    let mut kills = 0;
    while kills < PARTS || (kills < max_kills && available(&admin).await? > 0) {
        let written = journal.metadata()?.len();
        for order in unsent.by_ref().take(orders.div_ceil(PARTS)) {
            let record = Record::to("orders")
                .key(order.to_string())
                .value(format!("{order}\n"));
            drop(producer.enqueue(record).await?);
        }
        wait::until("a charge", TIMEOUT, async || {
            ensure!(journal.metadata()?.len() > written || kills >= PARTS && available(&admin).await? == 0);
            Ok(())
        })
        .await?;
        let killed = Instant::now();
        if kills % 2 == 0 {
            let worker = &mut workers[kills / 2 % WORKERS];
            ensure!(worker.try_wait()?.is_none(), "a worker has exited");
            worker.kill().await?;
            *worker = start_worker(&program, &journal)?;
        } else {
            let id = if kills % 4 == 1 {
                coordinator(&admin).await?
            } else {
                kills as u32 / 4 % 3 + 1
            };
            cluster.broker(id).kill()?;
            tokio::time::sleep(pace / 2).await;
            cluster.broker(id).start()?;
            cluster.wait_ready(READY).await?;
        }
        kills += 1;
        tokio::time::sleep(pace.saturating_sub(killed.elapsed())).await;
    }
    producer.close(TIMEOUT).await?;
    // After a failover, the lock of a killed worker may last as long again.
    wait::until("an empty queue", 2 * TIMEOUT, async || {
        let summary = admin.tools().queue_summary("payment").await?;
        let is_empty = summary
            .counts
            .is_some_and(|it| it.available + it.acquired + it.delayed + it.dead == 0);
        ensure!(is_empty && summary.hindrance.is_none(), "{summary:?}");
        Ok(())
    })
    .await?;
    for worker in &mut workers {
        ensure!(worker.try_wait()?.is_none(), "a worker has exited");
        worker.kill().await?;
    }
    let charges = check(&std::fs::read_to_string(&journal)?, orders)?;
    println!("{orders} orders, {kills} kills, {charges} charges");
    Ok(())
}

fn start_worker(program: &Program, journal: &Path) -> Result<Child> {
    let words = [
        "queue", "work", "payment", "--lock", "5s", "-o", "json", "--exec", "sh", "--", "-c", CHARGE,
    ];
    let output = File::options().create(true).append(true).open(journal)?;
    let mut command = Command::from(program.command(&words)?);
    command.arg(journal).stdout(output).stderr(Stdio::inherit());
    Ok(command.env("TIDELOG_LOG", "error").kill_on_drop(true).spawn()?)
}

async fn available(admin: &Admin) -> Result<u64> {
    wait::until("the queue's counts", TIMEOUT, async || {
        let summary = admin.tools().queue_summary("payment").await?;
        Ok(summary.counts.with_context(|| format!("{summary:?}"))?.available)
    })
    .await
}

async fn coordinator(admin: &Admin) -> Result<u32> {
    let index = tidelog_types::queue_partition(&"payment".parse()?).0 as usize;
    wait::until("a coordinator", TIMEOUT, async || {
        let state = admin.describe_topic("__share_group_state").await?;
        state.partitions[index].leader.context("no leader")
    })
    .await
}

/// Judges the journal, and returns the number of charges.
fn check(journal: &str, orders: usize) -> Result<usize> {
    let (mut charged, mut deliveries, mut accepted) = (HashSet::new(), HashSet::new(), HashMap::new());
    for line in journal.lines() {
        let event: Value = serde_json::from_str(line).with_context(|| line.to_owned())?;
        let number = |name: &str| event[name].as_u64().with_context(|| line.to_owned());
        let (record, delivery) = ((number("partition")?, number("offset")?), number("delivery")?);
        if let Some(order) = event["order"].as_u64() {
            // The program of a killed worker may still finish an earlier delivery.
            let is_late = accepted
                .get(&record)
                .is_some_and(|accepted| delivery >= *accepted);
            ensure!(!is_late, "{line} was charged after its accept");
            ensure!(
                deliveries.insert((record, delivery)),
                "{line} repeats a delivery's number"
            );
            charged.insert(order);
        } else if event["outcome"] == "accept" && event["error"].is_null() {
            accepted.entry(record).or_insert(delivery);
        }
    }
    ensure!(
        charged.len() == orders,
        "{} of {orders} orders were charged",
        charged.len()
    );
    ensure!(
        accepted.len() > orders / 2,
        "only {} accepts were confirmed",
        accepted.len()
    );
    Ok(deliveries.len())
}

#[test]
fn journal_check_notices_each_fault() {
    let charge = |delivery| format!(r#"{{"order":0,"partition":0,"offset":0,"delivery":{delivery}}}"#);
    let accept = r#"{"partition":0,"offset":0,"delivery":2,"outcome":"accept","error":null}"#;
    let judge = |last: u32, orders| check(&format!("{}\n{accept}\n{}", charge(2), charge(last)), orders);
    assert_eq!(judge(1, 1).unwrap(), 2);
    assert!(judge(3, 1).unwrap_err().to_string().contains("after its accept"));
    assert!(judge(1, 2).unwrap_err().to_string().contains("1 of 2 orders"));
    let twice = check(&[charge(1), charge(1)].join("\n"), 1);
    assert!(twice.unwrap_err().to_string().contains("repeats"));
}
