//! Record deletion on real brokers. Once a deletion is acknowledged, the records never come back.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_client::{Client, NewTopic, OffsetAt, Record, TopicPartition};
use tidelog_tests::cluster::{Broker, Cluster, READY};
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::replicas;
use tidelog_tests::scenario::in_sync;

const TOPIC: &str = "orders";
/// Timeout for each step.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Number of times that the leader is killed right after its response.
const KILLS: u64 = 6;

async fn start() -> Result<(Cluster, Client, TopicPartition)> {
    let cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let topic = NewTopic::new(TOPIC).partitions(1).replication_factor(3);
    client.admin().create_topic(topic).await?;
    let partitions = client.partitions(TOPIC).await?;
    let partition = partitions.into_iter().next().context("a partition")?;
    Ok((cluster, client, partition))
}

/// Sends `count` records, each in its own batch.
async fn send(client: &Client, count: u64) -> Result<()> {
    let producer = client.producer().build().await?;
    for number in 0..count {
        producer.send(Record::to(TOPIC).value(number.to_string())).await?;
    }
    Ok(())
}

async fn log_start(client: &Client, partition: &TopicPartition) -> Result<u64> {
    let query = [(partition.clone(), OffsetAt::Earliest)];
    let found = client.admin().list_offsets(query).await?;
    Ok(found[partition].offset)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_deletion_outlives_leader() -> Result<()> {
    let (mut cluster, client, partition) = start().await?;
    let admin = client.admin();
    for round in 1..=KILLS {
        send(&client, 4).await?;
        let before = round * 4 - 1;
        let described = admin.describe_topic(TOPIC).await?;
        let leader = described.partitions[0].leader.context("a leader")?;
        let starts = admin.delete_records([(partition.clone(), before)]).await?;
        cluster.broker(leader).kill()?;
        ensure!(starts[&partition] == before, "round {round}: {starts:?}");
        let start = log_start(&client, &partition).await?;
        ensure!(
            start == before,
            "round {round}: the next leader begins at {start}"
        );
        cluster.broker(leader).start()?;
        cluster.broker(leader).wait_ready(READY).await?;
        in_sync(&client, TOPIC, 3, TIMEOUT).await?;
    }
    let mut consumer = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
    let first = tokio::time::timeout(TIMEOUT, consumer.recv()).await??;
    ensure!(first.offset == KILLS * 4 - 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_compare_equal_despite_deleted_records_on_disk() -> Result<()> {
    let (mut cluster, client, partition) = start().await?;
    cluster.broker(3).stop().await?;
    send(&client, 5).await?;
    client.admin().delete_records([(partition, 3)]).await?;
    cluster.broker(3).start()?;
    cluster.broker(3).wait_ready(READY).await?;
    in_sync(&client, TOPIC, 3, TIMEOUT).await?;
    for id in 1..=3 {
        cluster.broker(id).stop().await?;
    }
    let dirs: Vec<_> = cluster.brokers().iter().map(Broker::data_dir).collect();
    ensure!(
        replicas::compare(&dirs)? == 4,
        "two brokers have the two batches of the first"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_is_trimmed_from_command_line() -> Result<()> {
    let (cluster, client, partition) = start().await?;
    send(&client, 5).await?;
    let program = Program::of(&cluster);
    let trimmed = program.json(&["topic", "trim", TOPIC, "--to", "3", "--dry-run", "-o", "json"])?;
    ensure!(trimmed["trimmed"] == false && trimmed["partitions"][0]["records"] == 3);
    ensure!(trimmed["partitions"][0]["about_bytes"].as_u64() > Some(3 * 61));
    ensure!(
        log_start(&client, &partition).await? == 0,
        "a dry run deletes nothing"
    );

    let beyond = ["topic", "trim", TOPIC, "--to", "6"];
    let output = program.run(&beyond)?;
    refused(&output, 1, &["orders-0 ends at offset 5", "requested offset 6"])?;
    ensure!(log_start(&client, &partition).await? == 0, "{}", stderr(&output));

    let trimmed = program.json(&["topic", "trim", TOPIC, "--to", "3", "-o", "json"])?;
    ensure!(trimmed["trimmed"] == true && trimmed["partitions"][0]["log_start"] == 3);
    ensure!(log_start(&client, &partition).await? == 3);
    let again = program.json(&["topic", "trim", TOPIC, "--to", "3", "-o", "json"])?;
    ensure!(again["trimmed"] == false, "nothing was left to delete: {again}");
    program.ok(&["topic", "trim", TOPIC, "--to", "end", "--partition", "0"])?;
    ensure!(log_start(&client, &partition).await? == 5);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trim_inside_batch_is_exact_on_every_replica() -> Result<()> {
    let (mut cluster, client, partition) = start().await?;
    // Broker 3 will have to copy a log that starts inside its only batch.
    cluster.broker(3).stop().await?;
    let producer = client.producer().linger(TIMEOUT).build().await?;
    let mut deliveries = Vec::new();
    for number in 0..1000 {
        deliveries.push(
            producer
                .enqueue(Record::to(TOPIC).value(number.to_string()))
                .await?,
        );
    }
    producer.flush().await?;
    futures::future::try_join_all(deliveries).await?;
    let admin = client.admin();
    let starts = admin.delete_records([(partition.clone(), 500)]).await?;
    ensure!(starts[&partition] == 500, "{starts:?}");

    for (started, stopped) in [(3, 1), (1, 2), (2, 3)] {
        cluster.broker(started).start()?;
        cluster.broker(started).wait_ready(READY).await?;
        in_sync(&client, TOPIC, 3, TIMEOUT).await?;
        cluster.broker(stopped).stop().await?;
        for from in [OffsetAt::Earliest, OffsetAt::Timestamp(0)] {
            let found = admin.list_offsets([(partition.clone(), from)]).await?;
            ensure!(found[&partition].offset == 500, "{from:?}: {found:?}");
        }
        let mut consumer = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
        let first = tokio::time::timeout(TIMEOUT, consumer.recv()).await??;
        ensure!(first.offset == 500 && first.value.as_deref() == Some(b"500"));
    }
    let dirs: Vec<_> = cluster.brokers().iter().map(Broker::data_dir).collect();
    ensure!(replicas::compare(&dirs)? == 2, "each broker has the one batch");
    let running = dirs[0].to_string_lossy();
    let dump = [
        "log",
        "dump",
        &running,
        "--topic",
        TOPIC,
        "--records",
        "-f",
        "%t %o\\n",
    ];
    let dump = Program::of(&cluster).run(&dump)?;
    ensure!(dump.stdout.starts_with(b"orders 500\n"), "{}", stderr(&dump));
    replicas::verify(dirs[2])
}
