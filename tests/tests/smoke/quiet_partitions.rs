//! A consumer of quiet partitions, which brokers keep in their fetch sessions.

use std::time::Duration;

use anyhow::{Result, ensure};
use tidelog_client::{Client, Consumer, NewTopic, Producer, Record};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::wait;

const TOPIC: &str = "quiet";
const PARTITIONS: u32 = 12;

async fn next(consumer: &mut Consumer) -> Result<(u32, u64)> {
    let record = tokio::time::timeout(READY, consumer.recv()).await??;
    Ok((record.partition, record.offset))
}

async fn send(producer: &Producer, partition: u32) -> Result<()> {
    producer
        .send(Record::to(TOPIC).partition(partition).value("v"))
        .await?;
    Ok(())
}

/// Passes one record through each partition. It must get this offset.
async fn round(producer: &Producer, consumer: &mut Consumer, offset: u64) -> Result<()> {
    for partition in 0..PARTITIONS {
        send(producer, partition).await?;
        assert_eq!(next(consumer).await?, (partition, offset));
    }
    Ok(())
}

async fn until_sessions(cluster: &Cluster, exist: bool) -> Result<()> {
    wait::until("the sessions' memory", READY, async || {
        for broker in cluster.brokers().iter().filter(|broker| broker.pid().is_some()) {
            let bytes = broker.metric("tidelog_shared_used{limit=\"fetch_session_bytes\"")?;
            ensure!((bytes > 0) == exist, "broker {} holds {bytes} bytes", broker.id);
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kept_partitions_follow_seeks_pauses_and_new_leaders() -> Result<()> {
    let mut cluster = Cluster::start_without_sick_marks(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    client
        .admin()
        .create_topic(NewTopic::new(TOPIC).partitions(PARTITIONS))
        .await?;
    let (producer, partitions) = (client.producer().build().await?, client.partitions(TOPIC).await?);
    let mut consumer = client.consumer().topic(TOPIC, 0).build().await?;
    until_sessions(&cluster, true).await?;
    round(&producer, &mut consumer, 0).await?;

    consumer.seek(&partitions[3], 0)?;
    assert_eq!(next(&mut consumer).await?, (3, 0));
    consumer.pause(&partitions[..1])?;
    send(&producer, 0).await?;
    for partition in 1..PARTITIONS {
        send(&producer, partition).await?;
        assert_eq!(next(&mut consumer).await?, (partition, 1));
    }
    consumer.resume(&partitions[..1])?;
    assert_eq!(next(&mut consumer).await?, (0, 1));

    cluster.broker(2).kill()?;
    round(&producer, &mut consumer, 2).await?;
    consumer.close(Duration::from_secs(5)).await?;
    until_sessions(&cluster, false).await
}
