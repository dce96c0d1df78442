//! Helpers for writing test histories with three brokers, one topic and small numbers.

pub(crate) mod amqp;
pub(crate) mod bucket;
pub(crate) mod handler;
pub(crate) mod queue;
pub(crate) mod transaction;

use std::sync::Arc;
use std::time::Duration;

use tidelog_types::sickness::{Sickness, Stage, Symptom};
use tidelog_types::{
    BatchKind, BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, PartitionRegistration,
    ProducerEpoch, ProducerId, ProducerStamp, Sequence, TopicId, TopicIdPartition,
};

use crate::event::{
    CommitResult, Entry, Event, EventKind, Incarnation, Name, ReadRecord, Reader, Request, SendId, Sender,
    Value,
};

/// A history whose events are a millisecond apart.
pub(crate) fn history(events: impl IntoIterator<Item = EventKind>) -> Vec<Event> {
    let times = (0..).map(Duration::from_millis);
    times.zip(events).map(|(at, kind)| Event { at, kind }).collect()
}

/// Builds a history from events with their times in seconds.
pub(crate) fn timed(events: impl IntoIterator<Item = (u64, EventKind)>) -> Vec<Event> {
    let event = |(seconds, kind)| Event {
        at: Duration::from_secs(seconds),
        kind,
    };
    events.into_iter().map(event).collect()
}

/// Concatenates two lists of events.
pub(crate) fn then(mut first: Vec<EventKind>, second: impl IntoIterator<Item = EventKind>) -> Vec<EventKind> {
    first.extend(second);
    first
}

pub(crate) fn topic(partition: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId::from_slice(&[7; 16]).unwrap(),
        partition: PartitionIndex(partition),
    }
}

/// The partition that most histories are about.
pub(crate) fn p0() -> TopicIdPartition {
    topic(0)
}

pub(crate) fn broker(id: u32) -> BrokerId {
    BrokerId::new(id).unwrap()
}

pub(crate) fn brokers(ids: &[u32]) -> Vec<BrokerId> {
    ids.iter().map(|id| broker(*id)).collect()
}

pub(crate) fn values(numbers: &[u64]) -> Vec<Value> {
    numbers.iter().map(|number| Value(*number)).collect()
}

pub(crate) fn name(name: &str) -> Name {
    Arc::from(name)
}

// ---- producers and readers

/// An idempotent send to partition 0.
pub(crate) fn send(sender: u32, send: u64, numbers: &[u64]) -> EventKind {
    EventKind::SendBegan {
        sender: Sender(sender),
        send: SendId(send),
        partition: p0(),
        values: values(numbers),
        idempotent: true,
    }
}

/// A send without idempotence.
pub(crate) fn plain_send(sender: u32, send: u64, numbers: &[u64]) -> EventKind {
    EventKind::SendBegan {
        sender: Sender(sender),
        send: SendId(send),
        partition: p0(),
        values: values(numbers),
        idempotent: false,
    }
}

pub(crate) fn acked(send: u64, base: u64, epoch: u32) -> EventKind {
    EventKind::SendAcknowledged {
        send: SendId(send),
        base_offset: Offset(base),
        leader_epoch: LeaderEpoch(epoch),
    }
}

pub(crate) fn refused(send: u64) -> EventKind {
    EventKind::SendRefused { send: SendId(send) }
}

pub(crate) fn records(records: &[(u64, u64)]) -> Vec<ReadRecord> {
    let record = |(offset, value): &(u64, u64)| ReadRecord {
        offset: Offset(*offset),
        value: Value(*value),
    };
    records.iter().map(record).collect()
}

pub(crate) fn read(reader: u32, from: u64, next: u64, found: &[(u64, u64)]) -> EventKind {
    read_from_start(reader, from, next, found, 0)
}

pub(crate) fn read_from_start(
    reader: u32,
    from: u64,
    next: u64,
    found: &[(u64, u64)],
    log_start: u64,
) -> EventKind {
    EventKind::Read {
        reader: Reader(reader),
        partition: p0(),
        from: Offset(from),
        next: Offset(next),
        records: records(found),
        log_start: Offset(log_start),
    }
}

pub(crate) fn read_to_end(log_start: u64, end: u64, found: &[(u64, u64)]) -> EventKind {
    EventKind::ReadToEnd {
        partition: p0(),
        log_start: Offset(log_start),
        end: Offset(end),
        records: records(found),
    }
}

pub(crate) fn end_requested(request: u64, epoch: Option<u32>) -> EventKind {
    EventKind::EndRequested {
        request: Request(request),
        partition: p0(),
        leader_epoch: epoch.map(LeaderEpoch),
    }
}

pub(crate) fn end_returned(request: u64, offset: u64, epoch: u32) -> EventKind {
    EventKind::EndReturned {
        request: Request(request),
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(epoch),
    }
}

// ---- groups

pub(crate) fn commit(request: u64, offset: u64) -> EventKind {
    EventKind::CommitBegan {
        request: Request(request),
        group: name("g"),
        partition: p0(),
        offset: Some(Offset(offset)),
    }
}

/// Starts a deletion of the group.
pub(crate) fn delete(request: u64) -> EventKind {
    EventKind::CommitBegan {
        request: Request(request),
        group: name("g"),
        partition: p0(),
        offset: None,
    }
}

pub(crate) fn committed(request: u64, result: CommitResult) -> EventKind {
    EventKind::CommitEnded {
        request: Request(request),
        result,
    }
}

pub(crate) fn offset_requested(request: u64) -> EventKind {
    EventKind::OffsetRequested {
        request: Request(request),
        group: name("g"),
        partition: p0(),
    }
}

pub(crate) fn offset_returned(request: u64, offset: Option<u64>) -> EventKind {
    EventKind::OffsetReturned {
        request: Request(request),
        offset: offset.map(Offset),
    }
}

pub(crate) fn delivered(offset: u64) -> EventKind {
    EventKind::Delivered {
        group: name("g"),
        member: name("a"),
        partition: p0(),
        offset: Offset(offset),
    }
}

pub(crate) fn settled() -> EventKind {
    EventKind::GroupSettled {
        group: name("g"),
        partitions: vec![p0()],
    }
}

// ---- replicas

pub(crate) fn entry(base: u64, epoch: u32, numbers: &[u64]) -> Arc<Entry> {
    Arc::new(Entry {
        base_offset: Offset(base),
        leader_epoch: LeaderEpoch(epoch),
        values: values(numbers),
        producer: None,
        kind: BatchKind::Plain,
    })
}

/// Returns a batch from producer id 9 with producer epoch 0. `epoch` is the leader epoch.
pub(crate) fn produced(base: u64, epoch: u32, numbers: &[u64], sequence: i32) -> Arc<Entry> {
    let stamp = ProducerStamp {
        id: ProducerId(9),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::from_wire(sequence).unwrap(),
    };
    let entry = Entry {
        producer: Some(stamp),
        ..(*entry(base, epoch, numbers)).clone()
    };
    Arc::new(entry)
}

pub(crate) fn recovered(id: u32, log_start: u64, log: Vec<Arc<Entry>>) -> EventKind {
    EventKind::Recovered {
        broker: broker(id),
        partition: p0(),
        log_start: Offset(log_start),
        log,
    }
}

pub(crate) fn crashed(id: u32) -> EventKind {
    EventKind::Crashed { broker: broker(id) }
}

pub(crate) fn disk_lost(id: u32) -> EventKind {
    EventKind::DiskLost {
        broker: broker(id),
        node: u64::from(id),
    }
}

pub(crate) fn leads(id: u32, incarnation: u32, epoch: u32) -> EventKind {
    EventKind::Leads {
        broker: broker(id),
        incarnation: Incarnation(incarnation),
        partition: p0(),
        epoch: LeaderEpoch(epoch),
    }
}

/// Returns the event in which broker `id` appends `entry` as the leader.
pub(crate) fn appends(id: u32, entry: Arc<Entry>) -> EventKind {
    EventKind::Appended {
        broker: broker(id),
        partition: p0(),
        entry,
        leading: true,
    }
}

/// Returns the event in which broker `id` appends `entry` as a follower.
pub(crate) fn copies(id: u32, entry: Arc<Entry>) -> EventKind {
    EventKind::Appended {
        broker: broker(id),
        partition: p0(),
        entry,
        leading: false,
    }
}

pub(crate) fn durable(id: u32, end: u64) -> EventKind {
    EventKind::Durable {
        broker: broker(id),
        partition: p0(),
        end: Offset(end),
    }
}

pub(crate) fn truncated(id: u32, to: u64) -> EventKind {
    EventKind::Truncated {
        broker: broker(id),
        partition: p0(),
        to: Offset(to),
    }
}

pub(crate) fn trimmed(id: u32, log_start: u64) -> EventKind {
    EventKind::Trimmed {
        broker: broker(id),
        partition: p0(),
        log_start: Offset(log_start),
    }
}

/// A replica replaces a batch with its compacted form, `entry`.
pub(crate) fn compacted(id: u32, entry: Arc<Entry>) -> EventKind {
    EventKind::Compacted {
        broker: broker(id),
        partition: p0(),
        entry,
    }
}

/// Returns the event in which leader `id` moves its high watermark to `to`.
pub(crate) fn commits(id: u32, epoch: u32, to: u64) -> EventKind {
    high_watermark(id, epoch, to, true)
}

/// Returns the event in which follower `id` moves its high watermark to `to`.
pub(crate) fn learns(id: u32, epoch: u32, to: u64) -> EventKind {
    high_watermark(id, epoch, to, false)
}

fn high_watermark(id: u32, epoch: u32, to: u64, leading: bool) -> EventKind {
    EventKind::HighWatermark {
        broker: broker(id),
        partition: p0(),
        epoch: LeaderEpoch(epoch),
        to: Offset(to),
        leading,
    }
}

/// A leader acknowledges a produced batch.
pub(crate) fn acknowledges(id: u32, base: u64, numbers: &[u64]) -> EventKind {
    EventKind::Acknowledges {
        broker: broker(id),
        partition: p0(),
        base_offset: Offset(base),
        values: values(numbers),
    }
}

// ---- metadata

/// A registration of partition 0 on brokers 1 to 3 with min.insync.replicas 2.
pub(crate) fn registration(
    leader: Option<u32>,
    leader_epoch: u32,
    partition_epoch: u32,
    isr: &[u32],
    elr: &[u32],
) -> PartitionRegistration {
    PartitionRegistration {
        replicas: brokers(&[1, 2, 3]),
        isr: brokers(isr),
        elr: brokers(elr),
        leader: leader.map(broker),
        last_known_leader: None,
        leader_epoch: LeaderEpoch(leader_epoch),
        partition_epoch: PartitionEpoch(partition_epoch),
        min_insync_replicas: 2,
        created_ms: 0,
        reassignment: None,
        removed: Vec::new(),
    }
}

pub(crate) fn registered(registration: PartitionRegistration) -> EventKind {
    EventKind::Registered {
        partition: p0(),
        registration,
    }
}

/// Registers partition 0 on these brokers. The first in-sync replica leads.
pub(crate) fn placed(epoch: u32, replicas: &[u32], isr: &[u32]) -> EventKind {
    registered(PartitionRegistration {
        replicas: brokers(replicas),
        ..registration(isr.first().copied(), epoch, epoch, isr, &[])
    })
}

/// Sets or ends a broker's mark, in a command that also changes the partition.
pub(crate) fn marked(id: u32, is_sick: bool) -> EventKind {
    EventKind::Marked {
        broker: broker(id),
        sickness: is_sick.then_some(Sickness {
            symptom: Symptom::Link,
            stage: Stage::Mild,
            since_ms: 0,
        }),
        partitions: vec![p0()],
    }
}

/// Sets whether the topic allows unclean elections.
pub(crate) fn unclean_election(allowed: bool) -> EventKind {
    EventKind::UncleanElection {
        topic: p0().topic_id,
        allowed,
    }
}

/// Returns the events of an unclean election in a topic that allows it. In epoch 1 only broker 1 is
/// in the ISR, and in epoch 2 broker 3 is elected.
pub(crate) fn elected_uncleanly() -> Vec<EventKind> {
    vec![
        unclean_election(true),
        registered(registration(Some(1), 1, 8, &[1], &[])),
        registered(registration(Some(3), 2, 9, &[3], &[])),
    ]
}

/// Returns events that commit `entry` as the first batch of the log. Broker 1 is the leader in
/// epoch 1, brokers 2 and 3 follow, and all three have the batch on disk.
pub(crate) fn replicated(entry: &Arc<Entry>) -> Vec<EventKind> {
    let end = entry.end_offset().0;
    let mut events = vec![
        registered(registration(Some(1), 1, 1, &[1, 2, 3], &[])),
        leads(1, 1, 1),
        appends(1, Arc::clone(entry)),
        copies(2, Arc::clone(entry)),
        copies(3, Arc::clone(entry)),
    ];
    events.extend([1, 2, 3].map(|id| durable(id, end)));
    events.push(commits(1, 1, end));
    events
}
