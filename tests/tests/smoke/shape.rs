//! A cluster shrinks and grows.

use anyhow::Result;
use serde_json::json;
use tidelog_tests::program::refused;
use tidelog_tests::steps::shape::{TIMEOUT, in_racks, reshape, run, start};
use tidelog_tests::wait;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_broker_is_removed_and_returns_only_empty() -> Result<()> {
    let (mut cluster, tidelog) = in_racks(4, 3)?;
    cluster.disable_sick_marks();
    start(&mut cluster, 1..=3).await?;
    run(&tidelog, "topic create orders")?;
    let attempt = |line: &str| tidelog.run(&line.split(' ').collect::<Vec<_>>());
    refused(
        &attempt("cluster decommission 2")?,
        1,
        &["topic orders needs 3 replicas", "only 2 brokers"],
    )?;
    refused(&attempt("cluster decommission 9")?, 4, &["no broker 9"])?;
    refused(&attempt("cluster decommission 1,2,3")?, 1, &["no running broker"])?;
    refused(&attempt("cluster voters 1,2")?, 1, &["name 1, 3, 5, 7 or 9"])?;
    refused(
        &attempt("cluster decommission 2 --undo")?,
        1,
        &["is not retiring"],
    )?;
    run(&tidelog, "topic alter orders -c min.insync.replicas=2")?;
    let fewer = attempt("topic alter orders --replication-factor 1 --dry-run")?;
    refused(&fewer, 1, &["min.insync.replicas"])?;

    start(&mut cluster, [4]).await?;
    run(
        &tidelog,
        "topic create audit --partitions 1 --replication-factor 1",
    )?;
    reshape(&tidelog, "topic move audit --partition 0 --to 2")?;
    cluster.broker(2).kill()?;
    wait::until("the refusal", TIMEOUT, async || {
        refused(
            &attempt("cluster decommission 2 --dry-run")?,
            1,
            &["audit-0", "start broker 2"],
        )
    })
    .await?;
    refused(&attempt("cluster health --wait 1s")?, 5, &["broker 2 is down"])?;
    run(&tidelog, "topic delete audit")?;
    run(&tidelog, "cluster decommission 2")?;
    refused(
        &attempt("cluster moves --wait")?,
        1,
        &["last copy of the deleted topic audit"],
    )?;
    run(&tidelog, "cluster decommission 2 --undo")?;
    assert_eq!(
        tidelog.json(&["cluster", "moves", "-o", "json"])?["retiring"],
        json!([])
    );
    run(&tidelog, "topic delete audit --now")?;
    reshape(&tidelog, "cluster decommission 2")?;
    run(&tidelog, "cluster health --wait 2m")?;
    assert_eq!(run(&tidelog, "cluster voters")?.trim(), "1,3,4");

    let old = cluster.broker(2);
    old.start()?;
    assert_eq!(old.wait_ended(TIMEOUT).await?, Some(7));
    assert!(
        old.log_tail().contains("was removed from the cluster"),
        "{}",
        old.log_tail()
    );
    std::fs::remove_dir_all(old.data_dir())?;
    old.move_peer()?;
    start(&mut cluster, [2]).await?;
    reshape(&tidelog, "cluster balance")?;
    run(&tidelog, "cluster health --wait 2m").map(drop)
}
