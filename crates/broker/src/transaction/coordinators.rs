//! Makes requests to the transaction coordinators, at this broker or another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use tidelog_cluster::image::ClusterImage;
use tidelog_metadata::Metadata;
use tidelog_metadata::peer::Lane;
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::transactions_client::TransactionsClient;
use tidelog_transaction::{IdQuery, IdState, Join, Reply, Request};
use tidelog_types::limits::TRANSACTION_STATE_PARTITIONS;
use tidelog_types::{
    BrokerId, ErrorCode, LeaderEpoch, PartitionIndex, Refusal, TopicName, TransactionNumber, TransactionalId,
    transaction_partition,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::codec;
use super::jobs::Call;
use super::kind::TransactionKind;
use crate::coordinator::{
    ReplicaLog, Runtime, actors, leader, partition_sets, redirected, until_leader_changes,
};

/// The first and the longest pause before a request is repeated.
const PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));
/// Time that the coordinators get for one page of a query.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

/// Some ids in their order, and whether more follow.
pub type IdPage = (Vec<(TransactionalId, Arc<IdState>)>, bool);

/// The coordinators of all transactional ids. Cheap to clone.
#[derive(Clone)]
pub struct TransactionCoordinators {
    pub(super) metadata: Metadata,
    pub(super) local: Runtime<TransactionKind, ReplicaLog>,
}

impl TransactionCoordinators {
    /// Returns the broker that coordinates an id, and its epoch.
    pub fn of(image: &ClusterImage, id: &TransactionalId) -> Result<(BrokerId, LeaderEpoch), Refusal> {
        leader::<TransactionKind>(image, transaction_partition(id)).ok_or_else(leaderless)
    }

    /// True if the cluster has their topic, which the first transactional id creates.
    pub fn exist(image: &ClusterImage) -> bool {
        image.topic_by_name(&TopicName::transaction_state()).is_some()
    }

    /// Fails while this broker's metadata may be old, and so may lack coordinators.
    pub fn check_current(&self) -> Result<(), Refusal> {
        self.local.kind().markers.replicas.check_current()
    }

    /// Makes a request at this broker's coordinator. It is repeated while the coordinator loads, or
    /// the id's last transaction ends. After a retriable error it may or may not have taken effect.
    pub async fn decide_here(
        &self,
        id: &TransactionalId,
        request: Request,
        within: Duration,
    ) -> Result<Reply, Refusal> {
        let (partition, call) = (transaction_partition(id), Call::Request(id.clone(), request));
        let is_transient = |error: &Refusal| {
            error.code.is_retriable()
                && error
                    .leader
                    .is_none_or(|(leader, _)| leader == self.metadata.broker())
        };
        let attempt = || async {
            let reply = self.call_here(partition, call.clone()).await;
            reply.map_err(|error| redirected::<TransactionKind>(&self.metadata.image(), partition, error))
        };
        repeat(within, is_transient, attempt).await
    }

    pub(super) async fn call_here(&self, partition: PartitionIndex, call: Call) -> Result<Reply, Refusal> {
        let shard = self.local.shard(partition)?;
        shard.request(|reply| (call, reply)).await?.wait().await
    }

    /// Returns the number of the producer's transaction, from wherever its coordinator is.
    pub async fn join(
        &self,
        id: &TransactionalId,
        join: Join,
        within: Duration,
    ) -> Result<TransactionNumber, Refusal> {
        let partition = transaction_partition(id);
        let attempt = || self.call(partition, Call::Request(id.clone(), Request::Join(join.clone())));
        match repeat(within, |error| error.code.is_retriable(), attempt).await? {
            Reply::Number(number) => Ok(number),
            other => unreachable!("unexpected reply to a join: {other:?}"),
        }
    }

    /// Lists one page of the ids of all coordinators. Fails unless every one responds.
    pub async fn list(&self, query: &IdQuery) -> Result<IdPage, Refusal> {
        self.check_current()?;
        if !Self::exist(&self.metadata.image()) {
            return Ok((Vec::new(), false));
        }
        let partitions = (0..TRANSACTION_STATE_PARTITIONS).map(PartitionIndex);
        self.list_of(partitions.collect(), query).await
    }

    /// Like [`Self::list`], for this broker's coordinators.
    pub async fn list_here(&self, query: &IdQuery) -> Result<IdPage, Refusal> {
        self.check_current()?;
        self.list_of(self.local.shards().into_keys().collect(), query)
            .await
    }

    async fn list_of(&self, partitions: Vec<PartitionIndex>, query: &IdQuery) -> Result<IdPage, Refusal> {
        let mut calls = Vec::new();
        for partition in partitions {
            let attempt = move || self.call(partition, Call::List(query.clone()));
            calls.push(repeat(
                LISTING_TIMEOUT,
                |error| error.code.is_retriable(),
                attempt,
            ));
        }
        // The page ends where the first coordinator stopped that has more.
        let (mut all, mut last) = (BTreeMap::new(), None);
        for reply in try_join_all(calls).await? {
            let Reply::States(states, has_more) = reply else {
                unreachable!("unexpected reply to a query: {reply:?}");
            };
            let stop = states.last().filter(|_| has_more).map(|(id, _)| id.clone());
            last = last.into_iter().chain(stop).min();
            all.extend(states);
        }
        let has_more = last.is_some() || all.len() > query.max;
        let page = all
            .into_iter()
            .take_while(|(id, _)| last.as_ref().is_none_or(|last| id <= last));
        Ok((page.take(query.max).collect(), has_more))
    }

    /// Makes a join or a listing at the partition's leader.
    async fn call(&self, partition: PartitionIndex, call: Call) -> Result<Reply, Refusal> {
        let mut images = self.metadata.subscribe();
        let coordinator = leader::<TransactionKind>(&images.borrow_and_update(), partition);
        let (broker, _) = coordinator.ok_or_else(leaderless)?;
        if broker == self.metadata.broker() {
            return self.call_here(partition, call).await;
        }
        let has_moved = |image: &ClusterImage| leader::<TransactionKind>(image, partition) != coordinator;
        let reply = until_leader_changes(images, has_moved, self.call_at(broker, partition, call)).await;
        reply.flatten().unwrap_or_else(|| {
            let text = format!(
                "broker {broker}, a transaction coordinator, cannot be reached; retry, and check the cluster's \
                 health"
            );
            Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, text))
        })
    }

    /// Returns `None` if no readable response came.
    async fn call_at(
        &self,
        broker: BrokerId,
        partition: PartitionIndex,
        call: Call,
    ) -> Option<Result<Reply, Refusal>> {
        let mut client = TransactionsClient::new(self.metadata.peers().channel(broker, Lane::Queues).ok()?);
        let (error, reply) = match call {
            Call::Request(id, Request::Join(join)) => {
                let request = pb::TransactionJoin {
                    transactional_id: id.into(),
                    producer: Some(codec::producer_to(join.producer)),
                    partitions: Some(partition_sets::encode(&join.partitions)),
                    adds: join.adds,
                    actor: join.actor.as_deref().map(actors::encode),
                };
                let joined = client.join(request).await.ok()?.into_inner();
                (joined.error, Reply::Number(TransactionNumber(joined.number)))
            }
            Call::Request(..) => unreachable!("clients send all other requests to the coordinator"),
            Call::List(query) => {
                let request = pb::TransactionListing {
                    partition: partition.0,
                    after: query.after.map(String::from).unwrap_or_default(),
                    max: u32::try_from(query.max).unwrap_or(u32::MAX),
                    only_unfinished: query.only_unfinished,
                    producer_ids: query.producers.into_iter().map(|id| id.0).collect(),
                };
                let listed = client.list(request).await.ok()?.into_inner();
                let states = listed.ids.into_iter();
                let states = states
                    .map(|(id, state)| Some((id.parse().ok()?, Arc::new(codec::state_from(state).ok()?))));
                (
                    listed.error,
                    Reply::States(states.collect::<Option<_>>()?, listed.has_more),
                )
            }
        };
        Some(error.map_or(Ok(reply), |error| Err(error.into())))
    }
}

/// Repeats a request for at most `within`, while its error `is_transient`.
async fn repeat<F: Future<Output = Result<Reply, Refusal>>>(
    within: Duration,
    is_transient: impl Fn(&Refusal) -> bool,
    attempt: impl Fn() -> F,
) -> Result<Reply, Refusal> {
    let (deadline, mut pause) = (Instant::now() + within, PAUSES.0);
    loop {
        match timeout_at(deadline, attempt()).await {
            Ok(Err(error)) if is_transient(&error) && Instant::now() + 2 * pause < deadline => {
                sleep(pause).await;
            }
            Ok(result) => return result,
            Err(_) => {
                let text = "the transaction coordinator did not respond in time, so the request may or may not \
                            have taken effect; retry, and check the cluster's health";
                return Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, text));
            }
        }
        pause = (2 * pause).min(PAUSES.1);
    }
}

fn leaderless() -> Refusal {
    let text = "a transaction coordinator is missing, because a partition of the internal topic \
                __transaction_state has no leader; retry, and check the cluster's health";
    Refusal::new(ErrorCode::CoordinatorNotAvailable, text)
}
