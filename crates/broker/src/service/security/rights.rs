//! Lists a caller's own rights.

use tidelog_cluster::security::Operation;
use tidelog_types::{GroupId, Refusal, TopicName};

use crate::service::Caller;

/// The operations that a caller may do on the cluster, on one topic and on one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rights {
    pub cluster: Vec<Operation>,
    pub topic: Vec<Operation>,
    pub group: Vec<Operation>,
}

impl Rights {
    /// Needs only a login. The result is the same whether or not the topic and the group exist.
    pub fn of(caller: &Caller, topic: Option<&TopicName>, group: Option<&GroupId>) -> Result<Self, Refusal> {
        caller.authorize_any_user()?;
        // The right to delete on the cluster covers every topic, as in a request to delete one.
        let deleter = caller.by_cluster_right(Operation::Delete);
        Ok(Self {
            cluster: allowed(Operation::OF_CLUSTER, |operation| {
                caller.may_on_cluster(operation)
            }),
            topic: allowed(Operation::OF_TOPIC, |operation| {
                let caller = if operation == Operation::Delete {
                    &deleter
                } else {
                    caller
                };
                topic.is_some_and(|topic| caller.may(operation, topic))
            }),
            group: allowed(Operation::OF_GROUP, |operation| {
                group.is_some_and(|group| caller.may_on_group(operation, group))
            }),
        })
    }
}

fn allowed(all: &[Operation], may: impl Fn(Operation) -> bool) -> Vec<Operation> {
    all.iter().copied().filter(|operation| may(*operation)).collect()
}
