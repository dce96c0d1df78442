//! Encoding of the routing's entries and commands.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tidelog_cluster::routing::{
    AlterRouting, Binding, Consumer, ConsumerId, Destination, Edit, EditRequest, Entry, Exchange,
    ExchangeKind, ExchangeName, MemoryQueueId, NamePattern, Policy, PolicyId, Stamp, Subscriber, Vhost,
};
use tidelog_cluster::{BrokerIncarnation, Change, MetadataIndex};
use tidelog_proto::storage::v1 as pb;
use tidelog_proto::storage::v1::binding_record::Destination as Target;
use tidelog_proto::storage::v1::routing_edit::{
    Annotate, DeleteExchange, DeletePolicy, DeleteQueue, Kind, Subscribe,
};
use tidelog_proto::storage::v1::routing_record::{Entry as Record, Sequence};
use tidelog_types::{BrokerEpoch, GroupId, QueueId};

use super::arguments::{arguments_from, arguments_to};
use super::topic::creator_from;
use super::{DecodeError, broker_id};

pub(super) fn record_to(entry: &Entry, stamp: &Stamp) -> pb::RoutingRecord {
    let entry = match entry {
        Entry::Exchange(name, exchange) => Record::Exchange(exchange_to(name, exchange)),
        Entry::Binding(binding) => Record::Binding(binding_to(binding)),
        Entry::Consumer(id, consumer) => Record::Consumer(consumer_to(*id, consumer)),
        Entry::Claim(id, name) => Record::Claim(claim_to(*id, name)),
        Entry::Policy(policy) => Record::Policy(policy_to(policy)),
        Entry::LastUse(queue) => Record::LastUse(queue_to(*queue)),
        Entry::Sequence(broker, number) => Record::Sequence(Sequence {
            broker_id: broker.get(),
            number: *number,
        }),
    };
    pb::RoutingRecord {
        subscriber: stamp.subscriber.as_deref().map(subscriber_to),
        index: stamp.index.0,
        creator: stamp.creator.as_ref().map(ToString::to_string),
        entry: Some(entry),
    }
}

pub(super) fn record_from(record: pb::RoutingRecord) -> Result<Change, DecodeError> {
    let entry = match record.entry.ok_or(DecodeError::Field("routing entry"))? {
        Record::Exchange(exchange) => exchange_from(exchange, Entry::Exchange)?,
        Record::Binding(binding) => Entry::Binding(binding_from(binding)?),
        Record::Consumer(consumer) => consumer_from(consumer, Entry::Consumer)?,
        Record::Claim(claim) => claim_from(claim, Entry::Claim)?,
        Record::Policy(policy) => Entry::Policy(policy_from(policy)?),
        Record::LastUse(queue) => Entry::LastUse(queue_from(&queue)?),
        Record::Sequence(last) => Entry::Sequence(broker_id(last.broker_id)?, last.number),
    };
    let stamp = Stamp {
        subscriber: record.subscriber.map(subscriber_from).transpose()?,
        index: MetadataIndex(record.index),
        creator: creator_from(record.creator)?,
    };
    Ok(Change::RoutingSet(entry, stamp))
}

/// Returns the bytes that identify a binding in the database.
pub(crate) fn binding_bytes(binding: &Binding) -> Vec<u8> {
    binding_to(binding).encode_to_vec()
}

pub(super) fn command_to(alter: &AlterRouting) -> pb::AlterRoutingCommand {
    pb::AlterRoutingCommand {
        broker_id: alter.sender.broker.get(),
        epoch: alter.sender.epoch.0,
        sequence: alter.sequence,
        edits: alter.edits.iter().map(edit_to).collect(),
    }
}

pub(super) fn command_from(alter: pb::AlterRoutingCommand) -> Result<AlterRouting, DecodeError> {
    Ok(AlterRouting {
        sender: owner_from(alter.broker_id, alter.epoch)?,
        sequence: alter.sequence,
        edits: alter.edits.into_iter().map(edit_from).collect::<Result<_, _>>()?,
    })
}

pub(super) fn expiry_to(marks: &[(QueueId, MetadataIndex)]) -> pb::ExpireQueuesCommand {
    let queues = marks
        .iter()
        .map(|(queue, mark)| pb::expire_queues_command::Queue {
            queue_id: queue_to(*queue),
            last_use: mark.0,
        });
    pb::ExpireQueuesCommand {
        queues: queues.collect(),
    }
}

pub(super) fn expiry_from(
    command: pb::ExpireQueuesCommand,
) -> Result<Vec<(QueueId, MetadataIndex)>, DecodeError> {
    let queues = command.queues.into_iter();
    queues
        .map(|queue| queue_from(&queue.queue_id).map(|id| (id, MetadataIndex(queue.last_use))))
        .collect()
}

fn subscriber_to(subscriber: &Subscriber) -> pb::SubscriberRecord {
    pb::SubscriberRecord {
        teams: subscriber.teams.iter().map(ToString::to_string).collect(),
        address: subscriber.address.map(|address| address.to_string()),
    }
}

fn subscriber_from(record: pb::SubscriberRecord) -> Result<Arc<Subscriber>, DecodeError> {
    let teams: Result<_, _> = record.teams.iter().map(|team| team.parse()).collect();
    let address = record.address.map(|address| address.parse()).transpose();
    Ok(Arc::new(Subscriber {
        teams: teams.map_err(|_| DecodeError::Field("team of a subscriber"))?,
        address: address.map_err(|_| DecodeError::Field("address of a subscriber"))?,
    }))
}

fn edit_to(request: &EditRequest) -> pb::RoutingEdit {
    let kind = match &request.edit {
        Edit::DeclareExchange(name, exchange) => Kind::DeclareExchange(exchange_to(name, exchange)),
        Edit::DeleteExchange { name, if_unused } => Kind::DeleteExchange(DeleteExchange {
            name: name.to_string(),
            if_unused: *if_unused,
        }),
        Edit::Bind(binding) => Kind::Bind(binding_to(binding)),
        Edit::Unbind(binding) => Kind::Unbind(binding_to(binding)),
        &Edit::DeleteQueue {
            queue,
            if_unused,
            topic_deleted_ms,
        } => Kind::DeleteQueue(DeleteQueue {
            queue_id: queue_to(queue),
            if_unused,
            topic_deleted_ms,
        }),
        Edit::Attach(id, consumer) => Kind::Attach(consumer_to(*id, consumer)),
        Edit::Detach(id) => Kind::Detach(consumer_id_to(*id)),
        Edit::Evict(id) => Kind::Evict(consumer_id_to(*id)),
        Edit::Claim(id, name) => Kind::Claim(claim_to(*id, name)),
        Edit::Release(id) => Kind::Release(memory_to(*id)),
        Edit::Annotate(name, changes) => Kind::Annotate(Annotate {
            name: name.to_string(),
            changes: arguments_to(changes),
        }),
        Edit::Subscribe(binding, seen) => Kind::Subscribe(Subscribe {
            binding: Some(binding_to(binding)),
            seen: seen.map(|index| index.0),
        }),
        Edit::Touch(queue) => Kind::Touch(queue_to(*queue)),
        Edit::SetPolicy(policy) => Kind::SetPolicy(policy_to(policy)),
        Edit::DeletePolicy(id) => Kind::DeletePolicy(DeletePolicy {
            prefix: id.prefix.to_string(),
            name: id.name.to_string(),
            is_operator: id.is_operator,
        }),
    };
    pb::RoutingEdit {
        subscriber: request.subscriber.as_deref().map(subscriber_to),
        vhost: request.vhost.as_str().to_owned(),
        user: request.user.as_ref().map(ToString::to_string),
        kind: Some(kind),
    }
}

fn edit_from(message: pb::RoutingEdit) -> Result<EditRequest, DecodeError> {
    let edit = match message.kind.ok_or(DecodeError::Field("routing edit"))? {
        Kind::DeclareExchange(exchange) => exchange_from(exchange, Edit::DeclareExchange)?,
        Kind::DeleteExchange(delete) => Edit::DeleteExchange {
            name: ExchangeName::new(delete.name),
            if_unused: delete.if_unused,
        },
        Kind::Bind(binding) => Edit::Bind(binding_from(binding)?),
        Kind::Unbind(binding) => Edit::Unbind(binding_from(binding)?),
        Kind::DeleteQueue(delete) => Edit::DeleteQueue {
            queue: queue_from(&delete.queue_id)?,
            if_unused: delete.if_unused,
            topic_deleted_ms: delete.topic_deleted_ms,
        },
        Kind::Attach(consumer) => consumer_from(consumer, Edit::Attach)?,
        Kind::Detach(id) => Edit::Detach(consumer_id_from(id)?),
        Kind::Evict(id) => Edit::Evict(consumer_id_from(id)?),
        Kind::Claim(claim) => claim_from(claim, Edit::Claim)?,
        Kind::Release(id) => Edit::Release(memory_from(id)?),
        Kind::Annotate(own) => Edit::Annotate(ExchangeName::new(own.name), arguments_from(own.changes)),
        Kind::Subscribe(own) => Edit::Subscribe(
            binding_from(own.binding.unwrap_or_default())?,
            own.seen.map(MetadataIndex),
        ),
        Kind::Touch(queue) => Edit::Touch(queue_from(&queue)?),
        Kind::SetPolicy(policy) => Edit::SetPolicy(policy_from(policy)?),
        Kind::DeletePolicy(id) => Edit::DeletePolicy(PolicyId {
            prefix: id.prefix.into(),
            name: id.name.into(),
            is_operator: id.is_operator,
        }),
    };
    Ok(EditRequest {
        subscriber: message.subscriber.map(subscriber_from).transpose()?,
        vhost: Vhost::new(&message.vhost),
        user: creator_from(message.user)?,
        edit,
    })
}

fn exchange_to(name: &ExchangeName, exchange: &Exchange) -> pb::ExchangeRecord {
    pb::ExchangeRecord {
        name: name.to_string(),
        kind: exchange.kind.name().to_owned(),
        durable: exchange.durable,
        auto_delete: exchange.auto_delete,
        internal: exchange.internal,
        alternate: exchange.alternate.as_ref().map(ToString::to_string),
        arguments: arguments_to(&exchange.arguments),
        vhost: exchange.vhost.as_ref().map(|vhost| vhost.as_str().to_owned()),
    }
}

fn policy_to(policy: &Policy) -> pb::PolicyRecord {
    pb::PolicyRecord {
        vhost: policy.vhost.as_str().to_owned(),
        name: policy.name.to_string(),
        is_operator: policy.is_operator,
        pattern: policy.pattern.as_str().to_owned(),
        apply_to: policy.apply_to.name().to_owned(),
        priority: policy.priority,
        definition: arguments_to(&policy.definition),
    }
}

fn policy_from(record: pb::PolicyRecord) -> Result<Arc<Policy>, DecodeError> {
    Ok(Arc::new(Policy {
        vhost: Vhost::new(&record.vhost),
        name: record.name.into(),
        is_operator: record.is_operator,
        pattern: NamePattern::stored(&record.pattern).ok_or(DecodeError::Field("policy's pattern"))?,
        apply_to: record
            .apply_to
            .parse()
            .map_err(|_| DecodeError::Field("policy's target"))?,
        priority: record.priority,
        definition: arguments_from(record.definition),
    }))
}

fn exchange_from<T>(
    record: pb::ExchangeRecord,
    variant: fn(ExchangeName, Exchange) -> T,
) -> Result<T, DecodeError> {
    let exchange = Exchange {
        kind: ExchangeKind::stored(&record.kind).ok_or(DecodeError::Field("exchange type"))?,
        durable: record.durable,
        auto_delete: record.auto_delete,
        internal: record.internal,
        alternate: record.alternate.map(ExchangeName::new),
        arguments: arguments_from(record.arguments),
        vhost: record.vhost.as_deref().map(Vhost::new),
    };
    Ok(variant(ExchangeName::new(record.name), exchange))
}

fn binding_to(binding: &Binding) -> pb::BindingRecord {
    pb::BindingRecord {
        source: binding.source.to_string(),
        key: binding.key.to_string(),
        arguments: arguments_to(&binding.arguments),
        destination: Some(match &binding.destination {
            Destination::Queue(id) => Target::QueueId(queue_to(*id)),
            Destination::Memory(id) => Target::Memory(memory_to(*id)),
            Destination::Exchange(name) => Target::Exchange(name.to_string()),
        }),
    }
}

fn binding_from(record: pb::BindingRecord) -> Result<Arc<Binding>, DecodeError> {
    let destination = match record.destination.ok_or(DecodeError::Field("destination"))? {
        Target::QueueId(id) => Destination::Queue(queue_from(&id)?),
        Target::Memory(id) => Destination::Memory(memory_from(id)?),
        Target::Exchange(name) => Destination::Exchange(ExchangeName::new(name)),
    };
    Ok(Arc::new(Binding {
        source: ExchangeName::new(record.source),
        destination,
        key: record.key.into(),
        arguments: arguments_from(record.arguments),
    }))
}

fn consumer_to(id: ConsumerId, consumer: &Consumer) -> pb::ConsumerRecord {
    pb::ConsumerRecord {
        id: Some(consumer_id_to(id)),
        queue_id: queue_to(consumer.queue),
        tag: consumer.tag.to_string(),
        exclusive: consumer.exclusive,
    }
}

fn consumer_from<T>(
    record: pb::ConsumerRecord,
    variant: fn(ConsumerId, Consumer) -> T,
) -> Result<T, DecodeError> {
    let consumer = Consumer {
        queue: queue_from(&record.queue_id)?,
        tag: record.tag.into(),
        exclusive: record.exclusive,
    };
    Ok(variant(
        consumer_id_from(record.id.unwrap_or_default())?,
        consumer,
    ))
}

fn consumer_id_to(id: ConsumerId) -> pb::ConsumerKey {
    pb::ConsumerKey {
        broker_id: id.owner.broker.get(),
        epoch: id.owner.epoch.0,
        number: id.number,
    }
}

fn consumer_id_from(key: pb::ConsumerKey) -> Result<ConsumerId, DecodeError> {
    Ok(ConsumerId {
        owner: owner_from(key.broker_id, key.epoch)?,
        number: key.number,
    })
}

fn claim_to(id: MemoryQueueId, name: &GroupId) -> pb::ClaimRecord {
    pb::ClaimRecord {
        id: Some(memory_to(id)),
        name: name.to_string(),
    }
}

fn claim_from<T>(
    record: pb::ClaimRecord,
    variant: fn(MemoryQueueId, GroupId) -> T,
) -> Result<T, DecodeError> {
    let name: GroupId = record
        .name
        .parse()
        .map_err(|_| DecodeError::Field("queue name"))?;
    Ok(variant(memory_from(record.id.unwrap_or_default())?, name))
}

fn memory_to(id: MemoryQueueId) -> pb::MemoryQueueKey {
    pb::MemoryQueueKey {
        broker_id: id.owner.broker.get(),
        epoch: id.owner.epoch.0,
        token: Bytes::copy_from_slice(&id.token.to_be_bytes()),
    }
}

fn memory_from(key: pb::MemoryQueueKey) -> Result<MemoryQueueId, DecodeError> {
    let token = <[u8; 16]>::try_from(&*key.token).map_err(|_| DecodeError::Field("memory queue id"))?;
    Ok(MemoryQueueId {
        owner: owner_from(key.broker_id, key.epoch)?,
        token: u128::from_be_bytes(token),
    })
}

fn owner_from(broker: u32, epoch: u64) -> Result<BrokerIncarnation, DecodeError> {
    Ok(BrokerIncarnation {
        broker: broker_id(broker)?,
        epoch: BrokerEpoch(epoch),
    })
}

fn queue_to(id: QueueId) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

fn queue_from(id: &[u8]) -> Result<QueueId, DecodeError> {
    QueueId::from_slice(id).ok_or(DecodeError::Field("queue id"))
}
