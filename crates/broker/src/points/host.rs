//! Gives the rules of restore points this broker's metadata, replicas and peers.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tidelog_archive::points::{Call, CutId, Gate, Host, LogRead, Logs, Member, Reply, Settings};
use tidelog_cluster::bucket::BucketCommand;
use tidelog_cluster::{ClusterImage, Command};
use tidelog_fair::Party;
use tidelog_metadata::Metadata;
use tidelog_metadata::peer::{Lane, PeerChannel};
use tidelog_proto::internal::v1::restore_points_client::RestorePointsClient;
use tidelog_record::Batch;
use tidelog_replica::{Effect, Replica};
use tidelog_types::{BrokerId, Offset, TopicIdPartition};
use tokio::time::Instant;

use super::store::PointBucket;
use super::wire;
use crate::coordinator::until_leader_changes;
use crate::partition::ReplicaManager;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct BrokerHost {
    pub(super) metadata: Metadata,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) store: PointBucket,
    pub(super) settings: Settings,
    pub(super) member: Member,
    pub(super) started: Instant,
}

pub(super) fn client(
    metadata: &Metadata,
    broker: BrokerId,
    lane: Lane,
) -> Result<RestorePointsClient<PeerChannel>, String> {
    let channel = metadata
        .peers()
        .channel(broker, lane)
        .map_err(|error| error.to_string())?;
    Ok(RestorePointsClient::new(channel).max_decoding_message_size(wire::MAX_MESSAGE_BYTES))
}

impl BrokerHost {
    pub(super) fn serve(&self, cut: CutId, call: Call) -> BoxFuture<'_, Result<Reply, String>> {
        Box::pin(async move {
            self.member
                .serve(self, cut, call)
                .await
                .map_err(|error| error.to_string())
        })
    }
}

impl Host for BrokerHost {
    type Store = PointBucket;

    fn store(&self) -> &PointBucket {
        &self.store
    }

    fn settings(&self) -> &Settings {
        &self.settings
    }

    fn broker(&self) -> BrokerId {
        self.metadata.broker()
    }

    fn image(&self) -> Arc<ClusterImage> {
        self.metadata.image()
    }

    fn voters(&self) -> Vec<BrokerId> {
        self.metadata.voters()
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn wall_ms(&self) -> i64 {
        self.replicas.clock().stamp_ms()
    }

    fn random(&self) -> u64 {
        rand::random()
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    async fn propose(&self, command: BucketCommand) -> Result<(), String> {
        let proposed: BoxFuture<'_, _> =
            Box::pin(self.metadata.propose(Command::Bucket(command), PROPOSE_TIMEOUT));
        let outcome = proposed.await.map_err(|error| error.to_string())?;
        if !self.metadata.wait_for_index(outcome.index).await {
            return Err("the broker is stopping".to_owned());
        }
        outcome.result.map(drop).map_err(|refusal| refusal.to_string())
    }

    async fn call(&self, broker: BrokerId, cut: CutId, call: Call) -> Result<Reply, String> {
        if broker == self.broker() {
            return self.serve(cut, call).await;
        }
        let lane = if matches!(call, Call::Pack(_)) {
            Lane::Bulk
        } else {
            Lane::Coordinators
        };
        let mut client = client(&self.metadata, broker, lane)?;
        let is_fenced = move |image: &ClusterImage| !image.is_unfenced(broker);
        let sent: BoxFuture<'_, _> = Box::pin(until_leader_changes(
            self.metadata.subscribe(),
            is_fenced,
            client.cut(wire::call_to(cut, &call)),
        ));
        let reply = sent
            .await
            .ok_or("it is down")?
            .map_err(|status| status.message().to_owned())?;
        Ok(wire::reply_from(reply.into_inner()).ok_or(wire::MALFORMED)?)
    }
}

impl Logs for BrokerHost {
    fn gate(&self) -> &Gate {
        &self.replicas.cuts().gate
    }

    fn applied_round(&self) -> u64 {
        self.replicas.applied_round()
    }

    fn hold(&self, time: Duration) {
        self.replicas.cuts().hold(time);
    }

    fn release(&self) -> bool {
        self.replicas.cuts().release()
    }

    fn drive(&self, id: TopicIdPartition, event: impl FnOnce(&mut Replica) -> Vec<Effect>) {
        self.replicas.drive_for_cut(id, event);
    }

    fn rewrites(&self, id: TopicIdPartition) -> u64 {
        self.replicas.cuts().rewrites(id)
    }

    fn size_bytes(&self, id: TopicIdPartition) -> u64 {
        self.replicas
            .partition(id)
            .map_or(0, |partition| partition.size_bytes())
    }

    async fn read(
        &self,
        id: TopicIdPartition,
        offsets: Range<Offset>,
        max_bytes: u64,
    ) -> Option<LogRead<Bytes>> {
        // Reads from the cache never wait.
        tokio::task::yield_now().await;
        let partition = self.replicas.partition(id)?;
        let read = partition.read_batches(&Party::Brokers, offsets.start, offsets.end, max_bytes as usize);
        let read = read.await.ok()?;
        let checked = read
            .batches
            .into_iter()
            .map(|bytes| Batch::from_log(bytes).ok().map(Batch::into_bytes));
        Some(LogRead {
            batches: checked.collect::<Option<_>>()?,
            append_ms: read.append_ms?,
        })
    }
}
