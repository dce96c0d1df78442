//! Fills this broker's replicas of partitions without a leader from a restore point (R39).
//!
//! The work ends with its call. What it leaves does no harm, and the next call begins again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use tidelog_archive::points::history::OpenPoint;
use tidelog_archive::points::restore::{self, Sink as _};
use tidelog_archive::points::{Point, Store as _, verify};
use tidelog_cluster::bucket::{BucketCommand, Lag, RefillStep};
use tidelog_cluster::{BrokerIncarnation, ClusterImage, MetadataIndex, TopicImage, copies};
use tidelog_types::{
    ErrorCode, LeaderEpoch, Offset, PartitionIndex, PartitionRegistration, Refusal, TopicId, TopicIdPartition,
};

use super::BucketService;
use super::history::unreachable;
use crate::partition::{Refill, RefillError};
use crate::service::access::Operation;
use crate::service::{Caller, MAX_CHANGE_WAIT};

const PARTITIONS_AT_ONCE: usize = 4;
const MAX_DOWNLOADS: usize = 4;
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
    /// True to report the replicas as they are.
    pub is_dry_run: bool,
    /// The furthest position of a group in each partition. New records begin there at the earliest.
    pub positions: BTreeMap<u32, u64>,
}

#[derive(Debug, Clone, Copy)]
pub struct RefillResult {
    pub partition: PartitionIndex,
    pub end: Offset,
    pub last_epoch: Option<LeaderEpoch>,
    /// True if the point was behind, or an object was lost.
    pub lacks_records: bool,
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
    request: &'a Refills,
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
        let mut done = Vec::new();
        if request.is_dry_run {
            for partition in wanted {
                let log = self.log_of(&topic, partition)?;
                done.push(RefillResult {
                    partition,
                    end: log.settle().await?,
                    last_epoch: log.last_epoch(),
                    lacks_records: false,
                });
            }
            return Ok(done);
        }
        let job = self.job(caller, topic, &request).await?;
        job.check(&wanted).await?;
        for some in wanted.chunks(PARTITIONS_AT_ONCE) {
            let mut pending = Vec::<BoxFuture<'_, _>>::new();
            for index in some {
                pending.push(Box::pin(job.run(*index)));
            }
            done.extend(try_join_all(pending).await?);
        }
        Ok(done)
    }

    fn log_of(&self, topic: &TopicImage, partition: PartitionIndex) -> Result<Refill, Refusal> {
        let topic_id = topic.id;
        let own = self.replicas.partition(TopicIdPartition { topic_id, partition });
        let own = own.ok_or_else(|| refused("this broker has no replica of the partition", "retry"))?;
        Ok(Refill::new(
            own,
            topic.partitions[partition.0 as usize].leader_epoch,
        ))
    }

    /// Reads the point as it is now.
    async fn job<'a>(
        &'a self,
        caller: &'a Caller,
        topic: Arc<TopicImage>,
        request: &'a Refills,
    ) -> Result<Job<'a>, Refusal> {
        let (opened, mut source) = (self.open(request.point_ms).await?, topic.id);
        if request.point_ms.is_some() {
            let old = source_of(&topic, &opened)?;
            caller.authorize(Operation::Read, &old.name)?;
            source = old.id;
        }
        let (mut point, image) = (Arc::unwrap_or_clone(opened.point), self.metadata.image());
        point
            .rows
            .retain(|id, _| id.topic_id == source && request.partitions.contains(&id.partition.0));
        if source == topic.id {
            self.restore_lost_tails(&mut point).await?;
        }
        for (id, row) in point.rows.iter_mut().filter(|_| source == topic.id) {
            // Its leader may have uploaded more after the point.
            row.fall_behind(Lag::NoLeader, image.archive(*id));
            row.lag = None;
        }
        Ok(Job {
            service: self,
            caller,
            topic,
            source,
            point,
            request,
        })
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

fn source_of<'a>(copy: &TopicImage, opened: &'a OpenPoint) -> Result<&'a Arc<TopicImage>, Refusal> {
    let mut sources = opened
        .point
        .image
        .topics()
        .chain(opened.point.image.deleted_topics());
    let source = sources.find(|old| copies::is_copy_of(copy.id, old.id, opened.name));
    source
        .filter(|old| !opened.erased.contains(&old.id))
        .ok_or_else(|| {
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

    fn target(&self, partition: PartitionIndex) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: self.topic.id,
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
        if self.request.accepts_loss {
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
        if copies::is_unfilled(self.topic.id, known) {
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
        let image = self.service.metadata.image();
        let absent = known
            .replicas
            .iter()
            .filter(|broker| !image.is_unfenced(**broker));
        let holder = known.isr.iter().chain(&known.elr).chain(absent).next();
        let holder = holder.filter(|_| !self.request.accepts_loss)?;
        let advice = "start that broker. If it is lost, pass --accept-loss: the records after the newest restore \
             point are then gone";
        Some(refused(
            format!("broker {holder} is down, and may have later records"),
            advice,
        ))
    }

    async fn run(&self, index: PartitionIndex) -> Result<RefillResult, Refusal> {
        self.fill(index)
            .await
            .map_err(|RefillError(refusal)| self.about(index, refusal))
    }

    async fn step(&self, partition: PartitionIndex, step: RefillStep) -> Result<MetadataIndex, Refusal> {
        let epoch = self.topic.partitions[partition.0 as usize].leader_epoch;
        let command = BucketCommand::Refill(self.target(partition), epoch, step);
        self.service.propose(self.caller, command, MAX_CHANGE_WAIT).await
    }

    async fn fill(&self, index: PartitionIndex) -> Result<RefillResult, RefillError> {
        let (replicas, from) = (&self.service.replicas, self.in_point(index));
        let mut log = self.service.log_of(&self.topic, index)?;
        let mut lacks_records = self.point.behind().any(|(id, _)| id == from);
        let had = log.settle().await?;
        // A replica that was out of sync may still have more than the point.
        let has_less = self.point.rows.get(&from).is_some_and(|row| {
            let saved = row
                .pieces
                .last()
                .map(|piece| piece.last_epoch)
                .or(row.archive.last_epoch);
            had < row.end || log.last_epoch().is_some_and(|own| Some(own) < saved)
        });
        if (has_less && self.may_replace(from, had).await?) || self.source != self.topic.id {
            lacks_records |= self.take_archive(index).await?;
            let downloaded = self.download(index, &mut log, lacks_records).await;
            if downloaded.is_err() && log.settle().await? != had {
                log.reset(Offset::ZERO, Vec::new()).await?;
            }
            lacks_records = downloaded?;
        }
        let position = self
            .request
            .positions
            .get(&index.0)
            .filter(|_| !self.topic.is_internal);
        let mut end = log
            .conclude(position.map_or(Offset::ZERO, |next| Offset(*next)))
            .await?;
        if self.source != self.topic.id {
            end = log.restart_sequences().await?;
        }
        let epoch = replicas
            .broker_epoch()
            .ok_or_else(|| refused("this broker is not registered", "retry"))?;
        let broker = replicas.local();
        self.step(index, RefillStep::Lead(BrokerIncarnation { broker, epoch }))
            .await?;
        Ok(RefillResult {
            partition: index,
            end,
            last_epoch: log.last_epoch(),
            lacks_records,
        })
    }

    /// Reads the point's log before it replaces a replica that ends at `had`. Returns false if only
    /// that replica has some of the records.
    async fn may_replace(&self, from: TopicIdPartition, had: Offset) -> Result<bool, RefillError> {
        if had == Offset::ZERO || self.source != self.topic.id {
            return Ok(true);
        }
        let outcome = restore::log(
            self.service.points.store()?,
            &self.point,
            from,
            &mut restore::Rehearsal,
        )
        .await?;
        match outcome.lost.first() {
            Some(_) if !self.request.accepts_loss => Err(refusal_of(outcome).into()),
            first => Ok(first.is_none_or(|lost| lost.start >= had)),
        }
    }

    /// Gives the partition the segments that need not be on a disk. Returns true if one is lost.
    async fn take_archive(&self, index: PartitionIndex) -> Result<bool, RefillError> {
        let ends @ (from, to) = (self.in_point(index), self.target(index));
        let archive = restore::archive(&self.point, from);
        let Some(mut archive) = archive.filter(|own| own.is_evictable && own.live_segment().is_some()) else {
            return Ok(false);
        };
        let bucket = self.service.points.store()?.objects();
        let has_loss = from != to && !bucket.copy_archive(ends, &archive).await?;
        if has_loss && !self.request.accepts_loss {
            return Err(lacking("a segment is missing from the bucket").into());
        }
        archive.next_generation = None;
        let applied = self.step(index, RefillStep::Archive(archive)).await?;
        let _ = tokio::time::timeout(METADATA_WAIT, self.service.replicas.await_image(applied)).await;
        Ok(has_loss)
    }

    /// Writes the rest to the disk. Returns true if records are missing, here or already before.
    async fn download(
        &self,
        index: PartitionIndex,
        log: &mut Refill,
        has_loss: bool,
    ) -> Result<bool, RefillError> {
        let (store, from, mut newer) = (self.service.points.store()?, self.in_point(index), None);
        for _ in 0..MAX_DOWNLOADS {
            let point = newer.as_ref().unwrap_or(&self.point);
            let outcome = restore::log(store, point, from, log).await?;
            if outcome.lost.is_empty() && !has_loss {
                return Ok(false);
            }
            // An erasure may have taken the source, or have moved its records to other packs.
            let now = self
                .service
                .job(self.caller, Arc::clone(&self.topic), self.request)
                .await?;
            if !outcome.lost.is_empty() && now.point.rows.get(&from) != point.rows.get(&from) {
                newer = Some(now.point);
            } else if self.request.accepts_loss {
                return Ok(true);
            } else {
                return Err(refusal_of(outcome).into());
            }
        }
        Err(refused(
            "erasures keep moving its records within the bucket",
            "repeat the command",
        )
        .into())
    }
}

fn refusal_of(outcome: restore::LogOutcome) -> Refusal {
    let cause = outcome.loss.map(|loss| loss.text);
    lacking(cause.as_deref().unwrap_or("the restore point lacks some offsets"))
}

fn lacking(cause: &str) -> Refusal {
    refused(
        cause,
        "put the object back, or pass --accept-loss to go on without its records",
    )
}
