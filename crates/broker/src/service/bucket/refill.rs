//! Fills this broker's replicas of partitions without a leader from a restore point (R39).
//!
//! The work ends with its call. What it leaves does no harm, and the next call begins again.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use tidelog_archive::list::Walk;
use tidelog_archive::objects::{BucketError, ObjectName};
use tidelog_archive::points::history::OpenPoint;
use tidelog_archive::points::restore::{self, Sink as _};
use tidelog_archive::points::{Point, Store as _, verify};
use tidelog_bucket::Bucket;
use tidelog_cluster::bucket::{BucketCommand, Lag, RefillStep};
use tidelog_cluster::{BrokerIncarnation, ClusterImage, TopicImage};
use tidelog_types::archive::Archive;
use tidelog_types::{
    ErrorCode, Offset, PartitionIndex, PartitionRegistration, Refusal, TopicId, TopicIdPartition,
};

use super::BucketService;
use super::history::{tag_of, unreachable};
use crate::partition::{Refill, RefillError};
use crate::service::access::Operation;
use crate::service::{Caller, MAX_CHANGE_WAIT};

const PARTITIONS_AT_ONCE: usize = 4;
const COPIES_AT_ONCE: usize = 32;
/// Time for this broker to learn of a new topic.
const METADATA_WAIT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub struct Refills {
    pub topic: String,
    pub partitions: Vec<u32>,
    /// The time of the point from which the topic was created. Otherwise it takes its own records
    /// from the newest.
    pub point_ms: Option<i64>,
    pub accepts_loss: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct RefillResult {
    pub partition: PartitionIndex,
    pub end: Offset,
    pub has_open_transaction: bool,
}

/// One topic's refill.
struct Job<'a> {
    service: &'a BucketService,
    caller: &'a Caller,
    topic: Arc<TopicImage>,
    /// The topic in the point that has the records.
    source: TopicId,
    /// It has only the rows that are needed.
    point: Point,
    accepts_loss: bool,
}

fn refused(text: impl Into<String>, advice: &str) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text.into()).with_advice(advice)
}

impl BucketService {
    /// Leaves out the partitions that have a leader.
    pub async fn refill(&self, caller: &Caller, request: Refills) -> Result<Vec<RefillResult>, Refusal> {
        self.admit(caller)?;
        let _turn = self.refilling.lock().await;
        let topic = self.await_topic(&request.topic).await?;
        let mut wanted: Vec<_> = request
            .partitions
            .iter()
            .map(|index| PartitionIndex(*index))
            .collect();
        wanted.sort_unstable();
        wanted.dedup();
        wanted.retain(|index| {
            topic
                .partition(*index)
                .is_some_and(|known| known.leader.is_none())
        });
        let opened = self.open(request.point_ms).await?;
        let source = if request.point_ms.is_some() {
            let source = source_of(&topic, &opened)?;
            if let Some(old) = opened.point.topic(source) {
                caller.authorize(Operation::Read, &old.name)?;
            }
            source
        } else {
            topic.id
        };
        let (mut point, image) = (Arc::unwrap_or_clone(opened.point), self.metadata.image());
        point
            .rows
            .retain(|id, _| id.topic_id == source && wanted.contains(&id.partition));
        for (id, row) in point.rows.iter_mut().filter(|_| source == topic.id) {
            // Its leader may have uploaded more after the point.
            row.fall_behind(Lag::NoLeader, image.archive(*id));
        }
        let job = Job {
            service: self,
            caller,
            topic,
            source,
            point,
            accepts_loss: request.accepts_loss,
        };
        job.check(&wanted).await?;
        let mut done = Vec::new();
        for some in wanted.chunks(PARTITIONS_AT_ONCE) {
            let mut pending = Vec::<BoxFuture<'_, _>>::new();
            for index in some {
                pending.push(Box::pin(job.run(*index)));
            }
            done.extend(try_join_all(pending).await?);
        }
        Ok(done)
    }

    async fn await_topic(&self, name: &str) -> Result<Arc<TopicImage>, Refusal> {
        let find = |image: &ClusterImage| image.topic_by_name(&name.parse().ok()?).cloned();
        let waiting = async {
            let _ = self
                .metadata
                .subscribe()
                .wait_for(|image| find(image).is_some())
                .await;
            self.replicas.await_image(self.metadata.image().index).await;
        };
        let _ = tokio::time::timeout(METADATA_WAIT, waiting).await;
        find(&self.metadata.image()).ok_or_else(|| {
            Refusal::new(
                ErrorCode::UnknownTopicOrPartition,
                "the topic to refill does not exist",
            )
        })
    }
}

fn source_of(copy: &TopicImage, opened: &OpenPoint) -> Result<TopicId, Refusal> {
    let mut sources = opened.point.rows.keys().map(|id| id.topic_id);
    let source = sources.find(|id| tag_of(*id, opened.name) == copy.id.0.as_u64_pair().0);
    source.filter(|id| !opened.erased.contains(id)).ok_or_else(|| {
        let text = format!(
            "the restore point of topic {} has left the history, or its records were erased",
            copy.name
        );
        refused(text, "delete that topic, and choose another time")
    })
}

impl Job<'_> {
    const fn in_point(&self, partition: PartitionIndex) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: self.source,
            partition,
        }
    }

    fn about(&self, partition: PartitionIndex, refusal: Refusal) -> Refusal {
        refusal.context(format!("cannot refill {}-{partition}", self.topic.name))
    }

    /// Refuses before anything changes.
    async fn check(&self, wanted: &[PartitionIndex]) -> Result<(), Refusal> {
        for (index, known) in wanted
            .iter()
            .filter_map(|index| Some((*index, self.topic.partition(*index)?)))
        {
            if let Some(refusal) = self.obstacle(index, known) {
                return Err(self.about(index, refusal));
            }
        }
        if self.accepts_loss {
            return Ok(());
        }
        let incomplete = verify::incomplete(self.service.points.store()?, &self.point).await;
        match incomplete.map_err(unreachable)?.first() {
            Some(id) => Err(self.about(id.partition, lacking("an object is missing from the bucket"))),
            None => Ok(()),
        }
    }

    fn obstacle(&self, index: PartitionIndex, known: &PartitionRegistration) -> Option<Refusal> {
        if self.source != self.topic.id {
            return None;
        }
        if known.last_known_leader.is_none() {
            return Some(refused(
                "it has never had a leader",
                "repeat the `tidelog bucket restore` that created it",
            ));
        }
        if !self.point.rows.contains_key(&self.in_point(index)) {
            return Some(refused(
                "the bucket does not have its topic",
                "bring back a broker that has it",
            ));
        }
        let holder = known
            .isr
            .iter()
            .chain(&known.elr)
            .next()
            .filter(|_| !self.accepts_loss)?;
        let advice = "start that broker. If it is lost, pass --accept-loss: the records after the newest restore \
             point are then gone";
        Some(refused(format!("broker {holder} has all its records"), advice))
    }

    async fn run(&self, index: PartitionIndex) -> Result<RefillResult, Refusal> {
        self.fill(index)
            .await
            .map_err(|RefillError(refusal)| self.about(index, refusal))
    }

    async fn fill(&self, index: PartitionIndex) -> Result<RefillResult, RefillError> {
        let (service, from) = (self.service, self.in_point(index));
        let (store, replicas) = (service.points.store()?, &service.replicas);
        let id = TopicIdPartition {
            topic_id: self.topic.id,
            partition: index,
        };
        let epoch = self.topic.partitions[index.0 as usize].leader_epoch;
        let step = |step| {
            service.propose(
                self.caller,
                BucketCommand::Refill(id, epoch, step),
                MAX_CHANGE_WAIT,
            )
        };
        let partition = replicas
            .partition(id)
            .ok_or_else(|| refused("this broker has no replica of it", "retry"))?;
        let mut log = Refill::new(partition, epoch);
        // A replica that was out of sync may still have more than the point.
        if log.settle().await? < self.point.rows.get(&from).map_or(Offset::ZERO, |row| row.end) {
            let archive = restore::archive(&self.point, from);
            if let Some(archive) =
                archive.filter(|archive| archive.is_evictable && archive.live_segment().is_some())
            {
                if from != id {
                    copy_segments(store.objects(), (from, id), &archive, self.accepts_loss).await?;
                }
                let archive = Archive {
                    next_generation: None,
                    ..archive
                };
                let applied = step(RefillStep::Archive(archive)).await?;
                let _ = tokio::time::timeout(METADATA_WAIT, replicas.await_image(applied)).await;
            }
            let outcome = restore::log(store, &self.point, from, &mut log).await?;
            if !outcome.lost.is_empty() && !self.accepts_loss {
                log.reset(Offset::ZERO, Vec::new()).await?;
                let cause = outcome
                    .loss
                    .map_or_else(|| "no object has some offsets".to_owned(), |loss| loss.text);
                return Err(lacking(&cause).into());
            }
        }
        let done = RefillResult {
            partition: index,
            end: log.settle().await?,
            has_open_transaction: log.has_open_transaction(),
        };
        let broker_epoch = replicas
            .broker_epoch()
            .ok_or_else(|| refused("this broker is not registered", "retry"))?;
        step(RefillStep::Lead(BrokerIncarnation {
            broker: replicas.local(),
            epoch: broker_epoch,
        }))
        .await?;
        Ok(done)
    }
}

fn lacking(cause: &str) -> Refusal {
    refused(
        cause,
        "put the object back, or pass --accept-loss to go on without its records",
    )
}

/// Gives another partition the same segments. No pointer names a topic, so they fit as they are.
async fn copy_segments(
    bucket: &Bucket,
    (from, to): (TopicIdPartition, TopicIdPartition),
    archive: &Archive,
    accepts_loss: bool,
) -> Result<(), BucketError> {
    let (mut walk, mut copies) = (Walk::new(from, archive, archive.start), Vec::new());
    while let Some(segment) = walk.next(bucket).await? {
        let (old, new) = (
            ObjectName::Segment(from, segment.name),
            ObjectName::Segment(to, segment.name),
        );
        copies.push(async move {
            match bucket.copy(old, new).await {
                Err(error) if error.kind.is_loss() && accepts_loss => Ok(()),
                copied => copied,
            }
        });
        if copies.len() == COPIES_AT_ONCE {
            try_join_all(std::mem::take(&mut copies)).await?;
        }
    }
    try_join_all(copies).await.map(drop)
}
