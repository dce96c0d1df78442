//! Deleted topics, and values that compaction removed by its deadline, leave every file of every
//! replica without a restart.

use std::process::Command;

use tidelog_tests::cluster::Broker;

use super::*;

const SECRET: &str = "a-leaked-secret";
/// Sizes of values that end up in an SST file, a blob file and a log file.
const SIZES: [usize; 3] = [100, 3000, 20_000];

/// Returns the names of the broker's files that hold the secret, one a line.
fn holders(broker: &Broker) -> Result<String> {
    let mut grep = Command::new("grep");
    grep.args(["-rlsF", "--exclude=ballast", SECRET])
        .arg(broker.data_dir());
    Ok(String::from_utf8(grep.output()?.stdout)?)
}

fn pending_partitions(broker: &Broker) -> Result<u64> {
    let (_, metrics) = http_get(&broker.http_address(), "/metrics")?;
    let value = |line: &str| {
        line.strip_prefix("tidelog_erasure_pending_partitions ")?
            .parse()
            .ok()
    };
    metrics.lines().find_map(value).context("the metric is missing")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_records_leave_every_file_of_every_replica() -> Result<()> {
    let (cluster, client) = start(&[("max.compaction.lag.ms", "1")]).await?;
    let deleted = NewTopic::new("deleted").partitions(1).replication_factor(3);
    client.admin().create_topic(deleted).await?;
    let producer = client.producer().build().await?;
    for size in SIZES {
        for topic in [TOPIC, "deleted"] {
            let record = Record::to(topic).key(size.to_string());
            producer.send(record.value(format!("{SECRET:size$}"))).await?;
        }
        let kept = Record::to(TOPIC).key(format!("kept-{size}"));
        producer.send(kept.value(format!("{size:size$}"))).await?;
    }
    for broker in cluster.brokers() {
        ensure!(!holders(broker)?.is_empty());
    }
    for size in SIZES {
        producer.send(Record::to(TOPIC).key(size.to_string())).await?;
    }
    // One round then serves both topics, unless the machine is slow.
    wait::until("compaction to ask for erasure", TIMEOUT, async || {
        ensure!(pending_partitions(&cluster.brokers()[0])? > 0);
        Ok(())
    })
    .await?;
    client.admin().delete_topic_at_once("deleted").await?;

    wait::until("the secret to be erased", 3 * TIMEOUT, async || {
        for broker in cluster.brokers() {
            ensure!(pending_partitions(broker)? == 0, "broker {} erases", broker.id);
            let files = holders(broker)?;
            ensure!(files.is_empty(), "{files}");
        }
        Ok(())
    })
    .await?;
    let mut consumer = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
    for size in SIZES {
        let record = tokio::time::timeout(TIMEOUT, consumer.recv()).await??;
        ensure!(record.value.as_deref() == Some(format!("{size:size$}").as_bytes()));
    }
    Ok(())
}
