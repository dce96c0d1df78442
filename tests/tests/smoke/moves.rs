//! Partitions move to other brokers.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use tidelog_client::NewQueue;
use tidelog_tests::steps::moves::{TIMEOUT, TOPIC, fill, start};
use tidelog_tests::wait;
use tidelog_toolkit::admin::{AdminExt as _, move_to};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_and_queues_follow_their_topics_to_one_broker() -> Result<()> {
    let (cluster, client, tidelog) = start().await?;
    let admin = client.admin();
    admin.create_queue(NewQueue::new("payment", [TOPIC])).await?;
    fill(&client).await?;
    let worker = client.queue("payment").build().await?;
    worker.recv().await?.accept().await?;
    let held = worker.recv().await?;
    tidelog.ok(&[
        "group",
        "reset-offsets",
        "billing",
        "--topic",
        TOPIC,
        "--to-offset",
        "7",
        "--execute",
        "--allow-skip=all",
    ])?;

    let address = cluster.brokers()[0].client_address();
    let all = wait::until("the state topic", TIMEOUT, async || {
        let all = admin.tools().list_placements(&address, false).await?.placements;
        ensure!(all.iter().map(|one| &one.topic).collect::<BTreeSet<_>>().len() == 3);
        Ok(all)
    });
    let moves: Vec<_> = all
        .await?
        .into_iter()
        .map(|one| move_to(one.topic, one.partition, [4]))
        .collect();
    admin
        .tools()
        .move_partitions(&moves)
        .await?
        .into_iter()
        .collect::<Result<(), _>>()?;
    tidelog.ok(&["cluster", "moves", "--wait"])?;

    held.accept().await?;
    assert_eq!(worker.recv().await?.offset, 2);
    assert_eq!(admin.group_offsets("billing").await?[0].offset, 7);
    Ok(())
}
