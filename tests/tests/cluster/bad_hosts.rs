//! Data directories that have lost a part, and limits of a broker's disk and memory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use tidelog_client::{Client, NewTopic, OffsetAt, Record};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::{schemas, wait};

/// The exit code of a broker that refuses its data directory.
const UNUSABLE: Option<i32> = Some(7);

fn files(folder: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
            found.insert(path, Vec::new());
        } else {
            found.insert(path.clone(), std::fs::read(path)?);
        }
    }
    Ok(found)
}

async fn ensure_refused(cluster: &mut Cluster) -> Result<()> {
    let broker = cluster.broker(1);
    let before = files(broker.data_dir())?;
    broker.start()?;
    ensure!(
        broker.wait_ended(READY).await? == UNUSABLE,
        "{}",
        broker.log_tail()
    );
    let after = files(broker.data_dir())?;
    ensure!(after == before, "{:?} became {:?}", before.keys(), after.keys());
    Ok(())
}

/// Starts a broker, and gives it two records that stay in its log file.
async fn broker_with_orders() -> Result<(Cluster, Program)> {
    let cluster = Cluster::start(1).await?;
    let tidelog = Program::of(&cluster);
    tidelog.ok(&["topic", "create", "orders", "--partitions", "1"])?;
    let lines = format!("{}\n", "x".repeat(20_000)).repeat(2);
    ensure!(
        tidelog
            .run_with_input(&["produce", "orders"], &lines)?
            .status
            .success()
    );
    Ok((cluster, tidelog))
}

async fn ensure_orders(cluster: &mut Cluster, tidelog: &Program) -> Result<()> {
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let read = tidelog.ok(&["consume", "orders", "--from", "beginning", "--until-end"])?;
    ensure!(read.lines().count() == 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_start_changes_nothing() -> Result<()> {
    let (mut cluster, tidelog) = broker_with_orders().await?;
    cluster.broker(1).kill()?;
    let dir = cluster.broker(1).data_dir().to_owned();
    for parts in [
        &["metadata"][..],
        &["metadata/mark"],
        &["db"],
        &["batches"],
        &["db", "batches", "mark"],
    ] {
        let aside = |part: &str| cluster.folder().join(part.replace('/', "-"));
        let moves: Vec<_> = parts.iter().map(|part| (dir.join(part), aside(part))).collect();
        moves
            .iter()
            .try_for_each(|(from, to)| std::fs::rename(from, to))?;
        // The spare links would bring the log files back.
        let _ = std::fs::remove_dir_all(dir.join("deleted"));
        ensure_refused(&mut cluster)
            .await
            .with_context(|| format!("without {parts:?}"))?;
        moves
            .iter()
            .try_for_each(|(from, to)| std::fs::rename(to, from))?;
    }
    ensure_orders(&mut cluster, &tidelog).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_index_is_rebuilt_and_a_loss_needs_consent_and_a_recovery() -> Result<()> {
    let (mut cluster, tidelog) = broker_with_orders().await?;
    let dir = cluster.broker(1).data_dir().to_owned();
    let name = dir.to_str().context("a path")?;
    cluster.broker(1).kill()?;
    refused(&tidelog.run(&["log", "rebuild", name])?, 1, &["is intact"])?;
    std::fs::remove_dir_all(dir.join("db"))?;
    ensure!(stderr(&tidelog.run(&["log", "rebuild", name])?).contains("nothing is missing"));
    ensure_orders(&mut cluster, &tidelog).await?;

    // The second file gets two more records, and the first one is lost.
    let lines = format!("{}\n", "y".repeat(20_000)).repeat(2);
    ensure!(
        tidelog
            .run_with_input(&["produce", "orders"], &lines)?
            .status
            .success()
    );
    cluster.broker(1).stop().await?;
    std::fs::remove_file(dir.join("db/CURRENT"))?;
    std::fs::remove_file(dir.join("batches/00000001.log"))?;
    let unasked = tidelog.run(&["log", "rebuild", name])?;
    refused(&unasked, 1, &["--accept-loss"])?;
    ensure!(
        stderr(&unasked).contains("orders-0 lacks 2 of the offsets 0 to 1"),
        "{}",
        stderr(&unasked)
    );
    tidelog.ok(&["log", "rebuild", name, "--accept-loss"])?;
    ensure_refused(&mut cluster).await?;
    tidelog.ok(&["recover", name, "--yes"])?;
    ensure_orders(&mut cluster, &tidelog).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_schemas_leave_the_metadata_folder() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let tidelog = Program::of(&cluster);
    for _ in 0..4 {
        schemas::register_large(&tidelog, cluster.folder(), "large", 800_000)?;
        tidelog.ok(&["schema", "delete", "large", "--yes"])?;
        tidelog.ok(&["schema", "delete", "large", "--permanent", "--yes"])?;
    }
    schemas::cut_metadata_log(&cluster, &[1]).await?;
    let folder = cluster.brokers()[0].data_dir().join("metadata");
    wait::until("the folder to shrink", READY, async || {
        let bytes: usize = files(&folder)?.values().map(Vec::len).sum();
        ensure!(bytes < 800_000, "it has {bytes} bytes");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_batches_are_read_about_once_for_each_reader() -> Result<()> {
    const RECORD_BYTES: usize = 15 << 20;
    const RECORDS: usize = 3;
    const READERS: usize = 24;
    let mut cluster = Cluster::start(1).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let topic = NewTopic::new("large")
        .partitions(1)
        .config("max.message.bytes", "16777216");
    client.admin().create_topic(topic).await?;
    let producer = client.producer().max_request_size(16 << 20).build().await?;
    let block: Vec<u8> = rand::random_iter().take(1 << 20).collect();
    for _ in 0..RECORDS {
        producer
            .send(Record::to("large").value(block.repeat(RECORD_BYTES >> 20)))
            .await?;
    }
    // The restart empties the cache.
    cluster.broker(1).stop().await?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let pid = cluster.broker(1).pid().context("a running broker")?;
    let read_bytes = || {
        let text = std::fs::read_to_string(format!("/proc/{pid}/io"))?;
        anyhow::Ok(
            text.split_whitespace()
                .nth(1)
                .context("rchar")?
                .parse::<usize>()?,
        )
    };
    let before = read_bytes()?;
    let reader = async |_| {
        let client = Client::builder(cluster.bootstrap()).connect().await?;
        let mut consumer = client
            .consumer()
            .topic("large", OffsetAt::Earliest)
            .build()
            .await?;
        for _ in 0..RECORDS {
            tokio::time::timeout(4 * READY, consumer.recv()).await??;
        }
        anyhow::Ok(())
    };
    try_join_all((0..READERS).map(&reader)).await?;
    let (read, delivered) = (read_bytes()? - before, READERS * RECORDS * RECORD_BYTES);
    eprintln!("the broker read {read} bytes for {delivered}");
    ensure!(read <= delivered * 3 / 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebuilt_copy_yields_to_intact_replicas() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let tidelog = Program::of(&cluster);
    tidelog.ok(&["topic", "create", "orders", "--partitions", "1"])?;
    let dirs: Vec<_> = cluster
        .brokers()
        .iter()
        .map(|one| one.data_dir().display().to_string())
        .collect();
    let have_batches = async |count| {
        wait::until("all replicas to have the records", READY, async || {
            for dir in &dirs {
                let dump = tidelog.ok(&["log", "dump", dir, "--topic", "orders", "--records"])?;
                ensure!(
                    dump.lines().count() == count,
                    "{dir} has {}",
                    dump.lines().count()
                );
            }
            Ok(())
        })
        .await
    };
    // Each start begins a log file.
    for count in [1, 2] {
        ensure!(
            tidelog
                .run_with_input(&["produce", "orders"], &"x".repeat(20_000))?
                .status
                .success()
        );
        have_batches(count).await?;
        cluster.kill_all()?;
        if count == 1 {
            cluster.start_all()?;
            cluster.wait_ready(READY).await?;
        }
    }
    std::fs::remove_dir_all(Path::new(&dirs[0]).join("db"))?;
    std::fs::remove_file(Path::new(&dirs[0]).join("batches/00000001.log"))?;
    tidelog.ok(&["log", "rebuild", &dirs[0], "--accept-loss"])?;
    let founded = tidelog.json(&["recover", &dirs[0], "--with", "2,3", "--yes", "-o", "json"])?;
    for dir in &dirs[1..] {
        let id = founded["cluster_id"].as_str().context("a cluster id")?;
        tidelog.ok(&["recover", dir, "--join", id, "--yes"])?;
    }
    ensure_orders(&mut cluster, &tidelog).await?;
    have_batches(2).await
}
