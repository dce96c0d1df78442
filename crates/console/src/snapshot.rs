//! One picture of the cluster for all lists. It is made on demand, with one round of requests to
//! each broker.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tidelog_client::admin::TopicListing;
use tidelog_client::admin::v1::{
    BrokerDescription, DescribeClusterResponse, DescribeLoadResponse, GroupLoad,
};
use tidelog_client::{Admin, Result};
use tidelog_toolkit::FindingKind;
use tidelog_toolkit::admin::{AdminExt as _, BrokerReport, unknown_partitions};
use tidelog_toolkit::lag;
use tidelog_toolkit::verdict::listeners::{self, Listeners};
use tidelog_toolkit::verdict::{self, Figures, HealthFinding, Severity, groups, unavailable};

/// Time that each broker gets for its figures. A broker may itself wait a second for another.
pub(crate) const BROKER_TIMEOUT: Duration = Duration::from_millis(1500);

/// The cluster as one user may see it.
pub(crate) struct Snapshot {
    pub(crate) cluster: DescribeClusterResponse,
    /// Sorted by name, without the internal ones.
    pub(crate) topics: Arc<Vec<TopicListing>>,
    loads: HashMap<String, TopicFigures>,
    /// Sorted by id.
    pub(crate) groups: Vec<GroupLoad>,
    pub(crate) figures: Figures,
    listeners: Listeners,

    /// Live brokers whose figures are missing.
    pub(crate) brokers_missing: Vec<u32>,
    pub(crate) may_describe_cluster: bool,
    pub(crate) down_since_ms: BTreeMap<u32, i64>,
    /// True if the metadata was the same in the previous snapshot, so that even a broker that lags
    /// has listed the current topics.
    is_settled: bool,
}

/// A topic's figures, summed over the brokers.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TopicFigures {
    pub(crate) size_bytes: u64,
    pub(crate) records_per_second: f64,
    /// The largest lag of any group, in the partitions whose leader responded.
    pub(crate) lag: u64,
    has_unknown_lag: bool,
}

impl TopicFigures {
    pub(crate) fn known_lag(&self) -> Option<u64> {
        lag::known(self.lag, self.has_unknown_lag)
    }
}

impl Snapshot {
    pub(crate) async fn make(admin: &Admin, previous: Option<&Self>) -> Result<Self> {
        let cluster = admin.tools().describe_cluster().await?;
        let unchanged = previous.filter(|previous| previous.cluster.metadata_index == cluster.metadata_index);
        let topics = async {
            match unchanged.filter(|previous| previous.is_settled) {
                Some(previous) => Ok(Arc::clone(&previous.topics)),
                None => admin
                    .list_topics(false)
                    .await
                    .map(|listed| Arc::new(listed.topics)),
            }
        };
        let live: Vec<_> = cluster
            .brokers
            .iter()
            .filter(|broker| broker.alive)
            .cloned()
            .collect();
        let (topics, answers) = tokio::join!(topics, join_all(live.iter().map(|broker| ask(admin, broker))));
        let mut snapshot = Self {
            cluster,
            topics: topics?,
            loads: HashMap::new(),
            groups: Vec::new(),
            figures: Figures::new(),
            listeners: Listeners::new(),
            brokers_missing: Vec::new(),
            may_describe_cluster: false,
            down_since_ms: BTreeMap::new(),
            is_settled: unchanged.is_some(),
        };
        for (broker, answer) in live.iter().zip(answers) {
            if answer.as_ref().is_none_or(|(load, _)| load.groups_loading) {
                snapshot.brokers_missing.push(broker.broker_id);
            }
            if let Some((load, figures)) = answer {
                snapshot
                    .figures
                    .extend(figures.map(|figures| (broker.broker_id, figures)));
                snapshot.add(load);
            }
        }
        snapshot.listeners = listeners::describe(admin, &snapshot.cluster, &snapshot.figures).await;
        snapshot.groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
        snapshot.groups.dedup_by(|a, b| a.group_id == b.group_id);
        Ok(snapshot)
    }

    fn add(&mut self, load: DescribeLoadResponse) {
        self.may_describe_cluster |= load.may_describe_cluster;
        self.down_since_ms.extend(load.down_since_ms);
        for topic in load.topics {
            let sum = self.loads.entry(topic.name).or_default();
            sum.size_bytes += topic.size_bytes;
            sum.records_per_second += topic.records_per_second;
        }
        for topic in load
            .groups
            .iter()
            .flat_map(|group| &group.topics)
            .filter(|topic| topic.lag > 0 || unknown_partitions(topic) > 0)
        {
            let figures = self.loads.entry(topic.topic.clone()).or_default();
            figures.lag = topic.lag.max(figures.lag);
            figures.has_unknown_lag |= unknown_partitions(topic) > 0;
        }
        self.groups.extend(load.groups);
    }

    pub(crate) fn has_topic(&self, name: &str) -> bool {
        self.topics
            .binary_search_by(|topic| topic.name.as_str().cmp(name))
            .is_ok()
    }

    pub(crate) fn topic(&self, name: &str) -> TopicFigures {
        self.loads.get(name).copied().unwrap_or_default()
    }

    /// Returns the groups that read a topic, with their lag in it.
    pub(crate) fn readers<'a>(
        &'a self,
        topic: &'a str,
    ) -> impl Iterator<Item = (&'a GroupLoad, Option<u64>)> {
        self.groups.iter().filter_map(move |group| {
            let read = group.topics.iter().find(|read| read.topic == topic)?;
            Some((group, lag::known(read.lag, unknown_partitions(read) > 0)))
        })
    }

    /// Returns the findings about the cluster, and then those about its groups.
    pub(crate) fn findings(&self) -> Vec<HealthFinding> {
        let mut found = verdict::findings(&self.cluster, &self.figures);
        unavailable::add_names(&mut found, &self.cluster, &self.cluster.unavailable);
        found.extend(listeners::findings(&self.cluster, &self.listeners));
        found.sort_by_key(|finding| finding.severity != Severity::Error);
        for finding in found
            .iter_mut()
            .filter(|finding| finding.name == FindingKind::BrokerDown)
        {
            finding.since = finding.broker.and_then(|id| self.down_since_ms.get(&id).copied());
        }
        found.extend(groups::findings(&self.groups));
        found
    }
}

async fn ask(
    admin: &Admin,
    broker: &BrokerDescription,
) -> Option<(DescribeLoadResponse, Option<BrokerReport>)> {
    let admin = admin.clone().timeout(BROKER_TIMEOUT);
    let asking = async {
        let load = admin
            .tools()
            .describe_load(&broker.address)
            .await
            .ok()
            .filter(|load| load.broker_id == broker.broker_id)?;
        // A call without the right would be logged as a refusal, every few seconds.
        let figures = if load.may_describe_cluster {
            admin.tools().broker_report(&broker.address).await.ok()
        } else {
            None
        };
        Some((load, figures))
    };
    tokio::time::timeout(BROKER_TIMEOUT, asking).await.ok().flatten()
}
