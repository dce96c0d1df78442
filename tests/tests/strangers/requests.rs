//! The HTTP listener accepts only GET and HEAD, with short paths and the cluster's own host names.

use anyhow::{Context, Result, ensure};
use tidelog_tests::cluster::Cluster;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{HonestClient, TIMEOUT, peak_memory};

const MIB: usize = 1024 * 1024;

/// Sends raw bytes, and returns the response up to the end of the connection.
async fn answer(http: &str, request: &[u8]) -> Result<String> {
    let mut io = TcpStream::connect(http).await?;
    // The broker may close the connection before it has read everything.
    let _ = io.write_all(request).await;
    let mut read = Vec::new();
    // A reset also counts as the end.
    let _ = tokio::time::timeout(TIMEOUT, io.read_to_end(&mut read))
        .await
        .context("the broker keeps the connection")?;
    Ok(String::from_utf8_lossy(&read).into_owned())
}

/// Returns how many bytes of an endless body the broker accepts.
async fn taken(http: &str, method: &str) -> Result<usize> {
    let mut io = TcpStream::connect(http).await?;
    let head = format!("{method} /livez HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n");
    io.write_all(head.as_bytes()).await?;
    let chunk = [&b"10000\r\n"[..], &vec![b'x'; 0x10000], b"\r\n"].concat();
    let mut taken = 0;
    let sending = async {
        while taken < 1024 * MIB && io.write_all(&chunk).await.is_ok() {
            taken += chunk.len();
        }
    };
    let sent = tokio::time::timeout(TIMEOUT, sending).await;
    sent.context("the broker keeps the connection")?;
    Ok(taken)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abusive_request_gets_one_response_then_close() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let honest = HonestClient::first(&cluster).await?;
    let broker = &cluster.brokers()[0];
    let http = broker.http_address();
    let (long, longer) = ("x".repeat(3_000), "x".repeat(70_000));
    let many = "X: 1\r\n".repeat(101);
    let to = "HTTP/1.1\r\nHost: localhost\r\n";
    let last = "Connection: close\r\n\r\n";
    let upgrade = "Connection: Upgrade, HTTP2-Settings, close\r\nUpgrade: h2c\r\nHTTP2-Settings: \r\n\r\n";
    // DNS rebinding: a web page that points its own name at the broker cannot choose the Host
    // header.
    let foreign = format!("GET /metrics HTTP/1.1\r\nHost: evil.example\r\n{last}");
    // A single LF may end a line (RFC 9112, 2.2). No proxy in front of the broker could parse the
    // lines differently.
    let lines = format!("GET /livez {to}{last}").replace("\r\n", "\n");
    for (request, status) in [
        (format!("GET /livez {to}{last}"), 200),
        (lines, 200),
        (format!("GET /livez {to}{upgrade}"), 200),
        (foreign, 421),
        (format!("GET /metrics HTTP/1.1\r\n{last}"), 400),
        (format!("GET /metrics {to}Host: localhost\r\n{last}"), 400),
        (format!("GET /livez?{long} {to}{last}"), 414),
        // If the request head exceeds the buffer, the broker does not determine which part is too
        // long.
        (format!("GET /livez?{longer} {to}{last}"), 431),
        (format!("GET /livez {to}{many}{last}"), 431),
        (format!("GET /livez {to}Content-Length: 1073741824\r\n\r\n"), 413),
        (format!("POST /livez {to}Content-Length: 1073741824\r\n\r\n"), 405),
        (format!("GET /../../etc/passwd {to}{last}"), 404),
        (format!("GET /%2e%2e/metrics {to}{last}"), 404),
        (format!("GET /metrics%00 {to}{last}"), 404),
        (format!("GET //metrics {to}{last}"), 404),
    ] {
        let shown = &request[..request.len().min(80)];
        let answer = answer(&http, request.as_bytes()).await?;
        ensure!(
            answer.starts_with(&format!("HTTP/1.1 {status} ")) && answer.matches("HTTP/1.1 ").count() == 1,
            "{shown:?}: {answer}"
        );
        ensure!(
            !answer.to_ascii_lowercase().contains("access-control"),
            "{answer}"
        );
    }

    // Request smuggling: with two conflicting lengths, the body must not be treated as a second
    // request.
    let smuggled = "GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let length = format!("Content-Length: {}\r\n", 5 + smuggled.len());
    let chunked = "Transfer-Encoding: chunked\r\n";
    for lengths in [length.clone() + chunked, chunked.to_owned() + &length] {
        let request = format!("GET /livez {to}{lengths}\r\n0\r\n\r\n{smuggled}");
        let answer = answer(&http, request.as_bytes()).await?;
        ensure!(answer.matches("HTTP/1.1 ").count() == 1, "{lengths:?}: {answer}");
    }

    let before = peak_memory(broker)?;
    for method in ["GET", "POST"] {
        // The limit covers the buffers of the two sockets.
        let taken = taken(&http, method).await?;
        ensure!(taken < 16 * MIB, "{method}: {taken} bytes");
    }
    let more = peak_memory(broker)? - before;
    ensure!(more < 32, "{more} MiB more were held");
    honest.finish().await
}
