//! Tests of where keyless records go while some partitions are unavailable.

use super::*;
use crate::fake::{Leadership, within};

fn keyless(value: impl ToString) -> Record {
    Record::to(TOPIC).value(value.to_string())
}

/// Gives these partitions a leader whose advertised address has no listener.
fn lose_leader(
    cluster: &FakeCluster,
    partitions: impl IntoIterator<Item = u32>,
) -> tidelog_ports::ReservedPort {
    let nobody = tidelog_ports::reserve().unwrap();
    cluster.advertise(2, format!("127.0.0.1:{}", nobody.get()));
    for partition in partitions {
        cluster.elect(partition, Leadership { by: 2, epoch: 2 });
    }
    nobody
}

#[tokio::test]
async fn keyless_records_avoid_dead_leader() {
    let cluster = FakeCluster::start(2, 5).await;
    let _nobody = lose_leader(&cluster, 0..3);
    let producer = cluster.producer().await;
    for value in 0..30 {
        let stored = within(producer.send(keyless(value))).await.unwrap();
        assert!(stored.partition >= 3, "{stored:?}");
    }
}

#[tokio::test]
async fn keyless_records_avoid_unresponsive_partition() {
    let cluster = FakeCluster::start(1, 2).await;
    cluster.answer_next_produces([Reply::Silence]);
    let producer = cluster.producer().await;
    let unanswered = producer.enqueue(keyless("a")).await.unwrap();
    cluster.produces(1).await;
    let silent = cluster.received().batches[0].partition;
    for value in 0..10 {
        let stored = within(producer.send(keyless(value))).await.unwrap();
        assert_ne!(stored.partition, silent);
    }
    // The unanswered record may have been written, so it must not be moved to another partition.
    drop(unanswered);
    assert_eq!(cluster.values(silent).len(), 0);
}

#[tokio::test]
async fn moved_records_keep_enqueue_order() {
    let cluster = FakeCluster::start(2, 4).await;
    let _nobody = lose_leader(&cluster, 0..2);
    let producer = cluster.producer().await;
    for value in 0..600 {
        let record = match value % 20 {
            0 => keyless(value).partition(value / 20 % 4),
            _ => keyless(value),
        };
        let _delivery = producer.enqueue(record).await.unwrap();
        tokio::task::yield_now().await;
    }
    for partition in 0..2 {
        cluster.elect(partition, Leadership { by: 1, epoch: 3 });
    }
    within(producer.flush()).await.unwrap();
    let mut count = 0;
    for partition in 0..4 {
        let values = cluster.values(partition);
        let values: Vec<u32> = values.iter().map(|value| value.parse().unwrap()).collect();
        assert!(values.is_sorted(), "partition {partition}: {values:?}");
        count += values.len();
    }
    assert_eq!(count, 600);
}
