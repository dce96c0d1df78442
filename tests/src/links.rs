//! Proxies between brokers, for network partitions. A test can cut the traffic from one broker to
//! another, or the connections that one broker opens to another. A cut holds bytes back, like a
//! network that drops packets, and delivers them when it is healed. A direction can also be slow.
//!
//! Each broker gets its own addresses for the other brokers ([`proxies_of`]), so the address at
//! which a connection arrives identifies the broker that opened it. A broker that was removed and
//! has returned is dialled at its advertised address instead, so there the dialler is looked up.

mod clients;
mod dialler;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

pub use self::clients::{ClientLinks, Outage, Slowness};
use self::dialler::Dialler;
use crate::cluster::{Cluster, Layout, READY, proxies_of};
use crate::ports::{self, ReservedPort};

/// Maximum number of bytes in one read.
const CHUNK: usize = 64 * 1024;
/// Maximum size of a read while a direction is narrow, so that its connections take turns.
const NARROW_CHUNK: usize = 2048;
/// Maximum number of reads that are under way in a slow direction of a connection.
const DELAYED_CHUNKS: usize = 256;

/// The proxies have their own thread, because a busy load would otherwise make all links slow.
static RUNTIME: LazyLock<std::io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build());

/// A direction between two brokers, as (from, to).
pub type Direction = (u32, u32);

/// The proxies of a cluster.
pub struct Links {
    cuts: watch::Sender<Cuts>,
    proxies: BTreeMap<u32, Proxy>,
}

/// The active cuts.
#[derive(Debug, Default)]
struct Cuts {
    /// No traffic gets from the first broker to the second.
    ways: BTreeSet<Direction>,
    /// Nothing passes on connections that the first broker opened to the second.
    dials: BTreeSet<Direction>,
    delays: BTreeMap<Direction, Duration>,
    narrows: BTreeMap<Direction, Arc<Bottleneck>>,
}

/// A line that several connections share.
#[derive(Debug)]
pub struct Bottleneck {
    bytes_per_second: u32,
    /// The time at which the line is free, and the bytes that it has taken.
    taken: Mutex<(Instant, usize)>,
}

impl Bottleneck {
    /// Returns the number of bytes that have passed.
    pub fn carried_bytes(&self) -> usize {
        self.taken.lock().1
    }

    /// Returns the time at which these bytes have passed.
    fn take(&self, bytes: usize) -> Instant {
        let mut taken = self.taken.lock();
        let time = Duration::from_secs(bytes as u64) / self.bytes_per_second;
        *taken = (taken.0.max(Instant::now()) + time, taken.1 + bytes);
        taken.0
    }
}

impl Cuts {
    fn is_empty(&self) -> bool {
        self.ways.is_empty() && self.dials.is_empty() && self.delays.is_empty() && self.narrows.is_empty()
    }

    /// Returns true if bytes may travel in the direction `way` on a connection that was opened in
    /// the direction `opened`.
    fn passes(&self, opened: Direction, way: Direction) -> bool {
        !self.ways.contains(&way) && !self.dials.contains(&opened)
    }
}

/// The proxy in front of one broker.
struct Proxy {
    port: ReservedPort,
    target: SocketAddr,
    /// The proxy's shutdown token and tasks, while it is listening.
    open: Option<(CancellationToken, JoinSet<()>)>,
}

/// Starts brokers that reach each other through proxies, and waits until they serve.
pub async fn start_cluster(brokers: u32, keep: bool) -> Result<(Cluster, Links)> {
    let (cluster, links, ()) = start_prepared(brokers, keep, |_| Ok(())).await?;
    Ok((cluster, links))
}

/// Like `start_cluster`, but calls `prepare` on the cluster before its brokers start.
pub async fn start_prepared<T>(
    brokers: u32,
    keep: bool,
    prepare: impl FnOnce(&mut Cluster) -> Result<T>,
) -> Result<(Cluster, Links, T)> {
    let ports = (0..brokers)
        .map(|_| ports::reserve())
        .collect::<Result<Vec<_>>>()?;
    let mut cluster = Cluster::lay_out(&Layout {
        keep,
        peers_behind: ports.iter().map(ReservedPort::get).collect(),
        ..Layout::of(brokers)
    })?;
    let prepared = prepare(&mut cluster)?;
    let links = Links::start(&cluster, ports)?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    Ok((cluster, links, prepared))
}

impl Links {
    /// Starts one proxy per broker on these ports, in order of broker id.
    fn start(cluster: &Cluster, ports: Vec<ReservedPort>) -> Result<Self> {
        let mut proxies = BTreeMap::new();
        for (broker, port) in cluster.brokers().iter().zip(ports) {
            let target = broker.peer_address().parse().context("a peer address")?;
            let open = None;
            proxies.insert(broker.id, Proxy { port, target, open });
        }
        let cuts = watch::Sender::new(Cuts::default());
        let mut links = Self { cuts, proxies };
        for broker in cluster.brokers() {
            links.open(broker.id)?;
        }
        Ok(links)
    }

    /// Makes the proxy in front of `broker` listen. Does nothing if it already does.
    pub fn open(&mut self, broker: u32) -> Result<()> {
        let diallers: Vec<u32> = self.proxies.keys().copied().collect();
        let proxy = self.proxies.get_mut(&broker).context("a broker of the cluster")?;
        if proxy.open.is_some() {
            return Ok(());
        }
        let _runtime = RUNTIME.as_ref().context("starting the proxies' thread")?.enter();
        let closed = CancellationToken::new();
        let mut task = JoinSet::new();
        for dialler in diallers.into_iter().map(Some).chain([None]) {
            let address = (dialler.map_or(Ipv4Addr::LOCALHOST, proxies_of), proxy.port.get());
            let listener = std::net::TcpListener::bind(address)
                .with_context(|| format!("listening on {address:?} for broker {broker}"))?;
            listener.set_nonblocking(true)?;
            let listener = TcpListener::from_std(listener)?;
            let route = Route {
                dialler,
                broker,
                target: proxy.target,
                cuts: self.cuts.subscribe(),
            };
            task.spawn(accept(listener, route, closed.clone()));
        }
        proxy.open = Some((closed, task));
        Ok(())
    }

    /// Makes the proxy in front of `broker` refuse connections, like the port of a dead process.
    pub fn close(&mut self, broker: u32) {
        if let Some(proxy) = self.proxies.get_mut(&broker)
            && let Some((closed, _)) = proxy.open.take()
        {
            closed.cancel();
        }
    }

    /// Cuts the traffic in these directions.
    pub fn cut(&self, ways: impl IntoIterator<Item = Direction>) {
        self.cuts.send_modify(|cut| cut.ways.extend(ways));
    }

    /// Cuts all traffic on existing and future connections opened in these directions. Connections
    /// opened the other way still work.
    pub fn cut_dials(&self, ways: impl IntoIterator<Item = Direction>) {
        self.cuts.send_modify(|cut| cut.dials.extend(ways));
    }

    /// Blocks all connections from other brokers to `broker`. It can still connect to them and to
    /// itself.
    pub fn block_inbound(&self, broker: u32) {
        let others = self.proxies.keys().filter(|id| **id != broker);
        self.cut_dials(others.map(|id| (*id, broker)));
    }

    /// Delays the traffic in these directions.
    pub fn slow_down(&self, ways: impl IntoIterator<Item = Direction>, delay: Duration) {
        self.cuts
            .send_modify(|cut| cut.delays.extend(ways.into_iter().map(|way| (way, delay))));
    }

    /// Makes the traffic in these directions share one line of this speed.
    pub fn narrow(
        &self,
        ways: impl IntoIterator<Item = Direction>,
        bytes_per_second: u32,
    ) -> Arc<Bottleneck> {
        let taken = Mutex::new((Instant::now(), 0));
        let line = Arc::new(Bottleneck {
            bytes_per_second,
            taken,
        });
        let narrows = ways.into_iter().map(|way| (way, Arc::clone(&line)));
        self.cuts.send_modify(|cut| cut.narrows.extend(narrows));
        line
    }

    /// Heals all cuts and delays.
    pub fn heal(&self) {
        self.cuts.send_replace(Cuts::default());
    }
}

/// The route for connections that one broker opens to another.
#[derive(Clone)]
struct Route {
    /// `None` at the broker's advertised address.
    dialler: Option<u32>,
    broker: u32,
    target: SocketAddr,
    cuts: watch::Receiver<Cuts>,
}

/// A direction of a connection, seen from its dialler.
#[derive(Clone, Copy)]
enum Leg {
    There,
    Back,
}

impl Route {
    /// Waits until so many bytes may travel, and returns their delay.
    async fn wait_open(&self, dialler: &Dialler, leg: Leg, bytes: usize) -> Result<Option<Duration>> {
        if self.cuts.borrow().is_empty() {
            return Ok(None);
        }
        let opened = (dialler.id().await.context("the dialler is gone")?, self.broker);
        let way = match leg {
            Leg::There => opened,
            Leg::Back => (opened.1, opened.0),
        };
        let mut cuts = self.cuts.clone();
        let (delay, passed) = {
            let open = cuts.wait_for(|cuts| cuts.passes(opened, way)).await?;
            (
                open.delays.get(&way).copied(),
                open.narrows.get(&way).map(|line| line.take(bytes)),
            )
        };
        if let Some(passed) = passed {
            sleep_until(passed).await;
        }
        Ok(delay)
    }
}

async fn accept(listener: TcpListener, route: Route, closed: CancellationToken) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            () = closed.cancelled() => return,
            accepted = listener.accept() => {
                if let Ok((stream, _)) = accepted {
                    connections.spawn(forward_connection(stream, route.clone()));
                }
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn forward_connection(stream: TcpStream, route: Route) {
    let Ok(dialler) = Dialler::of(&stream, route.dialler) else {
        return;
    };
    // A TCP handshake needs both directions.
    for leg in [Leg::There, Leg::Back] {
        if route.wait_open(&dialler, leg, 0).await.is_err() {
            return;
        }
    }
    if is_given_up(&stream).await {
        return;
    }
    let Ok(other) = TcpStream::connect(route.target).await else {
        return;
    };
    let (ours_in, ours_out) = stream.into_split();
    let (theirs_in, theirs_out) = other.into_split();
    // Small writes that wait for acknowledgements would make a healthy link look slow.
    let _ = (
        ours_out.as_ref().set_nodelay(true),
        theirs_out.as_ref().set_nodelay(true),
    );
    // When one side closes, close the other too.
    tokio::select! {
        () = pass(ours_in, theirs_out, &route, &dialler, Leg::There) => {}
        () = pass(theirs_in, ours_out, &route, &dialler, Leg::Back) => {}
    }
}

/// Returns true if the dialler has already closed the connection. Without the proxy, such a
/// connection would never have arrived.
async fn is_given_up(stream: &TcpStream) -> bool {
    let ready = tokio::time::timeout(Duration::ZERO, stream.ready(Interest::READABLE));
    matches!(ready.await, Ok(Ok(ready)) if ready.is_read_closed())
}

/// Forwards bytes in one direction of a connection, pausing while that direction is cut.
async fn pass(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    route: &Route,
    dialler: &Dialler,
    leg: Leg,
) {
    let (travelling, mut arriving) = mpsc::channel(DELAYED_CHUNKS);
    let read = async move {
        let mut bytes = vec![0; CHUNK];
        loop {
            let room = if route.cuts.borrow().narrows.is_empty() {
                CHUNK
            } else {
                NARROW_CHUNK
            };
            let count = from.read(&mut bytes[..room]).await.unwrap_or(0);
            // A cut also hides the end of the connection.
            let delay = route.wait_open(dialler, leg, count).await?;
            if count == 0 {
                return anyhow::Ok(());
            }
            let due = delay.map(|delay| Instant::now() + delay);
            travelling.send((due, bytes[..count].to_vec())).await?;
            if due.is_none() {
                // Only a slow link reads far ahead of its receiver.
                drop(travelling.reserve_many(DELAYED_CHUNKS).await?);
            }
        }
    };
    let write = async {
        while let Some((due, bytes)) = arriving.recv().await {
            if let Some(due) = due {
                sleep_until(due).await;
            }
            to.write_all(&bytes).await?;
        }
        Ok(())
    };
    // An error only ends the connection.
    let _ = tokio::try_join!(read, write);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dial_cut_blocks_only_that_diallers_connections() {
        let cuts = Cuts {
            dials: BTreeSet::from([(1, 2)]),
            ..Cuts::default()
        };
        for way in [(1, 2), (2, 1)] {
            assert!(!cuts.passes((1, 2), way));
            assert!(cuts.passes((2, 1), way));
        }
    }

    /// Opens a connection to broker 1. This process is no broker, so a lookup of it fails.
    async fn connection(dialler: Option<u32>, cuts: watch::Receiver<Cuts>) -> (Route, Dialler) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = listener.local_addr().unwrap();
        let _dialling = TcpStream::connect(target).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        let route = Route {
            dialler,
            broker: 1,
            target,
            cuts,
        };
        (route, Dialler::of(&accepted, dialler).unwrap())
    }

    #[tokio::test]
    async fn dialler_is_looked_up_only_during_a_cut() {
        let (cutter, cuts) = watch::channel(Cuts::default());
        let (route, dialler) = connection(None, cuts).await;
        assert_eq!(route.wait_open(&dialler, Leg::There, 0).await.unwrap(), None);
        cutter.send_modify(|cuts| cuts.ways.extend([(2, 1)]));
        route.wait_open(&dialler, Leg::There, 0).await.unwrap_err();
    }

    #[tokio::test]
    async fn closed_connection_is_detected_despite_unread_data() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut dialler = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        dialler.write_all(b"x").await.unwrap();
        stream.readable().await.unwrap();
        assert!(!is_given_up(&stream).await);
        drop(dialler);
        let noticed = async {
            while !is_given_up(&stream).await {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), noticed)
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn cut_holds_bytes_until_healed() {
        let cut = watch::Sender::new(Cuts {
            ways: BTreeSet::from([(1, 2)]),
            ..Cuts::default()
        });
        let (mut ours, from) = tokio::io::duplex(64);
        let (to, mut theirs) = tokio::io::duplex(64);
        let (route, dialler) = connection(Some(2), cut.subscribe()).await;
        let passing = tokio::spawn(async move { pass(from, to, &route, &dialler, Leg::Back).await });
        ours.write_all(b"x").await.unwrap();
        let mut byte = [0];
        let early = tokio::time::timeout(Duration::from_millis(50), theirs.read_exact(&mut byte));
        assert!(early.await.is_err(), "it went through a cut");
        cut.send_replace(Cuts::default());
        theirs.read_exact(&mut byte).await.unwrap();
        assert_eq!(&byte, b"x");
        drop(ours);
        passing.await.unwrap();
    }
}
