//! The costs of security at one broker: idle connections, floods of handshakes and of wrong
//! passwords, and a user that exceeds its quota.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use kafka_protocol::messages::{ApiVersionsRequest, GroupId, HeartbeatRequest};
use kafka_protocol::protocol::StrBytes;
use tidelog_client::{Client, Record};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::floods::{Flood, connect_from};
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::secure::{self, ADMIN};
use tidelog_tls::{ClientCerts, Stream};

use crate::payload::payload;
use crate::table::Table;
use crate::{pace, process};

const CONNECTIONS: usize = 4_000;
const ROUNDS: usize = 3;
const TIME: Duration = Duration::from_secs(10);
/// The throttled user's quota in bytes per second. It tries to send ten times as much.
const QUOTA: usize = 1024 * 1024;

pub(crate) async fn measure() -> Result<()> {
    for is_kafka in [true, false] {
        let [open, secure] = [
            idle_bytes(false, is_kafka).await?,
            idle_bytes(true, is_kafka).await?,
        ];
        let protocol = if is_kafka { "Kafka" } else { "gRPC" };
        println!(
            "{CONNECTIONS} idle {protocol} connections: {secure:.1} KiB each with TLS, {open:.1} KiB without"
        );
    }
    let cluster = secure::start(1, &kafka::LISTEN).await?;
    let (client, broker) = (
        secure::client(&cluster, ADMIN).connect().await?,
        &cluster.brokers()[0],
    );
    pace::prepare(&client, 1).await?;
    let password = secure::create_user(&cluster, "ada", &[("write", "topic:*"), ("read", "group:*")])?;
    secure::admin(&cluster).ok(&["quota", "set", "ada", "--produce", &QUOTA.to_string()])?;
    let (address, certs) = (kafka::address(broker)?, secure::certs(&cluster));
    let ada = Client::builder(cluster.bootstrap())
        .certs(&certs)
        .password("ada", &password)
        .connect()
        .await?;
    let probe = async || {
        let (produced, answered) = tokio::try_join!(
            pace::run(client.clone(), TIME),
            log_in_and_heartbeat(&address, &password)
        )?;
        let [logins, heartbeats] = answered;
        anyhow::Ok([
            ("produce", produced),
            ("login", logins),
            ("heartbeat", heartbeats),
        ])
    };
    // A real flood takes no CPU from the broker's host, so this one gets only what is left.
    let elsewhere = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .on_thread_start(|| {
            rustix::process::setpriority_process(None, 19).expect("a priority may be lowered");
        })
        .enable_all()
        .build()?;
    let (grpc, kafka) = (broker.client_address().parse()?, address.parse()?);
    let mut table = Table::new(["beside it", "alone"]);
    for _ in 0..ROUNDS {
        let alone = probe().await?;
        let mut note = |load: &str, beside: [(&str, Vec<f64>); 3]| {
            for ((what, beside), (_, alone)) in beside.iter().zip(&alone) {
                let line = format!("{load}: p99 ms of a {what}");
                table.note(&line, "beside it", pace::p99(beside));
                table.note(&line, "alone", pace::p99(alone));
            }
        };
        let certs = certs.clone();
        let flood = elsewhere
            .spawn(async move { Flood::handshakes(grpc, &certs, 2_000).await })
            .await??;
        note("2,000 handshakes a second", probe().await?);
        println!("{} handshakes were answered or refused in {TIME:?}", flood.done());
        drop(flood);
        let flood = elsewhere
            .spawn(async move { Flood::wrong_passwords(kafka, "ada", 1_000) })
            .await?;
        note("1,000 wrong passwords a second", probe().await?);
        println!("{} passwords were tried in {TIME:?}", flood.done());
        drop(flood);
        let (beside, bytes) = tokio::try_join!(probe(), exceed_quota(&ada))?;
        note("a user at ten times its quota", beside);
        println!(
            "that user moved {:.1} seconds' worth in {TIME:?}",
            bytes as f64 / QUOTA as f64
        );
    }
    elsewhere.shutdown_background();
    println!("{table}");
    Ok(())
}

/// Returns the broker's growth for each connection that has made one request, in KiB.
async fn idle_bytes(is_secure: bool, is_kafka: bool) -> Result<f64> {
    let mut cluster = Cluster::prepare(1, false, &kafka::LISTEN)?;
    secure::certify(&cluster)?;
    if is_secure {
        secure::configure(&mut cluster)?;
    }
    for limit in ["MAX_CONNECTIONS", "MAX_CONNECTIONS_PER_ADDRESS"] {
        cluster.broker(1).set_env(
            &format!("TIDELOG__LISTENERS__{limit}"),
            (CONNECTIONS + 100).to_string(),
        );
    }
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let folder = secure::certs(&cluster).join(ADMIN);
    let (certs, address) = (
        Arc::new(ClientCerts::load(&folder)?),
        kafka::address(&cluster.brokers()[0])?.parse()?,
    );
    let before = process::pss_bytes(&cluster)?;
    let connect = async |_| {
        if !is_kafka {
            let builder = Client::builder(cluster.bootstrap());
            let builder = if is_secure {
                builder.certs(&folder)
            } else {
                builder
            };
            return anyhow::Ok((Some(builder.connect().await?), None));
        }
        let socket = connect_from(IpAddr::from([127, 0, 0, 1]), address).await?;
        let stream = if is_secure {
            certs.connect("localhost", socket).await?
        } else {
            Stream::plain(socket)
        };
        let mut client = KafkaClient::on(stream);
        client.call(0, &ApiVersionsRequest::default()).await?;
        Ok((None, Some(client)))
    };
    let held: Vec<_> = stream::iter(0..CONNECTIONS)
        .map(connect)
        .buffer_unordered(8)
        .try_collect()
        .await?;
    Ok(process::pss_bytes(&cluster)?.saturating_sub(before) as f64 / 1024.0 / held.len() as f64)
}

/// Logs in again and again with a remembered password, and sends a heartbeat each time. Returns the
/// milliseconds that each login and each heartbeat took.
async fn log_in_and_heartbeat(address: &str, password: &str) -> Result<[Vec<f64>; 2]> {
    let heartbeat = HeartbeatRequest::default().with_group_id(GroupId(StrBytes::from_static_str("group")));
    let (mut took, mut ticks) = (
        [Vec::new(), Vec::new()],
        tokio::time::interval(Duration::from_millis(10)),
    );
    let end = Instant::now() + TIME;
    while Instant::now() < end {
        ticks.tick().await;
        let began = Instant::now();
        let mut client = KafkaClient::connect(address).await?;
        ensure!(
            client.log_in("ada", password).await? == 0,
            "a right password was refused"
        );
        took[0].push(1000.0 * began.elapsed().as_secs_f64());
        let began = Instant::now();
        client.call(0, &heartbeat).await?;
        took[1].push(1000.0 * began.elapsed().as_secs_f64());
    }
    Ok(took)
}

/// Offers ten times the quota, and returns the bytes that were acknowledged in time.
async fn exceed_quota(client: &Client) -> Result<usize> {
    const VALUE_BYTES: usize = 10 * 1024;
    let (producer, value) = (client.producer().build().await?, payload(VALUE_BYTES));
    let mut ticks = tokio::time::interval(Duration::from_millis(1));
    let (mut pending, mut bytes) = (stream::FuturesUnordered::new(), 0);
    let mut end = std::pin::pin!(tokio::time::sleep(TIME));
    loop {
        tokio::select! {
            () = &mut end => break,
            _ = ticks.tick() => pending.extend(producer.try_enqueue(Record::to("paced").value(value.clone()))),
            Some(stored) = pending.next() => bytes += stored.map(|_| VALUE_BYTES)?,
        }
    }
    // Most records are still waiting, and are given up.
    let _ = producer.close(Duration::ZERO).await;
    Ok(bytes)
}
