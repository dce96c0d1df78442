//! Tests of fetching with manually assigned partitions.

use tidelog_types::ErrorCode;

use super::*;
use crate::OffsetReset;
use crate::fake::{FakeCluster, Leadership, TEST_TIMEOUT, batch, partition};

#[tokio::test]
async fn records_arrive_in_order_from_mid_batch() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.append(0, batch(0, 5));
    cluster.append(0, batch(5, 3));
    let client = cluster.client().await;
    let mut consumer = client.consumer().partition("t", 0, 3).build().await.unwrap();
    assert_eq!(offsets(&mut consumer, 5).await, [3, 4, 5, 6, 7]);
    assert_eq!(consumer.position(&partition("t", 0)), Some(8));
    assert_eq!(consumer.lag(&partition("t", 0)), Some(0));
    cluster.append(0, batch(8, 1));
    assert_eq!(offsets(&mut consumer, 1).await, [8]);
}

#[tokio::test]
async fn partitions_that_go_idle_in_turn_are_all_read() {
    const PARTITIONS: u32 = 24;
    let cluster = FakeCluster::start(1, PARTITIONS).await;
    let client = cluster.client().await;
    let all = (0..PARTITIONS).map(|index| (partition("t", index), StartAt::Offset(0)));
    let builder = client.consumer().assign(all);
    let short = Duration::from_millis(50);
    let mut consumer = builder.fetch_max_wait(short).build().await.unwrap();
    for index in 0..PARTITIONS {
        // A busy partition gets a fetch of its own, which stays when it goes idle.
        until(&consumer.shared, |slots| {
            slots.by_id.values().all(|slot| !slot.is_busy())
        })
        .await;
        for offset in 0..2 {
            cluster.append(index, batch(offset, 1));
            assert_eq!(offsets(&mut consumer, 1).await, [offset]);
        }
    }
}

#[tokio::test]
async fn cancelled_recv_loses_no_record() {
    let cluster = FakeCluster::start(1, 1).await;
    let mut consumer = cluster.reader().await;
    let mut seen = Vec::new();
    let mut appended = 0;
    // The other `select!` branch is always ready, so `recv` is cancelled repeatedly, in every
    // possible state.
    while seen.len() < 50 {
        if appended < 50 {
            cluster.append(0, batch(appended, 1));
            appended += 1;
        }
        tokio::select! {
            record = consumer.recv() => seen.push(record.unwrap().offset),
            () = tokio::task::yield_now() => {}
        }
        tokio::task::yield_now().await;
    }
    assert_eq!(seen, (0..50).collect::<Vec<_>>());
}

#[tokio::test]
async fn moved_leader_is_followed_with_newest_epoch() {
    let cluster = FakeCluster::start(2, 1).await;
    cluster.append(0, batch(0, 1));
    let mut consumer = cluster.reader().await;
    assert_eq!(offsets(&mut consumer, 1).await, [0]);
    // The fetch that waits at the old leader is refused with a leader hint.
    cluster.elect(0, Leadership { by: 2, epoch: 7 });
    cluster.append(0, batch(1, 1));
    assert_eq!(offsets(&mut consumer, 1).await, [1]);
    let (broker, fetch) = cluster.received().fetches.last().cloned().unwrap();
    assert_eq!((broker, fetch.leader_epoch), (2, Some(7)));

    // Stale metadata does not bring back an older epoch.
    cluster.report_leader(0, Leadership { by: 2, epoch: 6 });
    consumer.client.inner.metadata.request_refresh();
    cluster.append(0, batch(2, 1));
    assert_eq!(offsets(&mut consumer, 1).await, [2]);
    let asked = cluster.received().fetches;
    let epochs: Vec<_> = asked.iter().map(|(_, fetch)| fetch.leader_epoch).collect();
    assert!(epochs.is_sorted(), "{epochs:?}");
}

#[tokio::test]
async fn position_below_log_start_is_reset() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.append(0, batch(10, 2));
    cluster.trim(0, 10);
    let below = |builder: AssignedConsumerBuilder| builder.partition("t", 0, 3);

    let earliest = |builder| below(builder).auto_offset_reset(OffsetReset::Earliest);
    let mut consumer = cluster.reader_with(earliest).await;
    assert_eq!(offsets(&mut consumer, 2).await, [10, 11]);

    let none = |builder| below(builder).auto_offset_reset(OffsetReset::None);
    let mut consumer = cluster.reader_with(none).await;
    let error = within(consumer.recv()).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::OffsetOutOfRange));
    consumer.seek(&partition("t", 0), 11).unwrap();
    assert_eq!(offsets(&mut consumer, 1).await, [11]);

    // By default, reading resumes at the log start.
    let mut consumer = cluster.reader_with(below).await;
    assert_eq!(offsets(&mut consumer, 2).await, [10, 11]);

    let latest = |builder| below(builder).on_trimmed(OffsetReset::Latest);
    let mut consumer = cluster.reader_with(latest).await;
    let shared = Arc::clone(&consumer.shared);
    tokio::select! {
        record = consumer.recv() => panic!("{record:?} was there before"),
        () = until(&shared, |slots| slots.get(&partition("t", 0)).unwrap().position.0 == 12) => {}
    }
    cluster.append(0, batch(12, 1));
    assert_eq!(offsets(&mut consumer, 1).await, [12]);
}

#[tokio::test]
async fn bad_checksum_is_reported_after_preceding_records() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.append(0, batch(0, 2));
    let mut damaged = batch(2, 3).into_bytes().to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    cluster.append_bytes(0, 2, 5, damaged.into());
    cluster.append(0, batch(5, 1));
    let mut consumer = cluster.reader().await;
    assert_eq!(offsets(&mut consumer, 2).await, [0, 1]);
    for _ in 0..2 {
        let error = within(consumer.recv()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Corrupt);
        assert!(error.message().contains("t-0 is damaged at offset 2"), "{error}");
    }
    consumer.seek(&partition("t", 0), 5).unwrap();
    assert_eq!(offsets(&mut consumer, 1).await, [5]);
}

#[tokio::test]
async fn prefetching_is_bounded() {
    let cluster = FakeCluster::start(1, 1).await;
    for at in 0..100 {
        cluster.append(0, batch(at * 10, 10));
    }
    let size = batch(0, 10).bytes().len();
    let mut consumer = cluster
        .reader_with(|usual| usual.max_partition_fetch_bytes(3 * size as u32))
        .await;
    assert_eq!(offsets(&mut consumer, 1).await, [0]);
    until(&consumer.shared, |slots| slots.buffered_bytes() >= 3 * size).await;
    let asked = cluster.received().fetches.len();
    tokio::task::yield_now().await;
    assert!(consumer.shared.with_slots(|slots| slots.buffered_bytes()) <= 6 * size);
    assert_eq!(cluster.received().fetches.len(), asked);
    let rest = offsets(&mut consumer, 999).await;
    assert_eq!(rest, (1..1000).collect::<Vec<_>>());
}

#[tokio::test]
async fn pause_and_seek_take_effect() {
    let cluster = FakeCluster::start(1, 2).await;
    for index in 0..2 {
        cluster.append(index, batch(0, 10));
    }
    let mut consumer = cluster.reader().await;
    consumer.pause(&[partition("t", 0)]).unwrap();
    for _ in 0..10 {
        assert_eq!(within(consumer.recv()).await.unwrap().partition, 1);
    }
    consumer.seek(&partition("t", 0), 8).unwrap();
    consumer.resume(&[partition("t", 0)]).unwrap();
    assert_eq!(offsets(&mut consumer, 2).await, [8, 9]);
    assert!(consumer.pause(&[partition("t", 9)]).is_err());
}

#[tokio::test]
async fn recv_until_stops_exactly_at_ends() {
    let cluster = FakeCluster::start(1, 3).await;
    cluster.append(0, batch(0, 5));
    cluster.append(1, batch(0, 2));
    let mut consumer = cluster.reader().await;
    let ends = consumer.end_offsets().await.unwrap();
    assert_eq!(ends.values().copied().collect::<Vec<_>>(), [5, 2, 0]);
    cluster.append(1, batch(2, 4));
    let mut seen = 0;
    while let Some(record) = within(consumer.recv_until(&ends)).await.unwrap() {
        assert!(record.offset < ends[&record.topic_partition()]);
        seen += 1;
    }
    assert_eq!(seen, 7);
    assert_eq!(offsets(&mut consumer, 4).await, [2, 3, 4, 5]);
}

#[tokio::test]
async fn r6_end_offset_request_carries_newest_epoch() {
    let cluster = FakeCluster::start(1, 1).await;
    cluster.append(0, batch(0, 5));
    cluster.report_leader(0, Leadership { by: 1, epoch: 3 });
    let client = cluster.client().await;
    let admin = client.admin();
    let end = admin.list_offsets([(partition("t", 0), OffsetAt::Latest)]);
    // The broker has not learned its new leader epoch yet. It may lack records that were
    // acknowledged since its old epoch, so it must not return an end offset.
    let asked_in_vain = async {
        cluster.until(|model| !model.received.offsets.is_empty()).await;
        cluster.append(0, batch(5, 3));
        cluster.elect(0, Leadership { by: 1, epoch: 3 });
    };
    let (end, ()) = within(async { tokio::join!(end, asked_in_vain) }).await;
    assert_eq!(end.unwrap()[&partition("t", 0)].offset, 8);
    let asked = cluster.received().offsets;
    let epochs: Vec<_> = asked.iter().map(|query| query.leader_epoch).collect();
    assert!(epochs.iter().all(|epoch| *epoch == Some(3)), "{epochs:?}");
    assert!(asked.len() > 1, "refused, then answered: {asked:?}");
}

#[tokio::test]
async fn record_stream_ends_after_fatal_error() {
    use futures::StreamExt;
    let cluster = FakeCluster::start(1, 1).await;
    cluster.append(0, batch(0, 3));
    let consumer = cluster.reader().await;
    let shared = Arc::clone(&consumer.shared);
    let mut stream = std::pin::pin!(consumer.stream());
    for offset in 0..3 {
        assert_eq!(within(stream.next()).await.unwrap().unwrap().offset, offset);
    }
    shared.end(errors::closed());
    let last = within(stream.next()).await.unwrap().unwrap_err();
    assert_eq!(last.kind(), ErrorKind::Closed);
    assert!(within(stream.next()).await.is_none());
}

#[tokio::test]
async fn unknown_partition_and_groupless_commit_are_refused() {
    let cluster = FakeCluster::start(1, 1).await;
    let client = cluster.client().await;
    let none = client.consumer().partition("t", 7, 0).build().await.unwrap_err();
    assert_eq!(none.code(), Some(ErrorCode::UnknownTopicOrPartition));
    let consumer = client.consumer().partition("t", 0, 0).build().await.unwrap();
    assert_eq!(
        consumer.commit().await.unwrap_err().kind(),
        ErrorKind::InvalidArgument
    );
    consumer.close(TEST_TIMEOUT).await.unwrap();
}
