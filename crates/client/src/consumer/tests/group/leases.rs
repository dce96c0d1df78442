//! A member hands out no record while its partitions may belong to another.

use futures::FutureExt as _;

use super::*;
use crate::fake::FakeSession;

/// Returns a member that has read one record, buffered nine, and then received this lease.
async fn member_with_lease(lease_ms: Option<u32>) -> (FakeCluster, Consumer, FakeSession) {
    let mut cluster = cluster(1).await;
    let (mut consumer, mut session) = cluster.member(&[0]).await;
    assert!(session.join.uses_lease);
    assert_eq!(offsets(&mut consumer, 1).await, [0]);
    session.renew(2, lease_ms).await;
    within(
        consumer
            .shared
            .identities()
            .wait_for(|identity| identity.epoch == 2),
    )
    .await
    .unwrap();
    (cluster, consumer, session)
}

#[tokio::test]
async fn member_without_lease_pauses_and_continues_in_place() {
    let (mut cluster, mut consumer, session) = member_with_lease(Some(0)).await;
    assert!(consumer.recv().now_or_never().is_none());
    assert_eq!(consumer.shared.with_more(record(0), None, 10).len(), 1);
    drop(session);
    let resumed = cluster.session().await;
    assert!(consumer.recv().now_or_never().is_none());
    resumed.joined(2);
    assert_eq!(offsets(&mut consumer, 2).await, [1, 2]);
    assert_eq!(cluster.events(), ["assigned t-0"]);
}

#[tokio::test]
async fn member_of_an_older_broker_pauses_after_three_seconds() {
    let (_cluster, mut consumer, _session) = member_with_lease(None).await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(3)).await;
    assert!(consumer.recv().now_or_never().is_none());
}

#[tokio::test]
async fn member_follows_the_successor_of_a_silent_coordinator() {
    let mut cluster = cluster(1).await;
    let joining = cluster.group().await.build();
    let admit = async {
        let session = cluster.session().await;
        // With this session, no timeout ends the wait.
        session.joined_for(1, u32::MAX);
        session
    };
    let (_consumer, silent) = tokio::join!(within(joining), admit);
    cluster.freeze(silent.broker);
    cluster.coordinate_at(2);
    let resumed = cluster.session().await;
    assert_eq!((resumed.broker, resumed.join.member_epoch), (2, 1));
}

#[tokio::test]
async fn assignment_of_a_broken_stream_adds_no_partition() {
    let mut cluster = cluster(3).await;
    let (mut consumer, session) = cluster.member(&[0]).await;
    mark_next(&mut consumer, 1).await;
    // The revocation of partition 0 waits for this lock.
    let commits = consumer.shared.commits.lock().await;
    session.assign(2, 2, &[1]);
    cluster.event("revoked t-0").await;
    drop(session);
    let resumed = cluster.session().await;
    drop(commits);
    resumed.joined(2);
    resumed.assign(1, 2, &[2]);
    cluster.event("assigned t-2").await;
    assert!(!cluster.events().contains(&"assigned t-1".to_owned()));
}

#[tokio::test]
async fn outage_restarts_the_wait_for_an_instance_id() {
    let mut cluster = cluster(1).await;
    let (_consumer, session) = cluster.member_with(&[0], |usual| usual.instance_id("one")).await;
    session.end(ErrorCode::UnknownMemberId);
    cluster.session().await.end(ErrorCode::UnreleasedInstanceId);
    let _silent = cluster.session().await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(16)).await;
    tokio::time::resume();
    cluster.session().await.end(ErrorCode::UnreleasedInstanceId);
    cluster.admit(&[0]).await;
}
