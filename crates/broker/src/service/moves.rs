//! Moves partitions to other brokers, and describes where they are.

mod brokers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::image::{ClusterImage, MetadataIndex, TopicImage};
use tidelog_cluster::level::FOURTH;
use tidelog_cluster::moves::{self, MAX_MOVES_AT_ONCE};
use tidelog_cluster::proposal::{self, Proposal};
use tidelog_metadata::Metadata;
use tidelog_types::{
    BrokerId, ErrorCode, PartitionIndex, PartitionRegistration, Refusal, TopicIdPartition, TopicName,
};
use tokio::time::{Instant, timeout_at};

pub use self::brokers::{BrokerRole, Retirement};
use super::access::Operation;
use super::change::change;
use super::{Caller, DecodeResult, TopicRef};
pub use crate::partition::CopyState;
use crate::partition::ReplicaManager;

/// Maximum number of brokers that a request names for one partition. It bounds a command's size.
const MAX_NAMED_BROKERS: usize = 100;

/// Serves requests about moves. Cheap to clone.
#[derive(Clone)]
pub struct MoveService {
    metadata: Metadata,
    replicas: Arc<ReplicaManager>,
}

/// One partition of a request to move.
pub struct MoveRequest {
    pub topic: String,
    pub partition: PartitionIndex,
    /// The brokers that shall hold the partition, the preferred leader first. `None` cancels.
    pub replicas: Option<Vec<BrokerId>>,
    /// True if another number of replicas is an error.
    pub keeps_factor: bool,
}

/// The partitions that a caller may see, as of one image.
pub struct Placements {
    image: Arc<ClusterImage>,
    voters: Vec<BrokerId>,
    caller: Caller,
    replicas: Arc<ReplicaManager>,
}

/// This broker's replica of a partition.
pub struct LocalReplica {
    pub size_bytes: u64,
    /// For a tiered partition, the bytes that a new replica would copy.
    pub tail_bytes: Option<u64>,
    /// Set while a move copies it.
    pub copy: Option<CopyState>,
}

/// Converts the broker ids of a request.
pub fn broker_ids(numbers: impl IntoIterator<Item = i64>) -> DecodeResult<Vec<BrokerId>> {
    let ids = numbers.into_iter().enumerate().map(|(at, number)| {
        if at == MAX_NAMED_BROKERS {
            let text = "the list of brokers is too long";
            return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, text)
                .with_advice(format!("name at most {MAX_NAMED_BROKERS}")));
        }
        u32::try_from(number).ok().and_then(BrokerId::new).ok_or_else(|| {
            let text = format!("{number} is not a broker id");
            Refusal::new(ErrorCode::InvalidReplicaAssignment, text).with_advice("ids begin at 1")
        })
    });
    ids.collect()
}

impl MoveService {
    pub fn new(metadata: Metadata, replicas: Arc<ReplicaManager>) -> Self {
        Self { metadata, replicas }
    }

    /// Starts or cancels moves, and returns one result for each. After an error for the whole
    /// request, some may have begun.
    pub async fn start(
        &self,
        caller: &Caller,
        requests: Vec<DecodeResult<MoveRequest>>,
        within: Duration,
    ) -> Result<(Vec<Result<(), Refusal>>, MetadataIndex), Refusal> {
        let authorize = || caller.authorize_cluster(Operation::Alter);
        authorize()?;
        let (image, deadline) = (self.metadata.image(), Instant::now() + within);
        let (mut results, mut wanted) = (Vec::new(), BTreeMap::new());
        for (at, request) in requests.into_iter().enumerate() {
            results.push(request.and_then(|request| {
                let id = resolve(&image, caller, &request)?;
                if wanted.contains_key(&id) {
                    let MoveRequest { topic, partition, .. } = request;
                    let text = format!("the request names {topic}-{partition} twice");
                    return Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice("name it once"));
                }
                wanted.insert(id, (at, request.replicas));
                Ok(())
            }));
        }
        let (wanted, mut index) = (Vec::from_iter(wanted), image.index);
        for chunk in wanted.chunks(MAX_MOVES_AT_ONCE) {
            let targets = chunk.iter().map(|(id, (_, target))| (*id, target.clone()));
            let (proposal, left) = (
                proposal::move_partitions(targets.collect()),
                deadline - Instant::now(),
            );
            let outcome = change(&self.metadata, caller, authorize, proposal, left).await?;
            let mut refused = outcome.result?;
            for (id, (at, _)) in chunk {
                results[*at] = refused.remove(id).map_or(Ok(()), Err);
            }
            index = outcome.index;
        }
        // The caller's next look at this broker must not find that nothing moves.
        let _ = timeout_at(deadline, self.metadata.wait_for_index(index)).await;
        Ok((results, index))
    }

    /// Sets the bytes per second that each broker may copy. `None` is the default.
    pub async fn set_rate(
        &self,
        caller: &Caller,
        bytes_per_second: Option<u64>,
        within: Duration,
    ) -> Result<MetadataIndex, Refusal> {
        let authorize = || caller.authorize_cluster(Operation::Alter);
        self.change_rate(caller, authorize, bytes_per_second, within)
            .await
    }

    /// Like [`Self::set_rate`], with the right that Kafka needs for a broker's configs.
    pub async fn set_throttle(
        &self,
        caller: &Caller,
        bytes_per_second: Option<u64>,
        within: Duration,
    ) -> Result<(), Refusal> {
        let authorize = || caller.authorize_cluster(Operation::AlterConfigs);
        if bytes_per_second.is_none() && self.metadata.image().feature_level < FOURTH {
            // Kafka's tools clear throttles that they have never set.
            return authorize();
        }
        self.change_rate(caller, authorize, bytes_per_second, within)
            .await
            .map(drop)
    }

    async fn change_rate(
        &self,
        caller: &Caller,
        authorize: impl Fn() -> Result<(), Refusal> + Sync,
        bytes_per_second: Option<u64>,
        within: Duration,
    ) -> Result<MetadataIndex, Refusal> {
        self.apply(
            caller,
            authorize,
            proposal::set_move_rate(bytes_per_second),
            within,
        )
        .await
    }

    /// Makes a change, and waits until this broker's metadata shows it.
    async fn apply(
        &self,
        caller: &Caller,
        authorize: impl Fn() -> Result<(), Refusal> + Sync,
        proposal: Proposal<()>,
        within: Duration,
    ) -> Result<MetadataIndex, Refusal> {
        authorize()?;
        let deadline = Instant::now() + within;
        let outcome = change(&self.metadata, caller, authorize, proposal, within).await?;
        outcome.result?;
        let _ = timeout_at(deadline, self.metadata.wait_for_index(outcome.index)).await;
        Ok(outcome.index)
    }

    /// Fails while this broker is starting or cut off, because its metadata may be old.
    pub fn check_current(&self) -> Result<(), Refusal> {
        if !self.replicas.is_fenced() {
            return Ok(());
        }
        let text = "this broker has no current metadata";
        Err(Refusal::new(ErrorCode::NotController, text).with_advice("retry at another broker"))
    }

    /// Returns where the partitions are.
    pub fn placements(&self, caller: &Caller) -> Result<Placements, Refusal> {
        caller.authorize_cluster(Operation::Describe)?;
        Ok(Placements {
            image: self.metadata.image(),
            voters: self.metadata.voters(),
            caller: caller.by_cluster_right(Operation::Describe),
            replicas: Arc::clone(&self.replicas),
        })
    }
}

fn resolve(
    image: &ClusterImage,
    caller: &Caller,
    request: &MoveRequest,
) -> Result<TopicIdPartition, Refusal> {
    let topic = TopicRef::named(request.topic.as_str()).find_for_operator(image, caller)?;
    let (known, partition) = (topic.partition(request.partition), request.partition);
    if let Some((known, replicas)) = known.zip(request.replicas.as_ref())
        && request.keeps_factor
        && replicas.len() != known.target().len()
    {
        let text = format!(
            "the move would change the replication factor of {}-{partition} from {} to {}",
            topic.name,
            known.factor(),
            replicas.len()
        );
        return Err(Refusal::new(ErrorCode::InvalidReplicationFactor, text)
            .with_advice("name as many brokers as it has, or allow that change"));
    }
    Ok(TopicIdPartition {
        topic_id: topic.id,
        partition,
    })
}

impl Placements {
    pub fn index(&self) -> MetadataIndex {
        self.image.index
    }

    /// Returns the bytes per second that each broker may copy.
    pub fn rate(&self) -> u64 {
        moves::rate(&self.image)
    }

    /// Returns the topics by name, beginning with `first` or the next one.
    pub fn topics<'a>(&'a self, first: Option<&'a TopicName>) -> impl Iterator<Item = &'a TopicImage> {
        let own = first.and_then(|name| self.image.topic_by_name(name));
        let own = own.filter(|topic| self.caller.may(Operation::Describe, &topic.name));
        own.into_iter()
            .chain(self.caller.topics(&self.image, first))
            .map(AsRef::as_ref)
    }

    /// Returns this broker's replica of a partition, if it has one.
    pub fn local(&self, id: TopicIdPartition, known: &PartitionRegistration) -> Option<LocalReplica> {
        let local = self.replicas.local();
        let partition = self
            .replicas
            .partition(id)
            .filter(|_| known.replicas.contains(&local))?;
        // A small log that has evicted nothing is copied whole.
        let small_bytes = tidelog_archive::tier::Settings::default().segment_bytes;
        let archive = self
            .image
            .archive(id)
            .filter(|archive| archive.is_evictable || archive.size_bytes() > small_bytes);
        Some(LocalReplica {
            size_bytes: partition.size_bytes(),
            tail_bytes: archive.map(|_| partition.copy_bytes()),
            copy: known.is_copying(local).then(|| partition.copy_state()),
        })
    }
}
