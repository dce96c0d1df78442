//! Tests of ordering, retries and the errors of failed records.

use super::*;
use crate::fake::Leadership;

fn impatient(usual: ProducerBuilder) -> ProducerBuilder {
    usual.delivery_timeout(Duration::from_millis(300))
}

#[tokio::test]
async fn records_keep_send_order_and_get_offsets() {
    let cluster = FakeCluster::start(1, 1).await;
    let producer = cluster.producer().await;
    let mut deliveries = Vec::new();
    for value in 0..500 {
        deliveries.push(producer.enqueue(record(value)).await.unwrap());
    }
    for (expected, delivery) in deliveries.into_iter().enumerate() {
        let stored = delivery.await.unwrap();
        assert_eq!((stored.partition, stored.offset), (0, expected as u64));
        assert_eq!(stored.topic.as_str(), TOPIC);
        assert!(stored.timestamp_ms > 1_600_000_000_000);
    }
    let expected: Vec<_> = (0..500).map(|value| value.to_string()).collect();
    assert_eq!(cluster.values(0), expected);
}

#[tokio::test]
async fn broken_stream_is_reopened_without_duplicates() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.answer_next_produces([Reply::StoreThenBreak, Reply::Break]);
    let producer = cluster.producer().await;
    assert_eq!(producer.send(record("a")).await.unwrap().offset, 0);
    assert_eq!(producer.send(record("b")).await.unwrap().offset, 1);
    assert_eq!(cluster.values(0), ["a", "b"]);
    let batches = cluster.received().batches;
    let stamps: Vec<_> = batches.iter().map(|batch| batch.stamp).collect();
    assert!(stamps[0].is_some() && stamps[0] == stamps[1] && stamps[1] == stamps[2]);
}

/// The leader simulates a frozen process: the kernel accepts its connections, but it never
/// responds.
#[tokio::test]
async fn leader_not_accepting_stream_is_abandoned() {
    let cluster = FakeCluster::start(2, 1).await;
    let producer = cluster.producer().await;
    producer.send(record("a")).await.unwrap();
    let mute = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    cluster.advertise(1, mute.local_addr().unwrap().to_string());
    cluster.answer_produces(Reply::Break);
    let delivery = producer.enqueue(record("b")).await.unwrap();
    let (_held, _) = mute.accept().await.unwrap();
    cluster.answer_produces(Reply::Store);
    cluster.elect(0, Leadership { by: 2, epoch: 2 });
    // Five seconds is less than the time that the stream to the silent leader needs to time out.
    let delivered = tokio::time::timeout(Duration::from_secs(5), delivery).await;
    assert_eq!(delivered.expect("the next leader is found").unwrap().offset, 1);
    assert_eq!(cluster.received().batches.last().unwrap().broker, 2);
}

#[tokio::test]
async fn order_survives_refusal_of_first_in_flight_batch() {
    let cluster = FakeCluster::start(1, 1).await;
    let refuse = Reply::Refuse(ErrorCode::NotEnoughReplicas);
    cluster.answer_next_produces([refuse, Reply::Store, refuse]);
    let producer = cluster.producer_with(one_by_one).await;
    for value in 0..20 {
        let _delivery = producer.enqueue(record(value)).await.unwrap();
    }
    producer.flush().await.unwrap();
    let expected: Vec<_> = (0..20).map(|value| value.to_string()).collect();
    assert_eq!(cluster.values(0), expected);
}

#[tokio::test]
async fn leader_hint_redirects_to_new_leader() {
    let cluster = FakeCluster::start(2, 1).await;
    let producer = cluster.producer().await;
    producer.send(record("before")).await.unwrap();
    // Metadata stays stale, so only the refusal names the new leader.
    cluster.report_leader(0, Leadership { by: 1, epoch: 1 });
    cluster.elect(0, Leadership { by: 2, epoch: 2 });
    let stored = producer.send(record("after")).await.unwrap();
    assert_eq!(stored.offset, 1);
    let batches = cluster.received().batches;
    let brokers: Vec<_> = batches.iter().map(|batch| batch.broker).collect();
    assert_eq!(brokers, [1, 1, 2]);
}

#[tokio::test]
async fn sequence_gap_starts_new_producer_epoch() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.answer_next_produces([Reply::Store, Reply::Refuse(ErrorCode::MessageTooLarge)]);
    let producer = cluster.producer().await;
    producer.send(record("a")).await.unwrap();
    let error = producer.send(record("b")).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::MessageTooLarge));
    assert!(!error.maybe_written() && error.message().contains("too large for the topic"));
    producer.send(record("c")).await.unwrap();
    assert_eq!(cluster.values(0), ["a", "c"]);
    let last = cluster.received().batches.last().unwrap().stamp.unwrap();
    assert_eq!((last.epoch.0, last.base_sequence.to_wire()), (1, 0));
}

#[tokio::test]
async fn denied_producer_id_or_epoch_fails_records_until_it_is_given() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.deny_producer_ids(true);
    let producer = cluster.producer().await;
    let code = async |value| producer.send(record(value)).await.err().map(|error| error.code());
    assert_eq!(code("a").await, Some(Some(ErrorCode::ClusterAuthorizationFailed)));
    cluster.deny_producer_ids(false);
    assert_eq!(code("b").await, None);
    // A refused batch leaves a gap in the sequence, so the next one needs a new epoch.
    cluster.deny_producer_ids(true);
    cluster.answer_next_produces([Reply::Refuse(ErrorCode::TopicAuthorizationFailed)]);
    assert_eq!(code("c").await, Some(Some(ErrorCode::TopicAuthorizationFailed)));
    assert_eq!(code("d").await, Some(Some(ErrorCode::ClusterAuthorizationFailed)));
    cluster.deny_producer_ids(false);
    assert_eq!(code("e").await, None);
    assert_eq!(cluster.values(0), ["b", "e"]);
}

#[tokio::test]
async fn timeout_reports_whether_record_may_be_written() {
    let cases = [
        (Reply::Silence, true),
        (Reply::Break, true),
        (Reply::Refuse(ErrorCode::NotEnoughReplicas), false),
        (Reply::Refuse(ErrorCode::NotEnoughReplicasAfterAppend), true),
    ];
    for (reply, maybe_written) in cases {
        let cluster = FakeCluster::start(1, 1).await;
        cluster.answer_produces(reply);
        let error = cluster
            .producer_with(impatient)
            .await
            .send(record("a"))
            .await
            .unwrap_err();
        assert_eq!(
            (error.kind(), error.maybe_written()),
            (ErrorKind::TimedOut, maybe_written)
        );
        assert!(
            error.message().starts_with("t-0: not delivered within 300ms"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn request_timeout_retries_on_new_stream() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.answer_next_produces([Reply::Silence]);
    let producer = cluster
        .producer_with(|usual| usual.request_timeout(Duration::from_millis(200)))
        .await;
    assert_eq!(producer.send(record("a")).await.unwrap().offset, 0);
    assert_eq!(cluster.received().produces, 2);
}

#[tokio::test]
async fn unreachable_leader_means_record_not_written() {
    let cluster = FakeCluster::start(2, 1).await;
    let producer = cluster.producer_with(impatient).await;
    producer.send(record("a")).await.unwrap();
    let nobody = tidelog_ports::reserve().unwrap();
    cluster.advertise(2, format!("127.0.0.1:{}", nobody.get()));
    cluster.elect(0, Leadership { by: 2, epoch: 2 });
    let error = producer.send(record("b")).await.unwrap_err();
    assert_eq!(
        (error.kind(), error.maybe_written()),
        (ErrorKind::TimedOut, false),
        "{error}"
    );
    assert!(error.message().contains("refused"), "{error}");
}
