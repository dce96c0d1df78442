//! The calls of producers: they begin an instance, add to a transaction, and end it.
//!
//! A call returns `None` if it may be [late](tidelog_transaction::late). It has then done nothing,
//! and its connection must be closed.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_cluster::level;
use tidelog_cluster::upkeep::transaction_topic;
use tidelog_fair::{Limit, Pool};
use tidelog_group::{InstanceId, OffsetPermit, OffsetToCommit};
use tidelog_metadata::Metadata;
use tidelog_transaction::{End, Init, Join, OffsetConnections, Origin, Reply, Request, RequestKind};
use tidelog_types::advice::Explanation;
use tidelog_types::printable::is_printable;
use tidelog_types::{
    BrokerId, ErrorCode, GroupId, LeaderEpoch, PartitionIndex, ProducerId, ProducerIdentity, Refusal,
    TopicId, TopicIdPartition, TopicName, TransactionalId, coordinator_partition,
};
use tokio::time::{Instant, timeout};

use crate::service::access::Operation;
use crate::service::groups::{AsMember, GroupService, PendingCommit};
use crate::service::log::LogService;
use crate::service::{Caller, TopicRef};
use crate::transaction::{HangingTransactions, TransactionCoordinators};

/// Maximum time that a request waits for its coordinator.
pub const MAX_WAIT: Duration = Duration::from_secs(10);
const READS: Limit = Limit {
    name: "transaction_reads",
    unit: "pages of transactional ids",
    capacity: 24,
};

/// Cheap to clone.
#[derive(Clone)]
pub struct TransactionService {
    pub(super) metadata: Metadata,
    pub(super) coordinators: TransactionCoordinators,
    pub(super) hanging: HangingTransactions,
    pub(super) log: LogService,
    pub(super) reads: Pool,
    groups: GroupService,
    offset_connections: Arc<Mutex<OffsetConnections>>,
}

/// A group's offsets for a transaction.
#[derive(Debug)]
pub struct TransactionOffsets {
    pub producer: ProducerIdentity,
    /// The request's connection in the old dialect, where the client must have added the group to
    /// its transaction before.
    pub connection: Option<u64>,
    pub group: GroupId,
    pub member: AsMember,
    pub instance_id: Option<InstanceId>,
    /// The offsets, in parts that each fit in one commit.
    pub parts: Vec<Vec<OffsetToCommit>>,
}

impl TransactionService {
    pub fn new(
        metadata: Metadata,
        (coordinators, hanging): (TransactionCoordinators, HangingTransactions),
        log: LogService,
        groups: GroupService,
    ) -> Self {
        Self {
            reads: log.resources().pool(READS),
            metadata,
            coordinators,
            hanging,
            log,
            groups,
            offset_connections: Arc::default(),
        }
    }

    /// Returns the number of a new connection, which its requests then name.
    pub fn number_connection(&self) -> u64 {
        self.coordinators.connections().take()
    }

    /// Returns an id's coordinator and its leader epoch. The cluster's first id waits until the
    /// coordinators' topic is created.
    pub async fn coordinator(
        &self,
        caller: &Caller,
        id: &TransactionalId,
    ) -> Result<(BrokerId, LeaderEpoch), Refusal> {
        caller.authorize_transaction(Operation::Describe, id)?;
        self.create_topic().await?;
        TransactionCoordinators::of(&self.metadata.image(), id)
    }

    async fn create_topic(&self) -> Result<(), Refusal> {
        self.check_level()?;
        let image = self.metadata.image();
        if TransactionCoordinators::exist(&image) {
            return Ok(());
        }
        let topic = transaction_topic();
        let unavailable = |why: Explanation| {
            let text = why.context(format!("the internal topic {} cannot be created yet", topic.name));
            Refusal::explained(ErrorCode::CoordinatorNotAvailable, text)
        };
        let replicas = topic.replicas_now(&image, self.metadata.voters().len());
        let replicas = replicas.ok_or_else(|| {
            unavailable(Explanation::new(
                "too few brokers are up",
                "start them, and retry",
            ))
        })?;
        let creation = topic.creation(TopicId(uuid::Uuid::new_v4()), replicas);
        let outcome = self.metadata.propose(creation, MAX_WAIT).await;
        match outcome
            .map_err(|error| unavailable(Explanation::of(&error)))?
            .result
        {
            Err(refused) if refused.code != ErrorCode::TopicAlreadyExists => {
                Err(unavailable(refused.explanation()))
            }
            _ => {
                let mut images = self.metadata.subscribe();
                let _ = timeout(
                    MAX_WAIT,
                    images.wait_for(|image| TransactionCoordinators::exist(image)),
                )
                .await;
                Ok(())
            }
        }
    }

    /// Begins an instance, or gives the producer `has` a new epoch.
    pub async fn init(
        &self,
        caller: &Caller,
        id: &TransactionalId,
        (timeout, has): (Duration, Option<ProducerIdentity>),
        within: Duration,
    ) -> Result<ProducerIdentity, Refusal> {
        caller.authorize_transaction(Operation::Write, id)?;
        if !id.as_str().chars().all(is_printable) {
            let text = format!(
                "transactional id {:?} is not allowed: it contains control characters",
                id.as_str()
            );
            return Err(Refusal::new(ErrorCode::InvalidRequest, text));
        }
        self.create_topic().await?;
        let user = caller.creator(&self.metadata.image());
        let init = |fresh| {
            Request::Init(Init {
                user: user.clone(),
                timeout,
                has,
                fresh,
            })
        };
        match self.decide(id, init, within).await? {
            Reply::Producer(producer) => Ok(producer),
            other => unreachable!("unexpected reply to an init: {other:?}"),
        }
    }

    /// Commits or aborts, and returns the next transaction's producer.
    pub async fn end(
        &self,
        caller: &Caller,
        id: &TransactionalId,
        end: End,
        within: Duration,
    ) -> Result<Option<ProducerIdentity>, Refusal> {
        self.admit(caller, id)?;
        match self
            .decide(id, |fresh| Request::End(End { fresh, ..end }), within)
            .await?
        {
            Reply::Producer(producer) => Ok(Some(producer)),
            Reply::Late => Ok(None),
            other => unreachable!("unexpected reply to an end: {other:?}"),
        }
    }

    /// Adds partitions to the producer's transaction: all of them, or none. Results are in their
    /// order.
    pub async fn add_partitions(
        &self,
        caller: &Caller,
        (id, producer): (&TransactionalId, ProducerIdentity),
        partitions: &[(TopicRef, PartitionIndex)],
        connection: u64,
    ) -> Result<Option<Vec<Result<(), Refusal>>>, Refusal> {
        self.admit(caller, id)?;
        let image = self.metadata.image();
        let resolve = |(topic, partition): &(TopicRef, PartitionIndex)| {
            let found = topic.find_authorized(&image, caller, Operation::Write)?;
            let text = || format!("topic {} has no partition {partition}", found.name);
            found
                .partition(*partition)
                .ok_or_else(|| Refusal::new(ErrorCode::UnknownTopicOrPartition, text()))?;
            Ok(TopicIdPartition {
                topic_id: found.id,
                partition: *partition,
            })
        };
        let resolved: Vec<Result<_, Refusal>> = partitions.iter().map(resolve).collect();
        let joined = if resolved.iter().all(Result::is_ok) {
            let (kind, all) = (RequestKind::AddPartitions, resolved.iter().flatten().copied());
            let added = self.add(caller, (id, producer), all.collect(), Origin { kind, connection });
            let Some(()) = added.await? else {
                return Ok(None);
            };
            Ok(())
        } else {
            let text = "another partition of the request was refused";
            Err(Refusal::new(ErrorCode::OperationNotAttempted, text))
        };
        Ok(Some(
            resolved.into_iter().map(|one| one.and(joined.clone())).collect(),
        ))
    }

    /// Adds a group's coordinator to the producer's transaction.
    pub async fn add_group(
        &self,
        caller: &Caller,
        (id, producer): (&TransactionalId, ProducerIdentity),
        group: &GroupId,
        connection: u64,
    ) -> Result<Option<()>, Refusal> {
        self.admit(caller, id)?;
        caller.authorize_group(Operation::Read, group)?;
        let (kind, partitions) = (RequestKind::AddOffsets, vec![self.partition_of(group)?]);
        self.add(caller, (id, producer), partitions, Origin { kind, connection })
            .await
    }

    async fn add(
        &self,
        caller: &Caller,
        (id, producer): (&TransactionalId, ProducerIdentity),
        partitions: Vec<TopicIdPartition>,
        origin: Origin,
    ) -> Result<Option<()>, Refusal> {
        let join = Request::Join(Join {
            producer,
            partitions,
            adds: true,
            actor: caller.transaction_actor(&self.metadata.image()),
            origin: Some(origin),
        });
        let reply = self.coordinators.decide_here(id, join, MAX_WAIT).await?;
        Ok((reply != Reply::Late).then_some(()))
    }

    /// Queues a transaction's offsets at their group's coordinator, which must be this broker. Wait
    /// for each part with [`GroupService::committed`].
    pub async fn commit_offsets(
        &self,
        caller: &Caller,
        id: &TransactionalId,
        offsets: TransactionOffsets,
        within: Duration,
    ) -> Result<Option<Vec<PendingCommit>>, Refusal> {
        self.admit(caller, id)?;
        let TransactionOffsets {
            producer,
            connection,
            group,
            ..
        } = offsets;
        let run = self.groups.run(caller, &group).await?;
        let partition = self.partition_of(&group)?;
        let joined = self.coordinators.join(
            id,
            Join {
                producer,
                partitions: vec![partition],
                adds: connection.is_none(),
                actor: caller.transaction_actor(&self.metadata.image()),
                origin: None,
            },
            within.min(MAX_WAIT),
        );
        let number = joined.await.map_err(|error| match error.code {
            // A client would take the other codes for news of the group's coordinator.
            code if code.is_retriable() => error.with_code(ErrorCode::CoordinatorLoadInProgress),
            _ => error,
        })?;
        if connection.is_some_and(|connection| self.is_late(producer, connection, partition)) {
            return Ok(None);
        }
        let permit = OffsetPermit {
            producer: producer.id,
            number,
            run,
        };
        let mut pending = Vec::new();
        for part in offsets.parts {
            let member = (offsets.member.clone(), offsets.instance_id.clone());
            pending.push(
                self.groups
                    .commit_with(caller, &group, member, part, Some(permit))
                    .await?,
            );
        }
        Ok(Some(pending))
    }

    /// Notes the connection of offsets that have a permit, and returns true if they are late.
    fn is_late(&self, producer: ProducerIdentity, connection: u64, coordinator: TopicIdPartition) -> bool {
        let first = self.coordinators.connections().first_at(coordinator);
        !self.offset_connections.lock().admit(producer, connection, first)
    }

    fn admit(&self, caller: &Caller, id: &TransactionalId) -> Result<(), Refusal> {
        caller.authorize_transaction(Operation::Write, id)?;
        self.check_level()
    }

    /// A level that is too low is a final error, which old metadata must not give.
    fn check_level(&self) -> Result<(), Refusal> {
        let checked = level::check_transactions(&self.metadata.image());
        checked.or_else(|low| self.coordinators.check_current().and(Err(low)))
    }

    fn partition_of(&self, group: &GroupId) -> Result<TopicIdPartition, Refusal> {
        let image = self.metadata.image();
        let topic = image
            .topic_by_name(&TopicName::consumer_offsets())
            .ok_or_else(|| {
                let text = format!("group {group} currently has no coordinator");
                Refusal::new(ErrorCode::CoordinatorNotAvailable, text).with_advice("retry")
            })?;
        Ok(TopicIdPartition {
            topic_id: topic.id,
            partition: coordinator_partition(group),
        })
    }

    /// Makes a request, and repeats it with an unused producer id if it needs one.
    async fn decide(
        &self,
        id: &TransactionalId,
        request: impl Fn(Option<ProducerId>) -> Request,
        within: Duration,
    ) -> Result<Reply, Refusal> {
        let deadline = Instant::now() + within.min(MAX_WAIT);
        let left = || deadline.saturating_duration_since(Instant::now());
        let reply = self.coordinators.decide_here(id, request(None), left()).await?;
        if reply != Reply::NeedsProducerId {
            return Ok(reply);
        }
        let fresh = self.log.new_producer_id(left()).await;
        let fresh = fresh.map_err(|error| error.with_code(ErrorCode::CoordinatorLoadInProgress))?;
        self.coordinators
            .decide_here(id, request(Some(fresh)), left())
            .await
    }
}
