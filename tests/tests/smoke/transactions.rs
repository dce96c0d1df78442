//! Transactions are all or nothing.

use anyhow::{Result, ensure};
use futures::FutureExt as _;
use tidelog_client::NewQueue;
use tidelog_tests::steps::transactions::{TIMEOUT, becomes, instance, read, read_with, record, start, text};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_get_all_of_a_transaction_or_nothing() -> Result<()> {
    let (_cluster, client) = start(3, &["left", "right"]).await?;
    client
        .admin()
        .create_queue(NewQueue::new("jobs", ["left"]))
        .await?;
    let (mut writer, plain) = (
        instance(&client, "writer").await?,
        client.producer().build().await?,
    );
    writer
        .send_all([record("left", "a"), record("right", "a")])
        .await?;
    // A commit can be read as soon as it is confirmed, unless its markers took five seconds.
    becomes(&client, "left", &["a"]).await?;

    let mut open = writer.begin().await?;
    open.send(record("left", "aborted")).await?;
    open.send(record("right", "aborted")).await?;
    plain.send(record("left", "plain")).await?;
    assert_eq!(read(&client, "left").await?, ["a"]);
    assert_eq!(read_with(&client, "left", true).await?, ["a", "aborted", "plain"]);
    open.abort().await?;
    becomes(&client, "left", &["a", "plain"]).await?;

    let mut dropped = writer.begin().await?;
    dropped.send(record("left", "dropped")).await?;
    drop(dropped);
    plain.send(record("left", "later")).await?;
    becomes(&client, "left", &["a", "plain", "later"]).await?;
    writer.send_all([]).await?;
    writer
        .send_all([record("left", "b"), record("right", "b")])
        .await?;
    becomes(&client, "right", &["a", "b"]).await?;

    let (worker, mut worked) = (client.queue("jobs").build().await?, Vec::new());
    for _ in 0..4 {
        let message = timeout(TIMEOUT, worker.recv()).await??;
        worked.push(text(message.value.as_deref()));
        message.accept().await?;
    }
    worked.sort();
    assert_eq!(worked, ["a", "b", "later", "plain"]);
    wait::until("an empty queue", TIMEOUT, async || {
        let partitions = client.admin().tools().describe_queue("jobs").await?.partitions;
        ensure!(
            partitions[0].start_offset == partitions[0].high_watermark,
            "{partitions:?}"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn input_comes_again_if_its_transaction_is_cancelled_at_the_start() -> Result<()> {
    let (_cluster, client) = start(1, &["in", "out"]).await?;
    let inputs = vec![record("in", "first"), record("in", "second")];
    client.producer().build().await?.send_all_at(inputs, 0).await?;
    let group = client.group("copier").topics(["in"]);
    let mut member = group.build().await?;
    let mut copier = client.transactions("copier").consumer(&member).build().await?;
    // The abort of a dropped transaction makes the next one wait.
    copier.begin().await?.send(record("out", "dropped")).await?;
    assert_eq!(timeout(TIMEOUT, member.recv()).await??.offset, 0);
    assert!(copier.send_all([record("out", "first")]).now_or_never().is_none());
    assert_eq!(timeout(TIMEOUT, member.recv()).await??.offset, 0);
    Ok(())
}
