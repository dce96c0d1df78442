//! The lag of groups in trouble, as the command line, the console and the metrics show it.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidelog_client::{Client, TopicPartition};
use tidelog_tests::cluster::{Cluster, READY, http_get};
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_types::PartitionIndex;

fn api(cluster: &Cluster, path: &str) -> Result<Value> {
    let (_, body) = http_get(&cluster.brokers()[0].http_address(), &format!("/api/v1/{path}"))?;
    Ok(serde_json::from_str(&body)?)
}

/// Waits until every view shows this lag for the only group, `g`, in the only topic, `t`.
async fn shown_everywhere(cluster: &Cluster, lag: u64) -> Result<()> {
    let program = Program::of(cluster);
    wait::until("the lag is shown everywhere", READY, async || {
        let shown = [
            program.json(&["group", "lag", "-o", "json"])?[0]["lag"].clone(),
            api(cluster, "groups")?["groups"][0]["lag"].clone(),
            api(cluster, "groups/g")?["lag"].clone(),
            api(cluster, "topics")?["topics"][0]["lag"].clone(),
            api(cluster, "topics/t")?["groups"][0]["lag"].clone(),
        ];
        ensure!(shown.iter().all(|shown| *shown == lag), "{shown:?}");
        let (_, metrics) = http_get(&cluster.brokers()[0].http_address(), "/metrics")?;
        let line = format!("tidelog_consumergroup_lag_sum{{consumergroup=\"g\",topic=\"t\"}} {lag}\n");
        ensure!(metrics.contains(&line), "{line} is not in {metrics}");
        Ok(())
    })
    .await
}

/// Starts a broker whose topic `t` has three records in partition 0, and none in partition 1.
async fn start() -> Result<(Cluster, Program, Client)> {
    let cluster = Cluster::start(1).await?;
    let program = Program::of(&cluster);
    program.ok(&["topic", "create", "t", "-p", "2"])?;
    let produced = program.run_with_input(&["produce", "t", "-p", "0"], "a\nb\nc\n")?;
    ensure!(produced.status.success(), "{}", stderr(&produced));
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    Ok((cluster, program, client))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offset_beyond_the_end_is_shown_and_replaced() -> Result<()> {
    let (cluster, program, client) = start().await?;
    let (admin, topic) = (client.admin(), "t".parse::<tidelog_types::TopicName>()?);
    let beyond = [0, 1].map(|index| {
        let (topic, partition) = (topic.clone(), PartitionIndex(index));
        (TopicPartition { topic, partition }, 500)
    });
    admin.tools().commit_group_offsets("g", beyond.clone()).await?;
    shown_everywhere(&cluster, 3).await?;
    let notice = stderr(&program.run(&["group", "lag"])?);
    assert!(notice.contains("beyond the end of 2 partitions"), "{notice}");
    let overview = api(&cluster, "overview")?.to_string();
    assert!(overview.contains("GroupBeyondEnd"), "{overview}");
    let readers = api(&cluster, "topics/t/records/0/1/groups")?;
    assert_eq!(readers["groups"], json!([{"name": "g", "has_read": false}]));

    for (from, printed) in [(&[][..], "a\nb\nc\n"), (&["--from", "latest"], "")] {
        admin.tools().commit_group_offsets("g", beyond.clone()).await?;
        let read = program.run(&[&["consume", "t", "-g", "g", "--until-end"], from].concat())?;
        assert!(
            read.status.success() && stderr(&read).contains("past the end of the log"),
            "{read:?}"
        );
        assert_eq!(read.stdout, printed.as_bytes());
        let offsets = admin.group_offsets("g").await?;
        assert_eq!(offsets.iter().map(|one| one.offset).collect::<Vec<_>>(), [3, 0]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_never_commits_has_a_lag() -> Result<()> {
    let (cluster, _, client) = start().await?;
    let member = client.group("g").topics(["t"]);
    let mut consumer = member.build().await?;
    let first = consumer.recv().await?;
    shown_everywhere(&cluster, 3).await?;
    consumer.mark(&first);
    consumer.commit().await?;
    shown_everywhere(&cluster, 2).await
}
