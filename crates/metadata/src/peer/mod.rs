//! Connections between brokers.
//!
//! A [`PeerPool`] holds lazy channels to the other brokers and puts this broker's identity on every
//! call: cluster id, from whom, to whom. The server's side of it, [`IdentityCheck`], refuses what
//! is meant for another broker or another cluster, so that a mistaken address or a recycled host
//! never mixes two clusters.
//!
//! Nothing here keeps an address for longer than a connection lasts: a name is resolved at each
//! dial. A broker that registers anew may have come back on another host behind the same name, so
//! the connections to where it was are given up ([`PeerPool::registered`]).

mod connection;
mod doubts;
mod identity;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use thiserror::Error;
use tidelog_cluster::reaching::{DIAL_TIMEOUT, Doubts, is_reached};
use tidelog_cluster::sessions::Dial;
use tidelog_proto::internal::v1::PingRequest;
use tidelog_proto::internal::v1::raft_client::RaftClient;
use tidelog_types::{BrokerEpoch, BrokerId, ClusterId};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};

use connection::Connector;
pub(crate) use identity::is_of_other_cluster;
pub use identity::{Identity, IdentityCheck, PeerRequest, is_from_broker};

/// A channel to another broker, with this one's identity on every call.
pub type PeerChannel = InterceptedService<Channel, Identity>;

/// HTTP/2 window of one stream, bytes: several large batches under way. For servers of the peer
/// listener too.
pub const STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// HTTP/2 window of one connection, bytes.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Largest HTTP/2 frame, bytes.
pub const MAX_FRAME_BYTES: u32 = 1024 * 1024;
/// How long a connection may take to come about.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a connection is probed, and how long the answer may take.
pub const KEEP_ALIVE: Duration = Duration::from_secs(3);

/// Which connection a call takes: bulk data does not hold up votes and heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Raft, sessions, proposals.
    Control,
    /// Replication of records.
    Bulk,
}

/// Why there is no channel.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PeerError {
    /// Nobody said where it is.
    #[error("no address is known for broker {0}; it is neither in the configured cluster nor registered")]
    UnknownBroker(BrokerId),
    /// What was said is no address.
    #[error("broker {broker} has the address {address:?}, which is not HOST:PORT")]
    BadAddress {
        broker: BrokerId,
        /// As it was given.
        address: String,
    },
}

/// The channels of one broker to the others. Cheap to clone; all clones are one pool.
#[derive(Debug, Clone)]
pub struct PeerPool {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    me: BrokerId,
    cluster_id: Arc<OnceLock<ClusterId>>,
    peers: Mutex<BTreeMap<BrokerId, Peer>>,
    doubts: Mutex<Doubts>,
    /// There may be a new one.
    doubted: Notify,
    /// One that was in doubt may be back.
    returned: Notify,
}

#[derive(Debug)]
struct Peer {
    address: String,
    /// Its newest registration that is known.
    epoch: Option<BrokerEpoch>,
    channels: BTreeMap<Lane, Channel>,
    /// Ends the connections of these channels.
    given_up: CancellationToken,
    /// When it last answered a call of this broker, or a dial.
    reached: Option<Instant>,
    /// When a call to it first failed after that.
    missed: Option<Instant>,
}

impl Peer {
    fn at(address: String) -> Self {
        Self {
            address,
            epoch: None,
            channels: BTreeMap::new(),
            given_up: CancellationToken::new(),
            reached: None,
            missed: None,
        }
    }

    /// Ends every connection; who has something to say dials again.
    fn give_up(&mut self) {
        self.channels.clear();
        self.reached = None;
        std::mem::take(&mut self.given_up).cancel();
    }
}

impl PeerPool {
    /// A pool of the broker `me`, which knows the addresses ("host:port") of `peers`.
    pub fn new(me: BrokerId, peers: impl IntoIterator<Item = (BrokerId, String)>) -> Self {
        let peers = peers.into_iter().map(|(id, address)| (id, Peer::at(address)));
        Self {
            inner: Arc::new(Inner {
                me,
                cluster_id: Arc::new(OnceLock::new()),
                peers: Mutex::new(peers.collect()),
                doubts: Mutex::default(),
                doubted: Notify::new(),
                returned: Notify::new(),
            }),
        }
    }

    /// The broker that calls from here.
    pub fn me(&self) -> BrokerId {
        self.inner.me
    }

    /// The cluster that this broker belongs to, once it knows.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.inner.cluster_id.get().copied()
    }

    /// Notes the cluster's id: from now on it is on every call, and calls from another cluster are
    /// refused. The first one stays.
    pub fn set_cluster_id(&self, id: ClusterId) {
        let known = self.inner.cluster_id.get_or_init(|| id);
        if *known != id {
            tracing::error!(%known, other = %id, "this broker belongs to one cluster and was told of another");
        }
    }

    /// Notes where a broker is. Connections to another address are given up.
    pub fn set_address(&self, broker: BrokerId, address: &str) {
        let mut peers = self.inner.peers.lock();
        let peer = peers
            .entry(broker)
            .or_insert_with(|| Peer::at(address.to_owned()));
        if peer.address != address {
            address.clone_into(&mut peer.address);
            peer.give_up();
        }
    }

    /// Notes a registration of a broker whose address is known. After a newer one than before the
    /// broker's name may stand for another host: connections to it are given up, and dialled anew
    /// by who needs them. An address without a name cannot have moved, and nothing happens.
    pub fn registered(&self, broker: BrokerId, epoch: BrokerEpoch) {
        let mut peers = self.inner.peers.lock();
        let Some(peer) = peers.get_mut(&broker) else {
            return;
        };
        let before = peer.epoch.replace(epoch);
        if before.is_none_or(|known| known < epoch) {
            self.inner.returned.notify_one();
        }
        let is_name = peer.address.parse::<SocketAddr>().is_err();
        if is_name && before.is_some_and(|known| known < epoch) {
            tracing::debug!(%broker, %epoch, "a broker registered anew: connecting to it again");
            peer.give_up();
        }
    }

    /// Notes that a broker answered a call of this one: it can be reached.
    pub fn reached(&self, broker: BrokerId) {
        if let Some(peer) = self.inner.peers.lock().get_mut(&broker) {
            peer.reached = Some(Instant::now());
            peer.missed = None;
        }
        self.inner.doubts.lock().reached(broker);
    }

    /// How long ago a broker was reached; `None` if it never was where it is now.
    pub fn since_reached(&self, broker: BrokerId) -> Option<Duration> {
        let peers = self.inner.peers.lock();
        peers.get(&broker)?.reached.map(|at| at.elapsed())
    }

    /// Whether a broker was reached a moment ago, or can be dialled now. An error says to its
    /// operator what is wrong.
    pub async fn reaches(&self, broker: BrokerId) -> Result<(), String> {
        if broker == self.me() || is_reached(self.since_reached(broker)) {
            return Ok(());
        }
        let why = match self.call_back(broker, DIAL_TIMEOUT).await {
            Dial::Connected => return Ok(()),
            Dial::Refused => "connection refused",
            Dial::Unclear => "timed out",
        };
        Err(self.what_to_check(broker, &format!("broker {}", self.me()), why))
    }

    /// What the operator of a broker is told whom these do not reach, though this one may.
    pub fn cannot_be_dialled_by(&self, others: &[BrokerId], broker: BrokerId) -> String {
        let others: Vec<_> = others.iter().map(|id| format!("broker {id}")).collect();
        self.what_to_check(broker, &others.join(" and "), "as they say")
    }

    fn what_to_check(&self, broker: BrokerId, who: &str, why: &str) -> String {
        let address = self.address(broker).unwrap_or_default();
        format!(
            "{who} cannot dial {address} ({why}): check listeners.peer.advertise, cluster.voters and the firewall"
        )
    }

    /// Where a broker is, "host:port".
    pub fn address(&self, broker: BrokerId) -> Option<String> {
        self.inner
            .peers
            .lock()
            .get(&broker)
            .map(|peer| peer.address.clone())
    }

    /// A channel to a broker. It connects when it is first used, and again after it broke. Must be
    /// called on a tokio runtime, which then drives the connection.
    pub fn channel(&self, to: BrokerId, lane: Lane) -> Result<PeerChannel, PeerError> {
        let mut peers = self.inner.peers.lock();
        let peer = peers.get_mut(&to).ok_or(PeerError::UnknownBroker(to))?;
        let channel = if let Some(channel) = peer.channels.get(&lane) {
            channel.clone()
        } else {
            let channel = connect(to, &peer.address, peer.given_up.clone())?;
            peer.channels.insert(lane, channel.clone());
            channel
        };
        Ok(InterceptedService::new(channel, self.identity(to)))
    }

    /// The check of calls that come in, for the services of the peer listener.
    pub fn check(&self) -> IdentityCheck {
        IdentityCheck {
            for_members: true,
            ..self.check_of_raft()
        }
    }

    /// The same for Raft's calls, which bring a broker into its cluster: it need not know it yet.
    pub(crate) fn check_of_raft(&self) -> IdentityCheck {
        IdentityCheck {
            cluster_id: Arc::clone(&self.inner.cluster_id),
            me: self.inner.me,
            for_members: false,
        }
    }

    /// Calls a broker on a connection of its own and hangs up, to learn whether it can be reached
    /// now. Who takes the connection and answers nothing, as a proxy before a dead host may, is
    /// not.
    pub async fn dial(&self, broker: BrokerId, timeout: Duration) -> Dial {
        let dialled = {
            let peers = self.inner.peers.lock();
            let address = peers.get(&broker).map(|peer| peer.address.clone());
            address.map(|address| connect(broker, &address, CancellationToken::new()))
        };
        let Some(Ok(channel)) = dialled else {
            return Dial::Unclear;
        };
        let channel = InterceptedService::new(channel, self.identity(broker));
        match tokio::time::timeout(timeout, ping(channel)).await {
            Ok(Err(status)) if is_refused(&status) => Dial::Refused,
            Ok(Err(_)) | Err(_) => Dial::Unclear,
            Ok(Ok(())) => {
                self.reached(broker);
                Dial::Connected
            }
        }
    }

    /// Whether a broker answers now, on the connection that there is or on one of its own. The
    /// first is there at once, and may hang; the second takes longer where hosts are far apart or
    /// busy.
    pub async fn call_back(&self, broker: BrokerId, timeout: Duration) -> Dial {
        tokio::select! {
            () = self.answers(broker) => Dial::Connected,
            dial = self.dial(broker, timeout) => dial,
        }
    }

    /// Pings a broker once on the shared connection. Never returns if that fails.
    pub(crate) async fn answers(&self, broker: BrokerId) {
        if let Ok(channel) = self.channel(broker, Lane::Control)
            && ping(channel).await.is_ok()
        {
            return self.reached(broker);
        }
        std::future::pending::<()>().await;
    }

    fn identity(&self, to: BrokerId) -> Identity {
        Identity {
            cluster_id: Arc::clone(&self.inner.cluster_id),
            from: self.inner.me,
            to,
        }
    }
}

/// Asks a broker for a sign of life. One that does not know the question gives one, too.
async fn ping(channel: PeerChannel) -> Result<(), tonic::Status> {
    match RaftClient::new(channel).ping(PingRequest {}).await {
        Err(status) if status.code() != Code::Unimplemented => Err(status),
        _ => Ok(()),
    }
}

fn connect(broker: BrokerId, address: &str, given_up: CancellationToken) -> Result<Channel, PeerError> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|_| PeerError::BadAddress {
        broker,
        address: address.to_owned(),
    })?;
    Ok(endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(MAX_FRAME_BYTES)
        .connect_with_connector_lazy(Connector::new(given_up)))
}

/// Whether a call failed because nothing listens at the other end: then it was not carried out.
pub fn is_refused(status: &tonic::Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if let Some(io) = error.downcast_ref::<std::io::Error>() {
            return io.kind() == std::io::ErrorKind::ConnectionRefused;
        }
        source = error.source();
    }
    false
}

#[cfg(test)]
mod tests;
