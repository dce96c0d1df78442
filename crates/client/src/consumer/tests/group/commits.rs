//! Tests of which offsets a member commits, and of commit retries.

use tidelog_proto::v1::OffsetToCommit;

use super::*;
use crate::consumer::OffsetAndMetadata;
use crate::fake::partition;

#[tokio::test]
async fn unordered_marks_commit_only_contiguous_run() {
    let mut cluster = cluster(1).await;
    let (mut consumer, session) = cluster.member(&[0]).await;
    session.keep_alive();
    offsets(&mut consumer, 5).await;
    let marker = consumer.marker();
    marker.mark(&record(1));
    marker.mark(&record(3));
    consumer.commit().await.unwrap();
    assert_eq!(cluster.committed(0), None);
    marker.mark(&record(0));
    consumer.commit().await.unwrap();
    assert_eq!(cluster.committed(0), Some(2));
    marker.mark(&record(9));
    marker.mark(&record(2));
    consumer.commit().await.unwrap();
    assert_eq!(cluster.committed(0), Some(4));
    let commits = cluster.received().commits.len();
    consumer.commit().await.unwrap();
    assert_eq!(cluster.received().commits.len(), commits, "nothing new");
    assert_eq!(last_commit(&cluster).leader_epoch, Some(1));
    let partition = partition("t", 0);
    consumer.commit_offsets([(partition.clone(), 5)]).await.unwrap();
    assert_eq!(cluster.committed(0), Some(5));
    let noted = OffsetAndMetadata::new(4).metadata("checkpoint 7");
    consumer.commit_offsets([(partition, noted)]).await.unwrap();
    let last = last_commit(&cluster);
    assert_eq!((last.offset, last.metadata.as_str()), (4, "checkpoint 7"));
}

fn last_commit(cluster: &FakeCluster) -> OffsetToCommit {
    cluster.received().commits.last().unwrap().offsets[0].clone()
}

#[tokio::test]
async fn stale_epoch_commit_is_retried_in_new_epoch() {
    let mut cluster = cluster(1).await;
    let (mut consumer, session) = cluster.member(&[0]).await;
    mark_next(&mut consumer, 3).await;
    cluster.refuse_commits_before(5);
    let push = async {
        cluster.until(|model| !model.received.commits.is_empty()).await;
        session.assign(2, 5, &[0]);
    };
    let (committed, ()) = tokio::join!(within(consumer.commit()), push);
    committed.unwrap();
    let commits = cluster.received().commits;
    let epochs: Vec<u32> = commits.iter().map(|commit| commit.member_epoch).collect();
    assert_eq!((epochs[0], *epochs.last().unwrap()), (1, 5));
    assert_eq!(cluster.committed(0), Some(3));
}

#[tokio::test]
async fn commit_follows_coordinator_and_reports_fencing() {
    let mut cluster = cluster(1).await;
    let (mut consumer, session) = cluster.member(&[0]).await;
    session.keep_alive();
    mark_next(&mut consumer, 1).await;
    cluster.coordinate_at(2);
    within(consumer.commit()).await.unwrap();
    assert_eq!(cluster.committed(0), Some(1));
    mark_next(&mut consumer, 1).await;
    cluster.refuse_next_commit(ErrorCode::FencedMemberEpoch);
    let error = within(consumer.commit()).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::FencedMemberEpoch));
    assert!(!error.is_retriable());
}

#[tokio::test]
async fn auto_commit_commits_only_marked_records() {
    let mut cluster = cluster(1).await;
    let every_10_ms = |usual: GroupConsumerBuilder| usual.auto_commit_interval(Duration::from_millis(10));
    let (mut consumer, session) = cluster.member_with(&[0], every_10_ms).await;
    session.keep_alive();
    mark_next(&mut consumer, 4).await;
    offsets(&mut consumer, 3).await;
    cluster.event("commit t-0@4").await;
    assert_eq!(consumer.position(&partition("t", 0)), Some(7));
}

#[tokio::test]
async fn offset_beyond_the_end_is_not_taken_for_the_end() {
    for (reset, read, committed) in [(OffsetReset::Earliest, 10, 0), (OffsetReset::Latest, 0, 10)] {
        let mut cluster = cluster(1).await;
        cluster.commit(0, 500);
        let options = |usual: GroupConsumerBuilder| usual.auto_offset_reset(reset);
        let (mut consumer, session) = cluster.member_with(&[0], options).await;
        session.keep_alive();
        let (ends, mut count) = (Ends::from([(partition("t", 0), 10)]), 0);
        while within(consumer.recv_until(&ends)).await.unwrap().is_some() {
            count += 1;
        }
        assert_eq!((count, consumer.position(&partition("t", 0))), (read, Some(10)));
        consumer.commit().await.unwrap();
        assert_eq!(cluster.committed(0), Some(committed), "{reset:?}");
    }
}

#[tokio::test]
async fn offset_beyond_an_earlier_end_has_reached_it() {
    let mut cluster = cluster(1).await;
    cluster.commit(0, 10);
    let (mut consumer, session) = cluster.member(&[0]).await;
    session.keep_alive();
    let ends = Ends::from([(partition("t", 0), 7)]);
    assert!(within(consumer.recv_until(&ends)).await.unwrap().is_none());
    assert_eq!(consumer.position(&partition("t", 0)), Some(10));
}

#[tokio::test]
async fn start_at_the_end_is_committed_without_a_mark() {
    for is_automatic in [false, true] {
        let mut cluster = cluster(1).await;
        let latest = |usual: GroupConsumerBuilder| {
            usual
                .auto_offset_reset(OffsetReset::Latest)
                .enable_auto_commit(is_automatic)
        };
        let (consumer, session) = cluster.member_with(&[0], latest).await;
        until(&consumer.shared, |slots| {
            slots
                .get(&partition("t", 0))
                .is_some_and(|slot| slot.start == slot::Start::Known)
        })
        .await;
        if is_automatic {
            session.assign(2, 1, &[]);
            session.keep_alive();
        } else {
            session.keep_alive();
            consumer.commit().await.unwrap();
        }
        cluster.until(|model| !model.received.commits.is_empty()).await;
        assert_eq!(cluster.committed(0), Some(10));
    }
}

#[tokio::test]
async fn start_at_the_end_outlasts_a_seek_and_is_committed_at_the_first_mark() {
    let mut cluster = cluster(1).await;
    let latest = |usual: GroupConsumerBuilder| usual.auto_offset_reset(OffsetReset::Latest);
    let (mut consumer, session) = cluster.member_with(&[0], latest).await;
    session.keep_alive();
    until(&consumer.shared, |slots| {
        slots
            .get(&partition("t", 0))
            .is_some_and(|slot| slot.start == slot::Start::Known)
    })
    .await;
    cluster.append(0, batch(10, 2));
    assert_eq!(offsets(&mut consumer, 1).await, [10]);
    consumer.seek(&partition("t", 0), 10).unwrap();
    mark_next(&mut consumer, 1).await;
    cluster.until(|model| !model.received.commits.is_empty()).await;
    assert_eq!(cluster.committed(0), Some(10));
}

#[tokio::test]
async fn seek_past_a_bad_record_keeps_the_marks_before_it() {
    let mut cluster = cluster(1).await;
    let (mut consumer, session) = cluster.member(&[0]).await;
    session.keep_alive();
    mark_next(&mut consumer, 9).await;
    offsets(&mut consumer, 1).await;
    consumer.seek(&partition("t", 0), 10).unwrap();
    consumer.commit().await.unwrap();
    assert_eq!(cluster.committed(0), Some(10));
}

#[tokio::test]
async fn seek_backwards_keeps_marks_and_waits_for_tasks() {
    for (has_tasks, wanted) in [(true, 2), (false, 6)] {
        let mut cluster = cluster(1).await;
        let (mut consumer, session) = cluster.member(&[0]).await;
        session.keep_alive();
        let _marker = has_tasks.then(|| consumer.marker());
        mark_next(&mut consumer, 2).await;
        offsets(&mut consumer, 1).await;
        consumer.seek(&partition("t", 0), 2).unwrap();
        consumer.commit().await.unwrap();
        assert_eq!(cluster.committed(0), Some(2));

        offsets(&mut consumer, 6).await;
        for offset in [3, 4, 6] {
            consumer.mark(&record(offset));
        }
        consumer.seek(&partition("t", 0), 5).unwrap();
        mark_next(&mut consumer, 1).await;
        consumer.commit().await.unwrap();
        assert_eq!(cluster.committed(0), Some(wanted));
        consumer.mark(&record(2));
        consumer.commit().await.unwrap();
        assert_eq!(cluster.committed(0), Some(6));
    }
}

#[tokio::test]
async fn failed_lookup_of_a_stored_offset_is_retried_and_its_start_is_committed() {
    let calls = Arc::new(std::sync::atomic::AtomicU32::new(0));
    let stored = async move |at: Assignment| {
        assert_eq!((at.topic_id, at.partition), (topic_id("t"), 0));
        match calls.fetch_add(1, std::sync::atomic::Ordering::Relaxed) {
            0 => Err("the database is down".into()),
            1 => panic!("as the test requires"),
            _ => Ok(Some(StoredOffset {
                next: 7,
                leader_epoch: None,
            })),
        }
    };
    let mut cluster = cluster(1).await;
    cluster.commit(0, 2);
    let (mut consumer, session) = cluster
        .member_with(&[0], |usual| usual.offsets_from(stored))
        .await;
    session.keep_alive();
    assert_eq!(within(consumer.recv()).await.unwrap().offset, 7);
    within(consumer.commit()).await.unwrap();
    assert_eq!(cluster.committed(0), Some(7));
}

#[tokio::test]
async fn cancelled_commit_ends_before_the_next_begins() {
    let mut cluster = cluster(1).await;
    let (mut consumer, session) = cluster.member(&[0]).await;
    session.keep_alive();
    mark_next(&mut consumer, 1).await;
    assert!(futures::FutureExt::now_or_never(consumer.commit()).is_none());
    assert!(consumer.shared.commits.try_lock().is_err());
    mark_next(&mut consumer, 1).await;
    within(consumer.commit()).await.unwrap();
    let commits = cluster.received().commits;
    let offsets: Vec<_> = commits.iter().map(|commit| commit.offsets[0].offset).collect();
    assert_eq!(offsets, [1, 2]);
}

#[tokio::test]
async fn polls_of_an_ended_consumer_do_not_keep_its_partitions() {
    let mut cluster = cluster(1).await;
    let (mut consumer, session) = cluster.member(&[0]).await;
    session.keep_alive();
    consumer.shared.end(errors::closed());
    let before = consumer.shared.idle_since();
    for _ in 0..3 {
        within(consumer.recv()).await.unwrap_err();
    }
    assert_eq!(consumer.shared.idle_since(), before);
}

#[tokio::test]
async fn transactional_member_commits_its_start_at_once() {
    let mut cluster = cluster(1).await;
    let latest = |usual: GroupConsumerBuilder| usual.auto_offset_reset(OffsetReset::Latest);
    let (consumer, session) = cluster.member_with(&[0], latest).await;
    session.keep_alive();
    let _source = consumer.source().unwrap();
    cluster.until(|model| !model.received.commits.is_empty()).await;
    assert_eq!(cluster.committed(0), Some(10));
}

#[tokio::test]
async fn topic_that_is_newer_than_the_member_is_read_from_its_beginning() {
    let mut cluster = FakeCluster::start(1, 0).await;
    let latest = |usual: GroupConsumerBuilder| usual.auto_offset_reset(OffsetReset::Latest);
    let (mut consumer, session) = cluster.member_with(&[], latest).await;
    cluster.topic("t", 1);
    cluster.append(0, batch(0, 3));
    session.assign(2, 1, &[0]);
    session.keep_alive();
    assert_eq!(offsets(&mut consumer, 3).await, [0, 1, 2]);
}

#[tokio::test]
async fn slow_member_commits_its_marks_and_the_next_commit_fails() {
    let mut cluster = cluster(1).await;
    let hasty = |usual: GroupConsumerBuilder| usual.max_poll_interval(Duration::from_millis(500));
    let (mut consumer, session) = cluster.member_with(&[0], hasty).await;
    let records = within(consumer.recv_many(2)).await.unwrap();
    consumer.mark(&records[0]);
    session.expect_leave().await;
    cluster.until(|model| !model.received.commits.is_empty()).await;
    assert_eq!(cluster.committed(0), Some(1));
    consumer.mark(&records[1]);
    consumer.commit().await.unwrap_err();
    let again = consumer.commit().await.unwrap_err();
    for error in [again, consumer.close(TEST_TIMEOUT).await.unwrap_err()] {
        assert!(error.to_string().contains("max_poll_interval"), "{error}");
    }
}

#[tokio::test]
async fn future_that_is_no_longer_awaited_does_not_keep_the_partitions() {
    let mut cluster = FakeCluster::start(1, 1).await;
    let hasty = |usual: GroupConsumerBuilder| usual.max_poll_interval(Duration::from_millis(100));
    let (mut consumer, session) = cluster.member_with(&[0], hasty).await;
    let mut waiting = std::pin::pin!(consumer.recv());
    assert!(futures::poll!(&mut waiting).is_pending());
    session.expect_leave().await;
}
