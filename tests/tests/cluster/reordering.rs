//! `topic add-partitions` does not take an unknown lag for none.

use anyhow::{Context, Result};
use tidelog_client::{Client, NewTopic};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::{Program, refused};
use tidelog_tests::wait;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn adding_partitions_needs_force_while_a_leader_is_down() -> Result<()> {
    let mut cluster = Cluster::start_without_sick_marks(3).await?;
    let program = Program::of(&cluster);
    let admin = Client::builder(cluster.bootstrap()).connect().await?.admin();
    admin
        .create_topic(NewTopic::new("t").partitions(1).replication_factor(1))
        .await?;
    program.ok(&[
        "group",
        "reset-offsets",
        "g",
        "--topic",
        "t",
        "--to-earliest",
        "--execute",
    ])?;
    let add = ["topic", "add-partitions", "t", "--to", "2", "--dry-run"];
    wait::until("a known lag", READY, async || program.ok(&add)).await?;
    let leader = admin.describe_topic("t").await?.partitions[0].leader;
    cluster.broker(leader.context("no leader")?).stop().await?;
    wait::until("the refusal", READY, async || {
        refused(&program.run(&add)?, 1, &["not known", "partition 0", "--force"])
    })
    .await
}
