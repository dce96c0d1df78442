//! Compacted topics on real brokers. Each key's last value can be read from any leader, older
//! values free their space, and deleted keys stay deleted.

mod erasure;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use tidelog_client::{Client, ErrorCode, NewPartitions, NewTopic, OffsetAt, PartitionDescription, Record};
use tidelog_tests::cluster::{Cluster, http_get};
use tidelog_tests::program::Program;
use tidelog_tests::wait;

const TOPIC: &str = "prices";
const KEYS: usize = 500;
const ROUNDS: usize = 20;
const VALUE_BYTES: usize = 200;
/// Timeout for anything that must eventually happen.
const TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum disk usage on one broker with one value per key, in bytes.
const MAX_BYTES: u64 = (KEYS * VALUE_BYTES * 3 / 2) as u64;

async fn start(configs: &[(&str, &str)]) -> Result<(Cluster, Client)> {
    let cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let topic = NewTopic::new(TOPIC).partitions(1).replication_factor(3);
    let topic = topic.config("cleanup.policy", "compact");
    let with = |topic: NewTopic, (name, value): &(&str, &str)| topic.config(*name, *value);
    client
        .admin()
        .create_topic(configs.iter().fold(topic, with))
        .await?;
    Ok((cluster, client))
}

/// Writes one value for every key, all concurrently.
async fn write(client: &Client, round: usize) -> Result<()> {
    let producer = client.producer().build().await?;
    let value = format!("{round:VALUE_BYTES$}");
    let record = |key: usize| Record::to(TOPIC).key(key.to_string()).value(value.clone());
    try_join_all((0..KEYS).map(|key| producer.send(record(key)))).await?;
    Ok(())
}

async fn described(client: &Client) -> Result<PartitionDescription> {
    let topic = client.admin().describe_topic(TOPIC).await?;
    topic.partitions.into_iter().next().context("a partition")
}

/// Reads the topic from the start. Returns each key's last value, and the number of records.
async fn read(client: &Client) -> Result<(BTreeMap<String, usize>, usize)> {
    let end = described(client).await?.high_watermark.context("an end")?;
    let mut consumer = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
    let (mut values, mut count) = (BTreeMap::new(), 0);
    loop {
        let record = tokio::time::timeout(TIMEOUT, consumer.recv()).await??;
        let key = String::from_utf8(record.key.context("a key")?.to_vec())?;
        let value = String::from_utf8(record.value.context("a value")?.to_vec())?;
        values.insert(key, value.trim().parse()?);
        count += 1;
        if record.offset + 1 == end {
            return Ok((values, count));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn line_without_key_fails_alone() -> Result<()> {
    let (cluster, client) = start(&[]).await?;
    let line = |number| match number {
        700 => "\n".to_owned(),
        number => format!("{number}:value\n"),
    };
    let lines: String = (0..5_000).map(line).collect();
    let produced = Program::of(&cluster).run_with_input(&["produce", TOPIC, "-K", ":"], &lines)?;
    let errors = String::from_utf8(produced.stderr)?;
    ensure!(errors.contains("4999 records acknowledged, 1 failed"), "{errors}");
    ensure!(errors.contains("has no key"), "{errors}");
    let end = described(&client).await?.high_watermark;
    ensure!(end == Some(4_999), "{end:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_value_per_key_remains_on_every_broker() -> Result<()> {
    let (mut cluster, client) = start(&[("min.cleanable.dirty.ratio", "0.1")]).await?;
    for round in 0..ROUNDS {
        write(&client, round).await?;
    }
    for broker in cluster.brokers() {
        wait::until("a compacted log", TIMEOUT, async || {
            let (_, printed) = http_get(&broker.http_address(), "/metrics")?;
            let series = format!("tidelog_log_size_bytes{{topic=\"{TOPIC}\"}} ");
            let size = printed.lines().find_map(|line| line.strip_prefix(&series));
            let size: u64 = size.context("no size")?.parse()?;
            ensure!(size <= MAX_BYTES, "broker {} has {size} bytes", broker.id);
            Ok(())
        })
        .await?;
    }
    let is_last = |values: &BTreeMap<_, _>| values.len() == KEYS && values.values().all(|v| *v == ROUNDS - 1);
    let (values, count) = read(&client).await?;
    ensure!(is_last(&values), "{values:?}");
    ensure!(count < 2 * KEYS, "{count} records are left");

    let leader = described(&client).await?.leader.context("a leader")?;
    cluster.broker(leader).kill()?;
    wait::until("another leader", TIMEOUT, async || {
        ensure!(
            described(&client)
                .await?
                .leader
                .is_some_and(|next| next != leader)
        );
        Ok(())
    })
    .await?;
    let (values, _) = read(&client).await?;
    ensure!(is_last(&values), "{values:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsupported_operations_are_refused_with_reason() -> Result<()> {
    let (_cluster, client) = start(&[]).await?;
    let producer = client.producer().build().await?;
    let refused = producer
        .send(Record::to(TOPIC).value("no key"))
        .await
        .unwrap_err();
    ensure!(refused.code() == Some(ErrorCode::InvalidRecord), "{refused}");
    ensure!(refused.to_string().contains("has no key"), "{refused}");

    write(&client, 0).await?;
    let partition = client.partitions(TOPIC).await?.remove(0);
    let refused = client.admin().delete_records([(partition, 1)]).await.unwrap_err();
    ensure!(refused.code() == Some(ErrorCode::PolicyViolation), "{refused}");

    let admin = client.admin();
    let refused = admin.add_partitions(TOPIC, 2).await.unwrap_err();
    ensure!(refused.code() == Some(ErrorCode::PolicyViolation), "{refused}");
    ensure!(client.partitions(TOPIC).await?.len() == 1);
    let insisted = NewPartitions::increase_to(2).force(true);
    admin.add_partitions(TOPIC, insisted).await?;

    let week = NewTopic::new("both").config("cleanup.policy", "compact");
    let week = week.config("retention.ms", "604800000");
    client.admin().create_topic(week).await?;
    Ok(())
}

/// Returns the records with these keys on a broker's disk, oldest first, each as KEY=VALUE.
fn on_disk(cluster: &Cluster, broker: u32, keys: &[&str]) -> Result<Vec<String>> {
    let mut brokers = cluster.brokers().iter();
    let broker = brokers.find(|known| known.id == broker).context("a broker")?;
    let dir = broker.data_dir().to_string_lossy().into_owned();
    let printed = Program::of(cluster).ok(&["log", "dump", &dir, "--records", "--format", "%k=%v\\n"])?;
    let is_of = |line: &&str| line.split_once('=').is_some_and(|(key, _)| keys.contains(&key));
    Ok(printed.lines().filter(is_of).map(ToOwned::to_owned).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_deleted_during_broker_downtime_stays_deleted() -> Result<()> {
    let configs = [
        ("min.cleanable.dirty.ratio", "0"),
        ("delete.retention.ms", "1000"),
    ];
    let (mut cluster, client) = start(&configs).await?;
    let isr = wait::until("all to be in sync", TIMEOUT, async || {
        let isr = described(&client).await?.isr;
        ensure!(isr.len() == 3, "{isr:?}");
        Ok(isr)
    })
    .await?;
    let producer = client.producer().build().await?;
    producer.send(Record::to(TOPIC).key("gone").value("1")).await?;
    let leader = described(&client).await?.leader.context("a leader")?;
    let away = isr
        .iter()
        .find(|broker| **broker != leader)
        .context("a follower")?;
    cluster.broker(*away).kill()?;
    producer.send(Record::to(TOPIC).key("gone")).await?;
    producer.send(Record::to(TOPIC).key("kept").value("2")).await?;

    let have = async |cluster: &Cluster, brokers: &[u32], records: &[&str]| {
        for broker in brokers {
            let found = on_disk(cluster, *broker, &["gone", "kept"])?;
            ensure!(found == records, "broker {broker} has {found:?}");
        }
        Ok(())
    };
    let others: Vec<u32> = isr.iter().copied().filter(|broker| broker != away).collect();
    let printed = ["gone=", "kept=2"];
    wait::until("the value to go", TIMEOUT, async || {
        have(&cluster, &others, &printed).await
    })
    .await?;
    ensure!(on_disk(&cluster, *away, &["gone"])? == ["gone=1"]);

    cluster.broker(*away).start()?;
    wait::until("its deletion to go", TIMEOUT, async || {
        have(&cluster, &isr, &["kept=2"]).await
    })
    .await?;
    // Leave only the broker that missed the deletion.
    for other in others {
        cluster.broker(other).kill()?;
    }
    have(&cluster, &[*away], &["kept=2"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tombstone_at_log_end_stays_until_next_record() -> Result<()> {
    let configs = [("min.cleanable.dirty.ratio", "0"), ("delete.retention.ms", "0")];
    let (mut cluster, client) = start(&configs).await?;
    let producer = client.producer().build().await?;
    producer.send(Record::to(TOPIC).key("gone").value("1")).await?;
    producer.send(Record::to(TOPIC).key("gone")).await?;
    let all_have = async |cluster: &Cluster, records: &[&str]| {
        wait::until("the rest to go", TIMEOUT, async || {
            for broker in cluster.brokers() {
                let found = on_disk(cluster, broker.id, &["gone", "next"])?;
                ensure!(found == records, "broker {} has {found:?}", broker.id);
            }
            Ok(())
        })
        .await
    };
    all_have(&cluster, &["gone="]).await?;
    let leader = described(&client).await?.leader.context("a leader")?;
    cluster.broker(leader).kill()?;
    let next = producer.send(Record::to(TOPIC).key("next").value("2")).await?;
    ensure!(next.offset == 2, "{next:?}");
    cluster.broker(leader).start()?;
    all_have(&cluster, &["next=2"]).await
}
