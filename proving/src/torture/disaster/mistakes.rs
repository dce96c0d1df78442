//! An operator trims a topic and shortens its retention, and undoes both while the store and the
//! brokers fail. Then the store loses a segment, which the disks still have.

use anyhow::{Context, Result, ensure};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tidelog_client::{Client, NewTopic};
use tidelog_tests::retry::{TIMEOUT, insist};
use tidelog_tests::steps::backup::send;
use tidelog_tests::steps::bucket::{create_evicting, read_back};
use tidelog_tests::wait;
use tidelog_toolkit::admin::{AdminExt as _, topic_settings};

use super::history::now_ms;
use super::wait_whole_point;
use crate::torture::log_files::wait_replicated;
use crate::torture::nemesis::{Fault, Nemesis};

const RECORDS: u64 = 200;

pub(super) async fn undo(nemesis: &mut Nemesis, client: &Client, random: &mut StdRng) -> Result<()> {
    for topic in ["trimmed", "expired"] {
        create_evicting(client, topic).await?;
        send(client, topic, 0..RECORDS).await?;
        wait_whole_point(nemesis.cluster(), client).await?;
        let (at_ms, copy) = (now_ms(), format!("{topic}-copy"));
        insist("an operator's mistake", || async {
            if topic == "trimmed" {
                let first = client.partitions(topic).await?.remove(0);
                return client.admin().delete_records([(first, 150)]).await.map(drop);
            }
            let short = topic_settings([("retention.ms", "1000")]);
            client
                .admin()
                .tools()
                .alter_topic_configs(topic, short)
                .await
                .map(drop)
        })
        .await?;
        wait_whole_point(nemesis.cluster(), client).await?;
        nemesis
            .bucket
            .as_mut()
            .context("a bucket")?
            .begin_faults(random.random());
        let restore = wait::until("the topic to come back", TIMEOUT, async || {
            Ok(client
                .admin()
                .tools()
                .restore_topic_from_bucket(topic, &copy, at_ms, false)
                .await?)
        });
        tokio::try_join!(restore, nemesis.inject(client, Some(Fault::Kill), random))?;
        nemesis.bucket.as_mut().context("a bucket")?.heal().await;
        wait_replicated(client).await?;
        read_back(client, &copy, 0..RECORDS).await.context(topic)?;
    }
    lose_segment(nemesis, client, random).await
}

async fn lose_segment(nemesis: &mut Nemesis, client: &Client, random: &mut StdRng) -> Result<()> {
    let topic = NewTopic::new("mended")
        .partitions(1)
        .config("segment.bytes", "262144");
    let id = client
        .admin()
        .create_topic(topic)
        .await?
        .topic_id
        .context("an id")?;
    send(client, "mended", 0..RECORDS).await?;
    wait_whole_point(nemesis.cluster(), client).await?;
    let cluster = client
        .admin()
        .tools()
        .describe_cluster()
        .await?
        .id()
        .context("an id")?;
    let bucket = nemesis.bucket.as_ref().context("a bucket")?;
    let (store, prefix) = (
        bucket.store.clone(),
        bucket.store.url.rsplit('/').next().unwrap_or_default(),
    );
    let segments = bucket
        .garage
        .objects(&format!("{prefix}/{cluster}/topics/{id}/"))?;
    bucket
        .garage
        .delete(segments.choose(random).context("no segment was uploaded")?)?;
    // A new metadata leader lists all segments.
    nemesis.inject(client, Some(Fault::KillAll), random).await?;
    wait::until("the lost segment to be uploaded again", TIMEOUT, async || {
        let output = store.verify(nemesis.cluster(), &[])?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    })
    .await?;
    wait_replicated(client).await?;
    wait_whole_point(nemesis.cluster(), client).await
}
