//! A cluster is recovered from its last directory (R19).

use anyhow::Result;
use serde_json::json;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::refused;
use tidelog_tests::steps::backup::{
    attempt, connect, count, create, dir, run, run_json, send, start_recovered, take_both,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_directory_gives_all_it_had_and_readers_miss_nothing_new() -> Result<()> {
    let mut cluster = Cluster::start_without_sick_marks(3).await?;
    let client = connect(&cluster).await?;
    for (topic, brokers) in [("orders", "1,2,3"), ("audit", "1,2")] {
        create(&cluster, &client, topic, brokers).await?;
        send(&client, topic, 0..10).await?;
        take_both(&client, topic, 0..10).await?;
    }
    send(&client, "orders", 10..15).await?;
    let recover = format!("recover {}", dir(&cluster, 3));
    refused(&attempt(&cluster, &recover)?, 1, &["stop its broker"])?;
    cluster.kill_all()?;
    for id in [1, 2] {
        std::fs::remove_dir_all(dir(&cluster, id))?;
    }

    let preview = run_json(&cluster, &format!("{recover} --dry-run"))?;
    assert_eq!(
        (&preview["lost"], &preview["gaps"]),
        (&json!(["audit-0"]), &json!(["audit-0"]))
    );
    refused(&attempt(&cluster, &recover)?, 1, &["--accept-loss"])?;
    run(&cluster, &format!("{recover} --accept-loss"))?;
    let client = start_recovered(&mut cluster).await?;
    assert_eq!((count(&cluster, "orders")?, count(&cluster, "audit")?), (15, 0));
    let health = attempt(&cluster, "cluster health")?;
    let shown = String::from_utf8_lossy(&[health.stdout, health.stderr].concat()).into_owned();
    assert!(shown.contains("resume-retention"), "{shown}");
    assert_eq!(
        run_json(&cluster, "bucket resume-retention --yes")?["resumed"],
        true
    );
    for topic in ["orders", "audit"] {
        send(&client, topic, 100..120).await?;
    }
    take_both(&client, "orders", (10..15).chain(100..120)).await?;
    take_both(&client, "audit", 100..120).await
}
