//! Describes, checks and claims the cluster's object store, and brings records back from it.

mod history;
mod problems;
mod refill;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_bucket::Bucket;
use tidelog_cluster::bucket::BucketCommand;
use tidelog_cluster::{MetadataIndex, proposal};
use tidelog_metadata::Metadata;
use tidelog_types::bucket::BucketReport;
use tidelog_types::{BrokerId, ErrorCode, Refusal};
use tokio::sync::Mutex;
use tokio::time::Instant;

pub use self::history::TopicFromPoint;
use self::problems::Facts;
pub use self::refill::{RefillResult, Refills};
use super::Caller;
use super::access::Operation;
use super::change::change;
use crate::clock::machine_ms;
use crate::metrics::expose_bucket;
use crate::partition::{ReplicaManager, Reprieve};
use crate::points::{CheckResult, Points};

const CHECK_TIMEOUT: Duration = Duration::from_secs(8);
const PREVIEW_POLL: Duration = Duration::from_millis(250);

/// The time that each broker's check took, or the cause of its failure.
pub type Checks = Vec<(BrokerId, Result<Duration, String>)>;

/// Cheap to clone.
#[derive(Clone)]
pub struct BucketService {
    metadata: Metadata,
    replicas: Arc<ReplicaManager>,
    points: Points,
    bucket: Option<Bucket>,
    /// Time between restore points.
    interval: Duration,
    /// The last check with its start. All callers that waited since before then share it.
    last_check: Arc<Mutex<Option<(Instant, Checks)>>>,
    /// Lets one call at a time hold restore points in memory.
    reading: Arc<Mutex<()>>,
    /// Lets one refill run at a time.
    refilling: Arc<Mutex<()>>,
}

impl BucketService {
    pub fn new(
        metadata: Metadata,
        replicas: Arc<ReplicaManager>,
        points: Points,
        bucket: Option<Bucket>,
        interval: Duration,
    ) -> Self {
        Self {
            metadata,
            replicas,
            points,
            bucket,
            interval,
            last_check: Arc::default(),
            reading: Arc::default(),
            refilling: Arc::default(),
        }
    }

    /// Returns `None` in a cluster without a bucket.
    pub fn describe(&self, caller: &Caller) -> Result<Option<BucketReport>, Refusal> {
        caller.authorize_cluster(Operation::Describe)?;
        Ok(self.report(Some(caller)))
    }

    /// Has every broker write, read, list and delete an object.
    pub async fn check(&self, caller: &Caller) -> Result<Checks, Refusal> {
        self.admit(caller)?;
        let asked = Instant::now();
        let mut last = self.last_check.lock().await;
        let check = match last.take_if(|(began, _)| *began >= asked) {
            Some(shared) => shared,
            None => (Instant::now(), self.check_all().await),
        };
        Ok(last.insert(check).1.clone())
    }

    async fn check_all(&self) -> Checks {
        let total = |steps: Vec<CheckResult>| {
            steps
                .into_iter()
                .map(|step| step.error.map_or(Ok(step.took), Err))
                .sum()
        };
        let checks = self.points.check_all(CHECK_TIMEOUT).await.into_iter();
        checks
            .map(|(broker, steps)| (broker, steps.and_then(total)))
            .collect()
    }

    /// Ends a stop (R38). Returns false if there was none.
    pub async fn claim(&self, caller: &Caller, within: Duration) -> Result<bool, Refusal> {
        self.admit(caller)?;
        if self.metadata.image().bucket.stop.is_none() {
            return Ok(false);
        }
        let Some(command) = self.points.claim().await? else {
            return Ok(false);
        };
        self.propose(caller, command, within).await?;
        Ok(true)
    }

    /// Ends the rest that follows a restore. Returns what the partitions that this broker leads
    /// will lose, by topic, or `None` if retention did not rest.
    pub async fn resume_retention(
        &self,
        caller: &Caller,
        is_dry_run: bool,
        within: Duration,
    ) -> Result<Option<BTreeMap<String, Reprieve>>, Refusal> {
        caller.authorize_cluster(Operation::Alter)?;
        let (image, mut topics) = (self.metadata.image(), BTreeMap::<_, Reprieve>::new());
        if !image.bucket.retention_rests {
            return Ok(None);
        }
        let (mut found, deadline) = (self.replicas.spared(&image), Instant::now() + within / 2);
        while is_dry_run && found.values().any(|one| one.is_unchecked) && Instant::now() < deadline {
            tokio::time::sleep(PREVIEW_POLL).await;
            found = self.replicas.spared(&self.metadata.image());
        }
        for (id, spared) in found {
            let topic = image
                .topic(id.topic_id)
                .filter(|topic| caller.may_know(&topic.name));
            let name = topic.map_or_else(|| id.topic_id.to_string(), |topic| topic.name.to_string());
            let sum = topics.entry(name).or_default();
            (sum.records, sum.size_bytes) =
                (sum.records + spared.records, sum.size_bytes + spared.size_bytes);
            sum.is_unchecked |= spared.is_unchecked;
        }
        if !is_dry_run {
            self.propose(caller, BucketCommand::ResumeRetention, within)
                .await?;
        }
        Ok(Some(topics))
    }

    async fn propose(
        &self,
        caller: &Caller,
        command: BucketCommand,
        within: Duration,
    ) -> Result<MetadataIndex, Refusal> {
        let command = proposal::alter_bucket(command);
        let outcome = change(&self.metadata, caller, || self.admit(caller), command, within).await?;
        outcome.result.map(|()| outcome.index)
    }

    /// Renders the metrics. A cluster without a bucket has none.
    pub fn expose(&self) -> String {
        let requests = self.bucket.as_ref().map(|bucket| bucket.status().requests);
        let text = self
            .report(None)
            .map(|report| expose_bucket(&report, &requests.unwrap_or_default()));
        text.unwrap_or_default()
    }

    fn is_used(&self) -> bool {
        self.bucket.is_some() || self.metadata.image().bucket.is_active()
    }

    fn admit(&self, caller: &Caller) -> Result<(), Refusal> {
        caller.authorize_cluster(Operation::Alter)?;
        self.check_used()
    }

    fn check_used(&self) -> Result<(), Refusal> {
        if self.is_used() {
            return Ok(());
        }
        let text = format!("broker {} has no bucket", self.metadata.broker());
        Err(Refusal::new(ErrorCode::InvalidConfig, text).with_advice("set bucket.url on every broker"))
    }

    fn report(&self, caller: Option<&Caller>) -> Option<BucketReport> {
        let image = self.is_used().then(|| self.metadata.image())?;
        let store = self.bucket.as_ref().map(|bucket| {
            bucket.forget_losses(|id, offset| image.archive(id).is_none_or(|archive| archive.start > offset));
            bucket.status()
        });
        let point = image.bucket.complete.as_ref();
        let now_ms = self.replicas.clock().expiry_ms().unwrap_or_else(machine_ms);
        let age_ms = point.map(|point| now_ms.saturating_sub(point.cut_ms).max(0));
        let facts = Facts {
            image: &image,
            caller,
            point_age: age_ms.map(|ms| Duration::from_millis(ms.unsigned_abs())),
            interval: self.interval,
            store,
            tier: self.replicas.tier_status(),
            local_stop: self.points.local_stop(),
            lacks_key: self.points.lacks_key(),
        };
        let archived_bytes: u64 = image.archives().map(|(_, archive)| archive.size_bytes()).sum();
        Some(BucketReport {
            url: self.bucket.as_ref().map_or("", Bucket::url).to_owned(),
            point_ms: point.map(|point| point.cut_ms),
            point_age: facts.point_age,
            oldest_point_ms: point.and_then(|point| point.oldest_ms),
            stored_bytes: archived_bytes + point.map_or(0, |point| point.pack_bytes),
            backlog_bytes: facts.tier.backlog_bytes,
            cache_bytes: facts.store.as_ref().map_or(0, |store| store.cache_bytes),
            problems: facts.problems(),
        })
    }
}
