//! Tests the shipped compose file: three containers form a cluster, are reachable only from the
//! host, run without privileges, and survive the loss of one container.

#![allow(clippy::unwrap_used, reason = "a test fails by it")]

mod balancer;
mod bucket;
mod readme;
mod secure;

use std::ffi::OsString;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tidelog_client::{Client, NewTopic, OffsetReset, Record};
use tidelog_tests::amqp::client::{AmqpClient, Login};
use tidelog_tests::amqp::methods::{Flag, ack};
use tidelog_tests::compose::{AMQP_ADDRESSES, BOOTSTRAP, Compose, SERVICES};
use tidelog_tests::documented::Document;
use tidelog_tests::scenario::in_sync;
use tidelog_tests::{checkout, wait};

const TOPIC: &str = "orders";
/// Timeout for each step. The test checks that a step happens, not how fast.
const TIMEOUT: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_containers_form_cluster_and_survive_one_loss() -> Result<()> {
    let image = image()?;
    let compose = Compose::up(&image)?;
    let started = Instant::now();
    compose.wait_healthy(&SERVICES, TIMEOUT).await?;
    println!(
        "healthy {:.1} s after the containers' start",
        started.elapsed().as_secs_f64()
    );
    for service in SERVICES {
        is_confined(&compose, service)?;
    }

    let client = Client::builder(BOOTSTRAP)
        .connect()
        .await
        .context("connecting from the host")?;
    let topic = NewTopic::new(TOPIC).partitions(3).replication_factor(3);
    client.admin().create_topic(topic).await?;
    let producer = client.producer().build().await?;
    for number in 0..100 {
        producer.send(record(number)).await?;
    }
    console_shows(100, "http", &[]).await?;
    for address in AMQP_ADDRESSES {
        serves_amqp(address).await.context(address)?;
    }
    compose.wait_healthy(&[balancer::SERVICE], TIMEOUT).await?;
    balancer::serves_both().await?;

    compose.kill("tidelog-2")?;
    for number in 100..200 {
        producer
            .send(record(number))
            .await
            .context("producing with two of three")?;
    }
    let read = read_all(&client, "inventory", 200).await?;
    assert_eq!(read, (0..200).collect::<Vec<u32>>());
    balancer::serves_both().await.context("with two of three")?;

    compose.start("tidelog-2")?;
    compose.wait_healthy(&["tidelog-2"], TIMEOUT).await?;
    in_sync(&client, TOPIC, 3, TIMEOUT).await?;

    let root = checkout::root();
    let upgrade = Document::read_marked(&root, "docs/operating/upgrades.md", "sh compose")?;
    let printed = tokio::task::block_in_place(|| compose.shell(&root, &upgrade.script()))?;
    ensure!(printed.matches("healthy").count() == 3, "{printed}");
    producer.send(record(200)).await?;
    assert_eq!(read_all(&client, "shipping", 201).await?.len(), 201);
    balancer::serves_both().await.context("with new containers")?;
    producer.close(TIMEOUT).await?;
    // A container that had to be killed would exit with 137.
    let codes = compose.stop(&SERVICES)?;
    ensure!(codes == ["0"; 3], "they ended with {codes:?}");
    compose.down()
}

async fn serves_amqp(address: &str) -> Result<()> {
    let mut client = wait::until("an AMQP connection", TIMEOUT, async || {
        AmqpClient::open(address, None, Login::GUEST).await
    })
    .await?;
    client.declare("jobs", Flag::Durable).await?;
    client.put("", "jobs", address).await?;
    let message = client.take("jobs").await?;
    assert_eq!(message.text(), address);
    client.send(ack(message.tag)).await?;
    client.close().await
}

/// Waits until the first broker's console returns this many records.
async fn console_shows(count: usize, scheme: &str, login: &[&str]) -> Result<()> {
    let address = format!("{scheme}://localhost:17173/api/v1/topics/{TOPIC}/records?limit=1000");
    wait::until("the console to show the records", TIMEOUT, async || {
        let mut curl = std::process::Command::new("curl");
        let output = curl
            .args(["-sS", "--noproxy", "*", "--max-time", "30", &address])
            .args(login)
            .output()?;
        let page: serde_json::Value =
            serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
        ensure!(page["records"].as_array().map(Vec::len) == Some(count), "{page}");
        Ok(())
    })
    .await
}

fn image() -> Result<OsString> {
    super::variable("TIDELOG_IMAGE").map(OsString::from)
}

/// Checks that a broker does not run as root, can write only its data, keeps that data private, and
/// is reachable only from this host.
fn is_confined(compose: &Compose, service: &str) -> Result<()> {
    let script = "id -u; touch /here 2>/dev/null || echo read-only; \
                find /var/lib/tidelog ! -user 10001 -o -perm /077; tidelog topic list";
    let found = compose.exec(service, &["sh", "-c", script])?;
    ensure!(found.starts_with("10001\nread-only\nNAME "), "{found}");
    let ports = "{{range .NetworkSettings.Ports}}{{range .}}{{.HostIp}} {{end}}{{end}}";
    let reached = compose.inspect(service, ports)?;
    ensure!(reached == ["127.0.0.1"; 6].join(" "), "{reached}");
    Ok(())
}

fn record(number: u32) -> Record {
    Record::to(TOPIC)
        .key(format!("customer-{}", number % 7))
        .value(number.to_string())
}

/// Reads `enough` records as a group, and returns their numbers, sorted.
async fn read_all(client: &Client, group: &str, enough: usize) -> Result<Vec<u32>> {
    let mut consumer = client
        .group(group)
        .topics([TOPIC])
        .auto_offset_reset(OffsetReset::Earliest)
        .build()
        .await?;
    let mut numbers = Vec::new();
    while numbers.len() < enough {
        let record = tokio::time::timeout(TIMEOUT, consumer.recv())
            .await
            .with_context(|| format!("{} of {enough} came", numbers.len()))??;
        consumer.mark(&record);
        numbers.push(std::str::from_utf8(record.value.as_deref().context("a null value")?)?.parse()?);
    }
    consumer.close(TIMEOUT).await?;
    numbers.sort_unstable();
    Ok(numbers)
}
