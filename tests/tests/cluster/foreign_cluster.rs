//! Clients that meet a foreign cluster: another cluster takes over their address, or their
//! bootstrap list names two clusters.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_client::{Client, Error, ErrorKind, NewTopic, OffsetAt, OffsetReset, Record};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::ports;
use tidelog_tests::program::{Program, refused};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;

const TOPIC: &str = "orders";
const GROUP: &str = "inventory";
const TIMEOUT: Duration = Duration::from_secs(30);

async fn create(client: &Client) -> Result<()> {
    client
        .admin()
        .create_topic(NewTopic::new(TOPIC).partitions(1))
        .await?;
    Ok(())
}

fn is_foreign(error: &Error, names: &[String]) -> Result<()> {
    ensure!(
        error.kind() == ErrorKind::ForeignCluster && !error.is_retriable(),
        "{error:?}"
    );
    for name in names {
        ensure!(
            error.message().contains(name.as_str()),
            "{error} does not name {name}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_rejects_other_cluster_at_same_address() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let address = cluster.bootstrap()[0].clone();
    let client = Client::builder([address.clone()]).connect().await?;
    create(&client).await?;
    let producer = client.producer().build().await?;
    producer.send(Record::to(TOPIC).value("ours")).await?;
    let group = client
        .group(GROUP)
        .topics([TOPIC])
        .auto_offset_reset(OffsetReset::Earliest);
    let mut member = group.build().await?;
    let mut reader = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
    tokio::time::timeout(TIMEOUT, member.recv()).await??;
    tokio::time::timeout(TIMEOUT, reader.recv()).await??;

    // Start another cluster at the same address, with a topic of the same name.
    let broker = cluster.broker(1);
    broker.kill()?;
    std::fs::remove_dir_all(broker.data_dir())?;
    broker.start()?;
    cluster.wait_ready(READY).await?;
    let theirs = Client::builder([address.clone()]).connect().await?;
    create(&theirs).await?;
    let id = |client: &Client| client.cluster_id().map_or_default(|id| id.to_string());
    let names = [id(&client), id(&theirs), address.clone()];
    ensure!(names[0] != names[1], "it is the same cluster");

    let sent = tokio::time::timeout(TIMEOUT, producer.send(Record::to(TOPIC).value("stray"))).await?;
    is_foreign(&sent.expect_err("a record for another cluster"), &names)?;
    let handed = tokio::time::timeout(TIMEOUT, member.recv()).await?;
    is_foreign(&handed.expect_err("a record of another cluster"), &names)?;
    let handed = tokio::time::timeout(TIMEOUT, reader.recv()).await?;
    is_foreign(&handed.expect_err("a record of another cluster"), &names)?;
    let described = client.admin().tools().describe_cluster().await;
    is_foreign(&described.expect_err("another cluster"), &names)?;
    let listed = client.admin().delete_topic(TOPIC).await;
    is_foreign(&listed.expect_err("another cluster's topic"), &names)?;
    let joined = client.group("others").topics([TOPIC]).build().await;
    is_foreign(&joined.expect_err("another cluster's group"), &names)?;
    // A new producer opens its own stream, without a metadata response before it.
    let another = client.producer().build().await?;
    let sent = tokio::time::timeout(TIMEOUT, another.send(Record::to(TOPIC).value("stray"))).await?;
    is_foreign(&sent.expect_err("a record for another cluster"), &names)?;

    // Nothing reached the other cluster.
    let partitions = theirs.partitions(TOPIC).await?;
    let ends = partitions
        .into_iter()
        .map(|partition| (partition, OffsetAt::Latest));
    let ends = theirs.admin().list_offsets(ends).await?;
    ensure!(ends.values().all(|end| end.offset == 0), "{ends:?}");
    let groups = theirs.admin().list_groups().await?.groups;
    ensure!(groups.is_empty(), "{groups:?}");
    Ok(())
}

/// A program that pipes a log into `tidelog produce` must notice that its records no longer arrive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn produce_exits_when_address_changes_cluster() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let program = Program::of(&cluster);
    program.ok(&["topic", "create", TOPIC, "-p", "1"])?;
    let mut command = program.command(&["produce", TOPIC, "-o", "json"])?;
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut running = command.spawn()?;
    let ended = until_another_cluster(&mut cluster, &mut running).await;
    let _ = running.kill();
    let output = running.wait_with_output()?;
    ended?;
    refused(&output, 2, &["belongs to cluster"])
}

async fn until_another_cluster(cluster: &mut Cluster, running: &mut Child) -> Result<()> {
    let mut input = running.stdin.take().context("no input")?;
    writeln!(input, "ours")?;
    let mut acknowledged = String::new();
    let output = running.stdout.as_mut().context("no output")?;
    BufReader::new(output).read_line(&mut acknowledged)?;
    let broker = cluster.broker(1);
    broker.kill()?;
    std::fs::remove_dir_all(broker.data_dir())?;
    broker.start()?;
    cluster.wait_ready(READY).await?;
    wait::until("the program to end", TIMEOUT, async || {
        // A write error is expected once the program has exited.
        let _ = writeln!(input, "stray");
        running.try_wait()?.context("it runs")?;
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_addresses_of_two_clusters_are_refused() -> Result<()> {
    let (one, two) = (Cluster::start(1).await?, Cluster::start(1).await?);
    let both = [one.bootstrap(), two.bootstrap()].concat();
    let mut names = Vec::new();
    for cluster in [&one, &two] {
        let client = Client::builder(cluster.bootstrap()).connect().await?;
        names.extend(client.cluster_id().map(|id| id.to_string()));
    }
    for bootstrap in [both.clone(), both.iter().rev().cloned().collect()] {
        let connected = Client::builder(bootstrap).connect().await;
        is_foreign(&connected.expect_err("two clusters"), &names)?;
    }
    let program = Program::at(&both.join(","));
    for words in [
        &["cluster", "status"][..],
        &["cluster", "health"],
        &["topic", "create", "astray"],
        &["topic", "list"],
    ] {
        refused(&program.run(words)?, 2, &[&names[0], &names[1], "two clusters"])?;
    }
    // An unreachable address is no reason to refuse the other one.
    drop(two);
    Client::builder(both).connect().await?;
    Ok(())
}

/// A broker advertises the addresses of another cluster's client, peer and HTTP listeners. Commands
/// must name the broker, the address, and the listener that responded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn advertised_address_of_wrong_listener_is_reported() -> Result<()> {
    let mut other = Cluster::start(1).await?;
    let other = other.broker(1);
    let wrong_listeners = [
        (other.client_address(), "belongs to cluster"),
        (other.peer_address(), "the peer listener of broker 1"),
        (other.http_address(), "the HTTP listener of broker 1"),
    ];
    let mut extra = Vec::new();
    let mut listeners = Vec::new();
    for (at, (door, finds)) in wrong_listeners.iter().enumerate() {
        let port = ports::reserve()?;
        extra.push("--listen".to_owned());
        extra.push(format!("l{at}=127.0.0.1:{}@{door}", port.get()));
        listeners.push((port, door, finds));
    }
    let extra: Vec<&str> = extra.iter().map(String::as_str).collect();
    let mut cluster = Cluster::prepare(1, false, &extra)?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    Program::of(&cluster).ok(&["topic", "create", TOPIC, "-p", "1"])?;
    for (port, door, finds) in listeners {
        let program = Program::at(&format!("127.0.0.1:{}", port.get()));
        for words in [
            &["produce", TOPIC, "--timeout", "2"][..],
            &["consume", TOPIC, "--from", "beginning"],
            &["consume", TOPIC, "-g", GROUP],
            &["cluster", "status"],
        ] {
            ensure_reports(
                &program,
                words,
                &["broker 1", door, "its advertised address", finds],
            )?;
        }
    }
    Ok(())
}

/// Runs a command until a line of its standard error contains all of `parts`.
fn ensure_reports(program: &Program, words: &[&str], parts: &[&str]) -> Result<()> {
    let mut command = program.command(words)?;
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut running = command.spawn()?;
    let mut input = running.stdin.take().context("no input")?;
    // A command that needs no input may already have exited.
    let _ = writeln!(input, "a line");
    drop(input);
    let errors = BufReader::new(running.stderr.take().context("no standard error")?);
    let (line, lines) = mpsc::channel();
    let reader = thread::spawn(move || {
        errors
            .lines()
            .map_while(Result::ok)
            .try_for_each(|errors| line.send(errors))
    });
    let mut received = Vec::new();
    let has_all_parts = |line: &String| parts.iter().all(|part| line.contains(part));
    while !received.last().is_some_and(has_all_parts) {
        match lines.recv_timeout(TIMEOUT) {
            Ok(line) => received.push(line),
            Err(_) => break,
        }
    }
    let _ = running.kill();
    running.wait()?;
    // The reader thread ends, because the pipe's write end is closed.
    let _ = reader.join();
    let is_found = received.last().is_some_and(has_all_parts);
    ensure!(
        is_found,
        "{words:?} did not say {parts:?}: {}",
        received.join("\n")
    );
    Ok(())
}
