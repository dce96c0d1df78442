//! Tests of connection timeouts, with the timeouts set to short values. Tests of misbehaving
//! clients against a real process are in `tests/tests/strangers/`.

use std::convert::Infallible;
use std::time::Instant;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::codegen::{Service as _, http};
use tonic::{Code, Status};

use super::*;
use crate::config::ConnectionTimes;

const SOON: Duration = Duration::from_millis(400);
const IDLE: Duration = Duration::from_millis(1500);
const LONG: Duration = Duration::from_secs(3);

/// Starts a broker that waits [`SOON`] for a first request and [`IDLE`] for later ones.
async fn start_with_short_timeouts(dir: &Path) -> Server {
    let mut config = config(dir, free_port());
    config.connection_times = ConnectionTimes {
        first_request: SOON,
        idle: IDLE,
        http_idle: SOON,
        http_response: 2 * SOON,
        message: SOON,
        ..ConnectionTimes::default()
    };
    Server::start(config).await.unwrap()
}

/// Reads a connection to its end. Returns the data and the time elapsed since `since`.
async fn ended(io: &mut TcpStream, since: Instant) -> (String, Duration) {
    let mut read = Vec::new();
    // A reset also counts as the end.
    let _ = tokio::time::timeout(TIMEOUT, io.read_to_end(&mut read))
        .await
        .expect("the broker keeps the connection");
    (String::from_utf8_lossy(&read).into_owned(), since.elapsed())
}

/// Sends a well-formed GET to the HTTP listener and returns the response.
pub(super) async fn get(http: &str, path: &str) -> String {
    let mut io = TcpStream::connect(http).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    io.write_all(request.as_bytes()).await.unwrap();
    ended(&mut io, Instant::now()).await.0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_client_is_closed_without_blocking_others() {
    let dir = tempfile::tempdir().unwrap();
    let server = start_with_short_timeouts(dir.path()).await;
    let Addresses {
        client, peer, http, ..
    } = server.addresses().clone();
    let mut slow = Vec::new();
    for address in [&client["default"], &peer, &http] {
        for sent in [
            &b""[..],
            b"P",
            b"PRI * HTTP/2.0\r\n\r\n",
            b"GET /livez HTTP/1.1\r\nHos",
        ] {
            let since = Instant::now();
            let mut io = TcpStream::connect(address).await.unwrap();
            io.write_all(sent).await.unwrap();
            slow.push((io, since, address != &http && sent.starts_with(b"GET")));
        }
    }
    assert!(get(&http, "/livez").await.starts_with("HTTP/1.1 200"));
    for (mut io, since, told_at_once) in slow {
        let (_, after) = ended(&mut io, since).await;
        assert!(told_at_once || after >= SOON * 9 / 10, "{after:?}");
    }

    // Send headers that never end, one byte at a time, with only a short pause between bytes.
    let mut io = TcpStream::connect(&http).await.unwrap();
    let since = Instant::now();
    io.write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\nX: ")
        .await
        .unwrap();
    while io.write_all(b"x").await.is_ok() {
        assert!(since.elapsed() < TIMEOUT, "the broker keeps the connection");
        tokio::time::sleep(SOON / 20).await;
    }
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_clients_have_same_timeouts() {
    const API_VERSIONS: &[u8] = b"\0\0\0\x0a\0\x12\0\0\0\0\0\x01\xff\xff";
    let dir = tempfile::tempdir().unwrap();
    let server = start_with_short_timeouts(dir.path()).await;
    let kafka = &server.addresses().kafka["kafka"];
    let send = async |sent: &[u8]| {
        let since = Instant::now();
        let mut io = TcpStream::connect(kafka).await.unwrap();
        io.write_all(sent).await.unwrap();
        (io, since)
    };
    // Send nothing, a partial length, a partial request, and a whole request.
    for (sent, is_answered, may_stay) in [
        (&API_VERSIONS[..0], false, IDLE),
        (&API_VERSIONS[..2], false, SOON),
        (&API_VERSIONS[..9], false, SOON),
        (API_VERSIONS, true, IDLE),
    ] {
        let (mut io, since) = send(sent).await;
        let (received, after) = ended(&mut io, since).await;
        assert_eq!(!received.is_empty(), is_answered);
        assert!(after >= may_stay * 9 / 10, "{after:?}");
    }
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_reconnects_after_graceful_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let server = start_with_short_timeouts(dir.path()).await;
    let channel = connect(&server).await;
    let counted = async {
        let series = "tidelog_connections_refused_total{listener=\"default\",reason=\"no_request\"} 1";
        while !get(&server.addresses().http, "/metrics").await.contains(series) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, counted).await.unwrap();
    // Later the connection is idle and is shut down again. The client notices neither shutdown.
    assert_eq!(create(&channel, "t").await.error, None);
    assert_eq!(produce(&channel, "one").await.error, None);
    tokio::time::sleep(IDLE + SOON).await;
    assert_eq!(produce(&channel, "two").await.error, None);
    assert_eq!(read(&channel, 2).await, ["one", "two"]);
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incomplete_message_fails_but_connection_survives() {
    let dir = tempfile::tempdir().unwrap();
    let server = start_with_short_timeouts(dir.path()).await;
    let mut channel = connect(&server).await;
    // Send three bytes of a 100-byte message.
    let begun = stream::iter([Ok::<_, Infallible>(Bytes::from_static(&[
        0, 0, 0, 0, 100, 1, 2, 3,
    ]))]);
    let body = axum::body::Body::from_stream(begun.chain(stream::pending()));
    let request = http::Request::post("/tidelog.v1.Admin/Metadata")
        .header("content-type", "application/grpc")
        .body(tonic::body::Body::new(body))
        .unwrap();
    std::future::poll_fn(|context| channel.poll_ready(context))
        .await
        .unwrap();
    let outcome = tokio::time::timeout(TIMEOUT, channel.call(request)).await;
    let answer = outcome.expect("the broker waits for ever").unwrap();
    let status = Status::from_header_map(answer.headers()).unwrap();
    assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
    assert!(status.message().contains("only 8 bytes"), "{status}");
    assert_eq!(create(&channel, "t").await.error, None);
    server.shutdown().await;
}

/// Returns `head`, and then a mebibyte of zeros in pieces, over more than [`LONG`].
fn slowly(head: Vec<u8>) -> impl futures::Stream<Item = Bytes> {
    let piece = async |_| {
        tokio::time::sleep(LONG / 48).await;
        Bytes::from_static(&[0; 1 << 14])
    };
    stream::iter([head.into()]).chain(stream::iter(0..64).then(piece))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn message_that_keeps_arriving_outlives_its_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), free_port());
    config.connection_times.message = LONG;
    let server = Server::start(config).await.unwrap();
    let mut channel = connect(&server).await;
    // The message has only the unknown field 15.
    let head = vec![0, 0, 0x10, 0, 4, 0x7a, 0x80, 0x80, 0x40];
    let body = axum::body::Body::from_stream(slowly(head).map(Ok::<_, Infallible>));
    let request = http::Request::post("/tidelog.v1.Log/Produce")
        .header("content-type", "application/grpc")
        .body(tonic::body::Body::new(body))
        .unwrap();
    std::future::poll_fn(|context| channel.poll_ready(context))
        .await
        .unwrap();
    let status = Status::from_header_map(channel.call(request).await.unwrap().headers());
    assert_ne!(status.map(|status| status.code()), Some(Code::DeadlineExceeded));

    // Kafka's Produce 3, with acks=1 and one batch for the topic t.
    let fields: [&[u8]; 5] = [
        &[0, 0, 0, 3, 0, 0, 0, 7, 0, 0],
        &[0xff, 0xff, 0, 1, 0, 0, 1, 0],
        &[0, 0, 0, 1, 0, 1, b't'],
        &[0, 0, 0, 1, 0, 0, 0, 0],
        &[0, 0x10, 0, 0],
    ];
    let length = (fields.concat().len() as u32 + (1 << 20)).to_be_bytes();
    let mut pieces = std::pin::pin!(slowly([&length, &fields.concat()[..]].concat()));
    let mut io = TcpStream::connect(&server.addresses().kafka["kafka"])
        .await
        .unwrap();
    while let Some(piece) = pieces.next().await {
        io.write_all(&piece).await.unwrap();
    }
    assert_eq!(io.read_u64().await.unwrap() as u32, 7, "the correlation id");
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_outlives_every_deadline() {
    let dir = tempfile::tempdir().unwrap();
    let server = start_with_short_timeouts(dir.path()).await;
    let channel = connect(&server).await;
    assert_eq!(create(&channel, "t").await.error, None);
    let (requests, mut answers) = {
        let (sender, receiver) = tokio::sync::mpsc::channel(1);
        let stream = tokio_stream::wrappers::ReceiverStream::new(receiver);
        let answers = LogClient::new(channel.clone())
            .fetch_stream(stream)
            .await
            .unwrap();
        (sender, answers.into_inner())
    };
    tokio::time::sleep(5 * SOON).await;
    assert_eq!(produce(&channel, "late").await.error, None);
    let partition = v1::PartitionFetch {
        topic: "t".to_owned(),
        ..Default::default()
    };
    let fetch = v1::FetchRequest {
        plain_records: true,
        partitions: vec![partition],
        ..Default::default()
    };
    requests.send(fetch).await.unwrap();
    let answer = tokio::time::timeout(TIMEOUT, answers.message()).await.unwrap();
    let answer = answer.expect("the stream was cut").expect("the stream has ended");
    assert_eq!(answer.partitions[0].records.len(), 1);
    server.shutdown().await;
}
