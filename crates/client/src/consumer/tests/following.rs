//! Tests of leaders and coordinators that are replaced while they are silent.

use super::*;
use crate::fake::{FakeCluster, Leadership, batch, partition};

#[tokio::test]
async fn long_poll_at_frozen_leader_moves_to_its_successor() {
    for wait in [Duration::from_millis(50), Duration::from_secs(30)] {
        let cluster = FakeCluster::start(2, 1).await;
        cluster.append(0, batch(0, 1));
        let mut consumer = cluster.reader_with(|usual| usual.fetch_max_wait(wait)).await;
        assert_eq!(offsets(&mut consumer, 1).await, [0]);
        cluster.freeze(1);
        cluster.elect(0, Leadership { by: 2, epoch: 2 });
        cluster.append(0, batch(1, 1));
        assert_eq!(offsets(&mut consumer, 1).await, [1]);
    }
}

#[tokio::test]
async fn commit_and_member_leave_a_sick_coordinator() {
    let mut cluster = FakeCluster::start(2, 1).await;
    let (consumer, session) = cluster.member(&[0]).await;
    session.keep_alive();
    cluster.until(|model| !model.received.fetches.is_empty()).await;
    cluster.freeze(1);
    cluster.mark_sick(1);
    cluster.coordinate_at(2);
    within(consumer.commit_offsets([(partition("t", 0), 5)]))
        .await
        .unwrap();
    assert_eq!(cluster.committed(0), Some(5));
    let resumed = cluster.session().await;
    assert_eq!((resumed.broker, resumed.join.member_epoch), (2, 1));
}
