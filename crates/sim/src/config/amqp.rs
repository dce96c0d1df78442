//! The parameters of a run with AMQP, and the queues that its clients declare.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_cluster::command::{CreateQueue, CreateTopic, NewExtras};
use tidelog_cluster::configs::MIN_INSYNC_REPLICAS;
use tidelog_cluster::routing::{QueueDeclaration, Value, Vhost, topic_of};
use tidelog_types::{GroupId, QueueId, TopicId};

use super::queues::name_in;
use crate::random::Random;

/// The beginning of the name of each declared queue, and of its topic.
pub(crate) const DECLARED: &str = "declared";

#[derive(Debug, Clone)]
pub(crate) struct AmqpConfig {
    /// The names of declared queues. They are few, so that new queues get those of old ones.
    pub(crate) names: [GroupId; 3],
    /// The factor by which the publishers' clocks run fast. Otherwise no message would time out in
    /// so short a run.
    pub(crate) haste: u32,
    /// Number of messages in a full batch.
    pub(crate) batch_messages: usize,
}

impl AmqpConfig {
    pub(super) fn draw(random: &mut Random) -> Self {
        Self {
            names: [0, 1, 2].map(|number| name_in(0, &format!("{DECLARED}-{number}"))),
            haste: random.pick(&[1, 1, 10, 30]).unwrap_or(1),
            batch_messages: random.between(1, 6) as usize,
        }
    }
}

/// Draws a queue with its own topic. It is auto-delete, expires, or both.
pub(crate) fn draw_queue(name: GroupId, id: u64, random: &mut Random) -> CreateQueue {
    let (id, kind) = (u128::from(id).to_le_bytes(), random.below(3));
    let expires = (
        "x-expires".to_owned(),
        Value::Integer(random.between(300, 3000) as i64),
    );
    let arguments = (kind > 0).then_some(expires).into_iter().collect();
    let declaration = QueueDeclaration::new(&Vhost::default(), name.as_str(), true, kind < 2, &arguments);
    let declaration = declaration.expect("the arguments are drawn within their ranges");
    let topic = CreateTopic {
        name: topic_of(&name),
        topic_id: TopicId::from_slice(&id).expect("sixteen bytes"),
        partitions: Some(1),
        replication_factor: Some(3),
        configs: BTreeMap::from([(MIN_INSYNC_REPLICAS.to_owned(), 2.to_string())]),
        placement_start: random.below(8),
        replicas: Vec::new(),
        internal: false,
        creator: None,
    };
    CreateQueue {
        queue_id: QueueId::from_slice(&id).expect("sixteen bytes"),
        name,
        topics: Vec::new(),
        configs: declaration.configs(tidelog_cluster::FeatureLevel::NEWEST),
        follows_members: false,
        extras: NewExtras {
            topic: Some(Box::new(topic)),
            declaration: Some(Arc::new(declaration)),
            ..NewExtras::default()
        },
    }
}
