//! Tests of group members: assignments, broken streams, leaving.

mod commits;
mod leases;

use tidelog_types::ErrorCode;

use super::*;
use crate::fake::{FakeCluster, TEST_TIMEOUT, batch, partition, topic_id};

/// Starts a cluster with ten records in every partition of the topic.
async fn cluster(partitions: u32) -> FakeCluster {
    let cluster = FakeCluster::start(2, partitions).await;
    for index in 0..partitions {
        cluster.append(index, batch(0, 10));
    }
    cluster
}

async fn mark_next(consumer: &mut Consumer, count: usize) {
    for _ in 0..count {
        let record = within(consumer.recv()).await.unwrap();
        consumer.mark(&record);
    }
}

fn record(offset: u64) -> ConsumedRecord {
    ConsumedRecord {
        topic: "t".parse().unwrap(),
        topic_id: topic_id("t"),
        partition: 0,
        offset,
        leader_epoch: 1,
        timestamp_ms: 0,
        key: None,
        value: None,
        headers: Headers::default(),
        ticket: crate::grant::Ticket::default(),
    }
}

#[tokio::test]
async fn reading_starts_at_committed_offset() {
    let mut cluster = cluster(2).await;
    cluster.commit(1, 7);
    let (mut consumer, session) = cluster.member(&[0, 1]).await;
    session.keep_alive();
    let mut first = BTreeMap::new();
    for _ in 0..13 {
        let record = within(consumer.recv()).await.unwrap();
        first.entry(record.partition).or_insert(record.offset);
    }
    assert_eq!(first.into_iter().collect::<Vec<_>>(), [(0, 0), (1, 7)]);
    assert_eq!(cluster.events(), ["assigned t-0 t-1"]);
}

#[tokio::test]
async fn end_offsets_wait_for_the_first_assignment() {
    let mut cluster = cluster(2).await;
    let joining = cluster.group().await.build();
    let admit = async {
        let session = cluster.session().await;
        session.joined(1);
        session
    };
    let (consumer, session) = tokio::join!(within(joining), admit);
    let mut consumer = consumer.unwrap();
    let assign = async { session.assign(1, 1, &[0, 1]) };
    let (ends, ()) = tokio::join!(biased; within(consumer.end_offsets()), assign);
    let ends = ends.unwrap();
    session.keep_alive();
    let mut count = 0;
    while within(consumer.recv_until(&ends)).await.unwrap().is_some() {
        count += 1;
    }
    assert_eq!(count, 20);
}

#[tokio::test]
async fn member_looks_up_more_partitions_than_one_request_takes() {
    const LAST: u32 = tidelog_types::limits::MAX_PARTITIONS_PER_REQUEST as u32;
    let mut cluster = FakeCluster::start(1, LAST + 1).await;
    cluster.append(LAST, batch(0, 1));
    let (mut consumer, session) = cluster.member(&(0..=LAST).collect::<Vec<_>>()).await;
    session.keep_alive();
    assert_eq!(within(consumer.recv()).await.unwrap().partition, LAST);
}

/// Partition 1, which was added later, is read from its log start. Partition 0 starts at its log
/// end, and that start offset is included in the next commit.
#[tokio::test]
async fn added_partition_is_read_from_log_start() {
    let mut cluster = cluster(2).await;
    cluster.added_later(1);
    let latest = |usual: GroupConsumerBuilder| usual.auto_offset_reset(OffsetReset::Latest);
    let (mut consumer, session) = cluster.member_with(&[0, 1], latest).await;
    session.keep_alive();
    for offset in 0..10 {
        let record = within(consumer.recv()).await.unwrap();
        assert_eq!((record.partition, record.offset), (1, offset));
        consumer.mark(&record);
    }
    until(&consumer.shared, |slots| {
        slots.get(&partition("t", 0)).unwrap().start == slot::Start::Known
    })
    .await;
    consumer.commit().await.unwrap();
    assert_eq!([0, 1].map(|index| cluster.committed(index)), [Some(10), Some(10)]);
}

#[tokio::test]
async fn added_partition_is_read_after_metadata_refresh() {
    let mut cluster = cluster(1).await;
    let (mut consumer, session) = cluster.member(&[0]).await;
    offsets(&mut consumer, 10).await;
    session.assign(2, 1, &[0, 1]);
    session.keep_alive();
    within(async {
        while consumer.assignment().len() < 2 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    cluster.topic("t", 2);
    cluster.append(1, batch(0, 1));
    let record = within(consumer.recv()).await.unwrap();
    assert_eq!((record.partition, record.offset), (1, 0));
}

#[tokio::test]
async fn revocation_follows_hook_and_commit() {
    let mut cluster = cluster(2).await;
    let notes = cluster.notes().committing();
    let committing = |usual: GroupConsumerBuilder| usual.rebalance_listener(notes);
    let (mut consumer, mut session) = cluster.member_with(&[0, 1], committing).await;
    mark_next(&mut consumer, 15).await;
    session.assign(2, 1, &[1]);
    let (version, owned) = session.revoked().await;
    cluster.note("told");
    assert_eq!((version, owned), (2, vec![("t".to_owned(), 1)]));
    let events = cluster.events();
    let place = |event: &str| events.iter().position(|known| known.starts_with(event));
    assert!(place("revoked t-0") < place("commit t-0@"));
    assert!(place("commit t-0@") < place("committed t-0"));
    assert!(place("committed t-0") < place("told"), "{events:?}");
    session.keep_alive();
    cluster.append(1, batch(10, 1));
    while within(consumer.recv()).await.unwrap().offset < 10 {}
    assert_eq!(consumer.assignment().len(), 1);
    let rest = tokio::time::timeout(Duration::from_millis(20), consumer.recv()).await;
    assert!(rest.is_err(), "{rest:?}");
}

#[tokio::test]
async fn revocation_waits_for_record_in_progress() {
    let mut cluster = cluster(1).await;
    let (mut consumer, mut session) = cluster.member(&[0]).await;
    mark_next(&mut consumer, 2).await;
    let busy = within(consumer.recv()).await.unwrap();
    session.assign(2, 1, &[]);
    until(&consumer.shared, |slots| {
        slots.get(&busy.topic_partition()).unwrap().read_state == slot::ReadState::Leaving
    })
    .await;
    assert_eq!(cluster.events(), ["assigned t-0"]);
    consumer.mark(&busy);
    session.revoked().await;
    assert_eq!(cluster.events(), ["assigned t-0", "revoked t-0", "commit t-0@3"]);
}

#[tokio::test]
async fn held_partition_delays_no_other_on_a_new_stream() {
    let mut cluster = cluster(3).await;
    let (mut consumer, session) = cluster.member(&[0]).await;
    let _busy = within(consumer.recv()).await.unwrap();
    session.assign(2, 2, &[1]);
    cluster.event("assigned t-1").await;
    drop(session);
    let mut resumed = cluster.session().await;
    resumed.joined(2);
    resumed.assign(1, 3, &[2]);
    assert_eq!(resumed.revoked().await.1[0], ("t".to_owned(), 0));
    cluster.event("revoked t-1").await;
    cluster.event("assigned t-2").await;
    assert!(!cluster.events().contains(&"revoked t-0".to_owned()));
}

#[tokio::test]
async fn broken_stream_resumes_with_owned_partitions() {
    let mut cluster = cluster(2).await;
    let (mut consumer, session) = cluster.member(&[0, 1]).await;
    offsets(&mut consumer, 20).await;
    session.assign(2, 6, &[0, 1]);
    let mut identities = consumer.shared.identities();
    within(identities.wait_for(|identity| identity.epoch == 6))
        .await
        .unwrap();
    let member_id = session.join.member_id.clone();
    cluster.coordinate_at(2);
    session.end(ErrorCode::NotCoordinator);
    let resumed = cluster.session().await;
    assert_eq!(resumed.broker, 2);
    assert_eq!(
        (&resumed.join.member_id, resumed.join.member_epoch),
        (&member_id, 6)
    );
    let owned = resumed.join.owned.iter().map(|topic| topic.partitions.len());
    assert_eq!(owned.sum::<usize>(), 2);
    resumed.joined(6);
    resumed.assign(1, 6, &[0, 1]);
    resumed.keep_alive();
    cluster.append(1, batch(10, 1));
    assert_eq!(offsets(&mut consumer, 1).await, [10]);
    assert_eq!(cluster.events(), ["assigned t-0 t-1"]);
}

#[tokio::test]
async fn partition_omitted_on_resumed_stream_is_revoked() {
    let mut cluster = cluster(2).await;
    let (mut consumer, session) = cluster.member(&[0, 1]).await;
    mark_next(&mut consumer, 20).await;
    session.end(ErrorCode::CoordinatorNotAvailable);
    let mut resumed = cluster.session().await;
    resumed.joined(1);
    resumed.assign(1, 1, &[1]);
    assert_eq!(resumed.revoked().await, (1, vec![("t".to_owned(), 1)]));
    assert_eq!(cluster.committed(0), Some(10));
}

#[tokio::test]
async fn fenced_member_loses_partitions_and_rejoins() {
    let mut cluster = cluster(2).await;
    let (mut consumer, session) = cluster.member(&[0]).await;
    mark_next(&mut consumer, 4).await;
    session.end(ErrorCode::FencedMemberEpoch);
    let again = cluster.session().await;
    assert_eq!(again.join.member_epoch, 0);
    assert!(again.join.owned.is_empty());
    cluster.event("lost t-0").await;
    again.joined(8);
    again.assign(1, 8, &[0]);
    again.keep_alive();
    // The record was marked but never committed, so it is delivered again.
    assert_eq!(offsets(&mut consumer, 1).await, [0]);
    assert_eq!(cluster.events(), ["assigned t-0", "lost t-0", "assigned t-0"]);
    assert_eq!(cluster.committed(0), None);
}

#[tokio::test]
async fn member_assumes_removal_after_session_timeout() {
    let mut cluster = cluster(1).await;
    let joining = cluster.group().await.build();
    let admit = async {
        let session = cluster.session().await;
        session.joined_for(1, 300);
        session.assign(1, 1, &[0]);
        session
    };
    let (consumer, session) = tokio::join!(within(joining), admit);
    let mut consumer = consumer.unwrap();
    offsets(&mut consumer, 10).await;
    // The member keeps sending to the coordinator, and gets no response.
    let mut silent = vec![session];
    let session = loop {
        let session = cluster.session().await;
        if session.join.member_epoch == 0 {
            break session;
        }
        silent.push(session);
    };
    cluster.event("lost t-0").await;
    assert!(consumer.assignment().is_empty());
    session.joined(9);
    session.assign(1, 9, &[0]);
    session.keep_alive();
    assert_eq!(offsets(&mut consumer, 1).await, [0]);
}

#[tokio::test]
async fn fatal_refusal_is_returned_by_every_call() {
    let mut cluster = cluster(1).await;
    let (mut consumer, session) = cluster.member(&[0]).await;
    offsets(&mut consumer, 10).await;
    session.end(ErrorCode::FencedInstanceId);
    for _ in 0..2 {
        let error = within(consumer.recv()).await.unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::FencedInstanceId));
    }
    cluster.event("lost t-0").await;
}

#[tokio::test]
async fn join_waits_for_instance_id_release() {
    let mut cluster = cluster(1).await;
    let joining = cluster.group().await.instance_id("one").build();
    let release = async {
        for _ in 0..2 {
            let session = cluster.session().await;
            assert_eq!(session.join.instance_id.as_deref(), Some("one"));
            session.end(ErrorCode::UnreleasedInstanceId);
        }
        cluster.admit(&[0]).await
    };
    let (consumer, _session) = tokio::join!(within(joining), release);
    assert_eq!(offsets(&mut consumer.unwrap(), 1).await.len(), 1);
}

#[tokio::test]
async fn static_member_releases_instance_id_only_on_leave() {
    for for_good in [false, true] {
        let mut cluster = cluster(1).await;
        let (consumer, session) = cluster.member_with(&[0], |usual| usual.instance_id("one")).await;
        let ended = async {
            if for_good {
                consumer.leave(TEST_TIMEOUT).await
            } else {
                consumer.close(TEST_TIMEOUT).await
            }
        };
        let (ended, keeps_its_name) = tokio::join!(ended, session.expect_leave());
        ended.unwrap();
        assert_eq!(keeps_its_name, !for_good);
    }
}

#[tokio::test]
async fn builder_reports_refused_join() {
    let mut cluster = cluster(1).await;
    let joining = cluster.group().await.assignor("alphabetical").build();
    let refuse = async {
        let session = cluster.session().await;
        let subscription = session.join.subscription.as_ref().unwrap();
        assert_eq!(subscription.assignor, "alphabetical");
        session.end(ErrorCode::UnsupportedAssignor);
    };
    let (consumer, ()) = tokio::join!(within(joining), refuse);
    assert_eq!(consumer.unwrap_err().code(), Some(ErrorCode::UnsupportedAssignor));
}

#[tokio::test]
async fn close_commits_marks_and_leaves() {
    let mut cluster = cluster(2).await;
    let (mut consumer, session) = cluster.member(&[0, 1]).await;
    mark_next(&mut consumer, 20).await;
    let leaving = async {
        session.expect_leave().await;
        cluster.note("left");
    };
    let (closed, ()) = tokio::join!(consumer.close(TEST_TIMEOUT), leaving);
    closed.unwrap();
    let events = cluster.events();
    assert_eq!(events[1], "revoked t-0 t-1");
    assert_eq!(events.last().unwrap(), "left");
    assert_eq!((cluster.committed(0), cluster.committed(1)), (Some(10), Some(10)));
}

#[tokio::test]
async fn close_respects_deadline() {
    let mut cluster = cluster(1).await;
    let (consumer, session) = cluster.member(&[0]).await;
    let closed = consumer.close(Duration::from_millis(50)).await;
    assert_eq!(closed.unwrap_err().kind(), ErrorKind::TimedOut);
    drop(session);
}

#[tokio::test]
async fn idle_member_leaves_and_rejoins_on_next_poll() {
    let mut cluster = cluster(1).await;
    let (mut consumer, session) = cluster
        .member_with(&[0], |usual| usual.max_poll_interval(Duration::from_millis(100)))
        .await;
    offsets(&mut consumer, 1).await;
    session.expect_leave().await;
    cluster.event("lost t-0").await;
    let again = async { cluster.admit(&[0]).await.keep_alive() };
    let (record, ()) = tokio::join!(within(consumer.recv()), again);
    assert_eq!(record.unwrap().offset, 0);
}

#[tokio::test]
async fn panicking_hook_ends_consumer_with_error() {
    struct Panics;
    impl RebalanceListener for Panics {
        async fn assigned(&self, _: &[TopicPartition]) {
            panic!("as the test requires")
        }
    }
    let mut cluster = cluster(1).await;
    let joining = cluster.group().await.rebalance_listener(Panics).build();
    let (consumer, session) = tokio::join!(within(joining), cluster.admit(&[0]));
    session.keep_alive();
    // The hook may run before the builder is done.
    let error = match consumer {
        Ok(mut consumer) => within(consumer.recv()).await.unwrap_err(),
        Err(error) => error,
    };
    assert_eq!(error.kind(), ErrorKind::Closed);
    assert!(error.message().contains("crashed"), "{error}");
}
