//! Tests of batch splitting: one bad record does not fail the others in its batch.

use super::*;
use crate::fake::within;

/// Sets a long linger, so that records enqueued together form one batch.
fn packed(usual: ProducerBuilder) -> ProducerBuilder {
    usual.linger(LONG)
}

#[tokio::test]
async fn oversized_batch_is_stored_in_smaller_batches() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.take_batches_up_to(2_000);
    let producer = cluster.producer_with(packed).await;
    let mut deliveries = Vec::new();
    for value in 0..1_000 {
        deliveries.push(producer.enqueue(record(value)).await.unwrap());
    }
    within(producer.flush()).await.unwrap();
    for (offset, delivery) in deliveries.into_iter().enumerate() {
        assert_eq!(delivery.await.unwrap().offset, offset as u64);
    }
    let expected: Vec<_> = (0..1_000).map(|value| value.to_string()).collect();
    assert_eq!(cluster.values(0), expected);
    // The producer has now learned the topic's size limit.
    let before = cluster.received().batches.len();
    for value in 0..500 {
        drop(producer.enqueue(record(value)).await.unwrap());
    }
    within(producer.flush()).await.unwrap();
    let batches = cluster.received().batches.split_off(before);
    let sent: u32 = batches.iter().map(|batch| batch.record_count).sum();
    assert_eq!(sent, 500, "none was refused");
}

#[tokio::test]
async fn oversized_record_fails_alone() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.take_batches_up_to(2_000);
    let producer = cluster.producer_with(packed).await;
    let mut deliveries = Vec::new();
    for value in 0..9 {
        let value = if value == 4 {
            "x".repeat(5_000)
        } else {
            value.to_string()
        };
        deliveries.push(producer.enqueue(record(value)).await.unwrap());
    }
    let error = within(producer.flush()).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::MessageTooLarge));
    assert!(
        error.message().contains("the record is too large for the topic") && !error.maybe_written(),
        "{error}"
    );
    assert_eq!(cluster.values(0), ["0", "1", "2", "3", "5", "6", "7", "8"]);
    assert_eq!(deliveries.pop().unwrap().await.unwrap().offset, 7);
}

#[tokio::test]
async fn refused_record_neither_fails_nor_reorders_others() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.need_keys();
    for idempotent in [true, false] {
        let producer = cluster
            .producer_with(|usual| packed(usual).enable_idempotence(idempotent))
            .await;
        let before = cluster.values(0).len();
        let mut deliveries = Vec::new();
        for value in 0..100 {
            let keyed = if value % 10 == 3 {
                record(value)
            } else {
                record(value).key("k")
            };
            deliveries.push(producer.enqueue(keyed).await.unwrap());
        }
        within(producer.flush()).await.unwrap_err();
        let mut refused = 0;
        for (value, delivery) in deliveries.into_iter().enumerate() {
            match delivery.await {
                Ok(stored) => assert_eq!(stored.offset as usize, before + value - refused),
                Err(error) => {
                    assert_eq!((value % 10, error.code()), (3, Some(ErrorCode::InvalidRecord)));
                    refused += 1;
                }
            }
        }
        let stored = cluster.values(0).split_off(before);
        let expected = (0..100).filter(|value| value % 10 != 3);
        assert_eq!(
            stored,
            expected.map(|value| value.to_string()).collect::<Vec<_>>()
        );
    }
}
