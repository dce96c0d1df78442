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

/// True if the declared queue with this id has a dead-letter exchange.
pub(crate) const fn has_letters(queue: QueueId) -> bool {
    queue.0.as_bytes()[0].is_multiple_of(2)
}

/// Draws a queue with its own topic. It is auto-delete, expires, or both.
pub(crate) fn draw_queue(name: GroupId, id: u64, random: &mut Random) -> CreateQueue {
    let (id, kind) = (u128::from(id).to_le_bytes(), random.below(3));
    let queue_id = QueueId::from_slice(&id).expect("sixteen bytes");
    let is_quorum = kind == 2 && has_letters(queue_id);
    let (has_ttl, has_length) = (random.per_mille(600), random.per_mille(600));
    let mut number = |low, high| Value::Integer(random.between(low, high) as i64);
    let arguments = [
        ("x-expires", kind > 0, number(100, 1200)),
        ("x-message-ttl", has_ttl || is_quorum, number(1, 1000)),
        ("x-max-length", has_length && !is_quorum, number(0, 4)),
        ("x-dead-letter-exchange", has_letters(queue_id), "letters".into()),
        ("x-queue-type", is_quorum, "quorum".into()),
        ("x-overflow", is_quorum, "reject-publish".into()),
        ("x-dead-letter-strategy", is_quorum, "at-least-once".into()),
    ];
    let arguments = arguments
        .into_iter()
        .filter(|(_, is_set, _)| *is_set)
        .map(|(name, _, value)| (name.to_owned(), value))
        .collect();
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
        queue_id,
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
