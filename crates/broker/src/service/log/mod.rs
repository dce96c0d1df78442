//! Record operations.
//!
//! - [`produce`], [`fetch`], [`offsets`], [`delete_records`], [`init_producer`]: one call each
//! - [`session`]: keeps a reader's partitions between its fetches
//! - [`plain`]: records outside a batch
//! - `stale`: positions that readers bring from a deleted topic
//! - `producer_ids`: allocates producer ids
//! - [`leaders`]: queries local and remote partition leaders
//! - [`succession`]: asks followers whether this broker still leads

pub mod copies;
pub mod delete_records;
pub mod fetch;
pub mod init_producer;
pub mod leaders;
pub mod offsets;
pub mod plain;
pub mod produce;
pub mod producer_ids;
pub mod session;
mod stale;
pub mod succession;

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_fair::Resources;
use tidelog_metadata::Metadata;
use tidelog_types::{ErrorCode, PartitionIndex, Refusal, TopicIdPartition, TopicPartition, plural};

use self::producer_ids::ProducerIds;
use self::succession::Succession;
use crate::metrics::Metrics;
use crate::partition::ReplicaManager;
use crate::service::access::Operation;
use crate::service::access::next_fetches::Connections;
use crate::service::{Caller, TopicRef};
use crate::share::brokers::Brokers;
use crate::share::dispatcher::Dispatcher;
use crate::transaction::TransactionCoordinators;
use crate::validator::BatchValidator;

pub use crate::partition::{
    Acks, AppendInfo, DeletedRecords, FetchPermit, FetchRequest, FetchResponse, OffsetQuery, PartitionData,
    PartitionFetch, QueriedOffset,
};

/// Serves clients' record operations on this broker's partitions. Cheap to clone.
#[derive(Clone)]
pub struct LogService {
    shared: Arc<LogServiceInner>,
}

struct LogServiceInner {
    replicas: Arc<ReplicaManager>,
    brokers: Arc<Brokers>,
    metadata: Metadata,
    producer_ids: ProducerIds,
    succession: Succession,
    validator: Arc<BatchValidator>,
    transactions: TransactionCoordinators,
    metrics: Arc<Metrics>,
    connections: Connections,
}

/// A resolved partition for which the metadata names no leader other than this broker.
struct Target {
    id: TopicIdPartition,
    topic: Arc<TopicImage>,
}

impl LogService {
    /// Creates the service of one broker.
    pub fn new(
        (replicas, dispatcher): (Arc<ReplicaManager>, &Dispatcher),
        (metadata, succession): (Metadata, Succession),
        transactions: TransactionCoordinators,
        validator: Arc<BatchValidator>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let shared = LogServiceInner {
            replicas,
            brokers: Arc::clone(dispatcher.brokers()),
            producer_ids: ProducerIds::new(metadata.clone()),
            succession,
            metadata,
            validator,
            transactions,
            metrics,
            connections: Connections::default(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Returns the latest local metadata, for locating leaders.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.shared.metadata.image()
    }

    pub fn resources(&self) -> &Resources {
        self.shared.replicas.resources()
    }

    /// Returns the log size of each replica on this broker's disk, in bytes. Topics that the
    /// caller may not describe are left out.
    pub fn sizes_here(&self, caller: &Caller) -> BTreeMap<TopicPartition, u64> {
        let caller = caller.by_cluster_right(Operation::Describe);
        let image = self.shared.metadata.image();
        let partitions = self.shared.replicas.partitions().into_iter();
        let sizes = partitions.filter_map(|partition| {
            let id = partition.id();
            let topic = &image.topic(id.topic_id)?.name;
            caller.may(Operation::Describe, topic).then_some(())?;
            let named = TopicPartition {
                topic: topic.clone(),
                partition: id.partition,
            };
            Some((named, partition.size_bytes()))
        });
        sizes.collect()
    }

    /// Returns the id of a partition that this broker leads, for a caller that may describe it.
    pub(super) fn led_here(
        &self,
        caller: &Caller,
        topic: &TopicRef,
        index: PartitionIndex,
    ) -> Result<TopicIdPartition, Refusal> {
        let id = self.resolve(caller, Operation::Describe, topic, index)?.id;
        self.shared.replicas.target(id)?.log_start()?;
        Ok(id)
    }

    /// Resolves a partition and authorizes the operation on its topic. If another broker leads it,
    /// fails with NOT_LEADER_OR_FOLLOWER and names that broker.
    fn resolve(
        &self,
        caller: &Caller,
        operation: Operation,
        topic: &TopicRef,
        index: PartitionIndex,
    ) -> Result<Target, Refusal> {
        let found = topic.find_authorized(&self.shared.metadata.image(), caller, operation)?;
        Ok(Target {
            id: self.partition_of(&found, index)?,
            topic: found,
        })
    }

    fn partition_of(&self, found: &TopicImage, index: PartitionIndex) -> Result<TopicIdPartition, Refusal> {
        let Some(registration) = found.partition(index) else {
            let text = format!("topic {} has no partition {index}", found.name);
            return Err(
                Refusal::new(ErrorCode::UnknownTopicOrPartition, text).with_advice(format!(
                    "it has {}, numbered from 0",
                    plural(found.partitions.len(), "partition")
                )),
            );
        };
        if let Some(leader) = registration.leader
            && leader != self.shared.replicas.local()
        {
            let text = format!("this broker is not the leader of {}-{index}", found.name);
            let leader = Some((leader, registration.leader_epoch));
            return Err(Refusal::new(ErrorCode::NotLeaderOrFollower, text)
                .with_advice("send the request to the leader")
                .with_leader(leader));
        }
        Ok(TopicIdPartition {
            topic_id: found.id,
            partition: index,
        })
    }
}
