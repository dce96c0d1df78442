//! Drives a follower's stream to one leader. [`tidelog_replica::link`] decides which messages to
//! send and when.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_metadata::peer::{Lane, PeerChannel, PeerPool};
use tidelog_proto::framing::LargeResponses;
use tidelog_proto::internal::v1 as proto;
use tidelog_proto::internal::v1::replication_client::ReplicationClient;
use tidelog_replica::link::{
    CloseReason, FetchOutcome, Link as Machine, LinkQuery, LinkWork, MESSAGE_PARTITIONS, Request, Step,
};
use tidelog_replica::{FetchResult, InvalidFetch};
use tidelog_types::limits::MAX_GRPC_MESSAGE_BYTES;
use tidelog_types::{BrokerEpoch, BrokerId, LeaderEpoch, TopicIdPartition};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::wire;
use crate::partition::{CopiedBatches, FetchResponseError, Partition, ReplicaManager};

/// Capacity of the outbound queue, in messages. While it is full, new work is coalesced.
const OUTBOUND_MESSAGES: usize = 2;

type Outbound = mpsc::Sender<proto::ReplicaFetchRequest>;

pub(crate) struct Link {
    leader: BrokerId,
    local: BrokerId,
    manager: Weak<ReplicaManager>,
    broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
    /// The link's state machine. Partitions take this lock while holding their own lock, so calling
    /// a partition while holding this one could deadlock.
    machine: Mutex<Machine>,
    queued: Notify,
    started: Instant,
}

pub(super) fn client(channel: PeerChannel) -> ReplicationClient<LargeResponses<PeerChannel>> {
    ReplicationClient::new(LargeResponses(channel))
        .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES)
}

impl Link {
    pub(crate) fn new(leader: BrokerId, manager: &Arc<ReplicaManager>) -> Self {
        Self {
            leader,
            local: manager.local(),
            manager: Arc::downgrade(manager),
            broker_epoch: manager.watch_broker_epoch(),
            machine: Mutex::new(Machine::new(leader, MESSAGE_PARTITIONS)),
            queued: Notify::new(),
            started: Instant::now(),
        }
    }

    pub(crate) fn queue(&self, partition: TopicIdPartition, work: LinkWork) {
        self.machine.lock().queue(partition, work);
        self.queued.notify_one();
    }

    /// Keeps a stream to the leader open while any partition follows it.
    pub(crate) async fn run(self: Arc<Self>, peers: PeerPool, stop: CancellationToken) {
        let _ = stop.run_until_cancelled(self.keep_connected(peers)).await;
    }

    async fn keep_connected(&self, peers: PeerPool) {
        let mut registration = self.broker_epoch.clone();
        loop {
            match self.advance() {
                Some(Step::CheckMembers(partitions)) => self.check_members(partitions),
                Some(Step::Open(epoch)) => {
                    let ended = self.stream(&peers, epoch).await;
                    tracing::debug!(
                        leader = %self.leader,
                        status = ended.message(),
                        "the replication connection to a partition leader ended; reconnecting"
                    );
                    peers.missed(self.leader);
                    let jitter_per_mille = rand::random_range(0..1000);
                    self.machine.lock().closed(self.now(), jitter_per_mille);
                }
                Some(Step::Close(_) | Step::Heartbeat) => {
                    unreachable!("close and heartbeat steps require an open stream")
                }
                None => self.changed(&mut registration).await,
            }
        }
    }

    /// Runs one stream from opening to end.
    async fn stream(&self, peers: &PeerPool, epoch: BrokerEpoch) -> Status {
        let channel = match peers.channel(self.leader, Lane::Bulk) {
            Ok(channel) => channel,
            Err(error) => return Status::unavailable(error.to_string()),
        };
        let mut client = client(channel);
        let (outbound, messages) = mpsc::channel(OUTBOUND_MESSAGES);
        let hello = proto::Hello {
            broker_id: self.local.get(),
            broker_epoch: epoch.0,
            leader_id: self.leader.get(),
        };
        let first = proto::ReplicaFetchRequest {
            hello: Some(hello),
            ..Default::default()
        };
        if outbound.try_send(first).is_err() {
            return Status::internal(
                "internal error: cannot send the first fetch request; please report this bug",
            );
        }
        let opened = tokio::select! {
            opened = client.fetch(ReceiverStream::new(messages)) => opened,
            closing = self.until_closing(&outbound) => return closing,
        };
        let inbound = match opened {
            Ok(response) => response.into_inner(),
            Err(status) => return status,
        };
        tracing::info!(leader = %self.leader, "this broker connected to a partition leader to replicate from it");
        self.machine.lock().opened(self.now());
        self.pump(&outbound, inbound).await
    }

    async fn pump(&self, outbound: &Outbound, mut inbound: Streaming<proto::ReplicaFetchResponse>) -> Status {
        let mut registration = self.broker_epoch.clone();
        loop {
            if let Some(closing) = self.advance_stream(outbound) {
                return closing;
            }
            let has_pending = self.machine.lock().has_pending();
            tokio::select! {
                room = outbound.reserve(), if has_pending => {
                    let Ok(room) = room else {
                        return Status::cancelled("the connection closed before a fetch request could be sent");
                    };
                    let request = self.request();
                    if !request.is_empty() {
                        room.send(wire::request(&request));
                    }
                }
                answer = inbound.message() => match answer {
                    Ok(Some(answer)) => self.receive(answer),
                    Ok(None) => return Status::unavailable("the leader closed the connection"),
                    Err(status) => return status,
                },
                () = self.changed(&mut registration) => {}
            }
        }
    }

    async fn until_closing(&self, outbound: &Outbound) -> Status {
        let mut registration = self.broker_epoch.clone();
        loop {
            if let Some(closing) = self.advance_stream(outbound) {
                return closing;
            }
            self.changed(&mut registration).await;
        }
    }

    /// Performs the due steps of an open stream. Returns a status if the stream must be closed.
    fn advance_stream(&self, outbound: &Outbound) -> Option<Status> {
        while let Some(step) = self.advance() {
            match step {
                Step::Close(why @ CloseReason::NotOpened) => {
                    return Some(Status::deadline_exceeded(why.to_string()));
                }
                Step::Close(why @ CloseReason::Reregistered) => {
                    return Some(Status::aborted(why.to_string()));
                }
                Step::Heartbeat => {
                    let _ = outbound.try_send(proto::ReplicaFetchRequest::default());
                }
                Step::CheckMembers(_) | Step::Open(_) => unreachable!("a link never opens a second stream"),
            }
        }
        None
    }

    fn advance(&self) -> Option<Step> {
        let registration = *self.broker_epoch.borrow();
        self.machine.lock().advance(self.now(), registration)
    }

    /// Waits until there may be work: a partition was queued, a timer is due, or the broker has
    /// registered again.
    async fn changed(&self, registration: &mut watch::Receiver<Option<BrokerEpoch>>) {
        let wake = self.machine.lock().next_wake();
        let due = self.started + wake.unwrap_or_default();
        tokio::select! {
            () = self.queued.notified() => {}
            () = tokio::time::sleep_until(due), if wake.is_some() => {}
            Ok(()) = registration.changed() => {}
        }
    }

    fn check_members(&self, partitions: Vec<TopicIdPartition>) {
        let follows = |id| {
            self.partition(id)
                .is_some_and(|partition| partition.follows(self.leader))
        };
        let gone: Vec<_> = partitions.into_iter().filter(|id| !follows(*id)).collect();
        self.machine.lock().gone(&gone);
    }

    /// Builds one request from all pending work.
    fn request(&self) -> Request {
        let queries = self.machine.lock().take_queries();
        let reply = |query: LinkQuery| {
            let partition = self.partition(query.partition);
            let link_reply = partition.map(|partition| partition.link_reply(self.leader, query));
            (query.partition, link_reply.unwrap_or_default())
        };
        let replies = queries.into_iter().map(reply).collect();
        self.machine.lock().request(replies)
    }

    fn receive(&self, response: proto::ReplicaFetchResponse) {
        for answer in response.answers {
            let Some(id) = self.member(&answer.topic_id, answer.partition) else {
                continue;
            };
            let Some(partition) = self.partition(id) else {
                // The partition was deleted locally. The link will query it once more, find it
                // missing, and forget it.
                self.machine
                    .lock()
                    .fetch_outcome(id, FetchOutcome::Silent, self.now());
                continue;
            };
            let outcome = match wire::fetched(answer.result, answer.is_evicted) {
                Ok(fetched) => self.append_fetched(&partition, LeaderEpoch(answer.leader_epoch), fetched),
                Err(code) => {
                    let code = tidelog_types::ErrorCode::from_number(code)
                        .map_or_else(|| code.to_string(), |known| known.name().to_owned());
                    tracing::debug!(
                        partition = %partition.name(), leader = %self.leader, %code,
                        "the partition's leader rejected this broker's replica fetch"
                    );
                    FetchOutcome::Refused
                }
            };
            self.machine
                .lock()
                .fetch_outcome(partition.id(), outcome, self.now());
        }
        for progress in response.progress {
            let member = self.member(&progress.topic_id, progress.partition);
            let Some(partition) = member.and_then(|id| self.partition(id)) else {
                continue;
            };
            let progress = wire::progressed(&progress);
            // A progress message is not a fetch response, so the link's state is not updated. The
            // fetch that is waiting at the leader stays pending.
            let _ = partition.append_fetched(progress.leader_epoch, progress.into());
        }
    }

    fn append_fetched(
        &self,
        partition: &Arc<Partition>,
        epoch: LeaderEpoch,
        fetched: FetchResult<CopiedBatches>,
    ) -> FetchOutcome {
        let error = match partition.append_fetched(epoch, fetched) {
            Ok(may_fetch) => return FetchOutcome::from(Ok(may_fetch)),
            Err(error) => error,
        };
        let outcome = match &error {
            FetchResponseError::Invalid(invalid) => FetchOutcome::from(Err(invalid)),
            FetchResponseError::Batch(_) => FetchOutcome::Refused,
        };
        let awaits_metadata = matches!(error, FetchResponseError::Invalid(InvalidFetch::UnknownArchive));
        if outcome == FetchOutcome::Refused && !awaits_metadata {
            tracing::warn!(
                partition = %partition.name(),
                leader = %self.leader,
                error = error.to_string(),
                "this follower received an invalid fetch response from the partition's leader; fetching \
                 again"
            );
        }
        outcome
    }

    /// Parses the partition named in a message. Returns `None` unless that partition is replicated
    /// over this link.
    fn member(&self, topic_id: &[u8], partition: u32) -> Option<TopicIdPartition> {
        let id = wire::partition(topic_id, partition)?;
        self.machine.lock().has(id).then_some(id)
    }

    fn partition(&self, id: TopicIdPartition) -> Option<Arc<Partition>> {
        self.manager.upgrade()?.partition(id)
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use tidelog_replica::feed::PartitionResponse;
    use tidelog_types::ErrorCode;

    use super::*;
    use crate::partition::testing::{Rig, broker};

    #[tokio::test]
    async fn deleted_partition_is_dropped_from_live_stream() {
        let mut rig = Rig::new();
        let (kept, deleted) = (rig.topic("kept", 2, 2), rig.topic("deleted", 2, 2));
        let link = Link::new(broker(2), &rig.manager);
        for id in [kept, deleted] {
            link.queue(id, LinkWork::Fetch);
        }
        while let Some(step) = link.advance() {
            if let Step::CheckMembers(partitions) = step {
                link.check_members(partitions);
            }
        }
        link.machine.lock().opened(link.now());
        let fetched = |request: &Request| request.fetches.iter().map(|(id, _)| *id).collect::<Vec<_>>();
        assert_eq!(fetched(&link.request()).len(), 2);
        rig.delete(deleted);
        // The leader knows neither partition yet and responds with errors.
        let unknown = ErrorCode::UnknownTopicOrPartition;
        let answers = [kept, deleted].map(|partition| {
            wire::answer(PartitionResponse {
                partition,
                leader_epoch: LeaderEpoch(0),
                result: Err(unknown),
            })
        });
        link.receive(proto::ReplicaFetchResponse {
            answers: answers.into(),
            progress: Vec::new(),
        });
        link.request();
        assert!(link.machine.lock().has(kept));
        assert!(!link.machine.lock().has(deleted));
    }
}
