//! Proxies in front of a second client listener of each broker. A test can cut the clients of that
//! listener off from one broker, while all other links keep working, or slow their links down.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::RUNTIME;
use crate::cluster::Broker;
use crate::ports::{self, ReservedPort};

/// The way in which a link fails. The broker always sees its connections end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    /// The client sees that too, and its new connections end at once.
    Reset,
    /// The client notices nothing, and its new connections hang.
    Silence,
}

type Cut = Option<(u32, Outage)>;

/// A link holds this many reads of this many bytes.
const CHUNKS: usize = 64;
const CHUNK_BYTES: usize = 16 * 1024;

/// The delay and the rate of each connection from a broker to a client.
#[derive(Debug, Clone, Copy, Default)]
pub struct Slowness {
    pub delay: Duration,
    pub bytes_per_second: Option<u32>,
    /// The rate of the other direction.
    pub upload_bytes_per_second: Option<u32>,
}

#[derive(Default)]
pub struct ClientLinks {
    cut: watch::Sender<Cut>,
    slowness: watch::Sender<Slowness>,
    proxies: BTreeMap<u32, Proxy>,
}

struct Proxy {
    _task: AbortOnDropHandle<()>,
    port: ReservedPort,
    _target: ReservedPort,
}

impl ClientLinks {
    /// Gives a broker the listener for its next starts.
    pub fn attach(&mut self, broker: &mut Broker) -> Result<()> {
        let (port, target) = (ports::reserve()?, ports::reserve()?);
        broker.add_flags([format!(
            "--listen=far=127.0.0.1:{}@127.0.0.1:{}",
            target.get(),
            port.get()
        )]);
        let _runtime = RUNTIME.as_ref().context("starting the proxies' thread")?.enter();
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port.get()))?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let (id, to, cut) = (broker.id, target.get(), self.cut.subscribe());
        let slowness = self.slowness.subscribe();
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(forward(client, id, to, cut.clone(), slowness.clone()));
            }
        });
        self.proxies.insert(
            id,
            Proxy {
                _task: AbortOnDropHandle::new(task),
                port,
                _target: target,
            },
        );
        Ok(())
    }

    pub fn bootstrap(&self) -> Vec<String> {
        let proxies = self.proxies.values();
        proxies
            .map(|proxy| format!("127.0.0.1:{}", proxy.port.get()))
            .collect()
    }

    /// Cuts the link to this broker, and heals any other.
    pub fn cut(&self, broker: u32, outage: Outage) {
        self.cut.send_replace(Some((broker, outage)));
    }

    pub fn slow_down(&self, slowness: Slowness) {
        self.slowness.send_replace(slowness);
    }

    pub fn heal(&self) {
        self.cut.send_replace(None);
    }
}

async fn forward(
    mut client: TcpStream,
    broker: u32,
    port: u16,
    mut cut: watch::Receiver<Cut>,
    slowness: watch::Receiver<Slowness>,
) -> Result<()> {
    let copying = async {
        let mut target = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        client.set_nodelay(true)?;
        target.set_nodelay(true)?;
        let ((from_client, to_client), (from_broker, to_broker)) = (client.split(), target.split());
        tokio::try_join!(
            carry(from_client, to_broker, || Slowness {
                bytes_per_second: slowness.borrow().upload_bytes_per_second,
                ..Slowness::default()
            }),
            carry(from_broker, to_client, || *slowness.borrow())
        )
    };
    tokio::select! {
        biased;
        _ = cut.wait_for(|cut| cut.is_some_and(|(id, _)| id == broker)) => {}
        _ = copying => {}
    }
    cut.wait_for(|cut| *cut != Some((broker, Outage::Silence)))
        .await?;
    Ok(())
}

async fn carry(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, slowness: impl Fn() -> Slowness) -> Result<()> {
    let (sender, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS);
    let reading = async move {
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            if from.read_buf(&mut chunk).await? == 0 {
                return anyhow::Ok(());
            }
            sender.send((Instant::now(), chunk)).await?;
        }
    };
    let writing = async {
        while let Some((read_at, chunk)) = chunks.recv().await {
            let slowness = slowness();
            let mut wait = slowness.delay.saturating_sub(read_at.elapsed());
            if let Some(rate) = slowness.bytes_per_second {
                wait += Duration::from_secs(chunk.len() as u64) / rate;
            }
            if !wait.is_zero() {
                tokio::time::sleep(wait).await;
            }
            to.write_all(&chunk).await?;
        }
        Ok(to.shutdown().await?)
    };
    tokio::try_join!(reading, writing).map(drop)
}
