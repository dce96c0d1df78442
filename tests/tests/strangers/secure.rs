//! Strangers at a broker with certificates. `cargo xtask measure security` has the figures of these
//! floods.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::SaslHandshakeRequest;
use kafka_protocol::protocol::StrBytes;
use tidelog_client::Client;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::floods::{Flood, connect_from};
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::secure::{self, ADMIN, Mode};
use tidelog_tests::wait;
use tidelog_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::flood::raise_own_limit;
use super::{HonestClient, TIMEOUT, peak_memory};

/// Maximum growth of the broker's memory during a flood, in MiB.
const MORE_MEMORY: u64 = 96;

async fn until_done(flood: &Flood, attempts: u64) -> Result<()> {
    wait::until("the flood", 3 * TIMEOUT, async || {
        ensure!(flood.done() >= attempts, "{} attempts have ended", flood.done());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_stalled_handshakes_block_no_client() -> Result<()> {
    raise_own_limit()?;
    let cluster = secure::start(1, &[]).await?;
    let broker = &cluster.brokers()[0];
    let honest = HonestClient::first_of(&cluster, secure::client(&cluster, ADMIN).connect().await?).await?;
    let before = peak_memory(broker)?;
    let flood =
        Flood::stalled_handshakes(broker.client_address().parse()?, &secure::certs(&cluster), 2_000).await?;
    until_done(&flood, 5_000).await?;
    let late = HonestClient::with(
        &secure::client(&cluster, ADMIN)
            .connect_timeout(TIMEOUT)
            .connect()
            .await?,
    )
    .await?;
    until_done(&flood, 10_000).await?;
    late.finish().await?;
    honest.finish().await?;
    let grown = peak_memory(broker)? - before;
    ensure!(grown < MORE_MEMORY, "the broker grew by {grown} MiB");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flood_of_wrong_passwords_shuts_no_user_out() -> Result<()> {
    raise_own_limit()?;
    let cluster = secure::start(1, &kafka::LISTEN).await?;
    let password = secure::create_user(&cluster, "ada", &[])?;
    let token = secure::admin(&cluster).ok(&["token", "create", "ada"])?;
    let address = kafka::address(&cluster.brokers()[0])?;
    let flood = Flood::wrong_passwords(address.parse()?, "ada", 1_000);
    until_done(&flood, 1_000).await?;
    // The first login needs a check, and the second is remembered.
    for secret in [&password, &password, token.trim()] {
        ensure!(
            KafkaClient::connect(&address)
                .await?
                .log_in("ada", secret)
                .await?
                == 0
        );
    }
    Ok(())
}

/// Returns an address of this host that is not loopback. A connection from it to 127.0.0.1 stays on
/// the loopback device, but the broker takes it for another host's.
fn foreign_address() -> Result<IpAddr> {
    let routes = std::fs::read_to_string("/proc/net/fib_trie")?;
    let local = routes
        .lines()
        .zip(routes.lines().skip(1))
        .filter(|(_, next)| next.contains("/32 host LOCAL"));
    local
        .filter_map(|(line, _)| line.rsplit(' ').next()?.parse::<IpAddr>().ok())
        .find(|address| !address.is_loopback())
        .context("this test needs a network interface with an IPv4 address")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn migrating_broker_takes_no_secret_in_plain_text_from_another_host() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &kafka::LISTEN)?;
    secure::certify(&cluster)?;
    secure::set_mode(&mut cluster, 1, Mode::Migrating);
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    secure::create_user(&cluster, "ada", &[])?;
    let token = secure::admin(&cluster).ok(&["token", "create", "ada"])?;
    let (broker, source) = (&cluster.brokers()[0], foreign_address()?);

    let socket = connect_from(source, kafka::address(broker)?.parse()?).await?;
    let plain = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("PLAIN"));
    let mut client = KafkaClient::on(Stream::plain(socket));
    let refused = client.call(1, &plain).await?;
    let offered: Vec<_> = refused.mechanisms.iter().map(StrBytes::as_str).collect();
    assert_eq!(
        (refused.error_code, offered),
        (33, vec!["SCRAM-SHA-512", "SCRAM-SHA-256"])
    );
    ensure!(client.next().await?.is_none());

    let mut socket = connect_from(source, broker.http_address().parse()?).await?;
    let request = format!(
        "GET /metrics HTTP/1.0\r\nhost: localhost\r\nauthorization: Bearer {}\r\n\r\n",
        token.trim()
    );
    socket.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    socket.read_to_string(&mut response).await?;
    ensure!(
        response.contains(" 401 ") && response.contains("unencrypted over the network"),
        "{response}"
    );

    // Tidelog's client would not send the token, so a relay stands in for a careless one.
    let relay = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let (address, target): (_, SocketAddr) = (relay.local_addr()?, broker.client_address().parse()?);
    let relaying = async {
        let (mut near, _) = relay.accept().await?;
        tokio::io::copy_bidirectional(&mut near, &mut connect_from(source, target).await?).await?;
        anyhow::Ok(())
    };
    let (connected, _) = tokio::join!(
        Client::builder([address.to_string()]).token(&token).connect(),
        relaying
    );
    let refused = connected.unwrap_err();
    ensure!(
        refused.message().contains("unencrypted over the network"),
        "{refused}"
    );
    Ok(())
}
