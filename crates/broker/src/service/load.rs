//! The load of this broker: sizes and rates of the partitions that it leads, the lag of the groups
//! that it coordinates, and the history of both.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_cluster::image::ClusterImage;
use tidelog_fair::{Limit, Party, Pool};
use tidelog_group::GroupSummary;
use tidelog_group::progress::TopicReport;
use tidelog_metadata::Metadata;
use tidelog_types::{
    BrokerId, ErrorCode, GroupId, LimitUse, Offset, Refusal, TopicId, TopicIdPartition, TopicName,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::clock::machine_ms;
use crate::coordinator::ReplicaLog;
use crate::group::Groups;
use crate::metrics::Metrics;
pub use crate::metrics::history::Span;
use crate::metrics::history::{Axis, History, STEP, Subject};
use crate::metrics::{Detail, LogStats, Snapshot, limit_uses};
use crate::partition::ReplicaManager;
use crate::service::Caller;
use crate::service::access::Operation;
use crate::service::groups::GroupRounds;
use crate::service::queues::QueueService;
use crate::ticks;

/// Shortest time over which a rate is taken, once the broker has run that long.
const MIN_RATE_TIME: Duration = Duration::from_secs(10);
/// Maximum number of topics, and of groups, in a request for history.
const MAX_SUBJECTS: usize = 1_000;
/// Maximum number of groups that are listed.
const MAX_GROUPS: usize = 100_000;
/// Maximum number of holders in the description of a shared limit.
const MAX_HOLDERS: usize = 3;
const READS: Limit = Limit {
    name: "load_reads",
    unit: "descriptions of the load",
    capacity: 12,
};

/// Reports this broker's load.
pub struct LoadService {
    reads: Pool,
    metadata: Metadata,
    replicas: Arc<ReplicaManager>,
    groups: Groups<ReplicaLog>,
    rounds: Arc<GroupRounds>,
    metrics: Arc<Metrics>,
    past: Mutex<Past>,
}

#[derive(Default)]
struct Past {
    history: History,
    /// The last two samples, the older one first.
    samples: [Option<Arc<Sample>>; 2],
    down_since_ms: BTreeMap<BrokerId, i64>,
}

/// The counters at one moment.
struct Sample {
    at: Instant,
    /// The high watermark of each replica that has records, or `None` for a follower. A partition
    /// that changed its leader has no rate, because the other broker counts the same records.
    ends: HashMap<TopicIdPartition, Option<Offset>>,
    produced_bytes: u64,
    fetched_bytes: u64,
}

/// The sums over the partitions of one topic that this broker leads.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct TopicLoad {
    pub size_bytes: u64,
    /// End offsets less start offsets.
    pub offsets: u64,
    pub records_per_second: f64,
}

/// A group with its lag.
pub struct GroupLoad {
    pub summary: GroupSummary,
    pub topics: Vec<(TopicName, TopicReport)>,
    /// The start of the lag's growth in milliseconds since 1970, and its rise per second.
    pub growth: Option<(i64, f64)>,
}

/// The load that one caller may see.
pub struct Load {
    pub broker: BrokerId,
    pub topics: BTreeMap<TopicName, TopicLoad>,
    /// Sorted by id. `None` while a coordinator is loading.
    pub groups: Option<Vec<GroupLoad>>,
    pub down_since_ms: BTreeMap<BrokerId, i64>,
}

/// The series that one caller asked for. Those that it may not see are empty, and a group's lag
/// leaves out the topics that it may not see.
pub struct Histories {
    pub axis: Axis,
    pub topics: Vec<Vec<f32>>,
    pub groups: Vec<Vec<f32>>,
    pub produced: Vec<f32>,
    pub fetched: Vec<f32>,
}

impl LoadService {
    /// Creates the service. [`Self::record`] must run for it to have rates and a history.
    pub fn new(
        metadata: Metadata,
        replicas: Arc<ReplicaManager>,
        groups: Groups<ReplicaLog>,
        rounds: Arc<GroupRounds>,
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        Arc::new(Self {
            reads: replicas.resources().pool(READS),
            metadata,
            replicas,
            groups,
            rounds,
            metrics,
            past: Mutex::default(),
        })
    }

    /// Renders all metrics as text, with those of the coordinators.
    pub async fn expose(&self, snapshot: &Snapshot, logs: &LogStats, detail: Detail) -> String {
        let groups = self.rounds.stats().await;
        self.metrics.expose(snapshot, logs, &groups, detail)
    }

    /// Returns the limits that callers share. A holder is named only if the caller may describe it.
    pub fn shared_limits(&self, caller: &Caller) -> Vec<LimitUse> {
        let lister = caller.by_cluster_right(Operation::Describe);
        let may_name = |party: &Party| match party {
            Party::Queue(name) => lister.may_on_group(Operation::Describe, name),
            Party::Topic(name) => lister.may_know(name),
            Party::User(_) | Party::Connection(_) | Party::Brokers => caller.may_describe_cluster(),
        };
        limit_uses(self.replicas.resources(), MAX_HOLDERS, &may_name)
    }

    /// Returns the current load, or `only` that of one group.
    pub async fn describe(&self, caller: &Caller, only: Option<&str>) -> Result<Load, Refusal> {
        caller.authorize_any_user()?;
        let _turn = self.reads.take(&caller.party(), 1).await;
        let (image, baseline) = (self.metadata.image(), self.baseline());
        let visible = |(id, load)| {
            let name = &image.topic(id)?.name;
            caller
                .may(Operation::Describe, name)
                .then(|| (name.clone(), load))
        };
        let topics = only.is_none().then(|| self.topics(baseline.as_deref()));
        let topics = topics.into_iter().flatten().filter_map(visible).collect();
        let summaries = self.groups.list(None, MAX_GROUPS).await.ok();
        let stats = self.rounds.stats().await;
        let past = self.past.lock();
        let group = |summary: GroupSummary| {
            let visible = stats
                .topics_of(&summary.group)
                .filter(|(topic, _)| caller.may_know(topic));
            let mut topics: Vec<_> = visible
                .map(|(topic, report)| (topic.clone(), report.clone()))
                .collect();
            topics.sort_by(|(a, _), (b, _)| a.cmp(b));
            let total: u64 = topics.iter().map(|(_, topic)| topic.lag.lag).sum();
            let earlier = past
                .history
                .lag(&summary.group, Span::Hour, |topic| caller.may_know(topic));
            GroupLoad {
                growth: past.history.growth(&earlier, total as f32),
                summary,
                topics,
            }
        };
        let may_see = |summary: &GroupSummary| {
            only.is_none_or(|only| only == summary.group.as_str())
                && caller.may_on_group(Operation::Describe, &summary.group)
        };
        Ok(Load {
            broker: self.metadata.broker(),
            topics,
            groups: summaries.map(|all| all.into_iter().filter(may_see).map(group).collect()),
            down_since_ms: past.down_since_ms.clone(),
        })
    }

    /// Returns the history of these topics and groups, and of the broker's traffic.
    pub fn history(
        &self,
        caller: &Caller,
        span: Span,
        topics: &[String],
        groups: &[String],
    ) -> Result<Histories, Refusal> {
        caller.authorize_any_user()?;
        if topics.len().max(groups.len()) > MAX_SUBJECTS {
            let text = format!(
                "the metrics history request names {} topics and {} groups, but at most {MAX_SUBJECTS} of \
                 each are allowed",
                topics.len(),
                groups.len()
            );
            return Err(Refusal::new(ErrorCode::InvalidRequest, text));
        }
        let (image, past) = (self.metadata.image(), self.past.lock());
        let values = |subject: Option<Subject>| {
            subject.map_or_else(Vec::new, |subject| past.history.values(&subject, span))
        };
        let topic = |name: &String| {
            let name = name
                .parse()
                .ok()
                .filter(|name| caller.may(Operation::Describe, name))?;
            Some(Subject::Topic(image.topic_by_name(&name)?.id))
        };
        let group = |id: &String| {
            let id = id.parse::<GroupId>().ok();
            let id = id.filter(|id| caller.may_on_group(Operation::Describe, id));
            id.map_or_else(Vec::new, |id| {
                past.history.lag(&id, span, |topic| caller.may_know(topic))
            })
        };
        let traffic = |subject| values(caller.may_describe_cluster().then_some(subject));
        Ok(Histories {
            axis: past.history.axis(span),
            topics: topics.iter().map(topic).map(values).collect(),
            groups: groups.iter().map(group).collect(),
            produced: traffic(Subject::Produced),
            fetched: traffic(Subject::Fetched),
        })
    }

    /// Returns the open connections of each listener that this broker has registered, by its name.
    pub fn listener_connections(&self) -> BTreeMap<String, u64> {
        let image = self.metadata.image();
        let own = image.brokers.get(&self.metadata.broker());
        let names = own
            .iter()
            .flat_map(|own| &own.listeners)
            .map(|listener| &listener.name);
        names
            .map(|name| (name.clone(), self.metrics.connections_of(name).open_count()))
            .collect()
    }

    /// Takes samples, also for queues, and notes the deaths of brokers, until `stop` is cancelled.
    pub async fn record(self: Arc<Self>, queues: QueueService, stop: CancellationToken) {
        let sampling = async {
            let mut ticks = ticks::every(STEP);
            loop {
                self.take_sample(&queues).await;
                ticks.tick().await;
            }
        };
        let watching = async {
            let mut images = self.metadata.subscribe();
            let mut known = Arc::clone(&images.borrow_and_update());
            while images.changed().await.is_ok() {
                let image = Arc::clone(&images.borrow_and_update());
                self.note_deaths(&known, &image);
                known = image;
            }
        };
        stop.run_until_cancelled(futures::future::join4(
            sampling,
            watching,
            queues.watch_logs(),
            queues.finish_endings(),
        ))
        .await;
    }

    fn note_deaths(&self, before: &ClusterImage, now: &ClusterImage) {
        let is_alive =
            |image: &ClusterImage, id: &BrokerId| image.brokers.get(id).is_some_and(|broker| !broker.fenced);
        let down = &mut self.past.lock().down_since_ms;
        down.retain(|id, _| now.broker(*id).is_some_and(|broker| broker.fenced));
        // A broker that is catching up sees old deaths.
        if is_alive(before, &self.metadata.broker()) {
            let died = now
                .brokers
                .keys()
                .filter(|id| is_alive(before, id) && !is_alive(now, id));
            down.extend(died.map(|id| (*id, machine_ms())));
        }
    }

    async fn take_sample(&self, queues: &QueueService) {
        let previous = self.past.lock().samples[1].clone();
        let topics = self.topics(previous.as_deref());
        let ends = self.replicas.partitions().into_iter().filter_map(|partition| {
            let status = partition.status();
            (status.log_end > Offset::ZERO)
                .then(|| (partition.id(), status.is_leader.then_some(status.high_watermark)))
        });
        let sample = Arc::new(Sample {
            at: Instant::now(),
            ends: ends.collect(),
            produced_bytes: self.metrics.produced_bytes.get(),
            fetched_bytes: self.metrics.fetched_bytes.get(),
        });
        let now_ms = machine_ms();
        self.past.lock().samples = [previous.clone(), Some(Arc::clone(&sample))];
        let Some(previous) = previous else { return };
        let (stats, backlogs) = tokio::join!(self.rounds.stats(), queues.backlogs());
        let seconds = (sample.at - previous.at).as_secs_f32().max(1.0);
        let traffic = [
            (
                Subject::Produced,
                (sample.produced_bytes - previous.produced_bytes) as f32 / seconds,
            ),
            (
                Subject::Fetched,
                (sample.fetched_bytes - previous.fetched_bytes) as f32 / seconds,
            ),
        ];
        let lags = stats.lags();
        let lags = lags.map(|(group, topic, lag)| (Subject::Lag(group.clone(), topic.clone()), lag as f32));
        let backlogs = backlogs
            .into_iter()
            .map(|((queue, topic), count)| (Subject::Lag(queue, topic), count as f32));
        let rates = topics
            .into_iter()
            .map(|(id, load)| (Subject::Topic(id), load.records_per_second as f32));
        self.past.lock().history.add(
            now_ms,
            traffic.into_iter().chain(lags).chain(rates).chain(backlogs),
        );
    }

    /// Returns the sample from which current rates are counted.
    fn baseline(&self) -> Option<Arc<Sample>> {
        let [older, newer] = self.past.lock().samples.clone();
        newer
            .clone()
            .filter(|newer| newer.at.elapsed() >= MIN_RATE_TIME)
            .or(older)
            .or(newer)
    }

    /// Walks the partitions that this broker leads. Those that never had a record are left out.
    fn topics(&self, baseline: Option<&Sample>) -> HashMap<TopicId, TopicLoad> {
        let mut topics: HashMap<TopicId, TopicLoad> = HashMap::new();
        let seconds = baseline.map_or(1.0, |sample| sample.at.elapsed().as_secs_f64().max(1.0));
        for partition in self.replicas.partitions() {
            let status = partition.status();
            if !status.is_leader || status.high_watermark == Offset::ZERO {
                continue;
            }
            let end = status.high_watermark.0;
            let earlier = baseline.and_then(|sample| {
                sample
                    .ends
                    .get(&partition.id())
                    .copied()
                    .unwrap_or(Some(status.log_start))
            });
            let load = topics.entry(partition.id().topic_id).or_default();
            load.size_bytes += partition.sizes().map_or(0, |(size_bytes, _)| size_bytes);
            load.offsets += end.saturating_sub(status.log_start.0);
            load.records_per_second +=
                earlier.map_or(0, |earlier| end.saturating_sub(earlier.0)) as f64 / seconds;
        }
        topics
    }
}
