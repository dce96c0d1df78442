//! Slow or silent clients are disconnected after ten seconds, and block no other client meanwhile.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tidelog_proto::v1::DescribeClusterRequest;
use tidelog_proto::v1::admin_client::AdminClient;
use tidelog_tests::cluster::{Cluster, http_get};
use tidelog_tests::http2::{NO_ERROR, RawConnection};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tonic::transport::Endpoint;

use super::{HonestClient, TIMEOUT};

/// Time allowed from connecting to the first request.
const FIRST_REQUEST: Duration = Duration::from_secs(10);
/// Interval at which a slow client sends another byte.
const ONE_BYTE: Duration = Duration::from_secs(1);

/// Sends `first`, then `then` byte by byte. Returns the time until the broker closed the
/// connection.
async fn send_slowly(address: String, first: &'static [u8], then: &'static [u8]) -> Result<Duration> {
    let mut io = TcpStream::connect(&address).await?;
    let began = Instant::now();
    io.write_all(first).await?;
    let mut rest = then.iter().cycle();
    let mut received = Vec::new();
    loop {
        let read = tokio::time::timeout(ONE_BYTE, io.read_buf(&mut received)).await;
        if let Ok(Ok(0) | Err(_)) = read {
            return Ok(began.elapsed());
        }
        if let Some(byte) = rest.next() {
            // A closed connection is detected by the next read.
            let _ = io.write_all(&[*byte]).await;
        }
        ensure!(began.elapsed() < TIMEOUT, "{address} keeps {first:?}");
    }
}

/// Opens an HTTP/2 connection that acknowledges pings but sends no request. Returns the time until
/// the broker closed it.
async fn stay_idle(address: String) -> Result<Duration> {
    let mut stranger = RawConnection::connect(&address).await?;
    let began = Instant::now();
    let goaway = stranger.read_goaway(TIMEOUT).await?;
    ensure!(goaway.reason == NO_ERROR, "{goaway:?}");
    Ok(began.elapsed())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_clients_are_closed_after_ten_seconds() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let honest = HonestClient::first(&cluster).await?;
    let broker = &cluster.brokers()[0];
    let http = broker.http_address();
    let endpoint = Endpoint::from_shared(format!("http://{}", broker.client_address()))?;
    let idle = endpoint.connect().await?;

    let mut strangers = JoinSet::new();
    for address in [broker.client_address(), broker.peer_address(), http.clone()] {
        strangers.spawn(send_slowly(address.clone(), b"", b""));
        strangers.spawn(send_slowly(address.clone(), b"", b"PRI * HTTP/2.0\r\n\r\n"));
        strangers.spawn(stay_idle(address));
    }
    let header = b"GET /livez HTTP/1.1\r\nHost: localhost\r\nX: ";
    strangers.spawn(send_slowly(http.clone(), header, b"x"));
    // The broker does not wait for a body that it does not need: it responds at once and closes.
    let body = b"GET /livez HTTP/1.1\r\nHost: localhost\r\nContent-Length: 60\r\n\r\n";
    let answered = send_slowly(http.clone(), body, b"x").await?;
    ensure!(answered < FIRST_REQUEST / 2, "{answered:?}");
    let (status, _) = http_get(&http, "/livez")?;
    ensure!(status == 200, "{status}");

    while let Some(kept) = strangers.join_next().await {
        let kept = kept??;
        ensure!(
            (FIRST_REQUEST * 9 / 10..2 * FIRST_REQUEST).contains(&kept),
            "closed after {kept:?}"
        );
    }
    // This idle client was disconnected as well, and reconnects automatically.
    let mut idle = AdminClient::new(idle);
    let described = idle.describe_cluster(DescribeClusterRequest {}).await;
    described.context("an idle client")?;
    honest.finish().await
}
