//! Groups.Session: the stream that carries a member's group membership.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_api::v1;
use tidelog_types::{PartitionIndex, TopicId, TopicPartition};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::{RefusalWithHint, malformed, open_stream, status_error};
use crate::connection::Channel;
use crate::error::Result;

/// An assigned partition. It includes the topic id, because a recreated topic of the same name is a
/// different topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct AssignedPartition {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: TopicId,
}

/// A message from a member to its coordinator.
#[derive(Debug, Clone)]
pub(crate) enum MemberMessage {
    /// The first message on a stream. A new member sends epoch 0. A member that resumes after a
    /// reconnect sends its last epoch and the partitions that it still owns.
    Join(Box<JoinRequest>),
    Heartbeat {
        epoch: u32,
    },
    Revoked {
        epoch: u32,
        version: u64,
        owned: BTreeSet<AssignedPartition>,
    },
    Leave {
        keep_instance: bool,
    },
}

#[derive(Debug, Clone)]
pub(crate) struct JoinRequest {
    pub(crate) group: String,
    pub(crate) member_id: String,
    pub(crate) epoch: u32,
    pub(crate) instance_id: Option<String>,
    pub(crate) subscription: Subscription,
    pub(crate) owned: BTreeSet<AssignedPartition>,
    pub(crate) client_id: String,
    pub(crate) max_poll_interval: Duration,
}

/// A member's topic subscription.
#[derive(Debug, Clone, Default)]
pub(crate) struct Subscription {
    pub(crate) topics: Vec<String>,
    pub(crate) topic_regex: Option<String>,
    pub(crate) assignor: String,
}

/// A message from a coordinator to a member.
#[derive(Debug)]
pub(crate) enum CoordinatorEvent {
    Joined {
        member_id: String,
        epoch: u32,
        heartbeat_interval: Duration,
        session_timeout: Duration,
        /// `None` from a broker of 1.0.0.
        lease: Option<Duration>,
    },
    Assignment {
        version: u64,
        epoch: u32,
        partitions: BTreeSet<AssignedPartition>,
        unknown_topics: Vec<String>,
    },
    Heartbeat {
        epoch: u32,
        lease: Option<Duration>,
    },
    Ended(RefusalWithHint),
}

/// The events of one stream.
pub(crate) struct Events(Streaming<v1::SessionEvent>);

impl Events {
    /// Returns the next event, or `None` if the coordinator ended the stream without an error.
    /// Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Option<CoordinatorEvent>> {
        loop {
            match self.0.message().await {
                // An event that this client does not know comes from a newer broker and is skipped.
                Ok(Some(message)) => {
                    if let Some(event) = message.event {
                        return parse_event(event).map(Some);
                    }
                }
                Ok(None) => return Ok(None),
                Err(status) => return Err(status_error(&status)),
            }
        }
    }
}

/// Opens a stream. The first message must already be queued, because the broker does not respond
/// before receiving it.
pub(crate) async fn session(channel: Channel, outgoing: mpsc::Receiver<MemberMessage>) -> Result<Events> {
    let requests = ReceiverStream::new(outgoing).map(request);
    Ok(Events(open_stream(channel, requests).await?))
}

fn request(outgoing: MemberMessage) -> v1::SessionRequest {
    use v1::session_request::Request;
    let request = match outgoing {
        MemberMessage::Join(join) => Request::Join(join_request(*join)),
        MemberMessage::Heartbeat { epoch } => Request::Heartbeat(v1::Heartbeat { member_epoch: epoch }),
        MemberMessage::Revoked {
            epoch,
            version,
            owned,
        } => Request::Revoked(v1::Revoked {
            member_epoch: epoch,
            assignment_version: version,
            owned: by_topic(&owned),
        }),
        MemberMessage::Leave { keep_instance } => Request::Leave(v1::Leave { keep_instance }),
    };
    v1::SessionRequest {
        request: Some(request),
    }
}

fn join_request(join: JoinRequest) -> v1::Join {
    v1::Join {
        group_id: join.group,
        member_id: join.member_id,
        member_epoch: join.epoch,
        instance_id: join.instance_id,
        subscription: Some(v1::Subscribe {
            topics: join.subscription.topics,
            topic_regex: join.subscription.topic_regex,
            assignor: join.subscription.assignor,
        }),
        owned: by_topic(&join.owned),
        client_id: join.client_id,
        max_poll_interval_ms: u32::try_from(join.max_poll_interval.as_millis()).unwrap_or(u32::MAX),
        uses_lease: true,
    }
}

fn parse_event(event: v1::session_event::Event) -> Result<CoordinatorEvent> {
    use v1::session_event::Event;
    Ok(match event {
        Event::Joined(joined) => CoordinatorEvent::Joined {
            member_id: joined.member_id,
            epoch: joined.member_epoch,
            heartbeat_interval: Duration::from_millis(joined.heartbeat_interval_ms.max(1).into()),
            session_timeout: Duration::from_millis(joined.session_timeout_ms.max(1).into()),
            lease: joined.lease_ms.map(u64::from).map(Duration::from_millis),
        },
        Event::Assignment(assignment) => CoordinatorEvent::Assignment {
            version: assignment.version,
            epoch: assignment.member_epoch,
            partitions: assigned(&assignment.partitions)?,
            unknown_topics: assignment.unknown_topics,
        },
        Event::Heartbeat(answer) => CoordinatorEvent::Heartbeat {
            epoch: answer.member_epoch,
            lease: answer.lease_ms.map(u64::from).map(Duration::from_millis),
        },
        Event::Ended(error) => CoordinatorEvent::Ended(error.into()),
    })
}

fn assigned(proto: &[v1::TopicPartitions]) -> Result<BTreeSet<AssignedPartition>> {
    let mut all = BTreeSet::new();
    for proto in proto {
        let topic: tidelog_types::TopicName = proto.topic.parse().map_err(|_| malformed("topic name"))?;
        let topic_id = TopicId::from_slice(&proto.topic_id).ok_or_else(|| malformed("topic id"))?;
        all.extend(proto.partitions.iter().map(|partition| AssignedPartition {
            partition: TopicPartition {
                topic: topic.clone(),
                partition: PartitionIndex(*partition),
            },
            topic_id,
        }));
    }
    Ok(all)
}

/// Groups partitions into one message per topic. The set's order keeps a topic's partitions
/// adjacent.
pub(super) fn by_topic(owned: &BTreeSet<AssignedPartition>) -> Vec<v1::TopicPartitions> {
    let mut topics: Vec<v1::TopicPartitions> = Vec::new();
    for one in owned {
        let number = one.partition.partition.0;
        match topics.last_mut() {
            Some(last)
                if last.topic == one.partition.topic.as_str()
                    && last.topic_id.as_ref() == one.topic_id.as_bytes() =>
            {
                last.partitions.push(number);
            }
            _ => topics.push(v1::TopicPartitions {
                topic: one.partition.topic.to_string(),
                topic_id: super::id_bytes(one.topic_id),
                partitions: vec![number],
            }),
        }
    }
    topics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assigned_partitions_round_trip_by_topic() {
        let one = |topic: &str, id: u128, index| AssignedPartition {
            partition: TopicPartition {
                topic: topic.parse().unwrap(),
                partition: PartitionIndex(index),
            },
            topic_id: TopicId(uuid::Uuid::from_u128(id)),
        };
        let all = BTreeSet::from([one("a", 1, 0), one("a", 1, 3), one("b", 2, 1)]);
        let proto = by_topic(&all);
        assert_eq!(proto.len(), 2);
        assert_eq!(assigned(&proto).unwrap(), all);
    }
}
