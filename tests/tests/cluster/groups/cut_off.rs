//! A group whose coordinator is cut off from the other brokers, but not from its clients.

use std::time::Duration;

use anyhow::{Result, ensure};
use tidelog_client::{Client, NewTopic, OffsetReset, Record};
use tidelog_tests::links::start_cluster;
use tidelog_tests::scenario::in_sync;
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::time::timeout;

use super::{BROKERS, GROUP, TIMEOUT, TOPIC};

/// Time without a record after which the member commits.
const QUIET: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_leaves_a_coordinator_that_is_cut_off() -> Result<()> {
    let (cluster, links) = start_cluster(BROKERS, false).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    client
        .admin()
        .create_topic(NewTopic::new(TOPIC).partitions(1))
        .await?;
    for topic in [TOPIC, "__consumer_offsets"] {
        in_sync(&client, topic, 3, TIMEOUT).await?;
    }
    let group = client.group(GROUP).topics([TOPIC]);
    let mut member = group.auto_offset_reset(OffsetReset::Earliest).build().await?;
    let producer = client.producer().build().await?;
    producer.send(Record::to(TOPIC).value("a")).await?;
    let first = timeout(TIMEOUT, member.recv()).await??;
    member.mark(&first);

    let cut_off = client.admin().tools().group_coordinator(GROUP).await?.broker_id;
    let others = (1..=BROKERS).filter(|id| *id != cut_off);
    links.cut(
        others
            .clone()
            .flat_map(|other| [(cut_off, other), (other, cut_off)]),
    );
    let addresses = others.map(|id| cluster.brokers()[id as usize - 1].client_address());
    let observer = Client::builder(addresses).connect().await?;
    wait::until("the next coordinator", TIMEOUT, async || {
        ensure!(observer.admin().tools().group_coordinator(GROUP).await?.broker_id != cut_off);
        Ok(())
    })
    .await?;
    let producer = observer.producer().build().await?;
    producer.send(Record::to(TOPIC).value("b")).await?;
    wait::until("a commit at the next coordinator", TIMEOUT, async || {
        while let Ok(record) = timeout(QUIET, member.recv()).await {
            member.mark(&record?);
        }
        member.commit().await?;
        let committed = member.committed().await?;
        let owned = member.assignment();
        ensure!(
            committed.iter().any(|one| one.offset >= 2),
            "{committed:?} of {owned:?}"
        );
        Ok(())
    })
    .await
}
