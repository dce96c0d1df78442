//! The checker's model of the cluster, built from a history's events. It holds the state that
//! several invariants need.

mod amqp;
mod committed;
mod comparison;
mod partition;
mod queue;
mod replica;
mod transaction;

use std::time::Duration;

use tidelog_types::{BrokerId, DirectoryId, LeaderEpoch, Offset, TopicId, TopicIdPartition};

use crate::amqp_event::AmqpEvent;
use crate::bucket_event::{BucketEvent, ObjectId};
use crate::event::{
    EventKind, Name, Place, QueueEvent, QueueMessage, SendId, Sender, TransactionEvent, Value,
};
use crate::handler_event::HandlerEvent;
use crate::hash::Map;
use crate::paged::PagedMap;

use amqp::Amqp;
pub(crate) use comparison::Comparison;
pub(crate) use partition::Partition;
pub(crate) use queue::{Acknowledgement, Queue, Receive, Record};
pub(crate) use replica::{Floor, Replica};
use transaction::Transactions;

/// An event and its position in the history.
pub(crate) struct Moment<'a> {
    /// Index in the history, counted from 0.
    pub(crate) position: usize,
    pub(crate) at: Duration,
    pub(crate) kind: &'a EventKind,
}

/// The result of a check. The error describes the violation, its location and the conflicting
/// earlier event.
pub(crate) type Verdict = Result<(), String>;

/// Everything known at one point in the history.
#[derive(Default)]
pub(crate) struct World {
    sends: Map<SendId, Send>,
    /// For each value, its send and its index within that send.
    owners: PagedMap<(SendId, u32)>,
    partitions: Map<TopicIdPartition, Partition>,
    /// Whether unclean elections are allowed, for each topic that has the setting.
    unclean_election: Map<TopicId, bool>,
    compared: Comparison,
    disks: Map<BrokerId, Disk>,
    queues: Map<Name, Queue>,
    pub(crate) transactions: Transactions,
    pub(crate) amqp: Amqp,
    /// The objects in the bucket, each with the topics of its records.
    pub(crate) objects: Map<ObjectId, Vec<TopicId>>,
}

/// A send and its outcome, as seen by the sender.
#[derive(Debug, Clone)]
pub(crate) struct Send {
    pub(crate) sender: Sender,
    pub(crate) partition: TopicIdPartition,
    pub(crate) values: Vec<Value>,
    pub(crate) idempotent: bool,
    /// Index of the event that started the send.
    pub(crate) began: usize,
    pub(crate) outcome: Outcome,
}

/// The outcome of a send, as seen by the sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Pending,
    Acknowledged {
        base_offset: Offset,
        leader_epoch: LeaderEpoch,
        position: usize,
    },
    Refused {
        position: usize,
    },
    Unknown,
}

/// A broker's disk.
#[derive(Debug, Clone, Copy, Default)]
struct Disk {
    directory: Option<DirectoryId>,
    /// True if the disk was lost and the broker has not yet registered with a new one.
    is_lost: bool,
}

impl World {
    pub(crate) fn send(&self, send: SendId) -> Option<&Send> {
        self.sends.get(&send)
    }

    /// Returns the send that a value belongs to, and the value's index within it.
    pub(crate) fn sent(&self, value: Value) -> Option<(SendId, &Send, usize)> {
        let (send, index) = self.owners.get(value.0)?;
        Some((send, self.sends.get(&send)?, index as usize))
    }

    pub(crate) fn partition(&self, partition: TopicIdPartition) -> Option<&Partition> {
        self.partitions.get(&partition)
    }

    /// Returns the partition's state, for checks that rely on committed records being kept. Returns
    /// `None` if the partition is unknown or has had an unclean election, after which those checks
    /// do not apply.
    pub(crate) fn judged(&self, partition: TopicIdPartition) -> Option<&Partition> {
        self.partition(partition).filter(|known| !known.is_unclean)
    }

    /// True if compaction removed the record at `offset` from any replica.
    pub(crate) fn is_compacted(&self, partition: TopicIdPartition, offset: Offset) -> bool {
        let known = self.partition(partition);
        known.is_some_and(|known| known.compacted.get(offset.0).is_some())
    }

    /// True if retention, a trim or compaction may have removed the record, or if an unclean
    /// election may have replaced it.
    pub(crate) fn may_lack(&self, Place { partition, offset }: Place) -> bool {
        let known = self.partition(partition);
        known.is_some_and(|known| known.is_unclean || offset < known.log_start)
            || self.is_compacted(partition, offset)
    }

    /// True if the partition has had an unclean election, so that an offset may have had several
    /// records.
    pub(crate) fn is_unclean(&self, partition: TopicIdPartition) -> bool {
        self.partition(partition).is_some_and(|known| known.is_unclean)
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&TopicIdPartition, &Partition)> {
        self.partitions.iter()
    }

    pub(crate) fn queues(&self) -> impl Iterator<Item = &Queue> {
        self.queues.values()
    }

    /// If the event belongs to a declared queue, returns that queue and the event's details.
    pub(crate) fn queue_event<'a>(&self, moment: &Moment<'a>) -> Option<(&Queue, &'a QueueEvent)> {
        let EventKind::Queue { queue, event } = moment.kind else {
            return None;
        };
        Some((self.queues.get(queue)?, event))
    }

    /// If the event ends a request for records, returns the queue, that request and its messages.
    pub(crate) fn received<'a>(&self, moment: &Moment<'a>) -> Option<(&Queue, &Receive, &'a [QueueMessage])> {
        let (queue, QueueEvent::Received { request, messages }) = self.queue_event(moment)? else {
            return None;
        };
        Some((queue, queue.receives.get(request)?, messages))
    }

    /// True if the topic allows unclean elections.
    pub(crate) fn allows_unclean(&self, topic: TopicId) -> bool {
        self.unclean_election.get(&topic).copied().unwrap_or_default()
    }

    /// Returns how the replica in the last event compared with the committed log. Only
    /// `HighWatermark` and `Leads` events make such a comparison.
    pub(crate) fn compared(&self) -> &Comparison {
        &self.compared
    }

    /// Calls `visit` with the (offset, value) pairs that an event shows to be in the log: the
    /// records that it acknowledges, reads, or commits by moving a high watermark. Skips partitions
    /// that had an unclean election. The event must already have been applied.
    pub(crate) fn visit_placed(
        &self,
        kind: &EventKind,
        visit: impl FnOnce(TopicIdPartition, &mut dyn Iterator<Item = (Offset, Value)>) -> Verdict,
    ) -> Verdict {
        let judged = |partition: TopicIdPartition| self.judged(partition).is_some();
        match kind {
            EventKind::SendAcknowledged {
                send, base_offset, ..
            } => match self.send(*send).filter(|send| judged(send.partition)) {
                Some(send) => visit(send.partition, &mut in_a_row(*base_offset, &send.values)),
                None => Ok(()),
            },
            EventKind::Read {
                partition, records, ..
            }
            | EventKind::ReadToEnd {
                partition, records, ..
            } if judged(*partition) => {
                let mut placed = records.iter().map(|record| (record.offset, record.value));
                visit(*partition, &mut placed)
            }
            EventKind::HighWatermark { partition, .. } if judged(*partition) => {
                let committed = self.compared.committed.iter();
                let mut placed = committed.flat_map(|entry| in_a_row(entry.base_offset, &entry.values));
                visit(*partition, &mut placed)
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn replica(&self, partition: TopicIdPartition, broker: BrokerId) -> Option<&Replica> {
        self.partition(partition)?.replicas.get(&broker)
    }

    /// True if the broker's disk was lost and the broker has not registered its new disk yet, so
    /// the cluster metadata cannot know of the loss.
    pub(crate) fn is_disk_lost(&self, broker: BrokerId) -> bool {
        self.disks.get(&broker).is_some_and(|disk| disk.is_lost)
    }

    /// Applies an event to the state. Called between the checks' `before` and `after` methods.
    pub(crate) fn apply(&mut self, moment: &Moment<'_>) {
        self.compared = Comparison::default();
        self.apply_to_clients(moment);
        self.apply_to_logs(moment.kind);
        self.amqp.commit(&self.compared.committed);
        self.apply_to_metadata(moment.kind);
    }

    fn apply_to_clients(&mut self, moment: &Moment<'_>) {
        match moment.kind {
            EventKind::SendBegan {
                sender,
                send,
                partition,
                values,
                idempotent,
            } => {
                for (value, index) in values.iter().zip(0..) {
                    self.owners.insert(value.0, (*send, index));
                }
                let began = Send {
                    sender: *sender,
                    partition: *partition,
                    values: values.clone(),
                    idempotent: *idempotent,
                    began: moment.position,
                    outcome: Outcome::Pending,
                };
                self.sends.insert(*send, began);
            }
            EventKind::SendAcknowledged {
                send,
                base_offset,
                leader_epoch,
            } => {
                let outcome = Outcome::Acknowledged {
                    base_offset: *base_offset,
                    leader_epoch: *leader_epoch,
                    position: moment.position,
                };
                if let Some(partition) = self.ended(*send, outcome) {
                    self.at(partition).acknowledged.insert(*base_offset, *send);
                }
            }
            EventKind::SendRefused { send } => {
                let position = moment.position;
                self.ended(*send, Outcome::Refused { position });
            }
            EventKind::SendUnknown { send } => {
                self.ended(*send, Outcome::Unknown);
            }
            EventKind::Read {
                partition, log_start, ..
            }
            | EventKind::ReadToEnd {
                partition, log_start, ..
            } => self.at(*partition).begins(*log_start),
            EventKind::Transaction(event) => self.transactions.apply(event),
            EventKind::Amqp(event) => self.amqp.apply(event),
            EventKind::Bucket(event) => self.apply_to_bucket(event),
            EventKind::Queue { queue, event } => {
                if let QueueEvent::Declared(rules) = **event {
                    let new = Queue::new(Name::clone(queue), rules);
                    self.queues.insert(Name::clone(queue), new);
                } else if let Some(queue) = self.queues.get_mut(queue) {
                    queue.apply(event, moment.position, moment.at);
                }
            }
            _ => {}
        }
    }

    fn ended(&mut self, send: SendId, outcome: Outcome) -> Option<TopicIdPartition> {
        let send = self.sends.get_mut(&send)?;
        send.outcome = outcome;
        Some(send.partition)
    }

    fn apply_to_logs(&mut self, kind: &EventKind) {
        match kind {
            EventKind::Recovered {
                broker,
                partition,
                log_start,
                log,
            } => {
                let partition = self.at(*partition);
                partition.replica_begins(*log_start);
                partition.replica(*broker).recover(*log_start, log);
            }
            EventKind::Leads {
                broker,
                partition,
                epoch,
                ..
            } => self.compared = self.at(*partition).lead(*broker, *epoch),
            EventKind::Appended {
                broker,
                partition,
                entry,
                ..
            } => self.at(*partition).replica(*broker).append(entry),
            EventKind::Durable {
                broker,
                partition,
                end,
            } => self.at(*partition).replica(*broker).sync(*end),
            EventKind::Truncated {
                broker,
                partition,
                to,
            } => self.at(*partition).truncate(*broker, *to),
            EventKind::LogReset {
                broker,
                partition,
                start,
            } => {
                let partition = self.at(*partition);
                partition.replica_begins(*start);
                partition.replica(*broker).reset_log(*start);
            }
            EventKind::Trimmed {
                broker,
                partition,
                log_start,
            } => {
                let partition = self.at(*partition);
                partition.replica_begins(*log_start);
                partition.replica(*broker).trim(*log_start);
            }
            EventKind::Compacted {
                broker,
                partition,
                entry,
            } => self.at(*partition).compact(*broker, entry),
            EventKind::HighWatermark {
                broker,
                partition,
                epoch,
                to,
                leading,
            } => self.compared = self.at(*partition).commit(*broker, *epoch, *to, *leading),
            _ => {}
        }
    }

    fn apply_to_metadata(&mut self, kind: &EventKind) {
        match kind {
            EventKind::DiskLost { broker, .. } => {
                self.disks.entry(*broker).or_default().is_lost = true;
                for partition in self.partitions.values_mut() {
                    partition.lose_disk(*broker);
                }
            }
            EventKind::TopicPurged { topic } => {
                for (id, partition) in &mut self.partitions {
                    partition.is_purged |= id.topic_id == *topic;
                }
            }
            EventKind::ReplicaRemoved { broker, partition } => self.at(*partition).lose_disk(*broker),
            EventKind::Registered {
                partition,
                registration,
            } => {
                let may_be_unclean = self.allows_unclean(partition.topic_id);
                self.at(*partition).register(registration, may_be_unclean);
            }
            EventKind::UncleanElection { topic, allowed } => {
                self.unclean_election.insert(*topic, *allowed);
            }
            EventKind::BrokerRegistered {
                broker, directory, ..
            } => {
                let disk = self.disks.entry(*broker).or_default();
                // Once the broker registers a different data directory, the cluster metadata knows
                // that the old disk is gone. A broker's first registration also clears the flag.
                if disk.directory != Some(*directory) {
                    disk.is_lost = false;
                }
                disk.directory = Some(*directory);
            }
            _ => {}
        }
    }

    fn apply_to_bucket(&mut self, event: &BucketEvent) {
        match event {
            BucketEvent::Tiered(partition) => self.at(*partition).is_tiered = true,
            BucketEvent::StartRaised(partition, start) => self.at(*partition).begins(*start),
            BucketEvent::Archived {
                partition, archive, ..
            } => self.at(*partition).archive = *archive,
            BucketEvent::Dropped(partition) => self.at(*partition).drop_archive(),
            BucketEvent::Stored(object, topics) => self.objects.extend([(*object, topics.clone())]),
            BucketEvent::Lost(object) => drop(self.objects.remove(object)),
            BucketEvent::Deleted { objects, .. } => {
                for object in objects {
                    self.objects.remove(object);
                }
            }
            _ => {}
        }
    }

    fn at(&mut self, partition: TopicIdPartition) -> &mut Partition {
        self.partitions.entry(partition).or_default()
    }
}

/// Pairs values with consecutive offsets.
fn in_a_row(base_offset: Offset, values: &[Value]) -> impl Iterator<Item = (Offset, Value)> {
    (base_offset.0..).map(Offset).zip(values.iter().copied())
}

impl<'a> Moment<'a> {
    /// Returns the event, if it is one of a member's handlers.
    pub(crate) fn handler(&self) -> Option<&'a HandlerEvent> {
        match self.kind {
            EventKind::Handler(event) => Some(event),
            _ => None,
        }
    }

    /// Returns the event, if it is one of the bucket.
    pub(crate) fn bucket(&self) -> Option<&'a BucketEvent> {
        match self.kind {
            EventKind::Bucket(event) => Some(event),
            _ => None,
        }
    }

    /// Returns the event, if it is one of AMQP.
    pub(crate) fn amqp(&self) -> Option<&'a AmqpEvent> {
        match self.kind {
            EventKind::Amqp(event) => Some(event),
            _ => None,
        }
    }

    /// Returns the event, if it is one of transactions.
    pub(crate) fn transaction(&self) -> Option<&'a TransactionEvent> {
        match self.kind {
            EventKind::Transaction(event) => Some(event),
            _ => None,
        }
    }
}
