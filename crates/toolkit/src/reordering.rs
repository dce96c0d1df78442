//! Finds the groups that would read keys out of order if their topic got more partitions.
//!
//! A key then moves to another partition. A group that has not read its old records yet may get the
//! new ones first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::admin::{AdminExt as _, each_partition};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt};
use serde::Serialize;
use tidelog_client::admin::v1::DescribeGroupResponse;
use tidelog_client::admin::{PartitionIndex, TopicName};
use tidelog_client::{Admin, ErrorCode};
use tidelog_types::{GroupLag, Printable, plural};

/// Maximum number of groups that are described concurrently.
const MAX_CONCURRENT_REQUESTS: usize = 16;
/// Maximum number of groups in a message.
const MAX_NAMED: usize = 10;

/// A group that has unread records in the topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LaggingGroup {
    pub group: String,
    pub lag: u64,
}

/// The reason not to add partitions now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderRisk {
    topic: TopicName,
    /// The largest lag is first.
    pub groups: Vec<LaggingGroup>,
    /// The reason why any group may lag, if the groups or the topic's offsets are not known.
    doubt: Option<String>,
}

impl fmt::Display for OrderRisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "added partitions let a group read a key's new records before its old ones, and "
        )?;
        if let Some(doubt) = &self.doubt {
            return write!(f, "the lag in topic {} is not known: {doubt}", self.topic);
        }
        let name = |one: &LaggingGroup| format!("{} ({})", Printable(&one.group), plural(one.lag, "record"));
        let mut named: Vec<_> = self.groups.iter().take(MAX_NAMED).map(name).collect();
        if let more @ 1.. = self.groups.len() - named.len() {
            named.push(format!("and {more} more"));
        }
        let groups = plural(self.groups.len(), "lagging group");
        write!(f, "topic {} has {groups}: {}", self.topic, named.join(", "))
    }
}

/// Returns `None` if no group lags in the topic, among those that the caller may describe.
pub async fn find(admin: &Admin, topic: &TopicName) -> Option<OrderRisk> {
    let (groups, doubt) = match lagging(admin, topic).await {
        Ok(groups) if groups.is_empty() => return None,
        Ok(groups) => (groups, None),
        Err(doubt) => (Vec::new(), Some(doubt)),
    };
    let topic = topic.clone();
    Some(OrderRisk { topic, groups, doubt })
}

/// The committed offsets of a group that reads the topic.
type Commits = BTreeMap<PartitionIndex, u64>;

async fn lagging(admin: &Admin, topic: &TopicName) -> Result<Vec<LaggingGroup>, String> {
    let reads = futures::stream::iter(possible_readers(admin, topic).await?).map(|group| async move {
        match admin.tools().describe_group(&group).await {
            Ok(described) => Ok(commits_in(&described, topic).map(|commits| (group, commits))),
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(None),
            Err(error) => Err(format!(
                "group {} cannot be described ({error})",
                Printable(&group)
            )),
        }
    });
    let readers: Vec<_> = reads
        .buffer_unordered(MAX_CONCURRENT_REQUESTS)
        .try_collect()
        .await?;
    // Even without a reader, the leaders must respond. Otherwise the loads may lack the topic.
    let described = admin.describe_topic(topic.as_str()).await;
    let mut bounds = Vec::new();
    for one in described.map_err(|error| error.to_string())?.partitions {
        let silent = || format!("the leader of partition {} did not respond", one.partition);
        let (start, end) = one.log_start.zip(one.high_watermark).ok_or_else(silent)?;
        bounds.push((PartitionIndex(one.partition), start..end));
    }
    let lags = readers.into_iter().flatten().map(|(group, commits)| {
        let lags = bounds.iter();
        let lags = lags.map(|(at, bounds)| GroupLag::of(commits.get(at).copied(), bounds).lag);
        LaggingGroup {
            group,
            lag: lags.sum(),
        }
    });
    let mut lags: Vec<_> = lags.filter(|one| one.lag > 0).collect();
    lags.sort_unstable_by(|a, b| (Reverse(a.lag), &a.group).cmp(&(Reverse(b.lag), &b.group)));
    Ok(lags)
}

/// Returns the groups that may read the topic, with one request to each broker. A load's lags only
/// select them, because those are up to a second old, and leave out silent leaders.
async fn possible_readers(admin: &Admin, topic: &TopicName) -> Result<BTreeSet<String>, String> {
    let cluster = admin
        .tools()
        .describe_cluster()
        .await
        .map_err(|error| error.to_string())?;
    if cluster.offline > 0 {
        let offsets = admin.describe_topic(TopicName::consumer_offsets().as_str()).await;
        if !offsets.is_ok_and(|topic| topic.partitions.iter().all(|one| one.leader.is_some())) {
            return Err("some groups may have no coordinator".to_owned());
        }
    }
    let leaders = cluster
        .brokers
        .iter()
        .filter(|broker| broker.alive && broker.leaders > 0);
    let loads = leaders.map(|broker| async move {
        match admin.tools().describe_load(&broker.address).await {
            Ok(load) if !load.groups_loading => Ok(load.groups),
            Ok(_) => Err(format!("broker {} is still loading its groups", broker.broker_id)),
            Err(error) => Err(format!(
                "broker {} did not list its groups ({error})",
                broker.broker_id
            )),
        }
    });
    let groups = try_join_all(loads).await?.into_iter().flatten();
    // A broker with very many groups reports no topics for some of them.
    let readers = groups.filter(|group| {
        group.topics.is_empty() || group.topics.iter().any(|read| read.topic == topic.as_str())
    });
    Ok(readers.map(|group| group.group_id).collect())
}

/// Returns `None` if the group does not read the topic.
fn commits_in(group: &DescribeGroupResponse, topic: &TopicName) -> Option<Commits> {
    let commits = group
        .offsets
        .iter()
        .filter(|commit| commit.topic == topic.as_str());
    let commits: Commits = commits
        .map(|commit| (PartitionIndex(commit.partition), commit.offset))
        .collect();
    let mut uncommitted = each_partition(&group.uncommitted);
    (!commits.is_empty() || uncommitted.any(|(name, _)| name == topic.as_str())).then_some(commits)
}
