//! Old records live in the bucket, and the bucket alone restores a cluster.

use anyhow::Result;
use tidelog_tests::bucket::Store;
use tidelog_tests::program::refused;
use tidelog_tests::steps::backup::{connect, consume, run, send, start_recovered};
use tidelog_tests::steps::bucket::{create_evicting, read_back, wait_evicted, wait_point};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn evicted_records_and_tails_outlive_all_disks() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let store = Store::directory(folder.path());
    let mut cluster = store.start(3, &[]).await?;
    let client = connect(&cluster).await?;
    create_evicting(&client, "orders").await?;
    send(&client, "orders", 0..30).await?;
    wait_evicted(&cluster, "orders").await?;
    read_back(&client, "orders", 0..30).await?;
    consume(&client, "orders", 0..10).await?;
    run(&cluster, "topic alter orders --config segment.ms=3600000")?;
    send(&client, "orders", 30..33).await?;
    let lost = wait_point(&cluster)?;
    refused(
        &store.try_recover(&cluster, &[])?,
        1,
        &["already holds a broker's data"],
    )?;

    cluster.destroy()?;
    assert_eq!(store.recover(&cluster, &[])?["old_cluster_id"], lost);
    let client = start_recovered(&mut cluster).await?;
    send(&client, "orders", 33..35).await?;
    read_back(&client, "orders", 0..35).await?;
    consume(&client, "orders", 10..35).await
}
