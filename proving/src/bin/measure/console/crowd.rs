//! How long one user's produce takes while 64 callers of two other users crowd a broker with
//! 1 GiB, at its HTTP API, by gRPC or by Kafka's protocol.

use std::future::{pending, ready};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::stream;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::protocol::StrBytes;
use serde_json::json;
use tidelog_client::{Client, NewTopic, Record};
use tidelog_proto::v1;
use tidelog_proto::v1::log_client::LogClient;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::cluster::crowd::{self, CALLERS, Crowd, HABITS, Habit, USERS};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::secure;
use tokio::task::JoinSet;
use tonic::Request;
use tonic::transport::Channel;

use crate::pace::percentile;
use crate::payload::payload;
use crate::process::peak_kib;

const PAUSE: Duration = Duration::from_millis(20);
/// Readers of the topic `noise`, whose one record is large and cannot be compressed.
const NOISE: [Habit; 2] = [
    Habit::StalledGet("topics/noise/records/0/0"),
    Habit::Get("topics/noise/records/0/0/value"),
];

pub(super) async fn measure(seconds: u64) -> Result<()> {
    // Each row has the habits of the HTTP callers, and the numbers of gRPC and Kafka readers.
    let mixes: [(&str, &[Habit], [usize; 2]); 9] = [
        ("readers", &HABITS[..4], [0, 0]),
        ("readers of noise", &NOISE, [0, 0]),
        ("searchers", &HABITS[4..6], [0, 0]),
        ("uploaders", &HABITS[6..], [0, 0]),
        ("all of them", &HABITS, [0, 0]),
        ("gRPC readers", &[], [CALLERS, 0]),
        ("Kafka readers", &[], [0, CALLERS]),
        ("all of them, and gRPC readers", &HABITS, [CALLERS / 2, 0]),
        (
            "all of them, gRPC and Kafka readers",
            &HABITS,
            [CALLERS / 4, CALLERS / 4],
        ),
    ];
    println!("| crowd | gRPC, median ms | worst ms | HTTP, median ms | worst ms | peak MiB |");
    println!("| --- | --- | --- | --- | --- | --- |");
    for (name, habits, readers) in mixes {
        let figures = beside(habits, readers, Duration::from_secs(seconds))
            .await
            .context(name)?;
        println!(
            "| {name} | {} |",
            figures.map(|figure| format!("{figure:.0}")).join(" | ")
        );
    }
    Ok(())
}

/// Returns the figures of one row.
async fn beside(
    habits: &[Habit],
    [grpc_readers, kafka_readers]: [usize; 2],
    time: Duration,
) -> Result<[f64; 5]> {
    let mut cluster = Cluster::prepare(1, false, &kafka::LISTEN)?;
    secure::configure(&mut cluster)?;
    cluster
        .broker(1)
        .set_env("TIDELOG__BROKER__MEMORY_BUDGET", "256MiB");
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let admin = secure::client(&cluster, secure::ADMIN).connect().await?;
    crowd::prepare(&cluster, &admin).await?;
    write_noise(&admin).await?;
    let (mut users, mut tokens, mut passwords) = (Vec::new(), Vec::new(), Vec::new());
    for user in USERS {
        passwords.push(secure::create_user(&cluster, user, &[("read,write", "topic:*")])?);
        let token = secure::admin(&cluster).ok(&["token", "create", user])?;
        users.push(Api::of(&cluster.brokers()[0]).with_token(&token));
        tokens.push(token.trim().to_owned());
    }
    let client = Client::builder(cluster.bootstrap())
        .token(&tokens[2])
        .connect()
        .await?;
    let (producer, other) = (client.producer().build().await?, users.remove(2));
    let crowd = Crowd::start(CALLERS - grpc_readers - kafka_readers, &users, habits);
    let mut readers = JoinSet::new();
    for number in 0..grpc_readers {
        readers.spawn(read_by_grpc(
            cluster.bootstrap().remove(0),
            tokens[number % 2].clone(),
            number / 2,
        ));
    }
    for number in 0..kafka_readers {
        let mut client = KafkaClient::connect(&kafka::address(&cluster.brokers()[0])?).await?;
        let code = client.log_in(USERS[number % 2], &passwords[number % 2]).await?;
        ensure!(code == 0, "a Kafka login failed with code {code}");
        readers.spawn(read_by_kafka(client, number % 4 < 2));
    }
    let (mut by_grpc, mut by_http, end) = (Vec::new(), Vec::new(), Instant::now() + time);
    while Instant::now() < end {
        let began = Instant::now();
        producer.send(Record::to("orders").value("paid")).await?;
        by_grpc.push(1000.0 * began.elapsed().as_secs_f64());
        let began = Instant::now();
        let published = other.post("topics/orders/records", &json!({"value": "paid"}));
        published.with_context(|| cluster.brokers()[0].log_tail())?;
        by_http.push(1000.0 * began.elapsed().as_secs_f64());
        tokio::time::sleep(PAUSE).await;
    }
    let peak_mib = peak_kib(cluster.brokers()[0].pid().context("the broker has ended")?)? / 1024.0;
    if let Some(ended) = readers.try_join_next() {
        ended??;
    }
    drop((crowd, readers));
    let worst = |took: &[f64]| took.iter().copied().fold(0.0, f64::max);
    Ok([
        percentile(&by_grpc, 50),
        worst(&by_grpc),
        percentile(&by_http, 50),
        worst(&by_http),
        peak_mib,
    ])
}

async fn write_noise(admin: &Client) -> Result<()> {
    let topic = NewTopic::new("noise").partitions(1);
    admin
        .admin()
        .create_topic(topic.config("max.message.bytes", "16777216"))
        .await?;
    let producer = admin.producer().max_request_size(16 << 20).build().await?;
    producer
        .send(Record::to("noise").value(payload(crowd::LARGE_BYTES)))
        .await?;
    Ok(())
}

/// Fetches a large record again and again, decoded by the broker. Half of the readers never take
/// their responses. Ends only if it cannot connect.
async fn read_by_grpc(address: String, token: String, number: usize) -> Result<()> {
    let (topic, stalls) = (["large", "noise"][number % 2], number % 4 < 2);
    let fetch = v1::FetchRequest {
        plain_records: true,
        partitions: vec![v1::PartitionFetch {
            topic: topic.to_owned(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let channel = Channel::from_shared(format!("http://{address}"))?
        .connect()
        .await?;
    let mut log = LogClient::new(channel).max_decoding_message_size(usize::MAX);
    loop {
        let mut request = Request::new(stream::once(ready(fetch.clone())));
        request
            .metadata_mut()
            .insert("authorization", format!("Bearer {token}").parse()?);
        // The broker may refuse the call, or break it off.
        if let Ok(mut responses) = log.fetch_stream(request).await {
            if stalls {
                pending::<()>().await;
            }
            let _ = responses.get_mut().message().await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Fetches the record that cannot be compressed again and again, or once without taking the
/// response.
async fn read_by_kafka(mut client: KafkaClient, stalls: bool) -> Result<()> {
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic(StrBytes::from_static_str("noise").into())
        .with_partitions(vec![partition]);
    let fetch = FetchRequest::default().with_topics(vec![topic]);
    loop {
        let sent = client.send(12, &fetch).await?;
        if stalls {
            pending::<()>().await;
        }
        client.response::<FetchRequest>(sent).await?;
        tokio::time::sleep(PAUSE).await;
    }
}
