//! Ten thousand connections from forty addresses flood three brokers that are limited to about a
//! thousand open files. Half of the connections send nothing, and the others send one request and
//! then stay idle.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tidelog_client::Client;
use tidelog_tests::cluster::{Broker, Cluster, READY, http_get};
use tidelog_tests::http2::{
    END_HEADERS, END_STREAM, HEADERS, POST_TO_ROOT, RawConnection, frame, preface_with,
};
use tidelog_tests::wait;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

use super::frames::first_frame;
use super::{HonestClient, TIMEOUT, peak_memory};

/// Total number of connections in a flood, and the number of source addresses.
const FLOOD: u64 = 10_000;
const ADDRESSES: u8 = 40;
/// Number of connections that are opened concurrently.
const CONCURRENCY: usize = 63;
/// Number of open files that this process needs for its own clients.
const OWN_FILES: u64 = 200;
/// Open-file limit of each broker.
const OPEN_FILES: u32 = 1_024;
/// Maximum growth of a broker's memory during the flood, in MiB.
const MORE_MEMORY: u64 = 64;

/// Connects from one of the source addresses, and sends `payload`.
async fn connect_and_send(target: SocketAddr, from: u8, payload: &[u8]) -> std::io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from(([127, 0, 1, from], 0)))?;
    let mut stream = socket.connect(target).await?;
    stream.write_all(payload).await?;
    Ok(stream)
}

/// Returns a complete request for a path that does not exist.
fn unknown_path_request() -> Vec<u8> {
    frame(HEADERS, END_HEADERS | END_STREAM, 1, &POST_TO_ROOT)
}

/// Opens connections from many addresses until `stop` is set, sends `payload` on each, and keeps
/// the newest ones open.
async fn flood(target: SocketAddr, payload: Vec<u8>, opened: Arc<AtomicU64>, stop: Arc<AtomicBool>) {
    let hold = FLOOD as usize / CONCURRENCY;
    let mut held: VecDeque<TcpStream> = VecDeque::new();
    let mut from = 0;
    while !stop.load(Ordering::Relaxed) {
        from = from % ADDRESSES + 1;
        let connecting = connect_and_send(target, from, &payload);
        if let Ok(Ok(stream)) = tokio::time::timeout(Duration::from_secs(5), connecting).await {
            opened.fetch_add(1, Ordering::Relaxed);
            held.push_back(stream);
        }
        if held.len() > hold {
            held.pop_front();
        }
    }
}

/// Raises this process's open-file limit to its maximum, and returns that limit.
pub(super) fn raise_own_limit() -> Result<u64> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    setrlimit(Resource::Nofile, raised)?;
    Ok(maximum.unwrap_or(u64::MAX))
}

fn open_files(broker: &Broker) -> Result<usize> {
    let pid = broker.pid().context("the broker does not run")?;
    Ok(std::fs::read_dir(format!("/proc/{pid}/fd"))?.count())
}

fn metric(text: &str, series: &str) -> Option<u64> {
    text.lines()
        .find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
}

/// Waits until the flood's connections to a broker are gone. Returns how many were evicted.
async fn wait_until_drained(broker: &Broker) -> Result<u64> {
    let http = broker.http_address();
    wait::until("the strangers to be gone", TIMEOUT, async || {
        let (_, text) = http_get(&http, "/metrics")?;
        let open = metric(&text, "tidelog_connections{listener=\"default\"}");
        let open = open.context("no figure")?;
        ensure!(open <= 16, "{open} connections are open");
        let gave_way = "tidelog_connections_refused_total{listener=\"default\",reason=\"gave_way\"}";
        metric(&text, gave_way).context("nobody gave way")
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_connections_block_no_client() -> Result<()> {
    let room = raise_own_limit()?;
    ensure!(
        room > FLOOD + OWN_FILES,
        "{room} open files are too few for this test"
    );
    let mut cluster = Cluster::prepare(3, false, &[])?;
    for id in 1..=3 {
        cluster.broker(id).limit_open_files(OPEN_FILES);
    }
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let first = HonestClient::first(&cluster).await?;
    let before: Vec<u64> = cluster.brokers().iter().map(peak_memory).collect::<Result<_>>()?;

    let (stop, opened) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let doors = cluster.brokers().iter();
    let doors = doors.flat_map(|broker| {
        [
            broker.client_address(),
            broker.peer_address(),
            broker.http_address(),
        ]
    });
    let doors: Vec<String> = doors.collect();
    let mut strangers = JoinSet::new();
    for (number, target) in doors.iter().cycle().take(CONCURRENCY).enumerate() {
        let (opened, stop) = (Arc::clone(&opened), Arc::clone(&stop));
        let payload = if number % 2 == 0 {
            Vec::new()
        } else {
            preface_with(&unknown_path_request())
        };
        strangers.spawn(flood(target.parse()?, payload, opened, stop));
    }
    let so_many = async |count: u64| {
        wait::until("the flood", TIMEOUT, async || {
            let opened = opened.load(Ordering::Relaxed);
            ensure!(opened > count, "{opened} connections were opened");
            Ok(())
        })
        .await
    };
    so_many(FLOOD / 4).await?;
    let later = wait::until("a client that comes later", TIMEOUT, async || {
        Ok(Client::builder(cluster.bootstrap()).connect().await?)
    })
    .await?;
    let second = HonestClient::with(&later).await?;
    so_many(2 * FLOOD).await?;
    let files: Vec<usize> = cluster.brokers().iter().map(open_files).collect::<Result<_>>()?;
    first.finish().await?;
    second.finish().await?;

    stop.store(true, Ordering::Relaxed);
    while strangers.join_next().await.is_some() {}
    for ((broker, before), files) in cluster.brokers().iter().zip(before).zip(files) {
        let more = peak_memory(broker)? - before;
        let gave_way = wait_until_drained(broker).await?;
        println!(
            "broker {}: {files} files, {more} MiB more, {gave_way} gave way",
            broker.id
        );
        ensure!(files < OPEN_FILES as usize && gave_way > 0, "{files} files");
        ensure!(more < MORE_MEMORY, "{more} MiB more");
    }
    for id in 1..=3 {
        let broker = cluster.broker(id);
        ensure!(broker.is_running()?, "{}", broker.log_tail());
    }
    Ok(())
}

/// The idle connections stay open, and none is closed just for being idle.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_connects_when_idle_connections_hold_every_slot() -> Result<()> {
    const PLACES: u64 = 64;
    let mut cluster = Cluster::prepare(1, false, &[])?;
    cluster
        .broker(1)
        .set_env("TIDELOG__LISTENERS__MAX_CONNECTIONS", PLACES.to_string());
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let broker = &cluster.brokers()[0];
    let target = broker.client_address().parse()?;
    let mut strangers = Vec::new();
    for from in (1..=4).cycle().take(PLACES as usize) {
        let mut stranger = RawConnection::on(connect_and_send(target, from, &[]).await?).await?;
        stranger.send(&unknown_path_request()).await;
        first_frame(&mut stranger, 1).await?;
        strangers.push(stranger);
    }
    let (_, text) = http_get(&broker.http_address(), "/metrics")?;
    let open = metric(&text, "tidelog_connections{listener=\"default\"}");
    ensure!(open == Some(PLACES), "{open:?} places are taken");
    HonestClient::first(&cluster).await?.finish().await
}

#[tokio::test]
async fn low_open_file_limit_is_refused_with_remedy() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &[])?;
    let broker = cluster.broker(1);
    broker.limit_open_files(256);
    broker.start()?;
    let code = broker.wait_ended(Duration::from_secs(20)).await?;
    ensure!(code == Some(1), "{code:?}");
    let log = broker.log_tail();
    for word in ["256", "320", "ulimit -n", "LimitNOFILE", "ulimits"] {
        ensure!(log.contains(word), "{word:?} is missing: {log}");
    }
    Ok(())
}
