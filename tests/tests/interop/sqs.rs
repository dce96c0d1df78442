//! Queues as SQS's clients see them. The stories are in `tests/clients/sqs`.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tidelog_client::Client;
use tidelog_tests::cluster::{Cluster, http_get};
use tidelog_tests::program::stderr;
use tidelog_tests::steps::queues::{Queue, TIMEOUT, connect, within};
use tidelog_tests::{kafka, sqs};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

fn program(requirements: &str, name: &str) -> Result<Command> {
    let mut command = Command::from(sqs::program(
        Path::new(env!("CARGO_TARGET_TMPDIR")),
        requirements,
        name,
    )?);
    command.kill_on_drop(true);
    Ok(command)
}

fn endpoints(cluster: &Cluster) -> Result<Vec<String>> {
    let brokers = cluster.brokers().iter();
    brokers
        .map(|broker| Ok(format!("http://{}", sqs::address(broker)?)))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn boto3_uses_every_action_and_survives_a_dead_leader() -> Result<()> {
    let by_protocol = [
        ("json", "json-filtered", program(sqs::JSON, "stories.py")?),
        ("query", "query-filtered", program(sqs::QUERY, "stories.py")?),
    ];
    let mut cluster = Cluster::prepare(3, false, &[sqs::LISTEN, kafka::LISTEN].concat())?;
    cluster.disable_sick_marks();
    for id in 1..=3 {
        cluster
            .broker(id)
            .set_env("TIDELOG__GROUPS__INITIAL_REBALANCE_DELAY_MS", "0");
    }
    cluster.start_all()?;
    cluster.wait_ready(TIMEOUT).await?;
    let client = connect(&cluster).await?;
    for (protocol, filtered, mut stories) in by_protocol {
        Queue::create(&client, filtered, &[("share.filter.headers", "type=order")]).await?;
        stories
            .args([protocol, &kafka::addresses(&cluster)?])
            .args(endpoints(&cluster)?);
        let output = timeout(3 * TIMEOUT, stories.output()).await??;
        ensure!(output.status.success(), "{protocol}: {}", stderr(&output));
        assert_eq!(String::from_utf8(output.stdout)?.trim(), protocol);
        // The story has deleted the queue, but not its topic with the one record.
        let topic = client.admin().describe_topic(filtered).await?;
        assert_eq!(topic.partitions[0].high_watermark, Some(1));
    }
    let (_, metrics) = http_get(&cluster.brokers()[0].http_address(), "/metrics")?;
    let refused = r#"tidelog_sqs_requests_total{action="SendMessage",outcome="InvalidMessageContents"} 2"#;
    ensure!(metrics.contains(refused), "{metrics}");
    kill_leader_under_load(&mut cluster, &client).await
}

async fn kill_leader_under_load(cluster: &mut Cluster, client: &Client) -> Result<()> {
    let mut command = program(sqs::JSON, "failover.py")?;
    command.args(endpoints(cluster)?);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    if within("the first messages", lines.next_line()).await??.is_some() {
        let topic = client.admin().describe_topic("failover.fifo").await?;
        let leader = topic.partitions[0].leader.context("the topic has no leader")?;
        cluster.broker(leader).kill()?;
        child.stdin.take().context("no input")?.write_all(b"\n").await?;
    }
    let output = timeout(3 * TIMEOUT, child.wait_with_output()).await??;
    ensure!(output.status.success(), "{}", stderr(&output));
    Ok(())
}
