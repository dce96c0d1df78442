//! Connections between brokers.
//!
//! A [`PeerPool`] holds lazy channels to the other brokers, and adds the cluster id, the sender and
//! the receiver to every call. On the server side, [`IdentityCheck`] refuses calls that are meant
//! for another broker or another cluster. So a wrong address or a recycled host never mixes two
//! clusters.
//!
//! A resolved address is kept only as long as its connection: host names are resolved on every
//! dial. A broker that registers again may be on a new host under the same name, so the existing
//! connections to it are closed ([`PeerPool::registered`]).

mod connection;
mod failed_calls;
mod identity;
mod lookup;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use thiserror::Error;
use tidelog_cluster::reachability::{DIAL_TIMEOUT, FailedCalls, is_reached};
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
pub use connection::PeerTls;
pub(crate) use identity::is_of_other_cluster;
pub use identity::{CertifiedBroker, Identity, IdentityCheck, PeerRequest, is_from_broker};
use lookup::Lookup;

/// A channel to another broker that adds this broker's identity to every call.
pub type PeerChannel = InterceptedService<Channel, Identity>;

/// HTTP/2 window of one stream, in bytes. Allows several large batches in flight. The peer
/// listener's servers use it too.
pub const STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// HTTP/2 window of one connection, in bytes.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Maximum size of a response's HTTP/2 frames, in bytes.
const MAX_FRAME_BYTES: u32 = 1024 * 1024;
/// Timeout for opening a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time of silence before a ping, and again before the connection is given up.
pub const KEEP_ALIVE: Duration = Duration::from_secs(3);

/// Selects the connection for a call, so that bulk data does not delay votes and heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Raft, sessions and proposals.
    Control,
    /// Replication of records.
    Bulk,
    /// The calls of queues and transactions.
    Coordinators,
}

/// Error from creating a channel.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PeerError {
    /// The broker's address is unknown.
    #[error(
        "no address is known for broker {0}, which has not registered yet; wait for it, or list it in \
         cluster.voters"
    )]
    UnknownBroker(BrokerId),
    /// The broker's address is malformed.
    #[error("broker {broker} has the address {address:?}, which is not HOST:PORT")]
    BadAddress {
        broker: BrokerId,
        /// The address as it was given.
        address: String,
    },
}

/// One broker's channels to the other brokers. Cheap to clone, and all clones share the pool.
#[derive(Debug, Clone)]
pub struct PeerPool {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    me: BrokerId,
    tls: Option<PeerTls>,
    cluster_id: Arc<OnceLock<ClusterId>>,
    peers: Mutex<BTreeMap<BrokerId, Peer>>,
    failed_calls: Mutex<FailedCalls>,
    /// Removed brokers. Failed calls to them are expected, and start no probes.
    absent: Mutex<BTreeSet<BrokerId>>,
    /// Notified when a call fails.
    call_failed: Notify,
    /// Notified when a broker registers again, because a broker with failed calls may then be
    /// reachable again.
    returned: Notify,
}

#[derive(Debug)]
struct Peer {
    address: String,
    /// The broker's newest known epoch.
    epoch: Option<BrokerEpoch>,
    channels: BTreeMap<Lane, Channel>,
    /// Aborts the connections of `channels`.
    given_up: CancellationToken,
    /// Time of the broker's last response to a call or a dial.
    reached: Option<Instant>,
    /// Time of the first failed call since the last response.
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

    /// Closes all connections to the peer. The next call opens a new one.
    fn give_up(&mut self) {
        self.channels.clear();
        self.reached = None;
        std::mem::take(&mut self.given_up).cancel();
    }
}

impl PeerPool {
    /// A pool of the broker `me`, which knows the addresses ("host:port") of `peers`.
    pub fn new(me: BrokerId, peers: impl IntoIterator<Item = (BrokerId, String)>) -> Self {
        Self::with_tls(me, peers, None)
    }

    /// Creates a pool that dials with TLS, if `tls` is given.
    pub fn with_tls(
        me: BrokerId,
        peers: impl IntoIterator<Item = (BrokerId, String)>,
        tls: Option<PeerTls>,
    ) -> Self {
        let peers = peers.into_iter().map(|(id, address)| (id, Peer::at(address)));
        Self {
            inner: Arc::new(Inner {
                me,
                tls,
                cluster_id: Arc::new(OnceLock::new()),
                peers: Mutex::new(peers.collect()),
                failed_calls: Mutex::default(),
                absent: Mutex::default(),
                call_failed: Notify::new(),
                returned: Notify::new(),
            }),
        }
    }

    /// Returns the id of the local broker.
    pub fn me(&self) -> BrokerId {
        self.inner.me
    }

    /// True if this broker has a certificate.
    pub(crate) fn has_certificate(&self) -> bool {
        self.inner.tls.is_some()
    }

    /// Returns this broker's cluster id, once it is known.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.inner.cluster_id.get().copied()
    }

    /// Sets the cluster id. From now on every call carries it, and calls from another cluster are
    /// refused. Only the first id is kept.
    pub fn set_cluster_id(&self, id: ClusterId) {
        let known = self.inner.cluster_id.get_or_init(|| id);
        if *known != id {
            tracing::error!(
                %known, other = %id,
                "this broker's data directory belongs to cluster {known}, but it received metadata of \
                 cluster {id}; check --cluster and the data directory"
            );
        }
    }

    /// Sets a broker's address. If it changed, the existing connections are closed.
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

    /// Records a broker's registration. Does nothing if the broker's address is unknown. If the
    /// epoch is newer and the address is a host name, that name may now resolve to another host, so
    /// the existing connections are closed and reopened on demand. Connections to an IP address
    /// stay open.
    pub fn registered(&self, broker: BrokerId, epoch: BrokerEpoch) {
        let mut peers = self.inner.peers.lock();
        let Some(peer) = peers.get_mut(&broker) else {
            return;
        };
        let before = peer.epoch.replace(epoch);
        if before.is_none_or(|known| known < epoch) {
            self.inner.returned.notify_one();
        }
        let is_name = lookup::is_name(&peer.address);
        if is_name && before.is_some_and(|known| known < epoch) {
            tracing::debug!(%broker, %epoch, "broker {broker} registered again; reconnecting");
            peer.give_up();
        }
    }

    /// Records that `broker` responded to a call, and so is reachable.
    pub fn reached(&self, broker: BrokerId) {
        if let Some(peer) = self.inner.peers.lock().get_mut(&broker) {
            peer.reached = Some(Instant::now());
            peer.missed = None;
        }
        self.inner.failed_calls.lock().reached(broker);
    }

    /// Returns the time since `broker` last responded, or `None` if it never did at its current
    /// address.
    pub fn since_reached(&self, broker: BrokerId) -> Option<Duration> {
        let peers = self.inner.peers.lock();
        peers.get(&broker)?.reached.map(|at| at.elapsed())
    }

    /// Succeeds if `broker` responded recently or can be dialled now. The error is a message for
    /// that broker's operator.
    pub async fn reaches(&self, broker: BrokerId) -> Result<(), String> {
        if broker == self.me() || is_reached(self.since_reached(broker)) {
            return Ok(());
        }
        // The lookup runs beside the dial, because a heartbeat waits for this result.
        let address = self.address(broker).unwrap_or_default();
        let mut lookup = std::pin::pin!(Lookup::of(&address, DIAL_TIMEOUT));
        let mut call = std::pin::pin!(self.call_back(broker, DIAL_TIMEOUT));
        let (dial, found) = tokio::select! {
            dial = &mut call => (dial, None),
            found = &mut lookup => (call.await, Some(found)),
        };
        let why = match dial {
            Dial::Connected => return Ok(()),
            Dial::Refused => "connection refused",
            Dial::Unclear => "timed out",
        };
        let found = match found {
            Some(found) => found,
            None => lookup.await,
        };
        Err(self.what_to_check(broker, &format!("broker {}", self.me()), &found.explain(why)))
    }

    /// Returns an error message for the operator of `broker`, stating that the brokers in `others`
    /// cannot reach it. The local broker may still be able to reach it.
    pub fn cannot_be_dialled_by(&self, others: &[BrokerId], broker: BrokerId) -> String {
        let others: Vec<_> = others.iter().map(|id| format!("broker {id}")).collect();
        self.what_to_check(broker, &others.join(" and "), "reported to the metadata leader")
    }

    fn what_to_check(&self, broker: BrokerId, who: &str, why: &str) -> String {
        let address = self.address(broker).unwrap_or_default();
        let dns = if lookup::is_name(&address) { "DNS, " } else { "" };
        format!(
            "{who} cannot connect to {address} ({why}), the peer address of this broker; check \
             {dns}listeners.peer.advertise, cluster.voters and the firewall"
        )
    }

    /// Returns a broker's address as "host:port".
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
            let channel = self.connect(to, &peer.address, peer.given_up.clone())?;
            peer.channels.insert(lane, channel.clone());
            channel
        };
        Ok(InterceptedService::new(channel, self.identity(to)))
    }

    /// Returns the identity check for incoming calls to the peer listener's services.
    pub fn check(&self) -> IdentityCheck {
        IdentityCheck {
            for_members: true,
            ..self.raft_check()
        }
    }

    /// Returns the identity check for Raft requests. The caller need not send a cluster id, because
    /// a new broker learns the id only through these requests.
    pub(crate) fn raft_check(&self) -> IdentityCheck {
        IdentityCheck {
            cluster_id: Arc::clone(&self.inner.cluster_id),
            me: self.inner.me,
            for_members: false,
        }
    }

    /// Pings a broker on a new, temporary connection to check whether it is reachable now. A peer
    /// that accepts the connection but does not respond, such as a proxy in front of a dead host,
    /// is not reachable.
    pub async fn dial(&self, broker: BrokerId, timeout: Duration) -> Dial {
        let dialled = {
            let peers = self.inner.peers.lock();
            let address = peers.get(&broker).map(|peer| peer.address.clone());
            address.map(|address| self.connect(broker, &address, CancellationToken::new()))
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

    /// Pings a broker on both the existing connection and a new connection. The existing connection
    /// is fast but may hang. Opening a new connection takes longer if the hosts are distant or
    /// busy.
    pub async fn call_back(&self, broker: BrokerId, timeout: Duration) -> Dial {
        tokio::select! {
            () = self.ping_shared(broker) => Dial::Connected,
            dial = self.dial(broker, timeout) => dial,
        }
    }

    /// Pings a broker once on the pooled connection, and returns when the broker responds. If the
    /// ping fails, the future stays pending forever.
    pub(crate) async fn ping_shared(&self, broker: BrokerId) {
        if let Ok(channel) = self.channel(broker, Lane::Control)
            && ping(channel).await.is_ok()
        {
            return self.reached(broker);
        }
        std::future::pending::<()>().await;
    }

    fn connect(
        &self,
        broker: BrokerId,
        address: &str,
        given_up: CancellationToken,
    ) -> Result<Channel, PeerError> {
        let endpoint =
            Endpoint::from_shared(format!("http://{address}")).map_err(|_| PeerError::BadAddress {
                broker,
                address: address.to_owned(),
            })?;
        Ok(endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(tidelog_proto::liveness::LONGEST_PING)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(MAX_FRAME_BYTES)
            .connect_with_connector_lazy(Connector::new(broker, self.inner.tls.clone(), given_up)))
    }

    fn identity(&self, to: BrokerId) -> Identity {
        Identity {
            cluster_id: Arc::clone(&self.inner.cluster_id),
            from: self.inner.me,
            to,
        }
    }
}

/// Pings a broker. An `Unimplemented` status also counts as a response.
async fn ping(channel: PeerChannel) -> Result<(), tonic::Status> {
    match RaftClient::new(channel).ping(PingRequest {}).await {
        Err(status) if status.code() != Code::Unimplemented => Err(status),
        _ => Ok(()),
    }
}

/// Describes a failed call by its message and its innermost cause. The `Display` output of a status
/// is a dump of its fields.
pub(crate) fn status_text(status: &tonic::Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        text = format!("{}: {error}", status.message());
        source = error.source();
    }
    text
}

/// True if a call failed because the connection was refused. The call was then not executed.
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
