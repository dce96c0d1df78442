//! Encoding of queues and their commands.

use std::sync::Arc;

use bytes::Bytes;
use tidelog_cluster::MetadataIndex;
use tidelog_cluster::command::{AlterQueue, CreateQueue, ExtrasChange, NewExtras};
use tidelog_cluster::queue::{
    EndStep, MoveState, MoveTask, QueueEnd, QueueExtras, QueueImage, QueueOwner, QueueSettings, QueueTopic,
};
use tidelog_cluster::routing::{AppliedPolicy, QueueDeclaration, Vhost};
use tidelog_proto::storage::v1 as pb;
use tidelog_proto::storage::v1::end_queues_command::queue::Step;
use tidelog_proto::storage::v1::move_task_record::State;
use tidelog_types::{GroupId, LeaderEpoch, QueueId, TopicId};

use super::arguments::{arguments_from, arguments_to};
use super::topic::creator_from;
use super::{DecodeError, topic, uuid};

pub(super) fn image_to(queue: &QueueImage) -> pb::QueueRecord {
    let topics = queue.topics.iter().map(|topic| pb::queue_record::Topic {
        topic_id: Bytes::copy_from_slice(topic.id.as_bytes()),
        first_partitions: topic.first_partitions,
    });
    let policies = queue.extras.governance.iter().flat_map(|own| &own.policies);
    pb::QueueRecord {
        queue_id: Bytes::copy_from_slice(queue.id.as_bytes()),
        name: queue.name.to_string(),
        topics: topics.collect(),
        configs: queue.configs.clone(),
        follows_members: queue.follows_members,
        own_topic_id: topics_to(queue.extras.own_topic.as_slice())
            .pop()
            .unwrap_or_default(),
        notes: queue.extras.notes.clone(),
        moves: queue.extras.moves.iter().map(move_to).collect(),
        owner: queue.extras.owner.as_ref().map(owner_to),
        creator: queue.extras.creator.as_ref().map(ToString::to_string),
        declaration: queue.declaration().map(declaration_to),
        declared_at: queue.extras.declared_at.0,
        policies: policies.map(policy_to).collect(),
        lost_topics: queue.extras.lost_topics.iter().map(ToString::to_string).collect(),
        ending: queue.extras.ending.map(|one| pb::QueueEndingRecord {
            since: one.since.0,
            topic_deleted_ms: one.topic_deleted_ms,
        }),
    }
}

pub(super) fn image_from(queue: pb::QueueRecord) -> Result<QueueImage, DecodeError> {
    let topics = queue.topics.iter().map(|topic| {
        Ok(QueueTopic {
            id: uuid!(TopicId, topic.topic_id, "topic id")?,
            first_partitions: topic.first_partitions,
        })
    });
    let own_topic = Some(&queue.own_topic_id).filter(|id| !id.is_empty());
    let lost_topics: Result<_, _> = queue.lost_topics.iter().map(|name| name.parse()).collect();
    let extras = QueueExtras {
        own_topic: own_topic.map(|id| uuid!(TopicId, id, "topic id")).transpose()?,
        notes: queue.notes,
        moves: queue.moves.into_iter().map(move_from).collect::<Result<_, _>>()?,
        owner: queue.owner.map(owner_from).transpose()?,
        creator: creator_from(queue.creator)?,
        declaration: queue.declaration.map(declaration_from).transpose()?,
        declared_at: MetadataIndex(queue.declared_at),
        governance: None,
        lost_topics: lost_topics.map_err(|_| DecodeError::Field("topic name"))?,
        ending: queue.ending.map(|one| QueueEnd {
            since: MetadataIndex(one.since),
            topic_deleted_ms: one.topic_deleted_ms,
        }),
    };
    let mut image = QueueImage {
        id: uuid!(QueueId, queue.queue_id, "queue id")?,
        name: name_from(&queue.name)?,
        topics: topics.collect::<Result<_, DecodeError>>()?,
        follows_members: queue.follows_members,
        settings: QueueSettings::trusted(&queue.configs),
        configs: queue.configs,
        extras,
    };
    if !queue.policies.is_empty() {
        image.set_policies(queue.policies.into_iter().map(policy_from).collect());
    }
    Ok(image)
}

fn policy_to(policy: &AppliedPolicy) -> pb::PolicyRecord {
    pb::PolicyRecord {
        name: policy.name.to_string(),
        is_operator: policy.is_operator,
        definition: arguments_to(&policy.definition),
        ..pb::PolicyRecord::default()
    }
}

fn policy_from(record: pb::PolicyRecord) -> AppliedPolicy {
    AppliedPolicy {
        name: record.name.into(),
        is_operator: record.is_operator,
        definition: arguments_from(record.definition),
    }
}

pub(super) fn create_to(create: &CreateQueue) -> pb::CreateQueueCommand {
    pb::CreateQueueCommand {
        queue_id: Bytes::copy_from_slice(create.queue_id.as_bytes()),
        name: create.name.to_string(),
        topic_ids: topics_to(&create.topics),
        configs: create.configs.clone(),
        follows_members: create.follows_members,
        own_topic: create.extras.topic.as_deref().map(topic::create_to),
        notes: create.extras.notes.clone(),
        owner: create.extras.owner.as_deref().map(owner_to),
        declaration: create.extras.declaration.as_deref().map(declaration_to),
    }
}

pub(super) fn create_from(create: pb::CreateQueueCommand) -> Result<CreateQueue, DecodeError> {
    Ok(CreateQueue {
        queue_id: uuid!(QueueId, create.queue_id, "queue id")?,
        name: name_from(&create.name)?,
        topics: topics_from(&create.topic_ids)?,
        configs: create.configs,
        follows_members: create.follows_members,
        extras: NewExtras {
            topic: create
                .own_topic
                .map(topic::create_from)
                .transpose()?
                .map(Box::new),
            notes: create.notes,
            owner: create.owner.map(owner_from).transpose()?.map(Box::new),
            declaration: create.declaration.map(declaration_from).transpose()?,
        },
    })
}

pub(super) fn alter_to(alter: &AlterQueue) -> pb::AlterQueueCommand {
    pb::AlterQueueCommand {
        queue_id: Bytes::copy_from_slice(alter.queue_id.as_bytes()),
        set: alter.set.clone(),
        remove: alter.remove.clone(),
        add_topic_ids: topics_to(&alter.add_topics),
        checked_topic_ids: topics_to(&alter.checked_topics),
        remove_topic_ids: topics_to(&alter.remove_topics),
        set_notes: alter.extras.set_notes.clone(),
        remove_notes: alter.extras.remove_notes.clone(),
        move_task: alter.extras.move_task.as_deref().map(move_to),
        owner: alter.extras.owner.as_deref().map(owner_to),
    }
}

pub(super) fn alter_from(alter: pb::AlterQueueCommand) -> Result<AlterQueue, DecodeError> {
    Ok(AlterQueue {
        queue_id: uuid!(QueueId, alter.queue_id, "queue id")?,
        set: alter.set,
        remove: alter.remove,
        add_topics: topics_from(&alter.add_topic_ids)?,
        checked_topics: topics_from(&alter.checked_topic_ids)?,
        remove_topics: topics_from(&alter.remove_topic_ids)?,
        extras: ExtrasChange {
            set_notes: alter.set_notes,
            remove_notes: alter.remove_notes,
            move_task: alter.move_task.map(move_from).transpose()?.map(Box::new),
            owner: alter.owner.map(owner_from).transpose()?.map(Box::new),
        },
    })
}

pub(super) fn steps_to(steps: &[(QueueId, EndStep)]) -> pb::EndQueuesCommand {
    let queues = steps.iter().map(|&(id, step)| {
        let (step, epoch) = match step {
            EndStep::Begin(now_ms) => (Step::BeginMs(now_ms), 0),
            EndStep::Finish(since) => (Step::Finish(since.0), 0),
            EndStep::Revive(since, epoch) => (Step::Revive(since.0), epoch.0),
        };
        pb::end_queues_command::Queue {
            queue_id: Bytes::copy_from_slice(id.as_bytes()),
            step: Some(step),
            epoch,
        }
    });
    pb::EndQueuesCommand {
        queues: queues.collect(),
    }
}

pub(super) fn steps_from(command: &pb::EndQueuesCommand) -> Result<Vec<(QueueId, EndStep)>, DecodeError> {
    let steps = command.queues.iter().map(|one| {
        let step = match one.step.ok_or(DecodeError::Field("step of a queue's end"))? {
            Step::BeginMs(now_ms) => EndStep::Begin(now_ms),
            Step::Finish(since) => EndStep::Finish(MetadataIndex(since)),
            Step::Revive(since) => EndStep::Revive(MetadataIndex(since), LeaderEpoch(one.epoch)),
        };
        Ok((uuid!(QueueId, one.queue_id, "queue id")?, step))
    });
    steps.collect()
}

fn declaration_to(declaration: &QueueDeclaration) -> pb::QueueDeclarationRecord {
    pb::QueueDeclarationRecord {
        vhost: declaration.vhost.as_str().to_owned(),
        name: declaration.name.clone(),
        durable: declaration.durable,
        auto_delete: declaration.auto_delete,
        arguments: arguments_to(&declaration.arguments),
    }
}

fn declaration_from(record: pb::QueueDeclarationRecord) -> Result<Arc<QueueDeclaration>, DecodeError> {
    let (vhost, arguments) = (Vhost::new(&record.vhost), arguments_from(record.arguments));
    QueueDeclaration::new(
        &vhost,
        &record.name,
        record.durable,
        record.auto_delete,
        &arguments,
    )
    .map(Arc::new)
    .map_err(|_| DecodeError::Field("queue's declaration"))
}

fn owner_to(owner: &QueueOwner) -> pb::QueueOwnerRecord {
    pb::QueueOwnerRecord {
        user: owner.user.to_string(),
        teams: owner.teams.iter().map(ToString::to_string).collect(),
        address: owner.address.map_or_default(|address| address.to_string()),
    }
}

fn owner_from(owner: pb::QueueOwnerRecord) -> Result<QueueOwner, DecodeError> {
    let address = (!owner.address.is_empty()).then(|| owner.address.parse());
    let teams: Result<_, _> = owner.teams.iter().map(|team| team.parse()).collect();
    Ok(QueueOwner {
        teams: teams.map_err(|_| DecodeError::Field("team of a queue's owner"))?,
        user: owner
            .user
            .parse()
            .map_err(|_| DecodeError::Field("queue's owner"))?,
        address: address
            .transpose()
            .map_err(|_| DecodeError::Field("address of a queue's owner"))?,
    })
}

fn move_to(task: &MoveTask) -> pb::MoveTaskRecord {
    let state = match task.state {
        MoveState::Running => State::Running,
        MoveState::Cancelling => State::Cancelling,
        MoveState::Cancelled => State::Cancelled,
        MoveState::Completed => State::Completed,
        MoveState::Failed => State::Failed,
    };
    pb::MoveTaskRecord {
        id: task.id,
        state: state.into(),
        destination: task.destination.as_ref().map_or_default(ToString::to_string),
        max_per_second: task.max_per_second,
        moved: task.moved,
        to_move: task.to_move,
        started_ms: task.started_ms,
        updated_ms: task.updated_ms,
        failure: task.failure.clone(),
    }
}

fn move_from(task: pb::MoveTaskRecord) -> Result<MoveTask, DecodeError> {
    let state = match task.state() {
        State::Running => MoveState::Running,
        State::Cancelling => MoveState::Cancelling,
        State::Cancelled => MoveState::Cancelled,
        State::Completed => MoveState::Completed,
        State::Failed => MoveState::Failed,
        State::Unspecified => return Err(DecodeError::Field("move task state")),
    };
    let destination = Some(task.destination.as_str()).filter(|name| !name.is_empty());
    Ok(MoveTask {
        id: task.id,
        state,
        destination: destination.map(name_from).transpose()?,
        max_per_second: task.max_per_second,
        moved: task.moved,
        to_move: task.to_move,
        started_ms: task.started_ms,
        updated_ms: task.updated_ms,
        failure: task.failure,
    })
}

fn name_from(name: &str) -> Result<GroupId, DecodeError> {
    name.parse().map_err(|_| DecodeError::Field("queue name"))
}

pub(super) fn topics_to(topics: &[TopicId]) -> Vec<Bytes> {
    topics
        .iter()
        .map(|id| Bytes::copy_from_slice(id.as_bytes()))
        .collect()
}

pub(super) fn topics_from(ids: &[Bytes]) -> Result<Vec<TopicId>, DecodeError> {
    ids.iter().map(|id| uuid!(TopicId, id, "topic id")).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tidelog_cluster::command::CreateTopic;
    use tidelog_types::QueueId;

    use super::*;

    #[test]
    fn extras_round_trip() {
        let owner = |address: &str| QueueOwner {
            user: "sso:ada".parse().unwrap(),
            teams: ["team:payments".parse().unwrap()].into(),
            address: address.parse().ok(),
        };
        let (queue_id, topic_id) = (
            QueueId::from_slice(&[7; 16]).unwrap(),
            TopicId::from_slice(&[8; 16]).unwrap(),
        );
        let notes = BTreeMap::from([("tag.team".to_owned(), "a".to_owned())]);
        let task = MoveTask {
            id: u64::MAX,
            state: MoveState::Failed,
            destination: "payment".parse().ok(),
            max_per_second: Some(1),
            moved: 2,
            to_move: 3,
            started_ms: 4,
            updated_ms: 5,
            failure: "why".to_owned(),
        };
        let queue = QueueImage {
            id: queue_id,
            name: "dead".parse().unwrap(),
            topics: Vec::new(),
            follows_members: false,
            configs: BTreeMap::new(),
            settings: QueueSettings::default(),
            extras: QueueExtras {
                own_topic: Some(topic_id),
                notes: notes.clone(),
                moves: vec![task.clone()],
                owner: Some(owner("::1")),
                creator: "bob".parse().ok(),
                lost_topics: vec!["orders".parse().unwrap()],
                ending: Some(QueueEnd {
                    since: MetadataIndex(7),
                    topic_deleted_ms: Some(0),
                }),
                ..QueueExtras::default()
            },
        };
        assert_eq!(image_from(image_to(&queue)).unwrap(), queue);
        let topic = CreateTopic {
            name: "dead".parse().unwrap(),
            topic_id,
            partitions: Some(1),
            replication_factor: Some(3),
            configs: BTreeMap::new(),
            placement_start: 9,
            replicas: Vec::new(),
            internal: false,
            creator: "bob".parse().ok(),
        };
        let create = CreateQueue {
            queue_id,
            name: queue.name,
            topics: Vec::new(),
            configs: BTreeMap::new(),
            follows_members: false,
            extras: NewExtras {
                topic: Some(Box::new(topic)),
                owner: Some(Box::new(owner(""))),
                declaration: None,
                notes: notes.clone(),
            },
        };
        assert_eq!(create_from(create_to(&create)).unwrap(), create);
        let alter = AlterQueue {
            extras: ExtrasChange {
                set_notes: notes,
                remove_notes: vec!["tag.old".to_owned()],
                move_task: Some(Box::new(task)),
                owner: Some(Box::new(owner("192.0.2.1"))),
            },
            ..AlterQueue::of(queue_id)
        };
        assert_eq!(alter_from(alter_to(&alter)).unwrap(), alter);
        let steps = [
            EndStep::Begin(0),
            EndStep::Finish(MetadataIndex(7)),
            EndStep::Revive(MetadataIndex(7), LeaderEpoch(2)),
        ]
        .map(|step| (queue_id, step));
        assert_eq!(steps_from(&steps_to(&steps)).unwrap(), steps);
    }
}
