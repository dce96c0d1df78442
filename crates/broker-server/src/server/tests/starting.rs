//! Tests of the broker's responses during startup.

use std::fs::File;

use rustix::fs::{CWD, FileType, Mode, mknodat};

use super::timeouts::get;
use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_with_slow_store_open_reports_alive() {
    let dir = tempfile::tempdir().unwrap();
    // Opening a FIFO for writing blocks until it has a reader, which keeps the store from opening.
    let lock = dir.path().join("lock");
    mknodat(CWD, &lock, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
    let mut config = config(dir.path(), free_port());
    config.http_bind = format!("127.0.0.1:{}", free_port());
    let http = config.http_bind.clone();
    let starting = tokio::spawn(Server::start(config));

    let bound = async {
        while tokio::net::TcpStream::connect(&http).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, bound).await.unwrap();
    assert!(get(&http, "/livez").await.starts_with("HTTP/1.1 200"));
    for path in ["/readyz", "/metrics"] {
        let answer = get(&http, path).await;
        assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
        assert!(answer.contains("starting: opening the store"), "{answer}");
    }
    assert!(!starting.is_finished());

    let _reader = tokio::task::spawn_blocking(move || File::open(lock).unwrap())
        .await
        .unwrap();
    let server = starting.await.unwrap().unwrap();
    tokio::time::timeout(TIMEOUT, server.ready()).await.unwrap();
    assert!(get(&http, "/readyz").await.starts_with("HTTP/1.1 200"));
    assert!(get(&http, "/metrics").await.contains("tidelog_connections{"));
    server.shutdown().await;
}
