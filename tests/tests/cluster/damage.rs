//! Brokers whose files are corrupted while they are stopped. No client gets wrong bytes, and the
//! recovery steps in the error message work. An offset keeps its one value (C2), replicas are
//! byte-identical (P16), and a replaced disk comes back with a new identity (P18).

mod files;
mod repair;

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use tidelog_client::{Client, NewTopic, OffsetAt, Record};
use tidelog_tests::cluster::{Broker, Cluster, READY, http_get};
use tidelog_tests::program::Program;
use tidelog_tests::{replicas, wait};
use tidelog_toolkit::admin::{AdminExt as _, topic_settings};
use tidelog_types::{DirectoryId, ErrorCode};

const TOPIC: &str = "records";
const VALUE_BYTES: usize = 20_000;
const TIMEOUT: Duration = Duration::from_mins(1);
/// The exit code that means that restarting will not help.
const UNUSABLE: i32 = 7;
/// The remedy in the error message for a damaged directory.
const REMEDY: &str = "replace the data directory";

fn value(number: u64) -> Vec<u8> {
    let mut bytes = vec![(number % 251) as u8; VALUE_BYTES];
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    bytes
}

async fn connect(cluster: &Cluster) -> Result<Client> {
    let client = Client::builder(cluster.bootstrap()).client_id("damage");
    Ok(client.connect().await?)
}

/// Sends numbered records one after the other to partition 0, each acknowledged before the next.
async fn send(client: &Client, numbers: std::ops::Range<u64>) -> Result<()> {
    let producer = client.producer().build().await?;
    for number in numbers {
        let record = Record::to(TOPIC).partition(0).value(value(number));
        producer.send(record).await?;
    }
    Ok(producer.close(TIMEOUT).await?)
}

/// Flips one bit in a broker's first log file. `place` picks the byte, given the file's bytes and
/// the position of the value of record `number`.
fn flip(data_dir: &Path, number: u64, place: fn(&[u8], usize) -> Option<usize>) -> Result<PathBuf> {
    let path = data_dir.join("batches/00000001.log");
    let bytes = std::fs::read(&path)?;
    let begins = &value(number)[..64];
    let found = bytes.windows(begins.len()).position(|window| window == begins);
    let at = found.and_then(|found| place(&bytes, found));
    let at = at.with_context(|| format!("record {number} is not in {}", path.display()))?;
    let file = std::fs::File::options().write(true).open(&path)?;
    file.write_all_at(&[bytes[at] ^ 0x10], at as u64)?;
    Ok(path)
}

fn flip_in_record(data_dir: &Path, number: u64) -> Result<PathBuf> {
    flip(data_dir, number, |_, value| Some(value + VALUE_BYTES / 2))
}

/// Damages the header of the frame that holds a record.
fn flip_in_frame(data_dir: &Path, number: u64) -> Result<PathBuf> {
    flip(data_dir, number, |bytes, value| {
        bytes[..value].windows(4).rposition(|window| window == b"tfrm")
    })
}

async fn directory_of(client: &Client, id: u32) -> Result<DirectoryId> {
    let cluster = client.admin().tools().describe_cluster().await?;
    let broker = cluster.brokers.iter().find(|broker| broker.broker_id == id);
    broker
        .and_then(tidelog_client::admin::v1::BrokerDescription::directory)
        .with_context(|| format!("broker {id} has no directory: {:?}", cluster.brokers))
}

async fn wait_isr(client: &Client, members: usize) -> Result<()> {
    wait::until("the in-sync replicas", TIMEOUT, async || {
        let topic = client.admin().describe_topic(TOPIC).await?;
        let isr = &topic.partitions[0].isr;
        ensure!(isr.len() == members, "{isr:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_follower_refuses_start_and_is_replaced() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let client = connect(&cluster).await?;
    let topic = NewTopic::new(TOPIC).partitions(1).replication_factor(3);
    client.admin().create_topic(topic).await?;
    send(&client, 0..200).await?;
    wait_isr(&client, 3).await?;
    let leader = client.admin().describe_topic(TOPIC).await?.partitions[0].leader;
    let leader = leader.context("the partition has a leader")?;
    let follower = (1..=3).find(|id| *id != leader).context("another broker")?;
    let data_dir = cluster.broker(follower).data_dir().to_owned();
    let old_directory = directory_of(&client, follower).await?;

    let mut next = 200;
    cluster.broker(follower).kill()?;
    // Later frames prove that this frame was synced.
    let damaged_file = flip_in_frame(&data_dir, 50)?;
    let evidence = std::fs::read(&damaged_file)?;

    // The broker refuses every start, and prints the remedy.
    for _ in 0..2 {
        let broker = cluster.broker(follower);
        broker.start()?;
        let code = broker.wait_ended(READY).await?;
        let said = broker.log_tail();
        ensure!(
            code == Some(UNUSABLE) && said.contains(REMEDY),
            "it ended with {code:?}: {said}"
        );
    }
    for look in ["verify", "stats", "dump"] {
        let looked = Program::of(&cluster).run(&["log", look, &data_dir.to_string_lossy()])?;
        ensure!(looked.status.code() == Some(5), "log {look}: {}", looked.status);
    }
    wait_isr(&client, 2).await?;

    // The other brokers keep working.
    send(&client, next..next + 50).await?;
    next += 50;

    // Follow the remedy: move the directory aside, and start with an empty one.
    let aside = data_dir.with_extension("damaged");
    std::fs::rename(&data_dir, &aside)?;
    cluster.broker(follower).start()?;
    cluster.broker(follower).wait_ready(READY).await?;
    wait_isr(&client, 3).await?;
    ensure!(
        directory_of(&client, follower).await? != old_directory,
        "it serves under the identity of the damaged disk"
    );
    let moved = aside
        .join("batches")
        .join(damaged_file.file_name().context("a file name")?);
    ensure!(std::fs::read(moved)? == evidence, "the evidence was changed");

    // The follower now has the same bytes as its leader, and serves them when it leads.
    for id in 1..=3 {
        cluster.broker(id).stop().await?;
    }
    let dirs: Vec<_> = cluster.brokers().iter().map(Broker::data_dir).collect();
    ensure!(replicas::compare(&dirs)? > 0);
    let records = replicas::dump(&data_dir)?.values().map(Vec::len).sum::<usize>();
    ensure!(records as u64 >= next, "{records} batches of {next} records");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_reports_damage_and_returns_nothing_beyond() -> Result<()> {
    const RECORDS: u64 = 100;
    let mut cluster = Cluster::start(1).await?;
    let client = connect(&cluster).await?;
    let topic = NewTopic::new(TOPIC).partitions(1).replication_factor(1);
    client.admin().create_topic(topic).await?;
    send(&client, 0..RECORDS).await?;
    // Stop gracefully, so that the last checkpoint is at the end of the log and startup does not
    // scan earlier data.
    cluster.broker(1).stop().await?;
    let data_dir = cluster.broker(1).data_dir().to_owned();
    flip_in_record(&data_dir, RECORDS / 2)?;
    cluster.broker(1).start()?;
    cluster.broker(1).wait_ready(READY).await?;
    let client = connect(&cluster).await?;

    let reading = async {
        let mut consumer = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
        let mut read = 0;
        loop {
            match consumer.recv().await {
                Ok(record) => {
                    ensure!(record.offset == read, "offset {} after {read}", record.offset);
                    ensure!(
                        record.value.as_deref() == Some(&value(read)[..]),
                        "record {read} is another"
                    );
                    read += 1;
                    ensure!(read < RECORDS, "the damage is nowhere");
                }
                Err(error) => return Ok((read, error)),
            }
        }
    };
    let (read, error) = tokio::time::timeout(TIMEOUT, reading)
        .await
        .context("no answer")??;
    ensure!(
        read > RECORDS / 4,
        "what stands before the damage is handed out: only {read}"
    );
    ensure!(error.code() == Some(ErrorCode::CorruptMessage), "{error}");
    let place = format!("at offset {read}");
    ensure!(
        error.to_string().contains(&place),
        "it does not say {place:?}: {error}"
    );

    let printed = Program::of(&cluster).run(&["consume", TOPIC, "--from", "beginning", "-o", "json"])?;
    let lines = String::from_utf8_lossy(&printed.stdout).lines().count() as u64;
    ensure!(
        !printed.status.success() && lines == read,
        "{lines} of {read} are printed"
    );

    // A second read from before the damage gets the same error. The broker keeps running and
    // accepts writes.
    let mut consumer = client.consumer().partition(TOPIC, 0, read - 1).build().await?;
    ensure!(consumer.recv().await?.offset == read - 1);
    match tokio::time::timeout(TIMEOUT, consumer.recv()).await? {
        Err(error) if error.code() == Some(ErrorCode::CorruptMessage) => {}
        other => bail!("{other:?}"),
    }
    send(&client, RECORDS..RECORDS + 1).await
}

/// A damaged log cannot be compacted, and grows until it is repaired.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metric_reports_damaged_uncompactable_log() -> Result<()> {
    const KEYS: u64 = 4;
    let mut cluster = Cluster::start(3).await?;
    let client = connect(&cluster).await?;
    let topic = NewTopic::new(TOPIC).partitions(1).replication_factor(3);
    client.admin().create_topic(topic).await?;
    let producer = client.producer().build().await?;
    for number in 0..10 * KEYS {
        let record = Record::to(TOPIC).key((number % KEYS).to_string());
        producer.send(record.value(value(number))).await?;
    }
    wait_isr(&client, 3).await?;
    let leader = client.admin().describe_topic(TOPIC).await?.partitions[0].leader;
    let damaged = (1..=3).find(|id| Some(*id) != leader).context("a follower")?;
    let broker = cluster.broker(damaged);
    broker.stop().await?;
    let data_dir = broker.data_dir().to_owned();
    flip_in_record(&data_dir, 5 * KEYS)?;
    // Without room on its disk, the broker cannot repair.
    broker.set_env("TIDELOG__BROKER__RESERVE", "1000TiB");
    broker.start()?;
    broker.wait_ready(READY).await?;

    let compacted = topic_settings([
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
        ("min.compaction.lag.ms", "0"),
    ]);
    client
        .admin()
        .tools()
        .alter_topic_configs(TOPIC, compacted)
        .await?;
    let max_bytes = (KEYS + 2) * VALUE_BYTES as u64;
    all_are_compacted_but(&cluster, Some(damaged), max_bytes).await?;

    cluster.broker(damaged).stop().await?;
    cluster.broker(damaged).remove_env("TIDELOG__BROKER__RESERVE");
    cluster.broker(damaged).start()?;
    cluster.broker(damaged).wait_ready(READY).await?;
    wait_isr(&client, 3).await?;
    all_are_compacted_but(&cluster, None, max_bytes).await?;
    ensure!(metric(cluster.broker(damaged), repair::REPAIRED)? == 1);
    Ok(())
}

/// Waits until the log of every broker except `damaged` is at most `max_bytes`, and `damaged`
/// reports that its log cannot be compacted.
async fn all_are_compacted_but(cluster: &Cluster, damaged: Option<u32>, max_bytes: u64) -> Result<()> {
    wait::until("logs to be compacted", TIMEOUT, async || {
        for broker in cluster.brokers() {
            let size = metric(broker, "tidelog_log_size_bytes{topic=\"records\"}")?;
            let uncleanable = metric(broker, "tidelog_uncleanable_partitions")?;
            let is_damaged = damaged == Some(broker.id);
            ensure!(
                (size > max_bytes) == is_damaged && uncleanable == u64::from(is_damaged),
                "broker {}: {size} bytes, {uncleanable} logs cannot be compacted",
                broker.id
            );
        }
        Ok(())
    })
    .await
}

fn metric(broker: &Broker, name: &str) -> Result<u64> {
    let (_, metrics) = http_get(&broker.http_address(), "/metrics")?;
    let line = metrics.lines().find_map(|line| line.strip_prefix(name));
    Ok(line.with_context(|| format!("no {name}"))?.trim().parse()?)
}

/// Returns the file in `folder` whose name starts with `with`.
fn beginning(folder: &Path, with: &str) -> Result<PathBuf> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default();
        if name.to_string_lossy().starts_with(with) {
            return Ok(path);
        }
    }
    bail!("no file {with}… in {}", folder.display())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exit_code_signals_damaged_directory() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let client = connect(&cluster).await?;
    client
        .admin()
        .create_topic(NewTopic::new(TOPIC).partitions(1))
        .await?;
    send(&client, 0..20).await?;
    let broker = cluster.broker(1);
    broker.stop().await?;
    let data_dir = broker.data_dir().to_owned();
    for (folder, name) in [
        ("", "mark"),
        ("batches", "mark"),
        ("batches", "00000001.log"),
        ("db", "MANIFEST-"),
        ("metadata", "mark"),
        ("metadata/db", "MANIFEST-"),
    ] {
        let path = beginning(&data_dir.join(folder), name)?;
        let good = std::fs::read(&path)?;
        let damaged: Vec<u8> = good.iter().map(|byte| byte ^ 0x10).collect();
        std::fs::write(&path, damaged)?;
        broker.start()?;
        let code = broker.wait_ended(READY).await?;
        ensure!(
            code == Some(UNUSABLE),
            "{}: it ended with {code:?}: {}",
            path.display(),
            broker.log_tail()
        );
        std::fs::write(&path, good)?;
    }
    // A supervisor that restarts on every exit would loop forever. In that case the broker stays up
    // and reports the reason.
    let path = data_dir.join("mark");
    let good = std::fs::read(&path)?;
    std::fs::write(&path, [0; 8])?;
    broker.set_env("TIDELOG_STAY_WHEN_UNUSABLE", "true");
    broker.start()?;
    wait::until("the broker to say why it waits", READY, async || {
        let said = broker.log_tail();
        ensure!(
            said.contains("will not serve requests until you fix the problem"),
            "{said}"
        );
        Ok(())
    })
    .await?;
    ensure!(broker.is_running()?, "it ended");
    broker.signal(Signal::TERM)?;
    ensure!(broker.wait_ended(READY).await? == Some(UNUSABLE));
    std::fs::write(&path, good)?;

    // The failed starts caused no further damage.
    broker.start()?;
    broker.wait_ready(READY).await?;
    send(&client, 20..21).await
}
