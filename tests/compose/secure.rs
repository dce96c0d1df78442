//! Tests the secure compose file. The host reaches its brokers through the containers' network, so
//! its connections do not come from loopback.

use std::io::{Read, Write};
use std::net::TcpStream;

use tidelog_client::ErrorKind;

use super::*;

const METADATA_REQUEST: &[u8] = b"\0\0\0\x0e\0\x03\0\x01\0\0\0\x01\0\0\0\0\0\0";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secure_containers_serve_users_and_no_strangers() -> Result<()> {
    let Some(image) = image() else { return Ok(()) };
    let compose = Compose::up_from("deploy/secure.yml", &image)?;
    compose.wait_healthy(&SERVICES, TIMEOUT).await?;
    for service in SERVICES {
        let files = compose.exec(
            service,
            &[
                "sh",
                "-c",
                "id -u; ls /certs; touch /certs/x 2>/dev/null || echo ro",
            ],
        )?;
        ensure!(files == "10001\nca.crt\ntls.crt\ntls.key\nro", "{files}");
    }
    let admin = |words: &[&str]| compose.run_once("admin", words);
    admin(&["topic", "create", TOPIC])?;
    let password = admin(&["user", "create", "inventory"])?;
    admin(&["acl", "add", "inventory", "read,write", "topic:orders"])?;
    admin(&["acl", "add", "inventory", "read", "group:inventory"])?;
    let ca = compose.exec(SERVICES[0], &["cat", "/certs/ca.crt"])?;
    let certs = tempfile::tempdir()?;
    std::fs::write(certs.path().join("ca.crt"), &ca)?;

    ensure!(plain_text(BOOTSTRAP[0], b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")?.is_empty());
    ensure!(plain_text("localhost:19092", METADATA_REQUEST)?.is_empty());
    for address in [BOOTSTRAP[0], "localhost:19092", "localhost:17173"] {
        let response = plain_text(address, b"GET /readyz HTTP/1.1\r\nhost: localhost\r\n\r\n")?;
        ensure!(
            response.starts_with("HTTP/1.1 400") && response.ends_with("use https://\n"),
            "{response}"
        );
    }
    let builder = || Client::builder(BOOTSTRAP).connect_timeout(TIMEOUT);
    let without_tls = builder()
        .connect_timeout(Duration::from_secs(3))
        .connect()
        .await
        .unwrap_err();
    ensure!(without_tls.message().contains("needs TLS"), "{without_tls}");
    let without_login = builder().certs(certs.path()).connect().await.unwrap_err();
    ensure!(without_login.kind() == ErrorKind::Denied, "{without_login}");

    let client = builder()
        .certs(certs.path())
        .password("inventory", &password)
        .connect()
        .await?;
    let producer = client.producer().build().await?;
    for number in 0..100 {
        producer.send(record(number)).await?;
    }
    assert_eq!(read_all(&client, 100).await?, (0..100).collect::<Vec<u32>>());
    let (ca_file, login) = (
        certs.path().join("ca.crt"),
        format!("inventory:{}", password.trim()),
    );
    console_shows(
        100,
        "https",
        &["--cacert", &ca_file.to_string_lossy(), "--user", &login],
    )
    .await?;

    // A second run keeps the CA, and a renewal may replace files that the brokers' user owns.
    compose.run_once("certs", &["--broker=1=tidelog-1"])?;
    ensure!(compose.exec(SERVICES[0], &["cat", "/certs/ca.crt"])? == ca);
    compose.exec(SERVICES[0], &["tidelog", "server", "--check-config"])?;
    compose.down()
}

/// Sends bytes without TLS, and returns all that arrives until the broker closes the connection.
fn plain_text(address: &str, bytes: &[u8]) -> Result<String> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.write_all(bytes)?;
    let mut response = String::new();
    match socket.read_to_string(&mut response) {
        Err(error) if error.kind() != std::io::ErrorKind::ConnectionReset => Err(error.into()),
        _ => Ok(response),
    }
}
