//! The Rust client as an application's tests use it: at a cluster that the client starts.

use std::net::TcpStream;
use std::process::Stdio;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use serde::{Deserialize, Serialize};
use tidelog_client::testing::Cluster;
use tidelog_client::{Client, ConsumedRecord, ErrorKind, NewTopic, Record, blocking};
use tidelog_tests::program::Program;
use tidelog_tests::steps::queues::{Queue, TIMEOUT, within};
use tidelog_tests::wait;

/// Longer than a member's lease and the lock below.
const LONG_JOB: Duration = Duration::from_secs(5);
const LOCK: Duration = Duration::from_secs(2);

fn in_own_test<T>(test: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(within("the test", test))?
}

#[test]
fn clusters_have_their_own_ports_and_end_when_dropped() -> Result<()> {
    let (one, three) = (Cluster::start()?, Cluster::with_brokers(3)?);
    assert_eq!(three.kafka_bootstrap().split(',').count(), 3);
    let id = |cluster: &Cluster| anyhow::Ok(blocking::wait(cluster.client())?.cluster_id());
    assert_ne!(id(&one)?, id(&three)?);
    let open = TcpStream::connect(one.http_address())?;
    drop(one);
    open.set_read_timeout(Some(TIMEOUT))?;
    assert_eq!(
        open.peek(&mut [0]).map_err(|error| error.kind()).or_else(reset),
        Ok(0)
    );
    let refused = Cluster::with_brokers(10).err().context("ten brokers started")?;
    ensure!(refused.message().contains("--brokers"), "{refused}");
    let words = ["dev", "--port", "0", "--brokers", "1", "--until-stdin-ends"];
    ensure!(Program::at("").run_with_input(&words, "")?.status.success());
    for (name, value, cause) in [
        ("TIDELOG__DEFAULTS__PARTITIONS", "many", "partitions"),
        (
            "TIDELOG__LISTENERS__SQS",
            "127.0.0.1:1",
            "TIDELOG__LISTENERS__SQS",
        ),
    ] {
        let output = Program::at("").with_env(name, value).run_with_input(&words, "")?;
        let said = tidelog_tests::program::stderr(&output).to_lowercase();
        ensure!(
            !output.status.success() && said.contains(&cause.to_lowercase()),
            "{said}"
        );
    }
    Ok(())
}

fn reset(kind: std::io::ErrorKind) -> Result<usize, std::io::ErrorKind> {
    (kind == std::io::ErrorKind::ConnectionReset)
        .then_some(0)
        .ok_or(kind)
}

#[test]
fn tests_share_a_client_and_a_static_cluster() -> Result<()> {
    static CLUSTER: LazyLock<Cluster> = LazyLock::new(|| Cluster::start().unwrap());
    let client = in_own_test(async { Ok(CLUSTER.client().await?) })?;
    let queue = in_own_test(Queue::create(&client, "shared", &[]))?;
    in_own_test(async {
        queue.send(&["a"]).await?;
        client.admin().create_topic(NewTopic::new("later")).await?;
        Ok(())
    })
}

#[test]
fn program_that_blocks_keeps_its_lease_and_lock_and_commits() -> Result<()> {
    let cluster = Cluster::start()?;
    let client = Client::builder([cluster.bootstrap()]).connect_blocking()?;
    blocking::wait(Queue::create(&client, "jobs", &[]))?;
    let producer = client.producer().build_blocking()?;
    producer.enqueue(Record::to("jobs").value("a"))?.wait()?;
    producer.send(Record::to("jobs").value("b"))?;
    let group = |name| {
        let group = client.group(name).topics(["jobs"]).enable_auto_commit(true);
        group.auto_commit_interval(Duration::from_millis(200))
    };
    let mut wrapped = group("wrapped").build_blocking()?;
    // A program may also drive its own runtime only while it calls the client.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut driven = runtime.block_on(group("driven").build())?;
    let worker = client.queue("jobs").lock(LOCK).build_blocking()?;
    let (first, second, message) = (wrapped.recv()?, runtime.block_on(driven.recv())?, worker.recv()?);
    wrapped.mark(&first);
    driven.mark(&second);

    std::thread::sleep(LONG_JOB);

    for consumer in [&*wrapped, &driven] {
        assert_eq!(blocking::wait(consumer.committed())?[0].offset, 1);
    }
    assert_eq!(wrapped.recv_timeout(TIMEOUT)?.context("no record")?.offset, 1);
    assert_eq!(runtime.block_on(driven.recv())?.offset, 1);
    assert_eq!(worker.recv()?.offset, 1, "the first record's lock has ended");
    message.accept().wait()?;
    assert_eq!(wrapped.recv_timeout(Duration::from_millis(10))?, None);
    Ok(wrapped.close(TIMEOUT)?)
}

#[tokio::test]
async fn long_job_and_failing_job_stop_no_other_of_their_worker() -> Result<()> {
    let cluster = Cluster::start()?;
    let client = cluster.client().await?;
    let queue = Queue::create(&client, "jobs", &[("share.delivery.count.limit", "3")]).await?;
    let mut messages = client.queue("jobs").build().await?.stream();
    let mut next = async || anyhow::Ok(within("a message", messages.next()).await?.context("the end")??);
    queue.send(&["long", "bad"]).await?;
    let _long = next().await?;
    for _ in 0..2 {
        next().await?.release_after(Duration::ZERO).await?;
    }
    let last = next().await?;
    assert_eq!((last.offset, last.delivery()), (1, 3));
    queue.send(&["good"]).await?;
    assert_eq!(next().await?.offset, 2);
    Ok(())
}

#[tokio::test]
async fn describe_shows_a_worker_that_is_drained_for_a_suspect_record() -> Result<()> {
    let cluster = Cluster::start()?;
    let client = cluster.client().await?;
    let queue = Queue::create(&client, "jobs", &[("share.delivery.count.limit", "2")]).await?;
    let worker = client.queue("jobs").name("busy").build().await?;
    queue.send(&["long", "poison"]).await?;
    let long = within("a message", worker.recv()).await??;
    // This delivery gets no outcome.
    queue.next(Duration::from_secs(1)).await?;
    let last = tokio::spawn(async move { worker.recv().await });
    let tidelog = Program::at(cluster.bootstrap());
    wait::until("the drained worker", TIMEOUT, async || {
        let workers = &tidelog.json(&["queue", "describe", "jobs", "-o", "json"])?["workers"];
        ensure!(
            workers[0]["name"] == "busy" && workers[0]["drained"] == true,
            "{workers}"
        );
        Ok(())
    })
    .await?;
    ensure!(
        tidelog
            .ok(&["queue", "describe", "jobs"])?
            .contains("drained for the last attempt")
    );
    long.accept().await?;
    assert_eq!(within("the last attempt", last).await???.delivery(), 2);
    Ok(())
}

#[tokio::test]
async fn killed_queue_work_takes_its_programs_along() -> Result<()> {
    let cluster = Cluster::start()?;
    let queue = Queue::create(&cluster.client().await?, "jobs", &[]).await?;
    queue.send(&["a", "b"]).await?;
    // Each program prints its own process id and its child's.
    let script = "sleep 100 & echo $$ $!; wait";
    let words = [
        "queue", "work", "jobs", "-w", "2", "--exec", "sh", "--", "-c", script,
    ];
    let mut command = tokio::process::Command::from(Program::at(cluster.bootstrap()).command(&words)?);
    let mut work = command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let output = tokio::io::BufReader::new(work.stdout.take().context("no output")?);
    let (mut lines, mut ids) = (tokio::io::AsyncBufReadExt::lines(output), Vec::new());
    while ids.len() < 4 {
        let line = within("a program", lines.next_line())
            .await??
            .context("the end")?;
        ids.extend(line.split(' ').map(str::to_owned));
    }
    queue.until_counts([0, 2, 0, 0]).await?;
    work.kill().await?;
    wait::until("the programs' end", TIMEOUT, async || {
        for id in &ids {
            let status = std::fs::read_to_string(format!("/proc/{id}/status"));
            ensure!(
                !status.is_ok_and(|status| !status.contains("zombie")),
                "{id} runs"
            );
        }
        Ok(())
    })
    .await
}

#[derive(Clone, PartialEq, Serialize, Deserialize, prost::Message)]
struct OrderPlaced {
    #[prost(int32, tag = "1")]
    id: i32,
}

#[derive(Clone, PartialEq, Serialize, prost::Message)]
struct OrderRefunded {
    #[prost(int32, tag = "1")]
    id: i32,
}

/// No schema has a type of this name.
#[derive(Clone, PartialEq, Deserialize, prost::Message)]
struct Other {
    #[prost(int32, tag = "1")]
    id: i32,
}

fn stored(value: impl tidelog_client::producer::IntoBytes) -> Result<ConsumedRecord> {
    Ok(ConsumedRecord::new(Record::to("orders").value(value), 0)?)
}

fn refusal<T>(result: tidelog_client::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

#[tokio::test]
async fn protobuf_codec_refuses_another_message() -> Result<()> {
    let cluster = Cluster::start()?;
    let client = cluster.client().await?;
    let schema = r#"syntax = "proto3";
        message OrderPlaced { int32 id = 1; } message OrderRefunded { int32 id = 1; }"#;
    let orders = client
        .protobuf::<OrderPlaced>("orders")
        .schema(schema)
        .build()
        .await?;
    let refunds = client.protobuf::<OrderRefunded>("orders").build().await?;
    let alone = r#"syntax = "proto3"; message OrderRefunded { int32 id = 1; }"#;
    let elsewhere = client
        .protobuf::<OrderRefunded>("refunds")
        .schema(alone)
        .build()
        .await?;
    let order = stored(orders.encode(&OrderPlaced { id: 1 })?)?;
    let refund = stored(refunds.encode(&OrderRefunded { id: 2 })?)?;
    let foreign = stored(elsewhere.encode(&OrderRefunded { id: 3 })?)?;
    assert_eq!(orders.clone().decode(&order).await?.id, 1);
    assert_eq!(
        refunds.decode(&refund).await?.id + refunds.decode(&foreign).await?.id,
        5
    );
    for bad in [&refund, &foreign, &stored("junk")?, &stored([0, 0, 0, 0, 99, 0])?] {
        assert_eq!(refusal(orders.decode(bad).await), Some(ErrorKind::Decode));
    }
    let first = client.protobuf::<Other>("orders").build().await?;
    assert_eq!(first.decode(&order).await?.id, 1);
    assert_eq!(refusal(first.decode(&refund).await), Some(ErrorKind::Decode));
    let named = client.protobuf::<Other>("orders").message("OrderRefunded");
    assert_eq!(named.build().await?.decode(&refund).await?.id, 2);
    Ok(())
}

#[tokio::test]
async fn avro_codec_refuses_another_type() -> Result<()> {
    let cluster = Cluster::start()?;
    let client = cluster.client().await?;
    let record = |name: &str, aliases: &str| {
        format!(
            r#"{{"type":"record","name":"shop.{name}","aliases":[{aliases}],"fields":[{{"name":"id","type":"int"}}]}}"#
        )
    };
    let union = format!("[{},{}]", record("OrderPlaced", ""), record("OrderRefunded", ""));
    let orders = client.avro::<OrderPlaced>("orders").schema(union).build().await?;
    let refunds = client.avro_encoder::<OrderRefunded>("orders").build().await?;
    let elsewhere = client.avro_encoder::<OrderRefunded>("refunds");
    let elsewhere = elsewhere.schema(record("OrderRefunded", "")).build().await?;
    let order = stored(orders.encode(&OrderPlaced { id: 1 })?)?;
    let refund = stored(refunds.encode(&OrderRefunded { id: 2 })?)?;
    let foreign = stored(elsewhere.encode(&OrderRefunded { id: 3 })?)?;
    assert_eq!(orders.decode(&order).await?.id, 1);
    for bad in [&refund, &foreign, &stored("junk")?] {
        assert_eq!(refusal(orders.decode(bad).await), Some(ErrorKind::Decode));
    }
    let named = client.avro_decoder::<Other>("orders").message("OrderRefunded");
    assert_eq!(named.build().await?.decode(&refund).await?.id, 2);
    let renamed = client.avro_decoder::<Other>("refunds");
    let renamed = renamed
        .schema(record("Refund", r#""OrderRefunded""#))
        .build()
        .await?;
    assert_eq!(renamed.decode(&foreign).await?.id, 3);
    assert_eq!(refusal(renamed.decode(&order).await), Some(ErrorKind::Decode));
    let bare = client.json_decoder::<Other>("json").build().await?;
    assert_eq!(bare.decode(&stored(r#"{"id":4}"#)?).await?.id, 4);
    Ok(())
}
