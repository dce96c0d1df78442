//! Walks through a table of calls, without their rights and with them (SEC1).

use std::ops::RangeInclusive;
use std::sync::Arc;

use futures::future::LocalBoxFuture;
use tidelog_cluster::security::{Operation, Permission, Resource, Rule};
use tidelog_proto::v1;
use tidelog_types::TopicId;

use super::audit::Trail;
use super::rig::{GROUP, Rig, TOPIC, allow};

pub(super) const TRANSACTIONAL_ID: &str = "billing-1";

/// A right that a call needs, and the way in which its absence shows.
#[derive(Debug, Clone, Copy)]
pub(super) enum Need {
    /// The error for a missing right on a topic.
    Topic(Operation),
    /// The error for a missing right on a group.
    Group(Operation),
    /// The error for a missing right on a transactional id.
    Transaction(Operation),
    /// The error for a missing right on the cluster.
    Cluster(Operation),
    /// WRITE on any topic; error 31.
    AnyWrite,
    /// DESCRIBE on the topic; the response leaves the topic out.
    TopicListed,
    /// DESCRIBE on the group; the response leaves the group out.
    GroupListed,
}

impl Need {
    fn rule(self) -> Rule {
        match self {
            Self::Topic(operation) => allow(operation, Resource::Topic(TOPIC)),
            Self::Group(operation) => allow(operation, Resource::Group(GROUP)),
            Self::Transaction(operation) => allow(operation, Resource::TransactionalId(TRANSACTIONAL_ID)),
            Self::Cluster(operation) => allow(operation, Resource::Cluster),
            Self::AnyWrite => Self::Topic(Operation::Write).rule(),
            Self::TopicListed => Self::Topic(Operation::Describe).rule(),
            Self::GroupListed => Self::Group(Operation::Describe).rule(),
        }
    }

    /// Returns rules that give every right except this one, and except those on the cluster that
    /// can stand in for a right on a topic.
    fn all_others(self) -> Vec<Rule> {
        let all = [
            Resource::Topic("*"),
            Resource::Group("*"),
            Resource::TransactionalId("*"),
            Resource::Cluster,
        ];
        let mut denied = self.rule();
        if !matches!(self, Self::Cluster(_)) {
            denied.name = Rule::ANY_NAME.into();
        }
        // An exchange's owner sees the queues that are bound to it.
        let owning =
            [Operation::Alter, Operation::Write].map(|operation| allow(operation, Resource::Topic(TOPIC)));
        let stand_ins = [Operation::Create, Operation::IdempotentWrite];
        let denied = stand_ins
            .map(|operation| allow(operation, Resource::Cluster))
            .into_iter()
            .chain([denied])
            .chain(owning.into_iter().filter(|_| matches!(self, Self::GroupListed)));
        let denied = denied.map(|rule| Rule {
            permission: Permission::Deny,
            ..rule
        });
        let allowed = all.map(|resource| allow(Operation::All, resource));
        allowed.into_iter().chain(denied).collect()
    }

    fn code(self) -> Option<u8> {
        match self {
            Self::Topic(_) => Some(29),
            Self::Group(_) => Some(30),
            Self::Transaction(_) => Some(53),
            Self::Cluster(_) | Self::AnyWrite => Some(31),
            Self::TopicListed | Self::GroupListed => None,
        }
    }

    fn listed(self) -> Option<&'static str> {
        match self {
            Self::TopicListed => Some(TOPIC),
            Self::GroupListed => Some(GROUP),
            _ => None,
        }
    }
}

/// The arguments of a call.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) rig: Arc<Rig>,
    pub(super) topic: &'static str,
    /// The id of [`TOPIC`].
    pub(super) topic_id: TopicId,
    pub(super) group: &'static str,
    pub(super) version: i16,
}

/// Makes a call, and returns the debug text of its response.
pub(super) type Call = Box<dyn Fn(Target) -> LocalBoxFuture<'static, String>>;

pub(super) struct Row {
    /// The Kafka API or gRPC method.
    pub(super) name: String,
    pub(super) versions: RangeInclusive<i16>,
    pub(super) needs: Vec<Need>,
    pub(super) call: Call,
}

/// Returns the authorization errors in the debug text of a response.
fn denials(response: &str) -> Vec<u8> {
    let codes = [29, 30, 31, 53].into_iter();
    codes
        .filter(|code| {
            response.contains(&format!("code: {code},")) || response.contains(&format!("code: {code} "))
        })
        .collect()
}

/// Describes everything that a call could change.
async fn state(rig: &Rig) -> String {
    let topic = v1::DescribeTopicRequest {
        name: TOPIC.to_owned(),
        page: None,
    };
    let mut topic = rig
        .admin
        .admin()
        .describe_topic(topic)
        .await
        .unwrap()
        .into_inner();
    topic.answered_by = None;
    let group = v1::DescribeGroupRequest {
        group_id: GROUP.to_owned(),
        page: None,
    };
    let group = rig.admin.groups().describe(group).await.unwrap().into_inner();
    let groups = rig.admin.groups().list(v1::ListGroupsRequest::default()).await;
    let (groups, image) = (groups.unwrap().into_inner(), rig.image());
    let topics: Vec<_> = image.topics_by_name(None).map(|topic| &topic.name).collect();
    let users: Vec<_> = image.security.users(None).collect();
    let quotas: Vec<_> = image.security.quotas().collect();
    let queues = rig.admin.queues().list(v1::ListQueuesRequest::default()).await;
    let mut queues = queues.unwrap().into_inner();
    // Rates change with time alone. The totals show the same events.
    for queue in &mut queues.queues {
        queue.rates = None;
    }
    format!(
        "{topic:?} {group:?} {groups:?} {topics:?} {users:?} {quotas:?} {:?} {:?} {:?} {queues:?}",
        image.next_producer_id, image.queues, image.schemas
    )
}

fn target(rig: &Arc<Rig>) -> Target {
    Target {
        rig: Arc::clone(rig),
        topic: TOPIC,
        topic_id: rig.topic_id(TOPIC),
        group: GROUP,
        version: 0,
    }
}

/// Makes each call once for each of its rights, with every right but that one. Returns the faults:
/// a call that is not refused, that has an effect, or that shows whether its resource exists.
pub(super) async fn faults_without_rights(rig: &Arc<Rig>, rows: &[Row]) -> Vec<String> {
    let (before, existing, mut faults) = (state(rig).await, target(rig), Vec::new());
    for (row, need) in rows
        .iter()
        .flat_map(|row| row.needs.iter().map(move |need| (row, *need)))
    {
        rig.set_rules(need.all_others()).await;
        for version in row.versions.clone() {
            let mut fault =
                |what: String| faults.push(format!("{} {version} without {need:?}: {what}", row.name));
            let existing = Target {
                version,
                ..existing.clone()
            };
            let response = (row.call)(existing.clone()).await;
            let is_shown = need.listed().is_some_and(|name| response.contains(name));
            if is_shown || denials(&response) != Vec::from_iter(need.code()) {
                fault(response);
                continue;
            }
            let (missing, names) = match need {
                Need::Topic(_) => (
                    Target {
                        topic: "absent",
                        ..existing
                    },
                    ("absent", TOPIC),
                ),
                Need::Group(_) => (
                    Target {
                        group: "absent",
                        ..existing
                    },
                    ("absent", GROUP),
                ),
                _ => continue,
            };
            let other = (row.call)(missing).await.replace(names.0, names.1);
            if other != response {
                fault(format!("{response} differs from {other}"));
            }
        }
    }
    let after = state(rig).await;
    if after != before {
        faults.push(format!("refused calls changed {before} to {after}"));
    }
    faults
}

/// Makes each call with exactly its rights, in the order of the table. Returns the faults: a call
/// that is refused or lacks its audit line, or a list that lacks a name.
pub(super) async fn faults_with_rights(rig: &Arc<Rig>, rows: &[Row]) -> Vec<String> {
    let (existing, mut faults, mut trail) = (target(rig), Vec::new(), Trail::default());
    for row in rows {
        rig.set_rules(row.needs.iter().map(|need| need.rule())).await;
        for version in row.versions.clone() {
            let call = (row.call)(Target {
                version,
                ..existing.clone()
            });
            let response = trail.watch(rig, row.name.clone(), call).await;
            let mut listed = row.needs.iter().filter_map(|need| need.listed());
            if !denials(&response).is_empty() || listed.any(|name| !response.contains(name)) {
                faults.push(format!("{} {version} with its rights: {response}", row.name));
            }
        }
    }
    faults.extend(trail.faults());
    faults
}

/// Fails if any call of the table behaves wrongly without its rights or with them.
pub(super) async fn check(rows: &[Row]) {
    check_at(&Rig::start().await, rows).await;
}

pub(super) async fn check_at(rig: &Arc<Rig>, rows: &[Row]) {
    let faults = faults_without_rights(rig, rows).await;
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    let faults = faults_with_rights(rig, rows).await;
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
