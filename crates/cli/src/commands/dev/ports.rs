//! Finds free ports for `tidelog dev --port 0`.
//!
//! Brokers must know each other's addresses before they listen, so the kernel cannot choose them.

use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

use anyhow::{Context, Result};

/// The lowest port. All are below the range of outgoing connections.
const FIRST: u16 = 10_000;
/// Number of neighbouring ports of one broker, and the distance to the next broker's.
const WIDTH: u16 = 8;
const STRIDE: u16 = 100;
/// Clusters interleave within a block, which has room for nine brokers.
const CLUSTERS_PER_BLOCK: u16 = STRIDE / WIDTH;
const BLOCK: u16 = 9 * STRIDE;
const CLUSTERS: u16 = 12 * CLUSTERS_PER_BLOCK;

/// A cluster's first port. No other `--port 0` takes its ports until this is dropped.
pub(super) struct FreePorts {
    pub(super) first: u16,
    /// A name in Linux's abstract namespace, which the kernel frees however the process ends.
    _lock: UnixListener,
}

impl FreePorts {
    pub(super) fn find(brokers: u32) -> Result<Self> {
        let start = (std::process::id() % u32::from(CLUSTERS)) as u16;
        let mut slots = (start..CLUSTERS).chain(0..start);
        let found = slots.find_map(|slot| Self::take(slot, brokers as u16));
        found.context("no free ports were found; stop other clusters, or choose a port with --port")
    }

    fn take(slot: u16, brokers: u16) -> Option<Self> {
        let first = FIRST + slot / CLUSTERS_PER_BLOCK * BLOCK + slot % CLUSTERS_PER_BLOCK * WIDTH;
        let name = SocketAddr::from_abstract_name(format!("tidelog-dev-{first}")).ok()?;
        let lock = UnixListener::bind_addr(&name).ok()?;
        let starts = (0..brokers).map(|broker| first + broker * STRIDE);
        let mut ports = starts.flat_map(|start| start..start + WIDTH);
        let is_free = ports.all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok());
        is_free.then_some(Self { first, _lock: lock })
    }
}
