//! Workers and locks while brokers die.

use anyhow::{Context, Result, ensure};
use tidelog_client::admin::v1::RecordState;
use tidelog_client::queue::Outcome;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::steps::queues::{HOUR, Queue, TIMEOUT, connect, release, within};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;

/// Each broker dies in turn. So does the queue's coordinator, therefore, and the broker of the
/// worker's stream.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_locks_and_counts_survive_each_broker() -> Result<()> {
    let mut cluster = Cluster::start_without_sick_marks(3).await?;
    let client = connect(&cluster).await?;
    let queue = Queue::create(&client, "jobs", &[("share.delivery.count.limit", "10")]).await?;
    queue.send(&["polled", "streamed"]).await?;
    let mut polled = queue.next(HOUR).await?;
    let worker = client.queue("jobs").prefetch(2).timeout(TIMEOUT).build().await?;
    let held = within("a message", worker.recv()).await??;

    for id in 1..=3 {
        queue.send(&["in flight"]).await?;
        let message = within("a message", worker.recv()).await??;
        assert_eq!((message.offset, message.delivery()), (u64::from(id) + 1, 1));
        cluster.broker(id).kill()?;
        message.accept().await?;
        for offset in 0..2 {
            let status = queue.inspect(offset).await?;
            assert_eq!((status.state(), status.deliveries), (RecordState::Acquired, 1));
        }
        queue
            .acknowledge(&polled.receipt, Outcome::Renew { lock: Some(HOUR) })
            .await?;
        cluster.broker(id).start()?;
        cluster.wait_ready(READY).await?;
        wait::until("replicas in sync", TIMEOUT, async || {
            let described = queue.admin.tools().describe_cluster().await?;
            ensure!(described.under_replicated == 0, "{described:?}");
            Ok(())
        })
        .await?;
    }
    ensure!(!held.is_lock_lost());
    held.accept()
        .await
        .context("accepting the message that was held throughout")?;
    worker.close(TIMEOUT).await?;

    queue.acknowledge(&polled.receipt, release("")).await?;
    polled = queue.next(HOUR).await?;
    assert_eq!((polled.record.offset, polled.delivery), (0, 2));
    queue.until_counts([0, 1, 0, 0]).await
}

/// Nothing is produced after the election, so only the new leader's first response can tell the
/// queue that the log was not cut.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_queue_is_purged_after_its_topic_changed_leader() -> Result<()> {
    let mut cluster = Cluster::start_without_sick_marks(3).await?;
    let client = connect(&cluster).await?;
    let queue = Queue::create(&client, "jobs", &[]).await?;
    queue.send(&["first", "second"]).await?;
    queue.until_counts([2, 0, 0, 0]).await?;

    let topic = queue.admin.describe_topic("jobs").await?;
    let leader = topic.partitions[0]
        .leader
        .context("the partition has no leader")?;
    cluster.broker(leader).kill()?;
    wait::until("another leader", TIMEOUT, async || {
        let topic = queue.admin.describe_topic("jobs").await?;
        ensure!(
            topic.partitions[0].leader.is_some_and(|new| new != leader),
            "{topic:?}"
        );
        Ok(())
    })
    .await?;
    wait::until("a purge", TIMEOUT, async || {
        Ok(queue.admin.tools().purge_queue("jobs").await?)
    })
    .await?;
    queue.until_counts([0, 0, 0, 0]).await
}
