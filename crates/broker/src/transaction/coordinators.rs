//! Makes requests to the transaction coordinators, at this broker or another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use tidelog_cluster::image::ClusterImage;
use tidelog_transaction::{IdQuery, IdState, Join, Reply, Request};
use tidelog_types::limits::TRANSACTION_STATE_PARTITIONS;
use tidelog_types::{
    BrokerId, LeaderEpoch, PartitionIndex, Refusal, TopicName, TransactionNumber, TransactionalId,
    transaction_partition,
};

use super::jobs::Call;
use super::kind::TransactionKind;
use super::route::leaderless;
use crate::coordinator::{ConnectionNumbers, Reach, Router, leader, part_of_page};

/// Time that the coordinators get for one page of a query.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

/// Some ids in their order, and whether more follow.
pub type IdPage = (Vec<(TransactionalId, Arc<IdState>)>, bool);

/// The coordinators of all transactional ids. Cheap to clone.
#[derive(Clone)]
pub struct TransactionCoordinators {
    pub(super) router: Router<TransactionKind>,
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
        self.router.local.kind().markers.replicas.check_current()
    }

    pub fn connections(&self) -> &ConnectionNumbers {
        &self.router.local.kind().connections
    }

    /// Makes a request at this broker's coordinator. It is repeated while the coordinator loads, or
    /// the id's last transaction ends. After a retriable error it may or may not have taken effect.
    pub async fn decide_here(
        &self,
        id: &TransactionalId,
        request: Request,
        within: Duration,
    ) -> Result<Reply, Refusal> {
        let call = Call::Request(id.clone(), request);
        self.router.call(call, Reach::ThisBroker, within).await
    }

    /// Returns the number of the producer's transaction, from wherever its coordinator is.
    pub async fn join(
        &self,
        id: &TransactionalId,
        join: Join,
        within: Duration,
    ) -> Result<TransactionNumber, Refusal> {
        let call = Call::Request(id.clone(), Request::Join(join));
        match self.router.call(call, Reach::Cluster, within).await? {
            Reply::Number(number) => Ok(number),
            other => unreachable!("unexpected reply to a join: {other:?}"),
        }
    }

    /// Lists one page of the ids of all coordinators. Fails unless every one responds.
    pub async fn list(&self, query: &IdQuery) -> Result<IdPage, Refusal> {
        self.check_current()?;
        if !Self::exist(&self.router.metadata.image()) {
            return Ok((Vec::new(), false));
        }
        let partitions = (0..TRANSACTION_STATE_PARTITIONS).map(PartitionIndex);
        self.list_of(partitions.collect(), query).await
    }

    /// Like [`Self::list`], for this broker's coordinators.
    pub async fn list_here(&self, query: &IdQuery) -> Result<IdPage, Refusal> {
        self.check_current()?;
        self.list_of(self.router.local.shards().into_keys().collect(), query)
            .await
    }

    async fn list_of(&self, partitions: Vec<PartitionIndex>, query: &IdQuery) -> Result<IdPage, Refusal> {
        let max = part_of_page(query.max, partitions.len());
        let mut calls = Vec::new();
        for partition in partitions {
            let call = Call::List(partition, IdQuery { max, ..query.clone() });
            calls.push(self.router.call(call, Reach::Cluster, LISTING_TIMEOUT));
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
}
