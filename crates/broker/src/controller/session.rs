//! One session stream, from the broker's side.

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::FeatureLevel;
use tidelog_cluster::clocks::ClusterTime;
use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::session::Heartbeats;
use tidelog_cluster::sessions::HeartbeatReply;
use tidelog_metadata::peer::Lane;
use tidelog_metadata::{Metadata, since_boot};
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::controller_client::ControllerClient;
use tidelog_storage::rocks::DiskWaits;
use tidelog_types::{BrokerEpoch, BrokerId};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::clock::{WallClock, machine_ms};
use crate::partition::PurgedIndex;

/// Maximum number of heartbeats queued for sending.
const HEARTBEAT_QUEUE: usize = 4;
/// Timeout for opening a stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// A heartbeat stream to one metadata leader.
pub(super) struct SessionStream {
    leader: BrokerId,
    requests: mpsc::Sender<pb::SessionRequest>,
    responses: Streaming<pb::SessionResponse>,
    /// Time at which the stream was opened. All times here are measured since boot, because the
    /// machine may be suspended while a heartbeat is in flight.
    opened: Duration,
    heartbeats: Heartbeats,
    sources: HeartbeatSources,
}

/// Sources of the values that heartbeats report.
pub(super) struct HeartbeatSources {
    /// Latency statistics of the broker's disk.
    pub(super) disk: Arc<DiskWaits>,
    /// Metadata index up to which the broker has removed purged topics from its disk.
    pub(super) purged: PurgedIndex,
    pub(super) clock: WallClock,
}

/// An event on the session stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StreamEvent {
    /// A heartbeat was answered.
    Answered {
        /// Send time of the heartbeat, as time since boot.
        sent: Duration,
        /// The metadata leader's view of this broker's registration.
        answer: HeartbeatReply,
        /// Reason why this broker is unreachable, if it is.
        unreached: Option<String>,
    },
    /// The stream broke, or the broker at its other end is no longer the leader.
    Broken(BrokerId),
}

impl SessionStream {
    /// Opens a stream to the metadata leader.
    pub(super) async fn open(
        metadata: &Metadata,
        leader: BrokerId,
        interval: Duration,
        sources: HeartbeatSources,
    ) -> Option<Self> {
        let channel = metadata.peers().channel(leader, Lane::Control).ok()?;
        let (requests, sent) = mpsc::channel(HEARTBEAT_QUEUE);
        let mut client = ControllerClient::new(channel);
        let open = client.session(ReceiverStream::new(sent));
        let responses = match tokio::time::timeout(OPEN_TIMEOUT, open).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => {
                tracing::debug!(
                    %leader,
                    status = status.message(),
                    "this broker cannot open a session with broker {leader}, the metadata leader; retrying"
                );
                return None;
            }
            Err(_) => return None,
        };
        Some(Self {
            leader,
            requests,
            responses,
            opened: since_boot(),
            heartbeats: Heartbeats::new(interval, Duration::ZERO),
            sources,
        })
    }

    /// Sends heartbeats until an event occurs. Cancel-safe.
    pub(super) async fn next_event(&mut self, epoch: BrokerEpoch, metadata: &Metadata) -> StreamEvent {
        loop {
            let wake = self.heartbeats.next_wake();
            let since_opened = || since_boot().saturating_sub(self.opened);
            let due = wake.unwrap_or_default().saturating_sub(since_opened());
            tokio::select! {
                            answer = self.responses.message() => {
                                let Ok(Some(answer)) = answer else { return StreamEvent::Broken(self.leader) };
                                if let Some(sent) = self.heartbeats.answered(answer.sequence) {
                                    if let Some(ms) = answer.time_ms {
                                        let is_alone = answer.alone;
                                        let time = ClusterTime { ms, is_alone };
                                        self.sources.clock.set_cluster_time(time, self.opened + sent);
                                    } else {
                                        self.sources.clock.note_no_majority();
                                    }
                                    let unreached = Some(answer.unreached).filter(|why| !why.is_empty());
                                    return StreamEvent::Answered {
                                        sent: self.opened + sent,
                                        answer: HeartbeatReply {
                                            stale_epoch: answer.stale_epoch,
                                            fenced: answer.fenced,
                                            is_reached: unreached.is_none(),
                                            since_quorum_ack: Duration::from_millis(answer.since_quorum_ms.into()),
            metadata_index: MetadataIndex(answer.metadata_index),
                                        },
                                        unreached,
                                    };
                                }
                            }
                            () = sleep(due), if wake.is_some() => {
                                let Some(sequence) = self.heartbeats.beat(since_opened()) else { continue };
                                let unreachable = metadata.peers().unreachable();
                                let heartbeat = pb::SessionRequest {
                                    broker_epoch: epoch.0,
                                    metadata_index: metadata.applied_index().0,
                                    sequence,
                                    unreachable: unreachable.into_iter().map(BrokerId::get).collect(),
                                    median_sync_us: self.sources.disk.median_sync().map_or(0, |median| median.as_micros() as u64),
                                    acted_index: self.sources.purged.get().0,
                                    wall_ms: Some(machine_ms()),
                                    speaks: FeatureLevel::NEWEST.0,
                                };
                                if self.requests.try_send(heartbeat).is_err() {
                                    return StreamEvent::Broken(self.leader);
                                }
                            }
                        }
        }
    }
}
