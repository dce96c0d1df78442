//! A broker as a value: [`Server::start`] puts the parts together, [`Server::shutdown`] takes them
//! apart in order.
//!
//! Start-up:
//!
//! 1. Every listener is bound, and the one for HTTP answers at once: alive, and not ready. The data
//!    directory is locked and opened, which may take long. What cannot be is an error before
//!    anything else runs.
//! 2. Raft, the metadata leader's duties and the replicas are started, and the peer listener serves
//!    them.
//! 3. Client listeners open. Until the broker is registered they say so.
//! 4. In the background: the cluster forms or is found, the directory becomes part of it, the
//!    broker registers, and its replicas follow the metadata.
//!
//! There are no globals and no `process::exit`: several brokers may live in one process.
//!
//! - `data_dir`: the directory, kept from other users
//! - `bound`, `entrances`, `listeners`: binding, what connections are held to, what is served
//! - `hooks`: what the replicas ask the rest of the broker for
//! - `follow`: what runs in the background
//! - `health`, `figures`: what the HTTP listener tells
//! - `stall`: a disk that hangs
//! - `readiness`: what the log says of readiness, and for whom an orderly stop waits

mod addresses;
mod bound;
mod data_dir;
mod disk;
mod entrances;
mod figures;
mod follow;
mod health;
mod hooks;
mod listeners;
mod readiness;
mod reflection;
mod stall;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::future::join_all;
use tidelog_group::{GroupConfig, Topics};
use tidelog_log::StoreError;
use tidelog_metadata::peer::PeerPool;
use tidelog_metadata::{Metadata, MetadataConfig, RaftConfig};
use tidelog_replica::Settings;
use tidelog_storage::{OpenError, RocksOptions, RocksStore};
use tidelog_types::{DirectoryId, TopicName};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

pub use addresses::Addresses;

use crate::clock::WallClock;
use crate::config::Config;
use crate::controller::{Controller, ControllerConfig, Registration, RegistrationConfig};
use crate::coordinator::ReplicaLog;
use crate::group::{Groups, topics_of};
use crate::health::Health;
use crate::http::Standing;
use crate::metrics::Metrics;
use crate::open_files::{OpenFiles, TooFewOpenFiles};
use crate::partition::{Hooks, Limits, ReplicaManager, StoreEvents};
use crate::replication::Links;
use crate::service::about::{AboutBroker, DiskSpace};
use crate::service::topics::TopicSettings;
use bound::Bound;
use disk::{DiskHandle, DiskWatch};
use entrances::Entrances;
use health::BrokerHealth;
use hooks::{Fatal, GroupsSlot};
use listeners::Services;
use stall::{Database, Hanging, StallWatch};

/// How long moving leaderships away may take when a broker stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long each further step of an orderly stop may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often readiness is looked at by who waits for it.
const READY_INTERVAL: Duration = Duration::from_millis(20);
/// How long streams may take to end by themselves.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a broker did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be made.
    #[error("cannot use the data directory {path}: {source}; check --data-dir and its permissions")]
    DataDir { path: PathBuf, source: std::io::Error },
    /// The process may not open as many files as a broker needs.
    #[error(transparent)]
    OpenFiles(#[from] TooFewOpenFiles),
    /// The data directory cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// Its replicas cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A listener cannot be bound.
    #[error(
        "cannot listen on {address} ({what}): {source}; is another broker running, or the address of another host?"
    )]
    Bind {
        what: String,
        address: String,
        source: std::io::Error,
    },
    /// Raft did not start.
    #[error(transparent)]
    Metadata(#[from] tidelog_metadata::StartError),
    /// A thread of this process broke.
    #[error("starting: {0}")]
    Internal(String),
}

impl StartError {
    /// Whether the data directory cannot be used, however often the broker is started: damaged, of
    /// another broker or cluster, or of another format.
    pub fn is_unusable_directory(&self) -> bool {
        match self {
            Self::Open(error) => error.is_lasting(),
            Self::Metadata(tidelog_metadata::StartError::Database(error)) => error.is_lasting(),
            _ => false,
        }
    }
}

/// A running broker. Dropped without [`Server::shutdown`] it stops as if killed: nothing
/// acknowledged is lost.
pub struct Server {
    addresses: Addresses,
    store: Arc<RocksStore>,
    metadata: Metadata,
    controller: Controller,
    replicas: Arc<ReplicaManager>,
    links: Arc<Links>,
    registration: Arc<OnceLock<Registration>>,
    health: Arc<dyn Health>,
    /// How often it speaks to the metadata leader.
    heartbeat: Duration,
    failure: watch::Receiver<Option<String>>,
    hanging: Hanging,
    tasks: TaskTracker,
    /// Cancelled when the broker is asked to stop: nobody is to be told that it is not ready.
    stopping: CancellationToken,
    /// Ends what serves clients.
    stop_clients: CancellationToken,
    /// Ends everything else; the parent of every other token.
    stop: CancellationToken,
}

impl Server {
    /// Starts a broker on the current tokio runtime.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        let started = tokio::time::Instant::now();
        tell_start(&config);
        let files = OpenFiles::of_this_process(&config)?;
        let stop = CancellationToken::new();
        let stop_if_it_fails = stop.clone().drop_guard();
        let stop_clients = stop.child_token();
        let tasks = TaskTracker::new();
        let metrics = Arc::new(Metrics::new());
        let entrances = Entrances::new(&config, &files, Arc::clone(&metrics), tasks.clone());
        let standing = Standing::starting("opening the store");
        let Opened { bound, store, events } =
            Opened::open(&config, &files, &entrances, &standing, stop.clone()).await?;
        let addresses = bound.addresses();
        standing.goes_on_with("opening the metadata");
        let metadata = match start_metadata(&config, &store).await {
            Ok(metadata) => metadata,
            Err(error) => {
                close_store(store).await;
                return Err(error);
            }
        };
        let clock = WallClock::default();
        let controller = Controller::start(metadata.clone(), controller_config(&config), clock.clone());
        let (fatal, failure) = Fatal::new();
        let disk = watch_disk(&config, &store).await;
        let registration = Arc::new(OnceLock::<Registration>::new());
        let groups = GroupsSlot::default();
        let hooks = hooks::hooks(
            &metadata,
            &fatal,
            (disk.handle(), clock.clone()),
            Arc::clone(&registration),
            Arc::clone(&groups),
        );
        standing.goes_on_with("loading the replicas");
        let replicas = match load_replicas(&config, &store, events, hooks).await {
            Ok(replicas) => replicas,
            Err(error) => {
                controller.shutdown().await;
                metadata.shutdown().await;
                close_store(store).await;
                return Err(error);
            }
        };

        let (topics, group_service) =
            start_groups(&config, &metadata, &replicas, &tasks, stop_clients.clone());
        let _ = groups.set(group_service.clone());
        let links = Links::start(&replicas, metadata.peers().clone(), stop.child_token());

        let (hanging_now, hanging) = watch::channel(None);
        let health: Arc<dyn Health> = Arc::new(BrokerHealth::new(
            metadata.clone(),
            Arc::clone(&replicas),
            Arc::clone(&registration),
            hanging.clone(),
            disk.handle(),
        ));
        let services = Services {
            metadata: metadata.clone(),
            controller: controller.clone(),
            replicas: Arc::clone(&replicas),
            groups: group_service,
            metrics,
            health: Arc::clone(&health),
            registration: Arc::clone(&registration),
            disk: disk.handle(),
            hanging: hanging.clone(),
            about: about(&config, Arc::clone(&health), disk.handle()),
            settings: TopicSettings {
                defaults: config.topic_defaults,
                voters: Arc::new(config.voters.clone()),
                clock,
            },
            kafka: config.kafka,
            entrances,
            standing,
            stop_clients: stop_clients.clone(),
            stop: stop.clone(),
            tasks: tasks.clone(),
        };
        let bring_up = follow::BringUp {
            metadata: metadata.clone(),
            store: Arc::clone(&store),
            replicas: Arc::clone(&replicas),
            registration: Arc::clone(&registration),
            registration_config: registration_config(&config, &bound, &store, &replicas),
            topics,
            fatal,
            stopping: stop_clients.clone(),
        };
        services.serve(bound);
        let stall = stall_watch(&config, &bring_up, hanging_now);
        tasks.spawn(stall.run(stop_clients.child_token()));
        follow::start(&tasks, bring_up, disk, stop_if_it_fails.disarm());
        let stopping = stop_clients.child_token();
        tasks.spawn(readiness::tell(Arc::clone(&health), started, stopping.clone()));
        Ok(Self {
            addresses,
            store,
            metadata,
            controller,
            replicas,
            links,
            registration,
            health,
            heartbeat: config.replication.heartbeat,
            failure,
            hanging,
            tasks,
            stopping,
            stop_clients,
            stop,
        })
    }

    /// What was bound.
    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Waits until the broker is part of its cluster and serves, as `/readyz` says.
    pub async fn ready(&self) {
        let mut looks = tokio::time::interval(READY_INTERVAL);
        while !self.health.unready_reasons().is_empty() {
            looks.tick().await;
        }
    }

    /// Waits until the broker must stop, and says why. Never answers while it is healthy.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.clone();
        let reason = failure.wait_for(Option::is_some).await;
        reason
            .ok()
            .and_then(|reason| reason.clone())
            .unwrap_or_else(|| "the broker's tasks ended".to_owned())
    }

    /// What this broker's disk hangs on, if it does. Then nothing that closes its databases ends.
    pub fn hangs_on(&self) -> Option<String> {
        self.hanging.borrow().clone()
    }

    /// Stops in order (R11): hands leaderships over, ends clients' streams, leaves the cluster,
    /// marks the directory clean. Without a metadata leader, as when the last broker of a cluster
    /// stops, there is nobody to hand anything over to, and it waits for nobody.
    pub async fn shutdown(self) {
        self.stopping.cancel();
        let registration = self.registration.get();
        let mut is_led = true;
        if let Some(registration) = registration {
            let drain = registration.drain(DRAIN_TIMEOUT);
            match readiness::while_led(&*self.health, self.heartbeat, drain).await {
                Some(Ok(_)) => {}
                Some(Err(error)) => tracing::warn!(%error, "leaderships were not handed over"),
                None => {
                    is_led = false;
                    tracing::warn!("nobody leads the metadata: leaderships are not handed over");
                }
            }
        }
        self.stop_clients.cancel();
        let timeout = if is_led { STEP_TIMEOUT } else { Duration::ZERO };
        if let Some(registration) = registration
            && let Err(error) = registration.leave(timeout).await
            && is_led
        {
            tracing::warn!(%error, "the cluster was not told; it will notice");
        }
        self.stop().await;
    }

    /// Stops all brokers of a process in order, and tells nobody: none is left to take over.
    pub async fn stop_together(servers: Vec<Self>) {
        // What they still say to each other would end in warnings.
        for server in &servers {
            server.metadata.fall_silent();
        }
        join_all(servers.into_iter().map(Self::stop)).await;
    }

    async fn stop(self) {
        self.stop_clients.cancel();
        self.replicas.fence();
        self.replicas.checkpoint();
        self.close().await;
    }

    /// Stops at once, after [`failed`](Self::failed): serves nothing more, hands nothing over, and
    /// closes the databases. A process that ended while one of them still closes on a thread of its
    /// own would be ended by RocksDB's statics going first.
    pub async fn abandon(self) {
        self.stop_clients.cancel();
        self.replicas.fence();
        self.close().await;
    }

    /// Ends everything that runs, and closes the databases.
    async fn close(&self) {
        self.controller.shutdown().await;
        self.metadata.shutdown().await;
        self.stop.cancel();
        self.tasks.close();
        let settled = async {
            self.tasks.wait().await;
            self.links.drained().await;
            self.replicas.drained().await;
        };
        if tokio::time::timeout(CLOSE_TIMEOUT, settled).await.is_err() {
            tracing::debug!("some streams did not end by themselves");
        }
        close_store(Arc::clone(&self.store)).await;
        tracing::info!("broker stopped");
    }
}

/// Closes the record database, and waits for that.
async fn close_store(store: Arc<RocksStore>) {
    match tokio::task::spawn_blocking(move || store.close()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::error!(%error, "the store did not close in order"),
        Err(error) => tracing::error!(%error, "the store did not close in order"),
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// What a broker holds before anything of it runs: what cannot be held is an error.
struct Opened {
    bound: Bound,
    store: Arc<RocksStore>,
    events: Arc<StoreEvents>,
}

impl Opened {
    /// The HTTP listener serves from here on until the token is cancelled.
    async fn open(
        config: &Config,
        files: &OpenFiles,
        entrances: &Entrances,
        standing: &Arc<Standing>,
        stop: CancellationToken,
    ) -> Result<Self, StartError> {
        data_dir::make(&config.data_dir)?;
        let (bound, http) = Bound::bind(config).await?;
        entrances.serve_http(config, &bound, http, Arc::clone(standing), stop);
        let events = StoreEvents::new();
        let store = open_store(config, files, Arc::clone(&events)).await?;
        let written = bound.addresses().write(&config.data_dir);
        written.map_err(|source| StartError::DataDir {
            path: config.data_dir.clone(),
            source,
        })?;
        Ok(Self { bound, store, events })
    }
}

/// The first line of a broker's log: what it is, and what it was told.
fn tell_start(config: &Config) {
    tracing::info!(
        broker = config.broker_id.get(),
        version = config.version,
        data_dir = %config.data_dir.display(),
        memory_budget_bytes = config.memory_budget_bytes,
        voters = config.voters.len(),
        peer_address = config.peer_advertise,
        http_address = config.http_bind,
        "starting"
    );
    if config.open_network {
        tracing::warn!(
            "other hosts can connect, and nobody has to say who they are: every host that the network lets in may read, \
             write and delete everything"
        );
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StartError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| StartError::Internal(error.to_string()))
}

async fn open_store(
    config: &Config,
    files: &OpenFiles,
    events: Arc<StoreEvents>,
) -> Result<Arc<RocksStore>, StartError> {
    let mut options = RocksOptions::new(config.broker_id, None, DirectoryId(Uuid::new_v4()));
    options.memory_budget = config.memory_budget_bytes as usize;
    options.max_open_files = files.store;
    options.keeps_ballast = config.keeps_ballast;
    options.reserve_bytes = config.reserve_bytes.unwrap_or(0);
    let dir = config.data_dir.clone();
    Ok(blocking(move || RocksStore::open(&dir, options, events)).await??)
}

async fn start_metadata(config: &Config, store: &RocksStore) -> Result<Metadata, StartError> {
    let voters = || {
        config
            .voters
            .iter()
            .map(|voter| (voter.id, voter.address.clone()))
    };
    let directory = store.directory();
    let metadata = MetadataConfig {
        broker: config.broker_id,
        directory: directory.directory,
        cluster: directory.cluster,
        path: config.data_dir.join("metadata"),
        voters: voters().collect(),
        peer_address: config.peer_advertise.clone(),
        raft: RaftConfig {
            heartbeat: config.raft.heartbeat,
            election_min: config.raft.election_min,
            election_max: config.raft.election_max,
            ..RaftConfig::default()
        },
    };
    let peers = PeerPool::new(config.broker_id, voters());
    Ok(Metadata::start(metadata, peers).await?)
}

fn registration_config(
    config: &Config,
    bound: &Bound,
    store: &RocksStore,
    replicas: &ReplicaManager,
) -> RegistrationConfig {
    RegistrationConfig {
        peer_address: config.peer_advertise.clone(),
        listeners: bound.advertised(),
        timings: controller_config(config),
        disk: store.waits(),
        acted: replicas.acted_index(),
        clock: replicas.clock().clone(),
    }
}

/// The coordinators, and where they are told of topics.
fn start_groups(
    config: &Config,
    metadata: &Metadata,
    replicas: &Arc<ReplicaManager>,
    tasks: &TaskTracker,
    stop_clients: CancellationToken,
) -> (watch::Sender<Arc<Topics>>, Groups<ReplicaLog>) {
    let (topics, topics_view) = watch::channel(Arc::new(topics_of(&metadata.image())));
    let images = metadata.clone();
    let log = ReplicaLog::new(
        replicas,
        Arc::new(move || images.image()),
        TopicName::consumer_offsets(),
    );
    let config = group_config(config);
    let groups = Groups::new(Arc::new(log), config, topics_view, tasks.clone(), stop_clients);
    (topics, groups)
}

async fn watch_disk(config: &Config, store: &Arc<RocksStore>) -> DiskWatch {
    let probed = Arc::clone(store);
    DiskWatch::new(move || probed.space(), config.reserve_bytes).await
}

fn stall_watch(
    config: &Config,
    broker: &follow::BringUp,
    hanging: watch::Sender<Option<String>>,
) -> StallWatch {
    let records = Database {
        name: "the record database",
        path: config.data_dir.join("db"),
        waits: broker.store.waits(),
    };
    let metadata = Database {
        name: "the metadata database",
        path: config.data_dir.join("metadata"),
        waits: broker.metadata.disk_waits(),
    };
    StallWatch {
        limit: config.stall_limit,
        databases: [records, metadata],
        metadata: broker.metadata.clone(),
        replicas: Arc::clone(&broker.replicas),
        registration: Arc::clone(&broker.registration),
        hanging,
        fatal: broker.fatal.clone(),
    }
}

fn about(config: &Config, health: Arc<dyn Health>, disk: DiskHandle) -> AboutBroker {
    AboutBroker {
        broker: config.broker_id,
        version: config.version.as_str().into(),
        started: Instant::now(),
        heartbeat_interval: config.replication.heartbeat,
        health,
        data_dir: config.data_dir.to_string_lossy().into(),
        disk: Arc::new(move || DiskSpace {
            total_bytes: disk.total_bytes(),
            free_bytes: disk.free_bytes(),
            used_bytes: disk.used_bytes(),
        }),
    }
}

fn controller_config(config: &Config) -> ControllerConfig {
    ControllerConfig {
        session_timeout: config.replication.session,
        heartbeat_interval: config.replication.heartbeat,
        slow_disk: config.replication.slow_disk,
        auto_finalize: config.auto_finalize,
        ..ControllerConfig::default()
    }
}

fn group_config(config: &Config) -> GroupConfig {
    GroupConfig {
        heartbeat_interval: config.groups.heartbeat,
        session_timeout: config.groups.session,
        offsets_retention: config.groups.offsets_retention,
        initial_rebalance_delay: config.groups.initial_rebalance_delay,
        ..GroupConfig::default()
    }
}

async fn load_replicas(
    config: &Config,
    store: &Arc<RocksStore>,
    events: Arc<StoreEvents>,
    hooks: Arc<dyn Hooks>,
) -> Result<Arc<ReplicaManager>, StartError> {
    let settings = Settings {
        lag_time_max: config.replication.lag_time_max,
        ..Settings::default()
    };
    let (local, store) = (config.broker_id, Arc::clone(store));
    let loaded =
        blocking(move || ReplicaManager::new(local, store, events, hooks, Limits::default(), settings))
            .await?;
    Ok(loaded?)
}

#[cfg(test)]
mod tests;
