//! Finds the broker that opened a connection on this host.

use std::path::Path;

use tokio::net::TcpStream;
use tokio::sync::{Mutex, OnceCell};

/// A lookup reads the host's whole table of sockets. Many at once would starve the brokers, whose
/// calls then time out and bring further connections.
static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());

/// The broker that opened a connection. It is looked up when it is first needed.
pub(super) struct Dialler {
    ports: (u16, u16),
    id: OnceCell<Option<u32>>,
}

impl Dialler {
    pub(super) fn of(accepted: &TcpStream, known: Option<u32>) -> std::io::Result<Self> {
        Ok(Self {
            ports: (accepted.peer_addr()?.port(), accepted.local_addr()?.port()),
            id: OnceCell::new_with(known.map(Some)),
        })
    }

    pub(super) async fn id(&self) -> Option<u32> {
        let (from, to) = self.ports;
        let look_up = || async move {
            let _turn = ONE_AT_A_TIME.lock().await;
            tokio::task::spawn_blocking(move || find(from, to)).await.ok()?
        };
        *self.id.get_or_init(look_up).await
    }
}

/// Returns the id of the broker whose connection leads from one local port to the other, unless
/// that connection is closed. Blocks.
fn find(from_port: u16, to_port: u16) -> Option<u32> {
    let (from, to) = (format!(":{from_port:04X}"), format!(":{to_port:04X}"));
    let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
    let socket = table
        .lines()
        .filter(|line| line.contains(&from))
        .find_map(|line| {
            let columns: Vec<_> = line.split_whitespace().collect();
            let (local, remote, inode) = (columns.get(1)?, columns.get(2)?, columns.get(9)?);
            (local.ends_with(&from) && remote.ends_with(&to)).then(|| format!("socket:[{inode}]"))
        })?;
    let mut processes = std::fs::read_dir("/proc").ok()?.flatten();
    processes.find_map(|process| broker_id(&process.path()).filter(|_| has_open(&process.path(), &socket)))
}

fn broker_id(process: &Path) -> Option<u32> {
    let line = std::fs::read_to_string(process.join("cmdline")).ok()?;
    let mut words = line.split('\0').skip_while(|word| *word != "--node-id");
    words.nth(1)?.parse().ok()
}

fn has_open(process: &Path, socket: &str) -> bool {
    let mut files = std::fs::read_dir(process.join("fd"))
        .into_iter()
        .flatten()
        .flatten();
    files.any(|file| std::fs::read_link(file.path()).is_ok_and(|target| target == Path::new(socket)))
}
