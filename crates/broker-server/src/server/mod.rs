//! A whole broker: [`Server::start`] assembles the components, and [`Server::shutdown`] stops them
//! in order.
//!
//! Start-up:
//!
//! 1. All listeners are bound, and the HTTP listener immediately reports "alive, not ready". The
//!    data directory is locked and opened, which may take long. Any failure here is returned before
//!    anything else runs.
//! 2. Raft, the controller and the replicas are started, and the peer listener serves them.
//! 3. The client listeners open. Until the broker is registered, they respond with errors.
//! 4. In the background, the broker forms or finds its cluster, stores the cluster id in its
//!    directory, and registers. Its replicas then follow the metadata.
//!
//! There are no globals and no `process::exit`, so several brokers can run in one process.
//!
//! - `data_dir`: creates the private data directory
//! - `services`: assembles the coordinators, and the services that the front ends call
//! - `bound`, `listener_factory`, `listeners`: binding, connection limits, and the front ends
//! - `bucket`: the object store
//! - `certs`: renewed and revoked certificates
//! - `hooks`: callbacks from the replicas to the broker
//! - `census`: compares the survivors' logs after a recovery
//! - `follow`: the background tasks
//! - `health`, `metrics_collector`, `process_metrics`: the data behind the HTTP listener
//! - `shape`: this broker's rack, and outdated lists of voters
//! - `stall`: handles a stalled disk
//! - `unusable`: answers probes for a broker that cannot run
//! - `readiness`: logs readiness, and limits waiting during a graceful shutdown

mod addresses;
mod bound;
mod bucket;
mod census;
mod certs;
mod data_dir;
mod disk;
mod follow;
mod health;
mod hooks;
mod isr_changes;
mod listener_factory;
mod listeners;
mod metrics_collector;
mod process_metrics;
mod readiness;
mod services;
mod shape;
mod stall;
mod unusable;

use std::path::PathBuf;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use tidelog_broker::coordinator::Coordinators;
use tidelog_broker_amqp::Amqp;
use tidelog_fair::Resources;
use tidelog_log::StoreError;
use tidelog_metadata::forming::{FormError, Formation};
use tidelog_metadata::peer::{PeerPool, PeerTls};
use tidelog_metadata::{Metadata, MetadataConfig, RaftConfig};
use tidelog_replica::Settings;
use tidelog_storage::rocks::release_ballast;
use tidelog_storage::{OpenError, RocksOptions, RocksStore};
use tidelog_tls::{BrokerCerts, CertsError};
use tidelog_types::DirectoryId;
use tidelog_types::advice::HasAdvice;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use listeners::Listeners;
use metrics_collector::MetricsCollector;
use services::Components;

pub use addresses::Addresses;
pub use unusable::serve_unusable;

use tidelog_broker::clock::WallClock;
use tidelog_broker::controller::{
    Controller, ControllerConfig, FoundWrites, Registration, RegistrationConfig,
};
use tidelog_broker::health::Health;
use tidelog_broker::metrics::Metrics;
use tidelog_broker::partition::{Hooks, Limits, ReplicaManager, StoreEvents};
use tidelog_broker::replication::Links;

use crate::config::{Config, SecurityMode};
use crate::http::{ConsoleFactory, StartProgress};
use crate::open_files::{OpenFiles, TooFewOpenFiles};
use bound::BoundListeners;
use disk::DiskWatch;
use health::HealthChecker;
use hooks::Fatal;
use listener_factory::ListenerFactory;
use stall::{Database, StallReceiver, StallWatch};

/// Timeout for moving leaderships away during shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for each later step of a graceful shutdown.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Polling interval while waiting for readiness.
const READY_INTERVAL: Duration = Duration::from_millis(20);
/// Time that open streams are given to end on their own during shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Error from starting a broker.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be created.
    #[error("cannot use the data directory {path} (set by --data-dir): {source}")]
    DataDir { path: PathBuf, source: std::io::Error },
    /// The data directory is a backup, or its recovery was interrupted.
    #[error(
        "{0} is a backup, or its recovery was interrupted; run `tidelog recover` on it (see \
         docs/operating/backup.md). To join a running cluster, start on an empty directory"
    )]
    NotRecovered(PathBuf),
    /// The certificates cannot be used.
    #[error("security.certs: {0}")]
    Certs(#[from] CertsError),
    /// A file or folder that the configuration names cannot be used.
    #[error(transparent)]
    Config(#[from] crate::config::ConfigError),
    #[error(transparent)]
    Restore(#[from] crate::restore::RestoreError),
    /// The open file limit is too low for a broker.
    #[error(transparent)]
    OpenFiles(#[from] TooFewOpenFiles),
    /// The data directory cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The stored replicas cannot be read.
    #[error("{}", .0.for_operator())]
    Store(#[from] StoreError),
    /// A listener cannot be bound.
    #[error(
        "cannot listen on {address} ({what}): {source}; check that the port is free and that the address \
         belongs to this host"
    )]
    Bind {
        what: String,
        address: String,
        source: std::io::Error,
    },
    /// Raft did not start.
    #[error(transparent)]
    Metadata(#[from] tidelog_metadata::StartError),
    /// A blocking task panicked or was cancelled.
    #[error("startup failed: {0}")]
    Internal(String),
}

impl StartError {
    /// True if restarting cannot help, because the data directory is corrupt, belongs to another
    /// broker or cluster, or has another format.
    pub fn is_unusable_directory(&self) -> bool {
        match self {
            Self::NotRecovered(_) => true,
            Self::Open(error) => error.is_lasting(),
            Self::Metadata(tidelog_metadata::StartError::Database(error)) => error.is_lasting(),
            _ => false,
        }
    }

    /// True for `EDQUOT`, which RocksDB reports only as text.
    fn is_over_quota(&self) -> bool {
        tidelog_storage::rocks::is_over_quota(&self.to_string())
    }
}

/// A running broker. Dropping it without [`Server::shutdown`] stops it as if it were killed. No
/// acknowledged data is lost.
pub struct Server {
    addresses: Addresses,
    store: Arc<RocksStore>,
    metadata: Metadata,
    controller: Controller,
    replicas: Arc<ReplicaManager>,
    links: Arc<Links>,
    amqp: Amqp,
    registration: Arc<OnceLock<Registration>>,
    health: Arc<dyn Health>,
    /// Interval between heartbeats to the metadata leader.
    heartbeat: Duration,
    failure: watch::Receiver<Option<String>>,
    hanging: StallReceiver,
    tasks: TaskTracker,
    /// Cancelled when shutdown starts, which suppresses the "not ready" warning.
    stopping: CancellationToken,
    /// Stops the client services.
    stop_clients: CancellationToken,
    /// Stops everything else. Parent of all other tokens.
    stop: CancellationToken,
}

impl Server {
    /// Starts a broker without a console on the current tokio runtime.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        Self::start_with(config, None).await
    }

    /// Starts a broker whose HTTP listener also serves a console.
    pub async fn start_with(mut config: Config, console: Option<ConsoleFactory>) -> Result<Self, StartError> {
        let tasks = TaskTracker::new();
        match Box::pin(Self::attempt(config.clone(), console.clone(), tasks.clone())).await {
            Err(error) if error.is_over_quota() && release_ballast(&config.data_dir) => tracing::warn!(
                "the disk quota of the broker's OS user is used up, so the broker deleted its placeholder file \
                 `ballast` and starts again; raise the quota, or delete topics"
            ),
            result => return result,
        }
        // The HTTP listener must give up its port.
        tasks.close();
        let _ = tokio::time::timeout(STEP_TIMEOUT, tasks.wait()).await;
        config.keeps_ballast = false;
        Box::pin(Self::attempt(config, console, TaskTracker::new())).await
    }

    async fn attempt(
        mut config: Config,
        console: Option<ConsoleFactory>,
        tasks: TaskTracker,
    ) -> Result<Self, StartError> {
        let started = tokio::time::Instant::now();
        log_start(&config);
        LazyLock::force(&process_metrics::STARTED);
        let files = OpenFiles::of_this_process(&config)?;
        let certs = config.load_certs()?.map(Arc::new);
        let data_dir = data_dir::make(&config.data_dir)?;
        config.data_dir.clone_from(&data_dir.held);
        let providers = Arc::new(config.open_providers()?);
        let stop = CancellationToken::new();
        let stop_if_it_fails = stop.clone().drop_guard();
        let stop_clients = stop.child_token();
        let (metrics, resources) = (Arc::new(Metrics::new()), Resources::default());
        metrics.register_resources(&resources);
        let listener_factory = ListenerFactory::new(
            &config,
            &files,
            certs.clone(),
            Arc::clone(&metrics),
            tasks.clone(),
        );
        listener_factory.report_to(&resources);
        let progress = StartProgress::starting("opening the store", config.security.mode);
        let StartupResources {
            bound,
            bucket,
            store,
            events,
        } = StartupResources::open(
            &config,
            (&files, &resources),
            &listener_factory,
            (&progress, console),
            stop.clone(),
        )
        .await?;
        let addresses = bound.addresses();
        let found_writes = FoundWrites::keep(&config.data_dir, store.synced_writes().0);
        progress.set_step("opening the metadata");
        let metadata = match start_metadata(&config, &store, certs.clone(), &resources).await {
            Ok(metadata) => metadata,
            Err(error) => {
                close_store(store).await;
                return Err(error);
            }
        };
        metrics_collector::start(&metrics, &config, &store, &metadata);
        if let Some(certs) = certs.clone() {
            tasks.spawn(certs::follow_revocations(
                Arc::clone(&certs),
                metadata.subscribe(),
                stop.clone(),
            ));
            tasks.spawn(certs::follow_files(certs, Arc::clone(&metrics), stop.clone()));
        }
        let followed = Arc::clone(&providers);
        tasks.spawn(
            stop_clients
                .clone()
                .run_until_cancelled_owned(async move { followed.follow().await }),
        );
        let clock = WallClock::default();
        let controller = Controller::start(
            metadata.clone(),
            controller_config(&config),
            clock.clone(),
            store.waits(),
        );
        let (fatal, failure) = Fatal::new();
        let disk = watch_disk(&config, &store).await;
        let registration = Arc::new(OnceLock::<Registration>::new());
        let coordinators = Coordinators::default();
        let hooks = hooks::hooks(
            &metadata,
            &fatal,
            (disk.handle(), clock),
            Arc::clone(&registration),
            coordinators.clone(),
        );
        progress.set_step("loading the replicas");
        let replicas = match load_replicas(&config, &store, events, hooks, resources.clone()).await {
            Ok(replicas) => replicas,
            Err(error) => {
                controller.shutdown().await;
                metadata.shutdown().await;
                close_store(store).await;
                return Err(error);
            }
        };

        metrics.register_stages(replicas.stages());
        let (points, bucket) = bucket::start(&config, bucket, &metadata, &replicas, (&tasks, &stop_clients));
        points.look_for_successor().await;
        let links = Links::start(&replicas, metadata.peers().clone(), stop.child_token());

        let (hanging_now, hanging) = watch::channel(None);
        let (caught_up, is_caught_up) = watch::channel(false);
        let catching_up = readiness::note_caught_up(Arc::clone(&registration), caught_up);
        tasks.spawn(stop_clients.clone().run_until_cancelled_owned(catching_up));
        let health: Arc<dyn Health> = Arc::new(HealthChecker::new(
            metadata.clone(),
            controller.clone(),
            Arc::clone(&replicas),
            (Arc::clone(&registration), is_caught_up.clone()),
            hanging.clone(),
            (disk.handle(), Arc::clone(&providers)),
        ));
        let (services, shares, transactions) = Components {
            connections: Arc::clone(&listener_factory.connections),
            config: &config,
            metadata: &metadata,
            replicas: &replicas,
            coordinators: &coordinators,
            metrics: &metrics,
            resources: &resources,
            health: &health,
            is_caught_up,
            disk: disk.handle(),
            certs,
            providers: Arc::clone(&providers),
            bucket,
            tasks: &tasks,
            stop: &stop_clients,
        }
        .start_services();
        let bring_up = follow::BringUp {
            metadata: metadata.clone(),
            store: Arc::clone(&store),
            replicas: Arc::clone(&replicas),
            registration: Arc::clone(&registration),
            registration_config: registration_config(&config, &bound, &store, &replicas, found_writes),
            scrub: config.scrub,
            data_dir,
            configured_voters: config.voters.iter().map(|voter| voter.id).collect(),
            coordinators,
            fatal,
            stopping: stop_clients.clone(),
        };
        let amqp = Amqp::new(services.clone());
        let listeners = Listeners {
            amqp: &amqp,
            services: &services,
            shares: &shares,
            points: &points,
            transactions: &transactions,
            kafka: config.kafka,
            sqs: config.sqs,
            hosts: listener_factory::hosts(&config),
            metadata: &metadata,
            controller: &controller,
            replicas: &replicas,
            hanging: &hanging,
            disk: disk.handle(),
            factory: &listener_factory,
            stop: &stop,
        };
        listeners.serve(bound);
        let collector = MetricsCollector {
            metadata: metadata.clone(),
            controller: controller.clone(),
            replicas: Arc::clone(&replicas),
            disk: disk.handle(),
            hanging: hanging.clone(),
            load: Arc::clone(&services.load),
            queues: services.queues.clone(),
            bucket: services.bucket.clone(),
            providers,
        };
        let cpu = services.resources.cpu.clone();
        progress.access.set_services(services);
        progress.set_running(Arc::clone(&health), Arc::new(collector), cpu);
        let stall = stall_watch(&config, &bring_up, hanging_now);
        tasks.spawn(stall.run(stop_clients.child_token()));
        follow::start(&tasks, bring_up, disk, stop_if_it_fails.disarm());
        let stopping = stop_clients.child_token();
        tasks.spawn(readiness::log_changes(
            Arc::clone(&health),
            started,
            stopping.clone(),
        ));
        Ok(Self {
            addresses,
            store,
            metadata,
            controller,
            replicas,
            links,
            amqp,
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

    /// Returns the bound addresses.
    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Waits until the broker has joined its cluster and serves, by the criteria of `/readyz`.
    pub async fn ready(&self) {
        let mut checks = tokio::time::interval(READY_INTERVAL);
        while !self.health.unready_reasons().is_empty() {
            checks.tick().await;
        }
    }

    /// Waits until the broker must stop, and returns the reason. Never returns while the broker is
    /// healthy.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.clone();
        let reason = failure.wait_for(Option::is_some).await;
        reason
            .ok()
            .and_then(|reason| reason.clone())
            .unwrap_or_else(|| "the broker's background tasks ended".to_owned())
    }

    /// True if the broker has [`failed`](Self::failed) because the cluster has removed it, or knows
    /// of a newer data directory. A restart cannot help.
    pub fn is_removed(&self) -> bool {
        matches!(
            self.metadata.formation(),
            Formation::Refused(FormError::Replaced { .. })
        ) || self.registration.get().is_some_and(Registration::is_barred)
    }

    /// If this broker's disk is stalled, returns a description of the stalled operation. In that
    /// case the databases must not be closed, because closing would block forever.
    pub fn hangs_on(&self) -> Option<String> {
        self.hanging.borrow().clone()
    }

    /// Shuts down gracefully (R11): hands over partition leaderships, ends client streams, leaves
    /// the cluster, and marks the data directory as cleanly closed. If there is no metadata leader,
    /// for example because this is the last running broker, the handover is skipped without
    /// waiting.
    pub async fn shutdown(self) {
        self.stopping.cancel();
        self.amqp.drain().await;
        let registration = self.registration.get();
        let mut is_led = true;
        if let Some(registration) = registration {
            let drain = registration.drain(DRAIN_TIMEOUT);
            match readiness::while_led(&*self.health, self.heartbeat, drain).await {
                Some(Ok(_)) => {}
                Some(Err(error)) => {
                    tracing::warn!(
                        error = error.fact(),
                        "this broker is stopping without handing over its partition leaderships; those \
                         partitions are unavailable until they get new leaders"
                    );
                }
                None => {
                    is_led = false;
                    tracing::warn!(
                        "this broker is stopping without handing over its partition leaderships, because \
                         there is no metadata leader; those partitions are unavailable until they get new \
                         leaders"
                    );
                }
            }
        }
        self.stop_clients.cancel();
        let timeout = if is_led { STEP_TIMEOUT } else { Duration::ZERO };
        if let Some(registration) = registration
            && let Err(error) = registration.leave(timeout).await
            && is_led
        {
            tracing::warn!(
                error = error.fact(),
                "cannot notify the cluster of this shutdown; no action is needed, because the other \
                 brokers detect a stopped broker on their own"
            );
        }
        self.stop().await;
    }

    /// Cleanly stops all brokers that run in one process. Leaderships are not handed over, because
    /// no broker is left to take them.
    pub async fn stop_together(servers: Vec<Self>) {
        join_all(servers.iter().map(|server| server.amqp.drain())).await;
        // Stop all heartbeats first. Further traffic between the stopping brokers would only cause
        // warnings.
        for server in &servers {
            server.metadata.stop_heartbeats();
        }
        join_all(servers.into_iter().map(Self::stop)).await;
    }

    async fn stop(self) {
        self.stop_clients.cancel();
        self.replicas.fence();
        self.replicas.checkpoint();
        self.close().await;
    }

    /// Stops the broker immediately after [`failed`](Self::failed) has returned. It stops serving
    /// and closes the databases, without handing over leaderships. The process must not exit before
    /// this completes: if a database is still closing on another thread, the destruction of
    /// RocksDB's static objects crashes the process.
    pub async fn abandon(self) {
        self.stop_clients.cancel();
        self.replicas.fence();
        self.close().await;
    }

    /// Stops all tasks and closes the databases.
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
            tracing::debug!(
                "this broker is stopping although some requests are unfinished; no action is needed"
            );
        }
        close_store(Arc::clone(&self.store)).await;
        tracing::info!("broker stopped");
    }
}

/// Closes the record database and waits until it is closed.
async fn close_store(store: Arc<RocksStore>) {
    match tokio::task::spawn_blocking(move || store.close()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::error!(
                error = error.fact(),
                "storage did not close cleanly, so the next start will recover the partition logs; check \
                 the disk"
            );
        }
        Err(error) => {
            tracing::error!(
                error = error.to_string(),
                "closing the storage was interrupted; the partition logs will be recovered at the next \
                 start"
            );
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// The sockets and the store, which a broker acquires before anything else runs.
struct StartupResources {
    bound: BoundListeners,
    bucket: Option<tidelog_bucket::Bucket>,
    store: Arc<RocksStore>,
    events: Arc<StoreEvents>,
}

impl StartupResources {
    /// Binds the listeners and opens the store. Also starts the HTTP listener, which serves until
    /// `stop` is cancelled.
    async fn open(
        config: &Config,
        (files, resources): (&OpenFiles, &Resources),
        listener_factory: &ListenerFactory,
        (progress, console): (&Arc<StartProgress>, Option<ConsoleFactory>),
        stop: CancellationToken,
    ) -> Result<Self, StartError> {
        let (bound, http) = BoundListeners::bind(config).await?;
        listener_factory.serve_http(config, &bound, http, (Arc::clone(progress), console), stop);
        let bucket = bucket::open(config, progress, resources.clone()).await?;
        let events = StoreEvents::new();
        let store = open_store(config, files, Arc::clone(&events)).await?;
        let written = bound.addresses().write(&config.data_dir);
        written.map_err(|source| StartError::DataDir {
            path: config.data_dir.clone(),
            source,
        })?;
        Ok(Self {
            bound,
            bucket,
            store,
            events,
        })
    }
}

/// Logs the broker's first line, with its identity and main settings.
fn log_start(config: &Config) {
    tracing::info!(
        broker = config.broker_id.get(),
        version = config.version,
        data_dir = %config.data_dir.display(),
        memory_budget_bytes = config.memory_budget_bytes,
        voters = config.voters.len(),
        security = ?config.security.mode,
        peer_address = config.peer_advertise,
        http_address = config.http_bind,
        "starting"
    );
    if config.security.open_network {
        tracing::warn!("authentication is off: any host that can connect has full access");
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
    blocking(move || data_dir::open_store(&dir, options, events)).await?
}

async fn start_metadata(
    config: &Config,
    store: &RocksStore,
    certs: Option<Arc<BrokerCerts>>,
    resources: &Resources,
) -> Result<Metadata, StartError> {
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
        path: config.data_dir.join(tidelog_metadata::FOLDER),
        voters: voters().collect(),
        peer_address: config.peer_advertise.clone(),
        raft: RaftConfig {
            heartbeat: config.raft.heartbeat,
            election_min: config.raft.election_min,
            election_max: config.raft.election_max,
            ..RaftConfig::default()
        },
    };
    let tls = certs.map(|certs| PeerTls {
        certs,
        allows_plain_text: config.security.mode == SecurityMode::Migrating,
    });
    let peers = PeerPool::with_tls(config.broker_id, voters(), tls);
    Ok(Metadata::start(metadata, peers, resources).await?)
}

fn registration_config(
    config: &Config,
    bound: &BoundListeners,
    store: &Arc<RocksStore>,
    replicas: &ReplicaManager,
    found_writes: FoundWrites,
) -> RegistrationConfig {
    let counted = Arc::downgrade(store);
    RegistrationConfig {
        found_writes,
        synced_writes: Arc::new(move || counted.upgrade().map_or(0, |store| store.synced_writes().1)),
        peer_address: config.peer_advertise.clone(),
        listeners: bound.advertised(),
        rack: config.rack.clone(),
        timings: controller_config(config),
        disk: store.waits(),
        purged: replicas.purged_index(),
        clock: replicas.clock().clone(),
    }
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
        path: broker.data_dir.named.join("db"),
        waits: broker.store.waits(),
    };
    let metadata = Database {
        name: "the metadata database",
        path: broker.data_dir.named.join(tidelog_metadata::FOLDER),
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

fn controller_config(config: &Config) -> ControllerConfig {
    ControllerConfig {
        session_timeout: config.replication.session,
        heartbeat_interval: config.replication.heartbeat,
        slow_disk: config.replication.slow_disk,
        auto_finalize: config.auto_finalize,
        replace_after: config.replace_after,
        ..ControllerConfig::default()
    }
}

async fn load_replicas(
    config: &Config,
    store: &Arc<RocksStore>,
    events: Arc<StoreEvents>,
    hooks: Arc<dyn Hooks>,
    resources: Resources,
) -> Result<Arc<ReplicaManager>, StartError> {
    /// One user's part has room for two of the largest fetches.
    const MIN_FETCH_BYTES: u64 = 160 * 1024 * 1024;
    /// A broker remembers one producer of one partition for each this many bytes of its memory
    /// budget.
    const BUDGET_PER_PRODUCER: u64 = 400;
    let settings = Settings {
        lag_time_max: config.replication.lag_time_max,
        ..Settings::default()
    };
    let (local, store) = (config.broker_id, Arc::clone(store));
    let mut limits = Limits::default();
    limits.fetch_response_bytes = (config.memory_budget_bytes / 8 * 5)
        .clamp(MIN_FETCH_BYTES, limits.fetch_response_bytes.into()) as u32;
    limits.producers = limits
        .producers
        .max((config.memory_budget_bytes / BUDGET_PER_PRODUCER) as usize);
    let limits = (limits, resources);
    let loaded = blocking(move || ReplicaManager::new(local, store, events, hooks, limits, settings)).await?;
    Ok(loaded?)
}

#[cfg(test)]
mod tests;
