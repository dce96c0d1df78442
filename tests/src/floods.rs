//! Floods a secure broker on loopback with handshakes or wrong passwords, at a steady rate.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use tidelog_tls::{ClientCerts, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::kafka::KafkaClient;

/// The address from which floods come. Honest clients use 127.0.0.1.
const SOURCE: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1));
/// Maximum number of a flood's open connections.
const MAX_OPEN: usize = 4_000;

/// A running flood. Dropping it ends the flood, and closes its connections.
pub struct Flood {
    task: JoinHandle<()>,
    done: Arc<AtomicU64>,
}

impl Flood {
    /// Sends a ClientHello on each connection, and closes it when the broker has answered.
    pub async fn handshakes(target: SocketAddr, certs: &Path, per_second: u32) -> Result<Self> {
        let hello = client_hello(certs).await?;
        Ok(Self::start(per_second, move || {
            let hello = Arc::clone(&hello);
            async move {
                // The broker may close the connection instead.
                let _ = begin_handshake(target, &hello).await?.read_u8().await;
                Ok(())
            }
        }))
    }

    /// Sends a ClientHello on each connection, and waits until the broker closes it.
    pub async fn stalled_handshakes(target: SocketAddr, certs: &Path, per_second: u32) -> Result<Self> {
        let hello = client_hello(certs).await?;
        Ok(Self::start(per_second, move || {
            let hello = Arc::clone(&hello);
            async move {
                let mut socket = begin_handshake(target, &hello).await?;
                // A reset is a close, too.
                let _ = socket.read_to_end(&mut Vec::new()).await;
                Ok(())
            }
        }))
    }

    /// Tries a wrong password by SASL PLAIN on each connection to a Kafka listener.
    pub fn wrong_passwords(target: SocketAddr, user: &'static str, per_second: u32) -> Self {
        Self::start(per_second, move || async move {
            let mut client = KafkaClient::on(Stream::plain(connect_from(SOURCE, target).await?));
            // The broker closes most of these connections without an answer.
            let _ = client.log_in(user, &rand::random::<u64>().to_string()).await;
            Ok(())
        })
    }

    /// Returns the number of attempts that have run to their end.
    pub fn done(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }

    fn start<F>(per_second: u32, attempt: impl Fn() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let done = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&done);
        let task = tokio::spawn(async move {
            let (mut open, mut ticks) = (
                JoinSet::new(),
                tokio::time::interval(Duration::from_secs(1) / per_second),
            );
            loop {
                tokio::select! {
                    _ = ticks.tick(), if open.len() < MAX_OPEN => drop(open.spawn(attempt())),
                    Some(ended) = open.join_next() => {
                        count.fetch_add(u64::from(matches!(ended, Ok(Ok(())))), Ordering::Relaxed);
                    }
                }
            }
        });
        Self { task, done }
    }
}

impl Drop for Flood {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Connects from one of this host's addresses.
pub async fn connect_from(source: IpAddr, target: SocketAddr) -> Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    // A reset leaves no port waiting after the close.
    socket.set_zero_linger()?;
    socket.bind(SocketAddr::new(source, 0))?;
    let stream = socket.connect(target).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn begin_handshake(target: SocketAddr, hello: &[u8]) -> Result<TcpStream> {
    let mut socket = connect_from(SOURCE, target).await?;
    socket.write_all(hello).await?;
    Ok(socket)
}

/// Records the first message of a real client. Repeating it costs the sender no cryptography.
async fn client_hello(certs: &Path) -> Result<Arc<[u8]>> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let socket = TcpStream::connect(listener.local_addr()?).await?;
    let certs = Arc::new(ClientCerts::load(certs)?);
    let recording = async {
        let (mut socket, _) = listener.accept().await?;
        let mut record = vec![0; 5];
        socket.read_exact(&mut record).await?;
        record.resize(5 + usize::from(u16::from_be_bytes([record[3], record[4]])), 0);
        socket.read_exact(&mut record[5..]).await?;
        anyhow::Ok(record.into())
    };
    let (_, hello) = tokio::join!(certs.connect("localhost", socket), recording);
    hello.context("recording a ClientHello")
}
