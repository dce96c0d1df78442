//! Sets up the services of the client and peer listeners.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use tidelog_metadata::Metadata;
use tidelog_metadata::peer::{IdentityCheck, is_from_broker};
use tidelog_proto::v1::admin_server::AdminServer;
use tidelog_proto::v1::groups_server::GroupsServer;
use tidelog_proto::v1::log_server::{Log, LogServer};
use tidelog_proto::v1::security_server::SecurityServer;
use tidelog_types::limits::MAX_GRPC_MESSAGE_BYTES;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::interceptor::InterceptedService;
use tonic::service::{Interceptor, InterceptorLayer, Routes};
use tonic::{Request, Status};

use super::bound::{BoundClients, BoundListeners};
use super::disk::DiskHandle;
use super::listener_factory::ListenerFactory;
use super::metrics_collector::MetricsCollector;
use super::readiness;
use super::reflection::with_reflection;
use super::stall::StallReceiver;
use crate::config::{KafkaSettings, SecurityMode};
use crate::controller::{Controller, Registration};
use crate::coordinator::ReplicaLog;
use crate::group::Groups;
use crate::grpc::admin::AdminApi;
use crate::grpc::callers::Callers;
use crate::grpc::cluster_check::ClusterIdCheck;
use crate::grpc::for_brokers::OffsetsForBrokers;
use crate::grpc::groups::GroupsApi;
use crate::grpc::log::LogApi;
use crate::grpc::other_brokers::Peers;
use crate::grpc::security::SecurityApi;
use crate::grpc::{deadline, login};
use crate::health::Health;
use crate::http::StartProgress;
use crate::kafka::{Kafka, KafkaApi, RefusedRequests};
use crate::metrics::Metrics;
use crate::net::grpc_fallback::not_for_clients;
use crate::net::sniff::ListenerHint;
use crate::partition::ReplicaManager;
use crate::replication::ReplicationService;
use crate::service::Listener as ListenerName;
use crate::service::access::authorizer::Authorizer;
use crate::service::cluster::about::AboutBroker;
use crate::service::groups::GroupService;
use crate::service::load::LoadService;
use crate::service::log::LogService;
use crate::service::log::leaders::Leaders;
use crate::service::login::Logins;
use crate::service::security::SecurityService;
use crate::service::topics::{TopicService, TopicSettings};
use crate::ticks;

/// Maximum size of a health request, which needs no login, in bytes.
const MAX_HEALTH_REQUEST_BYTES: usize = 1024;

/// The services shared by all client listeners.
#[derive(Clone)]
struct ForClients {
    log: LogService,
    topics: TopicService,
    groups: GroupService,
    security: SecurityService,
    load: Arc<LoadService>,
    logins: Arc<Logins>,
    /// True once the broker has caught up with the metadata after its start.
    is_caught_up: watch::Receiver<bool>,
}

/// The components that the listeners serve.
pub(super) struct Services {
    pub(super) metadata: Metadata,
    pub(super) controller: Controller,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) groups: Groups<ReplicaLog>,
    pub(super) authorizer: Arc<Authorizer>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) health: Arc<dyn Health>,
    pub(super) registration: Arc<OnceLock<Registration>>,
    pub(super) disk: DiskHandle,
    pub(super) hanging: StallReceiver,
    pub(super) about: AboutBroker,
    pub(super) settings: TopicSettings,
    pub(super) kafka: KafkaSettings,
    pub(super) listener_factory: ListenerFactory,
    /// The startup progress that the HTTP listener reports.
    pub(super) progress: Arc<StartProgress>,
    /// Stops the client services.
    pub(super) stop_clients: CancellationToken,
    /// Stops all other services.
    pub(super) stop: CancellationToken,
    pub(super) tasks: TaskTracker,
}

impl Services {
    /// Serves clients and other brokers until their tokens are cancelled. Also marks the broker as
    /// running for the HTTP listener.
    pub(super) fn serve(&self, bound: BoundListeners) {
        let log = LogService::new(
            Arc::clone(&self.replicas),
            self.metadata.clone(),
            Arc::clone(&self.metrics),
        );
        let local = self.metadata.broker();
        let others = Peers(self.metadata.peers().clone());
        let leaders = Leaders::new(local, log.clone(), Arc::new(others));
        self.serve_peers(&bound.hints.peer, bound.peer, log.clone());
        let services = self.for_clients(log, leaders);
        for clients in bound.clients {
            self.serve_clients(clients, services.clone(), &bound.hints.client);
        }
        let refused = RefusedRequests::register(&self.metrics);
        for clients in bound.kafka {
            self.serve_kafka(clients, services.clone(), &refused, &bound.hints.kafka);
        }
        self.progress
            .access
            .set_services(services.logins, services.security);
        self.progress.set_running(
            Arc::clone(&self.health),
            Arc::new(self.metrics_collector(services.load)),
        );
    }

    fn for_clients(&self, log: LogService, leaders: Leaders) -> ForClients {
        let images = self.metadata.clone();
        let (caught_up, is_caught_up) = watch::channel(false);
        let registration = Arc::clone(&self.registration);
        let stop = self.stop_clients.clone();
        self.tasks.spawn(async move {
            let caught_up_once = readiness::caught_up(&registration);
            if stop.run_until_cancelled(caught_up_once).await.is_some() {
                caught_up.send_replace(true);
            }
        });
        let load = LoadService::new(
            self.metadata.clone(),
            Arc::clone(&self.replicas),
            self.groups.clone(),
            leaders.clone(),
            Arc::clone(&self.metrics),
        );
        self.tasks
            .spawn(Arc::clone(&load).record(self.stop_clients.clone()));
        ForClients {
            load,
            logins: Logins::new(
                Arc::clone(&self.authorizer),
                self.settings.clock.clone(),
                is_caught_up.clone(),
                Arc::clone(&self.health),
                self.listener_factory.certs.clone(),
            ),
            is_caught_up,
            log,
            topics: TopicService::new(
                self.metadata.clone(),
                leaders,
                self.settings.clone(),
                self.about.clone(),
            ),
            groups: GroupService::new(self.groups.clone(), Arc::new(move || images.image())),
            security: SecurityService::new(
                self.metadata.clone(),
                Arc::clone(&self.authorizer),
                self.settings.clock.clone(),
            ),
        }
    }

    fn metrics_collector(&self, load: Arc<LoadService>) -> MetricsCollector {
        MetricsCollector {
            metadata: self.metadata.clone(),
            replicas: Arc::clone(&self.replicas),
            metrics: Arc::clone(&self.metrics),
            disk: self.disk.clone(),
            hanging: self.hanging.clone(),
            load,
        }
    }

    fn serve_peers(&self, hint: &Arc<ListenerHint>, socket: TcpListener, log: LogService) {
        let replication = ReplicationService::server(
            Arc::clone(&self.replicas),
            self.hanging.clone(),
            self.stop.clone(),
        );
        let check = self.metadata.peers().check();
        let log = LogApi::new(log, Callers::brokers(), self.stop_clients.clone());
        let log = PeersOnly {
            check: check.clone(),
            hint: Arc::clone(hint),
        }
        .guarding(log_server(OffsetsForBrokers(log)));
        let services = Routes::new(self.metadata.raft_service())
            .add_service(self.metadata.propose_service())
            .add_service(self.controller.service())
            .add_service(InterceptedService::new(replication, check))
            .add_service(log);
        let routes = with_fallback(services, hint, not_for_clients).layer(from_fn(deadline::enforce));
        let listener = self.listener_factory.for_peers(socket, Arc::clone(hint), routes);
        self.tasks.spawn(listener.serve(self.stop.clone()));
    }

    fn serve_kafka(
        &self,
        clients: BoundClients,
        services: ForClients,
        refused: &RefusedRequests,
        hint: &Arc<ListenerHint>,
    ) {
        let BoundClients {
            name,
            address,
            socket,
        } = clients;
        tracing::info!(listener = name, address, "serving Kafka's clients");
        let ForClients {
            log,
            topics,
            groups,
            security,
            logins,
            is_caught_up,
            ..
        } = services;
        let protocol = Kafka::new(KafkaApi {
            log,
            topics,
            groups,
            security,
            listener: ListenerName::for_clients(&name, &self.authorizer),
            settings: self.kafka,
            refused_requests: refused.clone(),
            logins,
            is_caught_up,
            stop: self.stop_clients.clone(),
        });
        let at = (socket, Arc::clone(hint));
        let lost = with_fallback(Routes::default(), hint, not_for_clients);
        let listener = self.listener_factory.for_kafka(&name, at, protocol, lost);
        self.tasks.spawn(listener.serve(self.stop_clients.clone()));
    }

    fn serve_clients(&self, clients: BoundClients, services: ForClients, hint: &Arc<ListenerHint>) {
        let BoundClients {
            name,
            address,
            socket,
        } = clients;
        tracing::info!(listener = name, address, "serving clients");
        let logins = services.logins;
        let peers = self.metadata.peers().clone();
        let check = ClusterIdCheck::new(peers, self.metadata.broker(), &address);
        let callers = Callers::clients(ListenerName::for_clients(&name, &self.authorizer));
        let log = LogApi::new(services.log, callers.clone(), self.stop_clients.clone());
        let admin = AdminApi::new(services.topics, services.load, callers.clone());
        let security = SecurityApi::new(services.security, callers.clone());
        let groups = GroupsApi::new(services.groups, callers, self.tasks.clone());
        let (health_reporter, health) = tonic_health::server::health_reporter();
        let services = Routes::new(log_server(log))
            .add_service(AdminServer::new(admin))
            .add_service(GroupsServer::new(groups))
            .add_service(SecurityServer::new(security))
            .add_service(health.max_decoding_message_size(MAX_HEALTH_REQUEST_BYTES));
        let mut routes = with_fallback(with_reflection(services), hint, Status::unimplemented)
            .layer(axum::middleware::map_response(crate::grpc::encoded::substitute))
            .layer(InterceptorLayer::new(check));
        if logins.mode() != SecurityMode::Open {
            routes = routes.layer(from_fn_with_state(logins, login::require));
        }
        let routes = routes.layer(from_fn(deadline::enforce));
        let hint = Arc::clone(hint);
        let listener = self.listener_factory.for_clients(&name, socket, hint, routes);
        let stop = self.stop_clients.clone();
        self.tasks.spawn(listener.serve(stop.clone()));
        self.tasks
            .spawn(report_health(health_reporter, Arc::clone(&self.health), stop));
    }
}

/// Keeps the standard gRPC health service in sync with readiness.
async fn report_health(
    reporter: tonic_health::server::HealthReporter,
    broker: Arc<dyn Health>,
    stop: CancellationToken,
) {
    const INTERVAL: Duration = Duration::from_secs(1);
    let mut ticks = ticks::every(INTERVAL);
    loop {
        let status = if broker.unready_reasons().is_empty() {
            tonic_health::ServingStatus::Serving
        } else {
            tonic_health::ServingStatus::NotServing
        };
        reporter.set_service_status("", status).await;
        if stop.run_until_cancelled(ticks.tick()).await.is_none() {
            return;
        }
    }
}

fn log_server<L: Log>(log: L) -> LogServer<L> {
    LogServer::new(log)
        .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES)
}

/// Routes to `services`, and responds to any other method with the listener's description.
fn with_fallback(services: Routes, hint: &Arc<ListenerHint>, refusal: fn(String) -> Status) -> Router {
    let hint = Arc::clone(hint);
    let other = async move |request: axum::extract::Request| {
        let text = format!("there is no {}: {}", request.uri().path(), hint.sentence());
        refusal(text).into_http::<axum::body::Body>()
    };
    services.into_axum_router().fallback(other)
}

/// Admits calls from brokers, and redirects clients to the right listener.
#[derive(Clone)]
struct PeersOnly {
    check: IdentityCheck,
    hint: Arc<ListenerHint>,
}

impl PeersOnly {
    fn guarding<S>(self, service: S) -> InterceptedService<S, Self> {
        InterceptedService::new(service, self)
    }
}

impl Interceptor for PeersOnly {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        if !is_from_broker(&request) {
            return Err(not_for_clients(self.hint.sentence()));
        }
        self.check.call(request)
    }
}
