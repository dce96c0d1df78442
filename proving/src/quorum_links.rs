//! Proxies in front of Apache Kafka's controllers. A node that they cut off goes on answering its
//! clients, with old metadata.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Position of the client id's length in a request.
const CLIENT_ID_AT: usize = 8;
const MAX_FIRST_BYTES: u32 = 64 * 1024;

#[derive(Default)]
pub(crate) struct QuorumLinks {
    /// The node that is cut off.
    pub(crate) cut: watch::Sender<Option<u32>>,
    proxies: JoinSet<()>,
}

impl QuorumLinks {
    /// Passes the connections at `port` on to a node's controller.
    pub(crate) async fn open(&mut self, node: u32, port: u16, target: u16) -> Result<()> {
        let (listener, cut) = (
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?,
            self.cut.subscribe(),
        );
        self.proxies.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(forward(socket, node, target, cut.clone()));
            }
        });
        Ok(())
    }
}

async fn forward(
    mut near: TcpStream,
    node: u32,
    target: u16,
    mut cut: watch::Receiver<Option<u32>>,
) -> Result<()> {
    let length = near.read_u32().await?;
    ensure!(length <= MAX_FIRST_BYTES, "the first request is too large");
    let mut first = vec![0; length as usize];
    near.read_exact(&mut first).await?;
    let dialler = dialler(&first).context("the client id names no node")?;
    let copying = async {
        let mut far = TcpStream::connect((Ipv4Addr::LOCALHOST, target)).await?;
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;
        far.write_all(&[&length.to_be_bytes(), &first[..]].concat())
            .await?;
        copy_bidirectional(&mut near, &mut far).await
    };
    tokio::select! {
        biased;
        _ = cut.wait_for(|cut| cut.is_some_and(|id| id == node || id == dialler)) => {}
        _ = copying => {}
    }
    Ok(())
}

/// A node's client ids end with its own id, as in `raft-client-2`.
fn dialler(request: &[u8]) -> Option<u32> {
    let (length, rest) = request.get(CLIENT_ID_AT..)?.split_first_chunk()?;
    let id = str::from_utf8(rest.get(..usize::from(u16::from_be_bytes(*length)))?).ok()?;
    id.rsplit('-').next()?.parse().ok()
}
