//! The metadata leader's side of the brokers' session streams: receives heartbeats and answers
//! them. Every broker also answers probes here.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use futures::{Stream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tidelog_cluster::clocks::{Clocks, ClusterTime};
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::reachability::Reports;
use tidelog_cluster::sessions::{HeartbeatReply, answers_heartbeats};
use tidelog_metadata::Metadata;
use tidelog_metadata::peer::{IdentityCheck, PeerRequest};
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::controller_server::{Controller, ControllerServer};
use tidelog_types::{BrokerEpoch, BrokerId};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};

use super::disks::Disks;
use super::probes::Probes;
use super::purge_reports::PurgeReports;

/// Maximum number of responses queued for one broker.
const RESPONSE_QUEUE: usize = 8;

/// The session stream service, as served by the peer listener.
pub type ControllerService = InterceptedService<ControllerServer<Sessions>, IdentityCheck>;

/// Event that a session stream sends to the metadata leader's task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SessionEvent {
    Heartbeat(BrokerIncarnation),
    /// The stream ended, for any reason.
    Broken(BrokerIncarnation),
}

/// The service to which brokers open their session streams.
pub struct Sessions {
    metadata: Metadata,
    events: mpsc::Sender<SessionEvent>,
    reported: Arc<BrokerReports>,
    disks: Arc<Disks>,
    purge_reports: Arc<PurgeReports>,
    probes: Arc<Probes>,
    stop: CancellationToken,
}

/// Reports from the brokers, shared by all streams.
struct BrokerReports {
    origin: Instant,
    /// Peers that each broker cannot reach.
    reports: Mutex<Reports>,
    clocks: Mutex<Clocks>,
}

pub(super) fn service(
    metadata: Metadata,
    events: mpsc::Sender<SessionEvent>,
    (disks, purge_reports): (Arc<Disks>, Arc<PurgeReports>),
    probes: Arc<Probes>,
    stop: CancellationToken,
) -> ControllerService {
    let check = metadata.peers().check();
    InterceptedService::new(
        ControllerServer::new(Sessions {
            metadata,
            events,
            reported: Arc::new(BrokerReports {
                origin: Instant::now(),
                reports: Mutex::default(),
                clocks: Mutex::default(),
            }),
            disks,
            purge_reports,
            probes,
            stop,
        }),
        check,
    )
}

type ResponseStream = Pin<Box<dyn Stream<Item = Result<pb::SessionResponse, Status>> + Send>>;

impl Controller for Sessions {
    type SessionStream = ResponseStream;
    type ProbeStream = Pin<Box<dyn Stream<Item = Result<pb::Pulse, Status>> + Send>>;

    async fn probe(
        &self,
        request: Request<Streaming<pb::Pulse>>,
    ) -> Result<Response<Self::ProbeStream>, Status> {
        let (from, probes) = (PeerRequest::of(&request)?.from, Arc::clone(&self.probes));
        let responses = request
            .into_inner()
            .map_ok(move |probe| probes.answer(from, probe));
        Ok(Response::new(Box::pin(
            responses.take_until(self.stop.clone().cancelled_owned()),
        )))
    }

    async fn session(
        &self,
        request: Request<Streaming<pb::SessionRequest>>,
    ) -> Result<Response<ResponseStream>, Status> {
        let from = PeerRequest::of(&request)?.from;
        let (responses, receiver) = mpsc::channel(RESPONSE_QUEUE);
        let session = Session {
            metadata: self.metadata.clone(),
            events: self.events.clone(),
            reported: Arc::clone(&self.reported),
            disks: Arc::clone(&self.disks),
            purge_reports: Arc::clone(&self.purge_reports),
            broker: from,
            responses,
            last: None,
        };
        let (heartbeats, stop) = (request.into_inner(), self.stop.clone());
        tokio::spawn(async move {
            stop.run_until_cancelled(session.serve(heartbeats)).await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

/// One broker's session stream.
struct Session {
    metadata: Metadata,
    events: mpsc::Sender<SessionEvent>,
    reported: Arc<BrokerReports>,
    disks: Arc<Disks>,
    purge_reports: Arc<PurgeReports>,
    broker: BrokerId,
    responses: mpsc::Sender<Result<pb::SessionResponse, Status>>,
    last: Option<BrokerIncarnation>,
}

impl Session {
    async fn serve(mut self, mut heartbeats: Streaming<pb::SessionRequest>) {
        while let Ok(Some(heartbeat)) = heartbeats.message().await {
            let answer = self.answer(heartbeat).await;
            let over = answer.is_err();
            if self.responses.send(answer).await.is_err() || over {
                break;
            }
        }
        // The stream has ended. Either the broker is dead or it merely closed the stream; the
        // failure detector determines which.
        if let Some(incarnation) = self.last {
            let _ = self.events.send(SessionEvent::Broken(incarnation)).await;
        }
    }

    async fn answer(&mut self, heartbeat: pb::SessionRequest) -> Result<pb::SessionResponse, Status> {
        if !self.metadata.is_leader() {
            return Err(Status::failed_precondition(format!(
                "broker {} is not the metadata leader",
                self.metadata.broker()
            )));
        }
        let since_quorum_ack = self.metadata.since_quorum_ack();
        if !answers_heartbeats(since_quorum_ack, self.metadata.election_max()) {
            return Err(Status::unavailable(format!(
                "broker {} was the metadata leader, but has lost contact with a majority of the voters",
                self.metadata.broker()
            )));
        }
        let incarnation = BrokerIncarnation {
            broker: self.broker,
            epoch: BrokerEpoch(heartbeat.broker_epoch),
        };
        self.last = Some(incarnation);
        self.metadata.note_call(self.broker);
        let unreached = self.unreached(&heartbeat.unreachable).await;
        let image = self.metadata.image();
        let answer = HeartbeatReply::of(
            &image,
            incarnation,
            unreached.is_none(),
            since_quorum_ack.unwrap_or_default(),
        );
        if answer.keeps_session() {
            self.disks.record(self.broker, heartbeat.median_sync_us);
            self.purge_reports.record(self.broker, heartbeat.acted_index);
            self.metadata.note_supported_level(self.broker, heartbeat.speaks);
            let sent = self.events.send(SessionEvent::Heartbeat(incarnation)).await;
            sent.map_err(|_| Status::unavailable("the metadata leader is shutting down"))?;
        }
        let time = self.time(heartbeat.wall_ms, image.unfenced());
        Ok(pb::SessionResponse {
            sequence: heartbeat.sequence,
            stale_epoch: answer.stale_epoch,
            fenced: answer.fenced,
            unreached: unreached.unwrap_or_default(),
            time_ms: time.map(|time| time.ms),
            alone: time.is_some_and(|time| time.is_alone),
            since_quorum_ms: answer.since_quorum_ack.as_millis() as u32,
            metadata_index: answer.metadata_index.0,
        })
    }

    /// Records the sending broker's wall clock and returns the time on which a majority of the
    /// brokers agrees. The majority is based on the number of unfenced brokers or the number of
    /// voters, whichever is greater.
    fn time(&self, wall_ms: Option<i64>, unfenced: usize) -> Option<ClusterTime> {
        let now = self.reported.origin.elapsed();
        let mut clocks = self.reported.clocks.lock();
        if let Some(wall_ms) = wall_ms {
            clocks.record(self.broker, wall_ms, now);
        }
        clocks.time(unfenced.max(self.metadata.voters().len()), now)
    }

    /// Records the peers that the heartbeat's sender cannot reach. If the sender itself cannot be
    /// reached by other brokers, returns the reason.
    async fn unreached(&self, unreachable: &[u32]) -> Option<String> {
        let others = {
            let (image, now) = (self.metadata.image(), self.reported.origin.elapsed());
            let unreachable = unreachable.iter().filter_map(|id| BrokerId::new(*id));
            let mut reports = self.reported.reports.lock();
            reports.record(self.broker, unreachable, now);
            reports.against(self.broker, &image, now)
        };
        let peers = self.metadata.peers();
        match others {
            Some(others) => Some(peers.cannot_be_dialled_by(&others, self.broker)),
            None => peers.reaches(self.broker).await.err(),
        }
    }
}
