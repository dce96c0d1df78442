//! Lists the restore points, and creates a topic for the records of one.

use std::sync::Arc;
use std::time::Duration;

use tidelog_archive::objects::BucketError;
use tidelog_archive::points::history::{self, KeptPoint, OpenPoint};
use tidelog_archive::points::{Point, Store as _, is_lost, verify};
use tidelog_cluster::bucket::BucketCommand;
use tidelog_cluster::command::CreateTopic;
use tidelog_cluster::configs::{RETENTION_BYTES, RETENTION_MS, UNCLEAN_LEADER_ELECTION};
use tidelog_cluster::{TopicImage, copies};
use tidelog_types::bucket::RestorePoint;
use tidelog_types::{ErrorCode, LeaderEpoch, Refusal, TopicName};

use super::BucketService;
use crate::service::Caller;
use crate::service::access::Operation;
use crate::service::change::MAX_SPREAD_WAIT;

/// A request for a copy of a topic, as it was at a time.
#[derive(Debug, Clone)]
pub struct TopicFromPoint {
    pub topic: String,
    pub name: String,
    /// In milliseconds since 1970.
    pub at_ms: i64,
    pub accepts_loss: bool,
}

pub(super) fn unreachable(error: BucketError) -> Refusal {
    Refusal::new(ErrorCode::StorageError, error.text)
}

impl BucketService {
    pub async fn restore_points(&self, caller: &Caller) -> Result<Vec<RestorePoint>, Refusal> {
        caller.authorize_cluster(Operation::Describe)?;
        self.check_used()?;
        let _turn = self.reading.lock().await;
        let (newest, kept) = self.kept().await?;
        Ok(history::describe(&newest.history, &kept))
    }

    /// Creates a topic without leaders, which a refill then fills. Returns the point's time.
    pub async fn create_from_point(
        &self,
        caller: &Caller,
        request: TopicFromPoint,
        within: Duration,
    ) -> Result<i64, Refusal> {
        self.admit(caller)?;
        let parse = |name: &str| {
            let parsed = name.parse::<TopicName>();
            parsed.map_err(|error| Refusal::new(ErrorCode::InvalidTopicException, error.to_string()))
        };
        let (old_name, name) = (parse(&request.topic)?, parse(&request.name)?);
        caller.authorize(Operation::Read, &old_name)?;
        caller.authorize(Operation::Create, &name)?;
        if self.metadata.image().bucket.is_trial {
            let text = "a drill changes none of production's objects, so it cannot copy a topic";
            return Err(
                Refusal::new(ErrorCode::InvalidRequest, text).with_advice("restore another drill with --at")
            );
        }
        let opened = self.open(Some(request.at_ms)).await?;
        let source = source_in(&opened, &old_name)?;
        if !request.accepts_loss {
            self.check_whole(&opened.point, source).await?;
        }
        let known = self.metadata.image().topic_by_name(&name).cloned();
        let repeated = known
            .as_ref()
            .map(|known| known.id)
            .filter(|id| copies::is_copy_of(*id, source.id, opened.name));
        if let Some(other) = known.filter(|known| repeated.is_none() && copies::is_unfinished(known)) {
            return Err(self.unfinished(&other).await?);
        }
        let mut configs = source.configs.overrides().clone();
        configs.retain(|key, _| !key.starts_with("remote.") && key != UNCLEAN_LEADER_ELECTION);
        // Otherwise the records that were to be saved might expire at once.
        configs.extend([RETENTION_MS, RETENTION_BYTES].map(|key| (key.to_owned(), "-1".to_owned())));
        let image = self.metadata.image();
        let active = image.brokers.keys().filter(|id| image.is_active(**id)).count();
        let create = CreateTopic {
            name,
            topic_id: repeated.unwrap_or_else(|| copies::new_id(source.id, opened.name, rand::random())),
            partitions: Some(source.partitions.len() as u32),
            replication_factor: source
                .partitions
                .first()
                .map(|first| first.target().len().min(active) as u32),
            configs,
            placement_start: rand::random(),
            replicas: Vec::new(),
            internal: false,
            creator: caller.as_owner().map(|owner| owner.user),
        };
        let rows = source.iter().filter_map(|(id, _)| opened.point.rows.get(&id));
        let epochs = rows.filter_map(|row| row.archive.last_epoch);
        let epochs = epochs.chain(source.partitions.iter().map(|known| known.leader_epoch));
        let epoch = epochs.max().map_or(LeaderEpoch(0), LeaderEpoch::next);
        let index = self
            .propose(caller, BucketCommand::CreateTopic(create, epoch), within)
            .await?;
        let _ = tokio::time::timeout(MAX_SPREAD_WAIT, self.metadata.wait_for_index(index)).await;
        Ok(opened.point.cut_ms)
    }

    /// Returns the refusal of another restore under the name of an unfinished copy.
    async fn unfinished(&self, copy: &TopicImage) -> Result<Refusal, Refusal> {
        let _turn = self.reading.lock().await;
        let (_, kept) = self.kept().await?;
        let advice = match kept.iter().find(|kept| copies::may_come_from(copy.id, kept.name)) {
            Some(kept) => format!(
                "finish that restore with --at @{}, or delete the topic",
                kept.cut_ms
            ),
            None => "delete it".to_owned(),
        };
        let text = format!(
            "topic {} exists, as an unfinished copy of another time or topic",
            copy.name
        );
        Ok(Refusal::new(ErrorCode::TopicAlreadyExists, text).with_advice(advice))
    }

    async fn check_whole(&self, point: &Point, topic: &TopicImage) -> Result<(), Refusal> {
        let mut part = point.clone();
        part.rows.retain(|id, _| id.topic_id == topic.id);
        let behind = part.behind().map(|(id, lag)| (id, lag.to_string())).next();
        let incomplete = verify::incomplete(self.points.store()?, &part)
            .await
            .map_err(unreachable)?;
        let missing = incomplete
            .first()
            .map(|id| (*id, "an object is missing from the bucket".to_owned()));
        let Some((id, reason)) = missing.or(behind) else {
            return Ok(());
        };
        let text = format!(
            "that restore point lacks records of {}-{}: {reason}",
            topic.name, id.partition
        );
        Err(Refusal::new(ErrorCode::InvalidRequest, text)
            .with_advice("choose another time, or pass --accept-loss to go on without those records"))
    }

    async fn kept(&self) -> Result<(Arc<Point>, Vec<KeptPoint>), Refusal> {
        let (store, base) = (self.points.store()?, self.metadata.image().bucket.base());
        let name = base.ok_or_else(|| {
            Refusal::new(ErrorCode::InvalidRequest, "the bucket has no restore point yet")
                .with_advice("see `tidelog bucket status`")
        })?;
        let newest = store.read_point(name).await.map_err(unreachable)?;
        let kept = history::kept(store, name, &newest).await.map_err(unreachable)?;
        Ok((newest, kept))
    }

    /// Takes a row from the last whole point if it has become shorter since. A round cuts off the
    /// pieces of a missing pack, and only a leader packs them again.
    pub(super) async fn restore_lost_tails(&self, point: &mut Point) -> Result<(), Refusal> {
        let Some(whole) = point.history.points.iter().rfind(|kept| kept.is_whole) else {
            return Ok(());
        };
        let _turn = self.reading.lock().await;
        let earlier = match history::open(self.points.store()?, &point.history, whole.name).await {
            Err(error) if is_lost(&error) => return Ok(()),
            opened => opened.map_err(unreachable)?,
        };
        for (id, row) in &mut point.rows {
            if let Some(old) = earlier.point.rows.get(id)
                && old.end > row.end
                && (old.revision, old.archive.newest) == (row.revision, row.archive.newest)
                && !earlier.erased.contains(&id.topic_id)
            {
                row.clone_from(old);
            }
        }
        point.packs.extend(&earlier.point.packs);
        Ok(())
    }

    /// Reads the last point up to a time, or the newest.
    pub(super) async fn open(&self, at_ms: Option<i64>) -> Result<OpenPoint, Refusal> {
        let _turn = self.reading.lock().await;
        let (newest, kept) = self.kept().await?;
        let chosen = at_ms.map_or(kept.last().copied(), |at_ms| history::at(&kept, at_ms));
        let chosen = chosen.ok_or_else(|| {
            Refusal::new(
                ErrorCode::InvalidRequest,
                "the history has no restore point of that time or earlier",
            )
            .with_advice("`tidelog bucket points` lists them")
        })?;
        history::open(self.points.store()?, &newest.history, chosen.name)
            .await
            .map_err(unreachable)
    }
}

fn source_in<'a>(opened: &'a OpenPoint, name: &TopicName) -> Result<&'a Arc<TopicImage>, Refusal> {
    let image = &opened.point.image;
    let deleted = || {
        image
            .deleted_topics()
            .filter(|topic| topic.name == *name)
            .max_by_key(|topic| topic.deletion.map(|one| one.deleted_ms))
    };
    let why = match image.topic_by_name(name).or_else(deleted) {
        None => "it did not exist then",
        Some(topic) if topic.is_internal => "it is internal",
        Some(topic) if copies::is_unfinished(topic) => "it was an unfinished copy then",
        Some(topic) if !topic.configs.uses_bucket() => "it had remote.storage.enable=false",
        Some(topic) if opened.erased.contains(&topic.id) => {
            "an erasure has taken its records out of that point"
        }
        Some(topic) => return Ok(topic),
    };
    let text = format!("topic {name} cannot be restored from that point, because {why}");
    Err(Refusal::new(ErrorCode::InvalidRequest, text)
        .with_advice("`tidelog bucket points` lists other times"))
}
