//! Compacted topics on real brokers. Each key's last value can be read from any leader, older
//! values free their space, and deleted keys stay deleted.

mod erasure;

use anyhow::{Context, Result, ensure};
use tidelog_client::admin::NewPartitions;
use tidelog_client::{ErrorCode, NewTopic, OffsetAt, Record};
use tidelog_tests::cluster::{Cluster, http_get};
use tidelog_tests::program::Program;
use tidelog_tests::steps::compaction::{TIMEOUT, TOPIC, described, start, write};
use tidelog_tests::wait;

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
    let producer = client.producer().build().await?;
    producer.send(Record::to(TOPIC).key("gone").value("1")).await?;
    let isr = wait::until("all to be in sync", TIMEOUT, async || {
        let isr = described(&client).await?.isr;
        ensure!(isr.len() == 3, "{isr:?}");
        Ok(isr)
    })
    .await?;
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
