//! Tests of leaders that are replaced while they are silent. No request times out within a test.

use super::*;
use crate::fake::{Leadership, within};

const SUCCESSOR: Leadership = Leadership { by: 2, epoch: 2 };

#[tokio::test]
async fn frozen_leader_delays_no_other_and_its_successor_keeps_order() {
    let cluster = FakeCluster::start(3, 2).await;
    cluster.elect(1, SUCCESSOR);
    let producer = cluster.producer_with(one_by_one).await;
    producer.send(record(0)).await.unwrap();
    cluster.freeze(1);
    for value in 1..20 {
        let _delivery = producer.enqueue(record(value)).await.unwrap();
    }
    within(producer.send(record("other").partition(1))).await.unwrap();
    cluster.elect(0, SUCCESSOR);
    within(producer.flush()).await.unwrap();
    let expected: Vec<_> = (0..20).map(|value| value.to_string()).collect();
    assert_eq!(cluster.values(0), expected);
}

#[tokio::test]
async fn batch_that_silent_leader_stored_repeats_only_without_idempotence() {
    for (idempotent, copies) in [(true, 1), (false, 2)] {
        let cluster = FakeCluster::start(2, 1).await;
        cluster.answer_next_produces([Reply::Hold]);
        let producer = cluster
            .producer_with(|usual| usual.enable_idempotence(idempotent))
            .await;
        let delivery = producer.enqueue(record("a")).await.unwrap();
        cluster.produces(1).await;
        cluster.elect(0, SUCCESSOR);
        within(delivery).await.unwrap();
        assert_eq!(cluster.values(0).len(), copies);
    }
}

#[tokio::test]
async fn partition_that_stays_is_not_resent_and_gets_its_own_outcome() {
    let cluster = FakeCluster::start(2, 2).await;
    let producer = cluster
        .producer_with(|usual| usual.enable_idempotence(false))
        .await;
    producer.send(record("first")).await.unwrap();
    cluster.answer_produces(Reply::Hold);
    let moving = producer.enqueue(record("a")).await.unwrap();
    let staying = producer.enqueue(record("b").partition(1)).await.unwrap();
    cluster.until(|model| model.received.batches.len() == 3).await;
    cluster.answer_produces(Reply::Store);
    cluster.elect(0, SUCCESSOR);
    within(moving).await.unwrap();
    cluster.release();
    assert_eq!(within(staying).await.unwrap().offset, 0);
    assert_eq!(cluster.values(1), ["b"]);
}
