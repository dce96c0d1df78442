//! Tests of which records are batched together, and when they are sent.

use std::collections::HashSet;

use tidelog_record::Compression;
use tidelog_types::partition_for_key;

use super::*;
use crate::error::Error;

#[tokio::test]
async fn load_makes_large_batches_without_delaying_single_record() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.answer_next_produces([Reply::Hold]);
    let producer = cluster.producer().await;
    let mut deliveries = vec![producer.enqueue(record(0)).await.unwrap()];
    cluster.produces(1).await;
    for value in 1..1000 {
        deliveries.push(producer.enqueue(record(value)).await.unwrap());
    }
    cluster.release();
    producer.flush().await.unwrap();
    let batches = cluster.received().batches;
    let counts: Vec<_> = batches.iter().map(|batch| batch.record_count).collect();
    assert_eq!(counts, [1, 999]);
    assert_eq!(deliveries.pop().unwrap().await.unwrap().offset, 999);
}

#[tokio::test]
async fn more_batches_than_one_request_takes_are_split() {
    const COUNT: u32 = tidelog_types::limits::MAX_PARTITIONS_PER_REQUEST as u32 + 1;
    let cluster = FakeCluster::start(1, COUNT).await;
    let builder = cluster.client().await.producer();
    let producer = builder.linger(Duration::from_mins(1)).build().await.unwrap();
    let mut deliveries = Vec::new();
    for index in 0..COUNT {
        let record = Record::to("t").partition(index).value("v");
        deliveries.push(producer.enqueue(record).await.unwrap());
    }
    producer.flush().await.unwrap();
    for delivery in deliveries {
        assert_eq!(delivery.await.unwrap().offset, 0);
    }
}

#[tokio::test]
async fn record_sent_upon_an_acknowledgement_joins_the_waiting_batch() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.answer_next_produces([Reply::Hold]);
    let producer = cluster.producer().await;
    let first = producer.enqueue(record(0)).await.unwrap();
    cluster.produces(1).await;
    let _waiting = producer.enqueue(record(1)).await.unwrap();
    let caller = tokio::spawn(async move {
        first.await.unwrap();
        producer.send(record(2)).await.unwrap();
    });
    cluster.release();
    caller.await.unwrap();
    let batches = cluster.received().batches;
    let counts: Vec<_> = batches.iter().map(|batch| batch.record_count).collect();
    assert_eq!(counts, [1, 2]);
}

#[tokio::test]
async fn five_batches_are_in_flight() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.answer_produces(Reply::Hold);
    let producer = cluster.producer_with(one_by_one).await;
    for value in 0..12 {
        let _delivery = producer.enqueue(record(value)).await.unwrap();
    }
    cluster.until(|model| model.received.batches.len() >= 5).await;
    assert!(stays_pending(producer.flush()).await);
    assert_eq!(cluster.received().batches.len(), 5);
    cluster.release();
    producer.flush().await.unwrap();
    assert_eq!(cluster.values(0).len(), 12);
}

#[tokio::test]
async fn full_batches_of_hot_partitions_hold_up_no_cold_one() {
    const COLD: u32 = 7;
    let cluster = FakeCluster::start(1, COLD + 2).await;
    cluster.answer_produces(Reply::Hold);
    let producer = cluster.producer_with(|usual| usual.batch_size(64 * 1024)).await;
    let flood = async |partition| {
        for _ in 0..6 {
            let large = Record::to(TOPIC).partition(partition).value(vec![0; 40 * 1024]);
            let _delivery = producer.enqueue(large).await.unwrap();
        }
    };
    for partition in 0..COLD {
        flood(partition).await;
    }
    cluster.until(|model| model.received.batches.len() >= 35).await;
    let cold = Record::to(TOPIC).partition(COLD).value("v");
    let _delivery = producer.enqueue(cold).await.unwrap();
    flood(COLD + 1).await;
    cluster.until(|model| model.received.batches.len() >= 40).await;
    let batches = cluster.received().batches;
    assert!(batches.iter().any(|batch| batch.partition == COLD));
}

/// Returns true if the future is still pending after 50 ms, which is long on loopback.
async fn stays_pending(future: impl Future) -> bool {
    tokio::time::timeout(Duration::from_millis(50), future)
        .await
        .is_err()
}

#[tokio::test]
async fn linger_gathers_records_then_sends() {
    let cluster = FakeCluster::start(1, 1).await;
    let producer = cluster
        .producer_with(|usual| usual.linger(Duration::from_secs(1)))
        .await;
    let mut first = producer.enqueue(record("a")).await.unwrap();
    assert!(stays_pending(&mut first).await, "it waits for others");
    let second = producer.enqueue(record("b")).await.unwrap();
    assert_eq!(
        (first.await.unwrap().offset, second.await.unwrap().offset),
        (0, 1)
    );
    assert_eq!(cluster.received().batches[0].record_count, 2);
}

#[tokio::test]
async fn flush_sends_lingering_batches_and_awaits_earlier_records() {
    let cluster = FakeCluster::start(1, 2).await;
    cluster.answer_produces(Reply::Hold);
    let producer = cluster.producer_with(|usual| usual.linger(LONG)).await;
    for partition in [0, 1] {
        let _delivery = producer.enqueue(record("a").partition(partition)).await.unwrap();
    }
    let flushing = tokio::spawn({
        let producer = producer.clone();
        async move { producer.flush().await }
    });
    cluster.produces(1).await;
    assert!(!flushing.is_finished());
    // A record enqueued after the flush keeps lingering.
    let later = producer.enqueue(record("b")).await.unwrap();
    cluster.release();
    flushing.await.unwrap().unwrap();
    let batches = cluster.received().batches;
    assert_eq!(batches.len(), 2);
    // Batches for different partitions on the same broker were sent in one request.
    assert_eq!(batches[0].correlation_id, batches[1].correlation_id);
    let partitions: HashSet<u32> = batches.iter().map(|batch| batch.partition).collect();
    assert_eq!(partitions, [0, 1].into());
    drop(later);
}

#[tokio::test]
async fn full_buffer_blocks_or_returns_record() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.answer_produces(Reply::Hold);
    let producer = cluster.producer_with(|usual| usual.buffer_memory(2_500)).await;
    let value = "x".repeat(1_000);
    let first = producer.enqueue(record(&value)).await.unwrap();
    let _second = producer.enqueue(record(&value)).await.unwrap();
    let refused = producer
        .try_enqueue(record(&value).key("k"))
        .expect_err("there is no room");
    assert_eq!(refused.error().kind(), ErrorKind::BufferFull);
    assert!(refused.is_buffer_full() && refused.error().is_retriable());
    assert_eq!(refused.into_record(), record(&value).key("k"));
    let waiting = tokio::spawn({
        let (producer, value) = (producer.clone(), value.clone());
        async move { producer.send(record(value)).await }
    });
    cluster.produces(1).await;
    assert!(!waiting.is_finished());
    cluster.release();
    assert_eq!(first.await.unwrap().offset, 0);
    assert_eq!(waiting.await.unwrap().unwrap().offset, 2);
}

#[tokio::test]
async fn waiting_for_buffer_memory_times_out() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.answer_produces(Reply::Silence);
    let hurried = |usual: ProducerBuilder| {
        usual
            .buffer_memory(1_500)
            .delivery_timeout(Duration::from_millis(200))
    };
    let producer = cluster.producer_with(hurried).await;
    let value = "x".repeat(1_000);
    let _first = producer.enqueue(record(&value)).await.unwrap();
    // The first record's delivery timeout expires at about the same time as this wait for buffer
    // memory. So either the second record gets the freed memory and times out later, or the wait
    // fails.
    match producer.enqueue(record(&value)).await {
        Ok(delivery) => assert_eq!(delivery.await.unwrap_err().kind(), ErrorKind::TimedOut),
        Err(error) => assert_eq!(error.kind(), ErrorKind::BufferFull),
    }
}

#[tokio::test]
async fn keys_partition_like_kafka_and_keyless_records_rotate() {
    let cluster = FakeCluster::start(1, 3).await;
    let producer = cluster.producer().await;
    for key in ["customer-1", "customer-2", "customer-3", "customer-4"] {
        let stored = producer
            .send(Record::to(TOPIC).key(key).value("v"))
            .await
            .unwrap();
        assert_eq!(stored.partition, partition_for_key(key.as_bytes(), 3).0);
    }
    let mut before = None;
    for _ in 0..10 {
        let stored = producer.send(Record::to(TOPIC).value("v")).await.unwrap();
        assert_ne!(Some(stored.partition), before);
        before = Some(stored.partition);
    }
}

#[tokio::test]
async fn unsendable_record_is_refused_immediately() {
    let cluster = FakeCluster::start(1, 1).await;
    let small_and_hurried = |usual: ProducerBuilder| {
        usual
            .max_request_size(5_000)
            .delivery_timeout(Duration::from_millis(400))
    };
    let producer = cluster.producer_with(small_and_hurried).await;
    let error = producer.send(record("x".repeat(5_000))).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::MessageTooLarge));
    assert!(error.message().contains("max_request_size = 5000"), "{error}");
    let error = producer.send(record("x").partition(9)).await.unwrap_err();
    assert!(
        error
            .message()
            .contains("topic t has no partition 9; it has 1 partition,")
    );
    let error = producer
        .send(Record::to("not a name").value("x"))
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidArgument);
    let error = producer
        .send(record("x").timestamp_ms(i64::MIN))
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidArgument);
    let error = producer.send(Record::to("nowhere").value("x")).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::UnknownTopicOrPartition));
    assert!(error.message().starts_with("topic nowhere: "), "{error}");
    // The producer still works after these errors.
    producer.send(record("x")).await.unwrap();
}

#[tokio::test]
async fn unknown_topic_triggers_metadata_request() {
    let cluster = FakeCluster::start(1, 1).await;
    let producer = cluster.producer().await;
    let refused: Error = producer.try_enqueue(record("a")).unwrap_err().into();
    assert!(refused.is_retriable(), "{refused}");
    producer.send(record("a")).await.unwrap();
    producer.try_enqueue(record("b")).unwrap().await.unwrap();
}

#[tokio::test]
async fn acks_and_compression_settings_are_applied() {
    let cluster = FakeCluster::start(1, 1).await;
    let chosen = |usual: ProducerBuilder| {
        usual
            .acks(crate::Acks::Leader)
            .enable_idempotence(false)
            .compression(Compression::Lz4)
    };
    let producer = cluster.producer_with(chosen).await;
    producer.send(record("x".repeat(500))).await.unwrap();
    let batch = cluster.received().batches.remove(0);
    assert_eq!((batch.acks, batch.stamp), (1, None));
    assert_eq!(cluster.values(0)[0].len(), 500);
}

#[tokio::test]
async fn joined_sends_of_one_task_keep_their_order() {
    let cluster = FakeCluster::start(1, 1).await;
    let producer = cluster.producer().await;
    producer.send(record(0)).await.unwrap();
    let sends = (1..500).map(|value| producer.send(record(value)));
    let stored = futures::future::try_join_all(sends).await.unwrap();
    assert!(stored.iter().map(|one| one.offset).eq(1..500));
}
