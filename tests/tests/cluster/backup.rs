//! Backups, and clusters that are founded from them or from surviving directories (R19).

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidelog_client::{Client, NewQueue, OffsetReset, Record};
use tidelog_tests::cluster::{Cluster, READY, binary};
use tidelog_tests::program::{Program, refused};
use tidelog_tests::secure::{self, ADMIN};
use tidelog_tests::wait;

mod ids;
mod moments;

const TIMEOUT: Duration = Duration::from_mins(2);
const UNUSABLE: i32 = 7;

fn is_secure(cluster: &Cluster) -> bool {
    secure::certs(cluster).exists()
}

fn program(cluster: &Cluster) -> Program {
    if is_secure(cluster) {
        secure::admin(cluster)
    } else {
        Program::of(cluster)
    }
}

fn attempt(cluster: &Cluster, line: &str) -> Result<std::process::Output> {
    let words: Vec<_> = line.split(' ').collect();
    tokio::task::block_in_place(|| program(cluster).run(&words))
}

fn run(cluster: &Cluster, line: &str) -> Result<String> {
    let words: Vec<_> = line.split(' ').collect();
    tokio::task::block_in_place(|| program(cluster).ok(&words))
}

fn run_json(cluster: &Cluster, line: &str) -> Result<Value> {
    Ok(serde_json::from_str(&run(cluster, &format!("{line} -o json"))?)?)
}

fn dir(cluster: &Cluster, id: usize) -> String {
    cluster.brokers()[id - 1].data_dir().display().to_string()
}

async fn connect(cluster: &Cluster) -> Result<Client> {
    let builder = if is_secure(cluster) {
        secure::client(cluster, ADMIN)
    } else {
        Client::builder(cluster.bootstrap())
    };
    Ok(builder.connect().await?)
}

/// The values are large enough to be stored in log files.
fn record(topic: &str, number: u64) -> Record {
    Record::to(topic).key(number.to_string()).value(vec![7; 10_000])
}

fn number(key: Option<&[u8]>) -> Result<u64> {
    Ok(str::from_utf8(key.context("a key")?)?.parse()?)
}

async fn send(client: &Client, topic: &str, numbers: std::ops::Range<u64>) -> Result<()> {
    let producer = client.producer().build().await?;
    for number in numbers {
        producer.send(record(topic, number)).await?;
    }
    Ok(())
}

/// Creates a topic of one partition on these brokers, and a queue of the same name.
async fn create(cluster: &Cluster, client: &Client, topic: &str, brokers: &str) -> Result<()> {
    run(cluster, &format!("topic create {topic} --partitions 1"))?;
    run(
        cluster,
        &format!("topic move {topic} --partition 0 --to {brokers}"),
    )?;
    run(cluster, "cluster moves --wait")?;
    client.admin().create_queue(NewQueue::new(topic, [topic])).await?;
    Ok(())
}

/// Requires that the topic's group gets exactly `numbers` next, and commits them.
async fn consume(client: &Client, topic: &str, numbers: impl IntoIterator<Item = u64>) -> Result<()> {
    let member = client.group(format!("{topic}-group")).topics([topic]);
    let mut member = member.auto_offset_reset(OffsetReset::Earliest).build().await?;
    for wanted in numbers {
        let record = tokio::time::timeout(TIMEOUT, member.recv()).await??;
        let got = number(record.key.as_deref())?;
        ensure!(
            got == wanted,
            "the group of {topic} got {got} in place of {wanted}"
        );
        member.mark(&record);
    }
    member.commit().await?;
    Ok(member.close(TIMEOUT).await?)
}

/// Requires that the topic's queue hands out exactly `numbers` next, and accepts them.
async fn work(client: &Client, topic: &str, numbers: impl IntoIterator<Item = u64>) -> Result<()> {
    let (worker, mut open) = (
        client.queue(topic).build().await?,
        numbers.into_iter().collect::<BTreeSet<_>>(),
    );
    while !open.is_empty() {
        let delivery = tokio::time::timeout(TIMEOUT, worker.recv()).await??;
        let got = number(delivery.key.as_deref())?;
        ensure!(
            open.remove(&got),
            "the queue {topic} handed out {got} in place of {open:?}"
        );
        delivery.accept().await?;
    }
    Ok(())
}

async fn take_both(
    client: &Client,
    topic: &str,
    numbers: impl IntoIterator<Item = u64> + Clone,
) -> Result<()> {
    consume(client, topic, numbers.clone()).await?;
    work(client, topic, numbers).await
}

fn count(cluster: &Cluster, topic: &str) -> Result<u64> {
    let keys = run(
        cluster,
        &format!("consume {topic} --from beginning --until-end -o json"),
    )?;
    Ok(keys.lines().count() as u64)
}

async fn start_recovered(cluster: &mut Cluster) -> Result<Client> {
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    run(cluster, "cluster health --wait 2m")?;
    wait::until("the old voters", TIMEOUT, async || {
        ensure!(run(cluster, "cluster voters")?.trim() == "1,2,3");
        Ok(())
    })
    .await?;
    connect(cluster).await
}

fn copy(from: &Path, to: &str) -> Result<()> {
    ensure!(
        Command::new("cp")
            .arg("-a")
            .arg(from.join("."))
            .arg(to)
            .status()?
            .success()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_under_load_founds_a_cluster_on_empty_machines() -> Result<()> {
    let mut old = secure::start(3, &[]).await?;
    let client = connect(&old).await?;
    create(&old, &client, "orders", "1,2,3").await?;
    send(&client, "orders", 0..20).await?;
    take_both(&client, "orders", 0..20).await?;
    let password = secure::create_user(&old, "shop", &[("write", "topic:orders")])?;
    run(&old, "quota set shop --produce 1MiB")?;
    let (producer, acknowledged) = (client.producer().build().await?, Arc::new(AtomicU64::new(20)));
    let next = Arc::clone(&acknowledged);
    let load = tokio::spawn(async move {
        let mut turns = tokio::time::interval(Duration::from_millis(20));
        while producer
            .send(record("orders", next.load(Ordering::Relaxed)))
            .await
            .is_ok()
        {
            next.fetch_add(1, Ordering::Relaxed);
            turns.tick().await;
        }
    });
    let place = old.folder().join("backup");
    let backup = format!("backup {} {}", dir(&old, 2), place.display());
    run(&old, &backup)?;
    let before = acknowledged.load(Ordering::Relaxed);
    assert_eq!(run_json(&old, &backup)?["absent"], json!([]));
    load.abort();

    // An interrupted backup spoils nothing, and neither does another broker's.
    let mut slow = Command::new(binary()?);
    let slow = slow.args(backup.split(' ')).args(["--as-is", "--rate", "1KiB"]);
    let mut slow = slow.stderr(Stdio::null()).spawn()?;
    let begun = wait::until("the third backup", TIMEOUT, async || {
        ensure!(place.join("backup-3/metadata.snapshot").exists());
        Ok(())
    });
    let begun = begun.await;
    slow.kill().and_then(|()| slow.wait())?;
    begun?;
    let other = format!("backup {} {}", dir(&old, 1), place.display());
    refused(&attempt(&old, &other)?, 2, &["the backup of broker 2"])?;
    refused(
        &attempt(&old, &format!("recover {}/latest", place.display()))?,
        2,
        &["the backup itself"],
    )?;

    // The new machines also have a new certificate authority.
    let mut new = Cluster::prepare(3, false, &[])?;
    secure::configure(&mut new)?;
    copy(&place.join("latest"), &dir(&new, 2))?;
    new.broker(2).start()?;
    assert_eq!(new.broker(2).wait_ended(READY).await?, Some(UNUSABLE));
    assert!(new.broker(2).log_tail().contains("tidelog recover"));
    let recover = format!("recover {}", dir(&new, 2));
    refused(&attempt(&new, &recover)?, 1, &["the old cluster may still work"])?;
    old.kill_all()?;
    run(&new, &recover)?;
    let client = start_recovered(&mut new).await?;

    let restored = count(&new, "orders")?;
    assert!(restored >= before, "{restored} of {before}");
    assert!(run(&new, "quota list")?.contains("shop"));
    let shop = Client::builder(new.bootstrap()).password("shop", password);
    let shop = shop.connect().await?;
    send(&shop, "orders", 100_000..100_005).await?;
    let denied = shop.admin().delete_topic("orders").await.err();
    assert!(denied.is_some_and(|error| error.is_denied()));
    take_both(&client, "orders", (20..restored).chain(100_000..100_005)).await?;
    new.broker(2).kill()?;
    send(&client, "orders", 100_005..100_006).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_backup_copies_only_what_differs_and_refuses_damage() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let client = connect(&cluster).await?;
    run(&cluster, "topic create orders --partitions 1")?;
    send(&client, "orders", 0..20).await?;
    cluster.broker(1).stop().await?;
    let place = cluster.folder().join("backup");
    let backup = format!("backup {} {}", dir(&cluster, 1), place.display());
    run(&cluster, &backup)?;
    assert_eq!(run_json(&cluster, &backup)?["copied_bytes"], 0);

    let spoil = |folder: &Path| -> Result<()> {
        let file = folder.join("batches/00000001.log");
        let mut bytes = std::fs::read(&file)?;
        let at = bytes.windows(64).position(|window| window == [7; 64]);
        bytes[at.context("a value")?] ^= 1;
        Ok(std::fs::write(file, bytes)?)
    };
    spoil(&place.join("latest"))?;
    let trial = cluster.folder().join("trial").display().to_string();
    copy(&place.join("latest"), &trial)?;
    refused(
        &attempt(&cluster, &format!("recover {trial}"))?,
        1,
        &["differs from the backup's list"],
    )?;
    let file = place.join("latest/batches/00000001.log");
    let whole = file.metadata()?.len();
    assert_eq!(run_json(&cluster, &backup)?["copied_bytes"], whole);
    // No batch shows this change, but `recover` would refuse it.
    std::fs::File::options()
        .write(true)
        .open(&file)?
        .set_len(whole + 1)?;
    assert_eq!(run_json(&cluster, &backup)?["copied_bytes"], whole);
    std::fs::remove_dir_all(&trial)?;
    copy(&place.join("latest"), &trial)?;
    run(&cluster, &format!("recover {trial}"))?;

    spoil(cluster.brokers()[0].data_dir())?;
    refused(
        &attempt(&cluster, &backup)?,
        5,
        &["the copy has damage", "--as-is"],
    )?;
    let dump = format!("log dump {}/latest --topic orders --records", place.display());
    assert_eq!(run(&cluster, &dump)?.lines().count(), 20);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_directory_gives_all_it_had_and_readers_miss_nothing_new() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let client = connect(&cluster).await?;
    for (topic, brokers) in [("orders", "1,2,3"), ("audit", "1,2")] {
        create(&cluster, &client, topic, brokers).await?;
        send(&client, topic, 0..10).await?;
        take_both(&client, topic, 0..10).await?;
    }
    send(&client, "orders", 10..15).await?;
    let recover = format!("recover {}", dir(&cluster, 3));
    refused(&attempt(&cluster, &recover)?, 1, &["stop its broker"])?;
    cluster.kill_all()?;
    for id in [1, 2] {
        std::fs::remove_dir_all(dir(&cluster, id))?;
    }

    let preview = run_json(&cluster, &format!("{recover} --dry-run"))?;
    assert_eq!(
        (&preview["lost"], &preview["gaps"]),
        (&json!(["audit-0"]), &json!(["audit-0"]))
    );
    refused(&attempt(&cluster, &recover)?, 1, &["--accept-loss"])?;
    run(&cluster, &format!("{recover} --accept-loss"))?;
    let client = start_recovered(&mut cluster).await?;
    assert_eq!((count(&cluster, "orders")?, count(&cluster, "audit")?), (15, 0));
    for topic in ["orders", "audit"] {
        send(&client, topic, 100..120).await?;
    }
    take_both(&client, "orders", (10..15).chain(100..120)).await?;
    take_both(&client, "audit", 100..120).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_joins_with_its_partitions_and_others_are_refused() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let client = connect(&cluster).await?;
    create(&cluster, &client, "audit", "2").await?;
    send(&client, "audit", 0..10).await?;
    cluster.kill_all()?;
    let founded = run_json(&cluster, &format!("recover {} --with 2", dir(&cluster, 1)))?;
    let id = founded["cluster_id"].as_str().context("an id")?;
    let again = format!("recover {} --join {id}", dir(&cluster, 1));
    refused(&attempt(&cluster, &again)?, 1, &["already belongs"])?;
    run(&cluster, &format!("recover {} --join {id}", dir(&cluster, 2)))?;
    cluster.start_all()?;
    cluster.broker(3).wait_ended(TIMEOUT).await?;
    assert!(cluster.broker(3).log_tail().contains("cluster"));

    cluster.broker(1).kill()?;
    cluster.broker(2).kill()?;
    std::fs::remove_dir_all(dir(&cluster, 3))?;
    let client = start_recovered(&mut cluster).await?;
    take_both(&client, "audit", 0..10).await
}
