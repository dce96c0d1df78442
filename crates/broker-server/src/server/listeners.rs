//! Starts the front ends on the client listeners, and the services of the peer listener.

use std::sync::Arc;

use tidelog_broker::controller::Controller;
use tidelog_broker::partition::ReplicaManager;
use tidelog_broker::points::Points;
use tidelog_broker::replication::ReplicationService;
use tidelog_broker::service::Services;
use tidelog_broker::share::ShareService;
use tidelog_broker::transaction::TransactionPeerService;
use tidelog_broker_amqp::Amqp;
use tidelog_broker_grpc::{client_routes, peer_routes};
use tidelog_broker_kafka::{Kafka, KafkaSettings};
use tidelog_broker_net::sniff::ListenerHint;
use tidelog_broker_registry as registry;
use tidelog_broker_sqs as sqs;
use tidelog_metadata::Metadata;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use super::bound::{BoundClients, BoundListeners};
use super::disk::DiskHandle;
use super::listener_factory::ListenerFactory;
use super::stall::StallReceiver;
use crate::http::Hosts;

const AMQP_LISTENER: &str = "amqp";

/// The components that the listeners serve.
pub(super) struct Listeners<'a> {
    pub(super) services: &'a Services,
    pub(super) shares: &'a ShareService,
    pub(super) transactions: &'a TransactionPeerService,
    pub(super) points: &'a Points,
    pub(super) amqp: &'a Amqp,
    pub(super) kafka: KafkaSettings,
    pub(super) sqs: sqs::SqsSettings,
    /// The names by which this broker may be called over HTTP.
    pub(super) hosts: Hosts,
    pub(super) metadata: &'a Metadata,
    pub(super) controller: &'a Controller,
    pub(super) replicas: &'a Arc<ReplicaManager>,
    pub(super) hanging: &'a StallReceiver,
    pub(super) disk: DiskHandle,
    pub(super) factory: &'a ListenerFactory,
    /// Stops the peer listener. The client listeners stop earlier, with the services.
    pub(super) stop: &'a CancellationToken,
}

impl Listeners<'_> {
    /// Serves clients and other brokers until their tokens are cancelled.
    pub(super) fn serve(&self, bound: BoundListeners) {
        self.serve_peers(bound.peer, &bound.hints.peer);
        for clients in bound.clients {
            self.serve_grpc(clients, &bound.hints.client);
        }
        let kafka = Kafka::new(self.services.clone(), self.kafka);
        for clients in bound.kafka {
            self.serve_kafka(clients, &kafka, &bound.hints.kafka);
        }
        if let Some((socket, address)) = bound.amqp {
            tracing::info!(listener = AMQP_LISTENER, address, "listening for AMQP clients");
            let (at, protocol) = ((socket, bound.hints.amqp), self.amqp.protocol(AMQP_LISTENER));
            let listener = self.factory.for_protocol(AMQP_LISTENER, at, protocol);
            listener.start(self.services.stop.clone());
        }
        if let Some((socket, address)) = bound.sqs {
            tracing::info!(listener = sqs::LISTENER, address, "listening for SQS clients");
            let routes = sqs::routes(self.services, self.sqs, &bound.hints.sqs);
            let listener = self
                .factory
                .for_http_clients(sqs::LISTENER, (socket, bound.hints.sqs), routes);
            listener.start(self.services.stop.clone());
        }
        if let Some((socket, address)) = bound.registry {
            tracing::info!(
                listener = registry::LISTENER,
                address,
                "listening for schema registry clients"
            );
            let hosts = self.hosts.clone();
            let check_host: registry::HostCheck = Box::new(move |head| hosts.check(&head.uri, &head.headers));
            let routes = registry::routes(self.services, &bound.hints.registry, check_host);
            let listener =
                self.factory
                    .for_http_clients(registry::LISTENER, (socket, bound.hints.registry), routes);
            listener.start(self.services.stop.clone());
        }
    }

    fn serve_peers(&self, socket: TcpListener, hint: &Arc<ListenerHint>) {
        let check = self.metadata.peers().check();
        let internal = Routes::new(self.metadata.raft_service())
            .add_service(self.metadata.propose_service())
            .add_service(self.controller.service());
        let disk = self.disk.clone();
        let replication = ReplicationService::new(
            Arc::clone(self.replicas),
            self.hanging.clone(),
            move || disk.space().room_bytes(),
            self.stop.clone(),
        );
        let internal = replication.add_to(internal, check.clone());
        let internal = self.shares.clone().add_to(internal, check.clone());
        let internal = self.transactions.clone().add_to(internal, check.clone());
        let internal = self.points.clone().add_to(internal, check.clone());
        let routes = peer_routes(self.services, internal, hint, check);
        let listener = self.factory.for_peers(socket, Arc::clone(hint), routes);
        listener.start(self.stop.clone());
    }

    fn serve_grpc(&self, clients: BoundClients, hint: &Arc<ListenerHint>) {
        let BoundClients {
            name,
            address,
            socket,
        } = clients;
        tracing::info!(listener = name, address, "listening for clients");
        let peers = self.metadata.peers().clone();
        let routes = client_routes(self.services, (&name, &address), hint, peers);
        let listener = self.factory.for_clients(&name, socket, Arc::clone(hint), routes);
        listener.start(self.services.stop.clone());
    }

    fn serve_kafka(&self, clients: BoundClients, kafka: &Kafka, hint: &Arc<ListenerHint>) {
        let BoundClients {
            name,
            address,
            socket,
        } = clients;
        tracing::info!(listener = name, address, "listening for Kafka clients");
        let at = (socket, Arc::clone(hint));
        let listener = self.factory.for_protocol(&name, at, kafka.protocol(&name));
        listener.start(self.services.stop.clone());
    }
}
