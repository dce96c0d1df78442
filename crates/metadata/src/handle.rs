//! The broker's handle to its metadata node.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use openraft::{Config, ServerState, SnapshotPolicy, StepDownPolicy};
use parking_lot::Mutex;
use thiserror::Error;
use tidelog_cluster::command::InitCluster;
use tidelog_cluster::level::SupportedLevels;
use tidelog_cluster::voting::MetadataLeader;
use tidelog_cluster::{ClusterImage, Command, FeatureLevel, MetadataIndex};
use tidelog_fair::{Limit, Pool, Resources};
use tidelog_storage::rocks::DiskWaits;
use tidelog_types::{BrokerId, ClusterId, DirectoryId};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use uuid::Uuid;

use crate::codec;
use crate::config::{MetadataConfig, RaftConfig};
use crate::contact::LastContact;
use crate::forming::{Bootstrap, FormError, Formation};
use crate::leader::LeaderTracker;
use crate::log_cuts;
use crate::membership;
use crate::network::Network;
use crate::node_id::RaftNodeId;
use crate::peer::PeerPool;
use crate::pre_vote::PreVoter;
use crate::quorum::QuorumAck;
use crate::quorum_check::{self, InboundCalls};
use crate::raft::Raft;
use crate::raft_election::Elections;
use crate::raft_types::TypeConfig;
use crate::security_gate::SecurityGate;
use crate::spaces::Shortages;
use crate::step_down::{self, Leadership};
use crate::store::agreement::Agreement;
use crate::store::{self, DbError};
use crate::voters::VoterChanges;

/// Number of threads in Raft's own runtime.
const RAFT_THREADS: usize = 2;
/// Timeout for assigning a new cluster its id, after which the command is retried.
const NAMING_TIMEOUT: Duration = Duration::from_secs(5);
/// The commands of a broker's callers that are on their way through Raft.
const CHANGES: Limit = Limit {
    name: "metadata_changes",
    unit: "metadata changes in flight",
    capacity: 16,
};
/// Time for which a shutdown waits for the last users of the database.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Error from starting the metadata node.
#[derive(Debug, Error)]
pub enum StartError {
    /// The database cannot be opened.
    #[error(transparent)]
    Database(#[from] DbError),
    /// The configured timings are inconsistent.
    #[error("invalid raft timings: {0}")]
    Timings(String),
    /// The runtime or Raft failed to start.
    #[error("the metadata service failed to start: {0}")]
    Raft(String),
}

/// This broker's node in the metadata Raft group. Cheap to clone. [`Metadata::shutdown`] stops it
/// for all clones.
#[derive(Clone)]
pub struct Metadata {
    inner: Arc<Inner>,
}

struct Inner {
    config: MetadataConfig,
    raft: Raft,
    peers: PeerPool,
    images: watch::Receiver<Arc<ClusterImage>>,
    quiet_images: watch::Receiver<Arc<ClusterImage>>,
    applied: watch::Receiver<MetadataIndex>,
    security_changed: watch::Receiver<MetadataIndex>,
    leader: watch::Receiver<Option<MetadataLeader>>,
    formation: watch::Receiver<Formation>,
    contact: Arc<LastContact>,
    quorum_ack: QuorumAck,
    inbound: Arc<InboundCalls>,
    leadership: Arc<Leadership>,
    /// See [`VoterChanges::changing`].
    changing: Arc<tokio::sync::Mutex<()>>,
    /// See [`CHANGES`].
    turns: Pool,
    gate: SecurityGate,
    shortages: Shortages,
    agreement: Agreement,
    /// Set if the leader's log contradicts an entry that this node has applied. Describes the
    /// conflict.
    contradiction: OnceLock<String>,
    supported_levels: Mutex<SupportedLevels>,
    waits: Arc<DiskWaits>,
    /// Cancelled when the database has closed.
    closed: CancellationToken,
    /// Cancelled when Raft has stopped.
    ended: CancellationToken,
    /// Ends every task of this node.
    stop: CancellationToken,
    runtime: Mutex<Option<Runtime>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stop.cancel();
        let Some(runtime) = self.runtime.lock().take() else {
            return;
        };
        if self.closed.is_cancelled() {
            return runtime.shutdown_background();
        }
        // A process that exits while RocksDB closes on another thread crashes. Tokio allows no wait
        // for a runtime on another runtime's thread.
        let _ = std::thread::spawn(move || runtime.shutdown_timeout(CLOSE_TIMEOUT)).join();
    }
}

impl Metadata {
    /// Fails if [`Self::start`] would refuse the metadata folder at `path`, and changes nothing.
    /// `cluster` is the one that the data directory belongs to. Blocks.
    pub fn check_folder(
        path: &std::path::Path,
        broker: BrokerId,
        (directory, cluster): (DirectoryId, Option<ClusterId>),
    ) -> Result<(), StartError> {
        Ok(store::check(
            path,
            &store::Owner {
                broker,
                directory,
                cluster,
            },
        )?)
    }

    /// Opens the metadata folder and starts Raft on its own runtime. The node then looks for its
    /// cluster in the background, so the caller must soon serve [`Metadata::raft_service`] on the
    /// peer listener. Use [`Metadata::formed`] to wait until the node has found its cluster.
    pub async fn start(
        config: MetadataConfig,
        peers: PeerPool,
        resources: &Resources,
    ) -> Result<Self, StartError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(RAFT_THREADS)
            .thread_name("tidelog-raft")
            .enable_all()
            .build()
            .map_err(|error| StartError::Raft(error.to_string()))?;
        match runtime.spawn(open(config, peers, resources.pool(CHANGES))).await {
            Ok(Ok(inner)) => {
                inner.shortages.report(&inner.images, resources);
                *inner.runtime.lock() = Some(runtime);
                Ok(Self {
                    inner: Arc::new(inner),
                })
            }
            Ok(Err(error)) => {
                runtime.shutdown_background();
                Err(error)
            }
            Err(error) => {
                runtime.shutdown_background();
                Err(StartError::Raft(error.to_string()))
            }
        }
    }

    /// The image as of the last command that changed it.
    pub fn image(&self) -> Arc<ClusterImage> {
        Arc::clone(&self.inner.images.borrow())
    }

    /// Subscribes to new images. A slow reader skips some images, but always sees the latest. Use
    /// [`ClusterImage::delta_since`] with the previous image to find the changes.
    pub fn subscribe(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.inner.images.clone()
    }

    /// Like [`Self::subscribe`], and always with the latest image, but only changes of security or
    /// of an internal topic wake the reader. Connections and long polls use this, because other
    /// commands must not wake all of them.
    pub fn subscribe_quietly(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.inner.quiet_images.clone()
    }

    /// The last log index that this broker has applied.
    pub fn applied_index(&self) -> MetadataIndex {
        *self.inner.applied.borrow()
    }

    /// Waits until this broker has applied `index` and its image reflects that. Returns `false` if
    /// the node stops first.
    pub async fn wait_for_index(&self, index: MetadataIndex) -> bool {
        self.inner
            .applied
            .clone()
            .wait_for(|applied| *applied >= index)
            .await
            .is_ok()
    }

    /// Returns the metadata leader, if this broker knows it.
    pub fn leader(&self) -> Option<MetadataLeader> {
        *self.inner.leader.borrow()
    }

    /// Subscribes to leader changes.
    pub fn leader_watch(&self) -> watch::Receiver<Option<MetadataLeader>> {
        self.inner.leader.clone()
    }

    /// True if this broker is the metadata leader.
    pub fn is_leader(&self) -> bool {
        self.leader().is_some_and(|leader| leader.broker == self.broker())
    }

    /// Returns the time since a quorum of the voters last acknowledged this broker, if it is the
    /// leader.
    pub fn since_quorum_ack(&self) -> Option<Duration> {
        self.inner.quorum_ack.since()
    }

    /// Returns this node's maximum election timeout.
    pub fn election_max(&self) -> Duration {
        self.inner.config.raft.election_max
    }

    /// Returns the interval between the metadata leader's heartbeats.
    pub(crate) fn heartbeat(&self) -> Duration {
        self.inner.config.raft.heartbeat
    }

    /// Reports that the connection to the metadata leader broke. This triggers an immediate check
    /// of whether the leader is alive, without waiting for missed heartbeats.
    pub fn lose_leader(&self, leader: BrokerId) {
        self.inner.contact.lose_leader(leader);
    }

    /// If the connection to the last metadata leader broke, returns that leader and the time since
    /// the break. Returns `None` once any leader has sent a message again.
    pub fn lost_leader(&self) -> Option<(BrokerId, Duration)> {
        self.inner.contact.lost_leader()
    }

    /// Steps down if this broker is the metadata leader, and does not campaign for ten maximum
    /// election timeouts. Another voter takes over after two to three seconds. `why` is the reason,
    /// which is logged after "this broker gives up leading the metadata: ".
    ///
    /// Returns immediately, works on any thread and needs no disk. From then on this broker appends
    /// no proposals locally, sends no leader heartbeats, and does not report itself as leader. A
    /// cluster's only voter keeps leading, because no other node could.
    pub fn abdicate(&self, why: &str) {
        if self.voters().len() < 2 {
            return;
        }
        self.inner.leadership.stand_aside();
        if self.is_leader() {
            self.inner.leadership.resign(why);
        }
    }

    /// Sets the sick leader that this node refuses to follow, so that the voters elect another.
    pub fn shun(&self, leader: Option<BrokerId>) {
        let shunned = &self.inner.contact.shunned;
        shunned.send_if_modified(|known| std::mem::replace(known, leader) != leader);
    }

    /// Records an inbound request of any kind from `broker`. A metadata leader that receives
    /// requests from too few voters polls them, and steps down if they cannot reach it.
    pub fn note_call(&self, broker: BrokerId) {
        self.inner.inbound.record(broker);
    }

    /// Records the feature level that a broker supports, as reported by that broker. 0 means
    /// level 1. The leader refuses to raise the cluster's level until every registered broker has
    /// reported.
    pub fn note_supported_level(&self, broker: BrokerId, level: u32) {
        self.inner
            .supported_levels
            .lock()
            .insert(broker, codec::command::level_from(level));
    }

    /// Forgets the reported feature levels. Called when this broker becomes the metadata leader,
    /// because brokers may have restarted with other Tidelog versions since they reported.
    pub fn clear_supported_levels(&self) {
        self.inner.supported_levels.lock().clear();
    }

    /// Returns the feature level that each broker last reported.
    pub fn supported_levels(&self) -> SupportedLevels {
        self.inner.supported_levels.lock().clone()
    }

    /// Waits until this node is part of a cluster.
    pub async fn formed(&self) -> Result<(), FormError> {
        let mut formation = self.inner.formation.clone();
        let stopped = || FormError::Stopped("shutdown was requested".to_owned());
        let last = formation
            .wait_for(|state| !matches!(state, Formation::Waiting(_)))
            .await;
        match last.map_err(|_| stopped())?.clone() {
            Formation::Refused(error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns this node's progress in finding its cluster.
    pub fn formation(&self) -> Formation {
        self.inner.formation.borrow().clone()
    }

    /// Returns the brokers that vote on the metadata, by id: the old and the new ones during a
    /// change, and the configured ones until this node has joined.
    pub fn voters(&self) -> Vec<BrokerId> {
        let voters = membership::voters(&self.inner.raft, &self.inner.peers);
        if voters.is_empty() {
            return self.inner.config.voters.keys().copied().collect();
        }
        voters.into_keys().collect()
    }

    /// The broker that this node belongs to.
    pub fn broker(&self) -> BrokerId {
        self.inner.config.broker
    }

    /// This broker's data directory.
    pub fn directory(&self) -> DirectoryId {
        self.inner.config.directory
    }

    /// This broker's node in the group.
    pub fn node_id(&self) -> RaftNodeId {
        self.inner.config.node_id()
    }

    /// Returns the tracker of the metadata database's pending disk operations.
    pub fn disk_waits(&self) -> Arc<DiskWaits> {
        Arc::clone(&self.inner.waits)
    }

    /// The channels to the other brokers.
    pub fn peers(&self) -> &PeerPool {
        &self.inner.peers
    }

    /// Returns the error that stopped Raft, if any. The broker must then stop too.
    pub fn failure(&self) -> Option<String> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let stopped = metrics.running_state.as_ref().err().map(ToString::to_string);
        let stopped = stopped.map(|text| crate::raft_types::stop_reason(&text).to_owned());
        self.inner.contradiction.get().cloned().or(stopped)
    }

    /// Checks that the entries in a leader's request match the entries that this node has applied.
    /// If they differ, stops Raft, which stops the broker. Otherwise the broker would serve
    /// different metadata than the rest of the cluster.
    pub(crate) fn check_agreement(&self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), Status> {
        // Skip the check for a deposed leader, which may hold uncommitted entries. Raft rejects its
        // request anyway.
        if request.vote < self.inner.raft.metrics().borrow_watched().vote {
            return Ok(());
        }
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let Err(error) = self
            .inner
            .agreement
            .check(request.prev_log_id.into_iter().chain(entries))
        else {
            return Ok(());
        };
        let why = self.inner.contradiction.get_or_init(|| error.to_string());
        let raft = self.inner.raft.clone();
        tokio::spawn(async move { raft.shutdown().await });
        Err(Status::unavailable(why.clone()))
    }

    /// Waits until Raft fails or is shut down; the broker must stop then.
    pub async fn failed(&self) -> String {
        self.inner.ended.cancelled().await;
        self.failure()
            .unwrap_or_else(|| "the raft task has exited".to_owned())
    }

    /// Stops sending leader heartbeats. Without this, a leader that shuts down together with all
    /// other voters would log that they do not respond.
    pub fn stop_heartbeats(&self) {
        self.inner.raft.runtime_config().heartbeat(false);
    }

    /// Stops Raft and closes the database. No acknowledged write is lost.
    pub async fn shutdown(&self) {
        self.inner.stop.cancel();
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(
                error = error.to_string(),
                "the metadata service did not shut down cleanly; no acknowledged change is lost, and no \
                 action is needed"
            );
        }
        if tokio::time::timeout(CLOSE_TIMEOUT, self.inner.closed.cancelled())
            .await
            .is_err()
        {
            tracing::warn!(
                "timed out waiting for the metadata database to close; no acknowledged change is lost, \
                 and no action is needed"
            );
        }
    }

    /// Records the peer address that a broker reports. Ignored if it has a configured one.
    pub(crate) fn note_address(&self, broker: BrokerId, address: &str) {
        if !self.inner.config.has_address(broker, &self.image()) {
            self.peers().set_address(broker, address);
        }
    }

    /// Returns an applied index after which the security metadata has not changed.
    pub(crate) fn security_changed_at(&self) -> MetadataIndex {
        *self.inner.security_changed.borrow()
    }

    pub(crate) fn shortages(&self) -> &Shortages {
        &self.inner.shortages
    }

    pub(crate) fn turns(&self) -> &Pool {
        &self.inner.turns
    }

    pub(crate) fn gate(&self) -> &SecurityGate {
        &self.inner.gate
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.inner.raft
    }

    /// Waits until no other change of the membership is running.
    pub(crate) async fn lock_membership(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.inner.changing.lock().await
    }

    pub(crate) fn contact(&self) -> Arc<LastContact> {
        Arc::clone(&self.inner.contact)
    }

    pub(crate) fn leadership(&self) -> &Leadership {
        &self.inner.leadership
    }
}

async fn open(config: MetadataConfig, peers: PeerPool, turns: Pool) -> Result<Inner, StartError> {
    let stores = store::open(&config.path, &config.owner()).await?;
    let published = stores.state.published().clone();
    // Set the cluster id before the first call to another broker, so that every call carries it.
    if let Some(id) = published.images.borrow().cluster_id {
        peers.set_cluster_id(id);
    }
    // A broker that is missing from its configured voters may have become one, and a leader sends
    // its heartbeats to itself.
    if peers.address(config.broker).is_none() {
        peers.set_address(config.broker, &config.peer_address);
    }
    let raft_config = raft_config(&config.raft)?;
    let network = Network {
        peers: peers.clone(),
        reach: Arc::default(),
        departures: std::collections::BTreeMap::new(),
    };
    let raft = Raft::new(
        config.node_id().0,
        Arc::new(raft_config),
        network,
        stores.log,
        stores.state,
    )
    .await
    .map_err(|error| StartError::Raft(error.to_string()))?;

    let stop = CancellationToken::new();
    let is_member = raft.is_initialized().await;
    let is_member = is_member.map_err(|error| StartError::Raft(error.to_string()))?;
    let contact = Arc::new(LastContact::new(is_member));
    let inbound = Arc::new(InboundCalls::new());
    let leadership = Arc::new(Leadership::new(config.raft.election_max));
    let formation = watch::Sender::new(Formation::Waiting(
        "waiting for the metadata service to start".to_owned(),
    ));
    let leader = watch::Sender::new(None);
    let inner = Inner {
        images: published.images.subscribe(),
        quiet_images: published.quiet_images.subscribe(),
        applied: published.applied.subscribe(),
        security_changed: published.security_changed.subscribe(),
        leader: leader.subscribe(),
        formation: formation.subscribe(),
        contact: Arc::clone(&contact),
        quorum_ack: QuorumAck::new(raft.metrics()),
        inbound: Arc::clone(&inbound),
        leadership: Arc::clone(&leadership),
        changing: Arc::default(),
        turns,
        gate: SecurityGate::new(),
        shortages: Shortages::default(),
        agreement: stores.agreement,
        contradiction: OnceLock::new(),
        supported_levels: Mutex::default(),
        waits: stores.waits,
        closed: stores.closed,
        ended: CancellationToken::new(),
        stop: stop.clone(),
        runtime: Mutex::new(None),
        raft: raft.clone(),
        peers: peers.clone(),
        config: config.clone(),
    };
    let (mut server, ended) = (raft.server_metrics(), inner.ended.clone().drop_guard());
    tokio::spawn(async move {
        while server.changed().await.is_ok() {}
        drop(ended);
    });
    let cuts = published.cut.subscribe();
    tokio::spawn(log_cuts::run(raft.clone(), stores.db, cuts, stop.clone()));
    let leaders = LeaderTracker {
        config: config.clone(),
        raft: raft.clone(),
        peers: peers.clone(),
        contact: Arc::clone(&contact),
        leadership: Arc::clone(&leadership),
    };
    tokio::spawn(leaders.follow(leader, stop.clone()));
    tokio::spawn(step_down::run(
        Arc::clone(&leadership),
        raft.clone(),
        stop.clone(),
    ));
    tokio::spawn(follow_image(
        published.images.subscribe(),
        peers.clone(),
        config.clone(),
        stop.clone(),
    ));
    tokio::spawn(name_cluster(
        raft.clone(),
        published.images.subscribe(),
        stop.clone(),
    ));
    let changes = VoterChanges {
        raft: raft.clone(),
        peers: peers.clone(),
        images: published.images.subscribe(),
        leadership: Arc::clone(&leadership),
        changing: Arc::clone(&inner.changing),
        lease: config.raft.election_max,
    };
    tokio::spawn(changes.run(stop.clone()));
    let pre_voter = PreVoter {
        raft: raft.clone(),
        peers: peers.clone(),
    };
    tokio::spawn(quorum_check::run(
        inbound,
        pre_voter.clone(),
        (Arc::clone(&leadership), config.raft.election_max),
        stop.clone(),
    ));
    tokio::spawn(peers.clone().run_probes(stop.clone()));
    let elections = Elections {
        pre_voter,
        contact,
        leadership,
        images: published.images.subscribe(),
        timings: config.raft.clone(),
    };
    tokio::spawn(elections.run(stop.clone()));
    tokio::spawn(
        Bootstrap {
            config,
            raft,
            peers,
            progress: formation,
        }
        .run(stop),
    );
    Ok(inner)
}

fn raft_config(raft: &RaftConfig) -> Result<Config, StartError> {
    let ms = |duration: Duration| duration.as_millis() as u64;
    let config = Config {
        cluster_name: "tidelog".to_owned(),
        heartbeat_interval: ms(raft.heartbeat),
        election_timeout_min: ms(raft.election_min),
        election_timeout_max: ms(raft.election_max),
        // `raft_election.rs` triggers all elections, and `voters.rs` lets a removed leader resign.
        enable_elect: false,
        enable_leader_restore: Some(false),
        removed_leader_step_down: StepDownPolicy::Never,
        // A broker may start on an older copy of its volume.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(raft.snapshot_after),
        max_in_snapshot_log_to_keep: raft.keep_after_snapshot,
        ..Config::default()
    };
    config
        .validate()
        .map_err(|error| StartError::Timings(timing_fault(&error)))
}

/// Describes an error of openraft's configuration with the keys of the broker's configuration.
fn timing_fault(error: &openraft::ConfigError) -> String {
    match error {
        openraft::ConfigError::ElectionTimeout { min, max } => {
            format!("raft.election_min_ms ({min}) must be below raft.election_max_ms ({max})")
        }
        openraft::ConfigError::ElectionTimeoutLTHeartBeat {
            election_timeout_min: min,
            heartbeat_interval: heartbeat,
        } => format!("raft.heartbeat_ms ({heartbeat}) must be below raft.election_min_ms ({min})"),
        other => other.to_string(),
    }
}

/// Updates the peer pool from each image: the cluster id, new registrations, and the addresses of
/// brokers that are not in the configuration.
async fn follow_image(
    mut images: watch::Receiver<Arc<ClusterImage>>,
    peers: PeerPool,
    config: MetadataConfig,
    stop: CancellationToken,
) {
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        if let Some(id) = image.cluster_id {
            peers.set_cluster_id(id);
        }
        for broker in image.brokers.values().filter(|broker| broker.id != config.broker) {
            if !config.has_address(broker.id, &image) && !image.lineage.is_inherited(broker.epoch) {
                peers.set_address(broker.id, &broker.peer_address);
            }
            peers.registered(broker.id, broker.epoch);
        }
        let removed = image.removed_brokers.keys().copied();
        peers.set_absent(removed.filter(|broker| image.broker(*broker).is_none()).collect());
        tokio::select! {
            () = stop.cancelled() => return,
            changed = images.changed() => if changed.is_err() { return },
        }
    }
}

/// Assigns a new cluster its id. Proposes the id only while this node is the leader and the cluster
/// has no id yet.
async fn name_cluster(raft: Raft, mut images: watch::Receiver<Arc<ClusterImage>>, stop: CancellationToken) {
    let mut metrics = raft.metrics();
    loop {
        if images.borrow_and_update().cluster_id.is_some() {
            return;
        }
        let leads = metrics.borrow_and_update().state == ServerState::Leader;
        if leads {
            let command = Command::InitCluster(InitCluster {
                cluster_id: ClusterId(Uuid::new_v4()),
                feature_level: FeatureLevel::NEWEST,
            });
            let bytes = crate::raft_types::EncodedCommand(codec::command::to_bytes(&command));
            let written = tokio::time::timeout(NAMING_TIMEOUT, raft.client_write(bytes)).await;
            tracing::debug!(
                named = written.is_ok(),
                "this broker proposed an id for the new cluster"
            );
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = images.changed() => if changed.is_err() { return },
            changed = metrics.changed() => if changed.is_err() { return },
        }
    }
}
