//! Assembles the coordinators, and the services that the front ends call.

use std::sync::Arc;
use std::time::Instant;

use tidelog_broker::coordinator::{Coordinators, Host};
use tidelog_broker::group::{GroupKind, Groups};
use tidelog_broker::health::Health;
use tidelog_broker::metrics::Metrics;
use tidelog_broker::partition::ReplicaManager;
use tidelog_broker::service::Services;
use tidelog_broker::service::access::authorizer::Authorizer;
use tidelog_broker::service::bucket::BucketService;
use tidelog_broker::service::cluster::ClusterService;
use tidelog_broker::service::cluster::about::AboutBroker;
use tidelog_broker::service::connections::ConnectionService;
use tidelog_broker::service::exchanges::{ExchangeService, ExchangeSettings};
use tidelog_broker::service::groups::{GroupRounds, GroupService};
use tidelog_broker::service::load::LoadService;
use tidelog_broker::service::log::LogService;
use tidelog_broker::service::log::leaders::Leaders;
use tidelog_broker::service::log::succession::Succession;
use tidelog_broker::service::login::Logins;
use tidelog_broker::service::moves::MoveService;
use tidelog_broker::service::publishing::Publisher;
use tidelog_broker::service::queue_partitions::QueuePartitions;
use tidelog_broker::service::queues::QueueService;
use tidelog_broker::service::schemas::SchemaService;
use tidelog_broker::service::security::SecurityService;
use tidelog_broker::service::topics::{TopicService, TopicSettings};
use tidelog_broker::service::transactions::TransactionService;
use tidelog_broker::share::{self, ShareService};
use tidelog_broker::transaction::{self, TransactionPeerService};
use tidelog_broker_amqp::DeadLetters;
use tidelog_broker_grpc::Peers;
use tidelog_fair::Resources;
use tidelog_group::GroupConfig;
use tidelog_metadata::Metadata;
use tidelog_oidc::Providers;
use tidelog_tls::BrokerCerts;
use tidelog_types::limits::COORDINATOR_BYTES;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::disk::DiskHandle;
use crate::config::Config;

/// The components that the services are built on.
pub(super) struct Components<'a> {
    pub(super) config: &'a Config,
    pub(super) metadata: &'a Metadata,
    pub(super) replicas: &'a Arc<ReplicaManager>,
    pub(super) coordinators: &'a Coordinators,
    pub(super) metrics: &'a Arc<Metrics>,
    pub(super) resources: &'a Resources,
    pub(super) health: &'a Arc<dyn Health>,
    pub(super) is_caught_up: watch::Receiver<bool>,
    pub(super) disk: DiskHandle,
    pub(super) certs: Option<Arc<BrokerCerts>>,
    pub(super) providers: Arc<Providers>,
    pub(super) bucket: BucketService,
    pub(super) connections: Arc<ConnectionService>,
    pub(super) tasks: &'a TaskTracker,
    /// Stops the services.
    pub(super) stop: &'a CancellationToken,
}

impl Components<'_> {
    /// Starts the coordinators, the services for clients, and those for other brokers.
    pub(super) fn start_services(self) -> (Services, ShareService, TransactionPeerService) {
        let Self {
            config,
            metadata,
            replicas,
            metrics,
            ..
        } = self;
        let clock = replicas.clock();
        let host = Host {
            metadata,
            replicas,
            resources: self.resources,
            tasks: self.tasks,
            stop: self.stop,
        };
        let groups = GroupKind {
            config: group_config(config),
        };
        let groups = Groups::new(self.coordinators.start(groups, &host));
        let schemas = SchemaService::new(
            metadata.clone(),
            Arc::clone(replicas),
            config.schema_compiler.clone(),
        );
        let validator = schemas.validator(metrics, self.resources);
        let authorizer = Authorizer::new(
            config.security.clone(),
            metadata.subscribe_quietly(),
            Arc::clone(metrics),
        );
        let (dispatcher, shares) = share::start(
            self.coordinators,
            &host,
            groups.clone(),
            Arc::clone(&validator),
            authorizer.clone(),
            (metrics, config.memory_budget_bytes as usize),
        );
        let transactions = tidelog_transaction::Settings {
            max_bytes: coordinator_bytes(config),
            ..config.transactions
        };
        let (coordinators, hanging, markers) =
            transaction::start(self.coordinators, &host, groups.clone(), (transactions, metrics));
        let others = Arc::new(Peers(metadata.peers().clone()));
        let succession = Succession::new(metadata.broker(), others.clone());
        let log = LogService::new(
            (Arc::clone(replicas), &dispatcher),
            (metadata.clone(), succession.clone()),
            coordinators.clone(),
            validator,
            Arc::clone(metrics),
        );
        let reporting = log.clone().report_next_fetches();
        self.tasks
            .spawn(self.stop.clone().run_until_cancelled_owned(reporting));
        let leaders = Leaders::new(metadata.broker(), log.clone(), others);
        let rounds = GroupRounds::new(
            (metadata.clone(), Arc::clone(replicas)),
            groups.clone(),
            leaders.clone(),
            &dispatcher,
        );
        let running = Arc::clone(&rounds).run(Arc::clone(&authorizer));
        self.tasks
            .spawn(self.stop.clone().run_until_cancelled_owned(running));
        let load = LoadService::new(
            metadata.clone(),
            Arc::clone(replicas),
            groups.clone(),
            Arc::clone(&rounds),
            Arc::clone(metrics),
        );
        let settings = TopicSettings {
            defaults: config.topic_defaults,
            clock: clock.clone(),
        };
        self.report_topic_shares();
        let images = metadata.clone();
        let topics = TopicService::new(
            metadata.clone(),
            (leaders.clone(), &dispatcher),
            schemas.clone(),
            (
                QueuePartitions::new(metadata, host.resources, config.memory_budget_bytes as usize),
                host.resources,
            ),
            settings.clone(),
        );
        let queues = QueueService::new(
            metadata.clone(),
            Arc::clone(replicas),
            dispatcher,
            (topics.clone(), leaders, Arc::new(DeadLetters)),
            Arc::clone(metrics),
        );
        self.tasks
            .spawn(Arc::clone(&load).record(queues.clone(), self.stop.clone()));
        let groups = GroupService::new(groups, Arc::new(move || images.image()), self.resources)
            .with_succession(succession)
            .with_rounds(rounds);
        let (exchanges, publisher) = self.start_routing(&host, (&log, &queues), &authorizer);
        let services = Services {
            exchanges,
            publisher,
            transactions: TransactionService::new(
                metadata.clone(),
                (coordinators, hanging),
                log.clone(),
                groups.clone(),
            ),
            log,
            queues,
            schemas,
            topics,
            cluster: ClusterService::new(metadata.clone(), settings, self.about()),
            bucket: self.bucket.clone(),
            connections: Arc::clone(&self.connections),
            moves: MoveService::new(metadata.clone(), Arc::clone(replicas)),
            groups,
            security: SecurityService::new(
                metadata.clone(),
                Arc::clone(&authorizer),
                clock.clone(),
                self.resources.cpu.clone(),
            ),
            load,
            logins: Logins::new(
                authorizer,
                clock.clone(),
                self.is_caught_up.clone(),
                Arc::clone(self.health),
                (self.certs, self.providers),
            ),
            resources: self.resources.clone(),
            metrics: Arc::clone(metrics),
            is_caught_up: self.is_caught_up,
            tasks: self.tasks.clone(),
            stop: self.stop.clone(),
        };
        let (logins, metadata) = (Arc::clone(&services.logins), metadata.clone());
        let cpu = self.resources.cpu.clone();
        let replacing = async move { logins.replace_imported(&metadata, &cpu).await };
        self.tasks
            .spawn(self.stop.clone().run_until_cancelled_owned(replacing));
        (services, shares, markers)
    }

    /// A broker without an AMQP listener needs these too, for the dead letters of its coordinators.
    fn start_routing(
        &self,
        host: &Host<'_>,
        (log, queues): (&LogService, &QueueService),
        authorizer: &Arc<Authorizer>,
    ) -> (ExchangeService, Publisher) {
        let watching = queues.clone().watch_space(Arc::clone(authorizer));
        self.tasks
            .spawn(self.stop.clone().run_until_cancelled_owned(watching));
        let exchanges = ExchangeService::start(
            queues.clone(),
            (self.metadata.clone(), Arc::clone(self.replicas)),
            authorizer,
            ExchangeSettings {
                retention: self.config.amqp_retention,
            },
            (self.tasks, self.stop.clone()),
        );
        let publisher = Publisher::new(
            host,
            (log.clone(), queues.clone(), exchanges.clone()),
            Arc::new(DeadLetters),
            Arc::clone(self.metrics),
            self.config.memory_budget_bytes as usize,
        );
        (exchanges, publisher)
    }

    /// Adds the topics' message ids to the metrics of shared limits.
    fn report_topic_shares(&self) {
        let replicas = Arc::downgrade(self.replicas);
        self.resources
            .report(move || Some(replicas.upgrade()?.id_shares()));
        let replicas = Arc::downgrade(self.replicas);
        self.resources
            .report(move || Some(replicas.upgrade()?.producer_shares()));
    }

    fn about(&self) -> AboutBroker {
        let (config, disk) = (self.config, self.disk.clone());
        AboutBroker {
            broker: config.broker_id,
            version: config.version.as_str().into(),
            started: Instant::now(),
            heartbeat_interval: config.replication.heartbeat,
            health: Arc::clone(self.health),
            data_dir: tidelog_storage::pinned::with_named_paths(&config.data_dir.to_string_lossy()).into(),
            disk: Arc::new(move || disk.space()),
        }
    }
}

/// Returns the memory of one coordinator. One broker may run all 16 of a kind, which take 410 MiB
/// with a budget of 256 MiB. With the default budget, one user has room for 100,000 transactional
/// ids, or for a group that reads 100,000 partitions.
fn coordinator_bytes(config: &Config) -> usize {
    const BASE_BYTES: usize = 128 * 1024 * 1024;
    ((config.memory_budget_bytes as usize).saturating_sub(BASE_BYTES) / 5).max(COORDINATOR_BYTES)
}

fn group_config(config: &Config) -> GroupConfig {
    GroupConfig {
        heartbeat_interval: config.groups.heartbeat,
        session_timeout: config.groups.session,
        offsets_retention: config.groups.offsets_retention,
        initial_rebalance_delay: config.groups.initial_rebalance_delay,
        max_bytes: coordinator_bytes(config),
        ..GroupConfig::default()
    }
}
