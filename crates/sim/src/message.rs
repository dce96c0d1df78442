//! Messages between brokers and clients.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_archive::points;
use tidelog_cluster::clocks::ClusterTime;
use tidelog_cluster::sessions::HeartbeatReply;
use tidelog_cluster::sick::Pulse;
use tidelog_cluster::{Command, FeatureLevel, MetadataIndex, Outcome};
use tidelog_group::{AssignmentVersion, CommitFailure, Effect, Join, MemberEpoch, MemberId, OffsetToCommit};
use tidelog_history::event::{Incarnation, Owner, Place, Value};
use tidelog_replica::Progress;
use tidelog_replica::feed::PartitionResponse as FollowerAnswer;
use tidelog_replica::link::Request;
use tidelog_share::dispatch::Coverage;
use tidelog_share::scan::{Scan, ScanResult};
use tidelog_share::{Reply, Span};
use tidelog_types::{
    BrokerEpoch, BrokerId, GroupId, LeaderEpoch, Marker, Offset, ProducerId, ProducerIdentity, ProducerStamp,
    QueueId, RecordOffset, Refusal, TopicIdPartition,
};

use crate::disk::Batch;
use crate::raft::RaftMessage;

/// A machine of the run: a broker or a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Site {
    Broker(BrokerId),
    Client(u32),
}

/// Identifies one run of a process on a machine. A message addressed to it is never delivered to
/// the process that replaces it after a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) site: Site,
    pub(crate) incarnation: Incarnation,
}

impl Address {
    /// Returns the broker id, or `None` for a client.
    pub(crate) fn broker(self) -> Option<BrokerId> {
        match self.site {
            Site::Broker(broker) => Some(broker),
            Site::Client(_) => None,
        }
    }
}

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// A broker's session with the metadata leader.
    Session,
    /// A follower's stream to a leader. Holds the follower's broker epoch.
    Replication(BrokerEpoch),
    /// A witness's stream to another broker.
    Probe,
    /// A producer's stream.
    Produce,
    /// A member's stream to its coordinator.
    Group,
}

/// A message between two machines.
#[derive(Debug, Clone)]
pub(crate) enum Message {
    Raft(RaftMessage),
    Propose {
        id: u64,
        command: Arc<Command>,
    },
    ProposalResult {
        id: u64,
        result: ProposalResult,
    },
    Heartbeat(Heartbeat),
    HeartbeatResponse {
        sequence: u64,
        response: HeartbeatReply,
        /// The wall clock time that the cluster agrees on, if enough brokers' clocks agree.
        time: Option<ClusterTime>,
    },
    /// A probe, or its response.
    Pulse(Pulse),
    /// Asks a follower for the newest leader epoch that it knows.
    EpochRequest(u64, TopicIdPartition),
    EpochResponse(u64, Option<LeaderEpoch>),
    /// A call of the metadata leader for a restore point.
    CutCall(u64, points::CutId, points::Call),
    CutReply(u64, Result<points::Reply, String>),
    /// A follower's request. An empty one is a keepalive.
    ReplicaFetch(Request),
    ReplicaResponse {
        responses: Vec<FollowerAnswer<Vec<Batch>>>,
        progress: Vec<(TopicIdPartition, Progress)>,
    },
    ClientRequest {
        id: u64,
        request: ClientRequest,
    },
    ClientResponse {
        id: u64,
        response: ClientResponse,
    },
    Produce {
        attempt: u64,
        partition: TopicIdPartition,
        leader_epoch: Option<LeaderEpoch>,
        payload: Arc<Payload>,
        /// Maximum time that the broker may take to respond.
        timeout: Duration,
    },
    Produced {
        attempt: u64,
        result: Result<(Offset, LeaderEpoch), Refusal>,
    },
    Member(MemberMessage),
    Coordinator(Effect),
}

impl Message {
    /// True for a response to a connectionless request. Such a response travels back over the
    /// request's path, so it is delivered only if the requester can connect to the responder.
    pub(crate) fn is_response(&self) -> bool {
        match self {
            Self::Raft(message) => message.is_response(),
            Self::ProposalResult { .. }
            | Self::EpochResponse(..)
            | Self::CutReply(..)
            | Self::ClientResponse { .. } => true,
            _ => false,
        }
    }
}

/// A broker's heartbeat to the metadata leader.
#[derive(Debug, Clone)]
pub(crate) struct Heartbeat {
    pub(crate) epoch: BrokerEpoch,
    pub(crate) sequence: u64,
    /// The brokers that the sender cannot reach.
    pub(crate) unreachable: Vec<BrokerId>,
    /// The metadata index up to which the sender has removed purged topics.
    pub(crate) purged_index: MetadataIndex,
    /// The sender's wall clock time.
    pub(crate) wall_ms: i64,
    /// The feature level that the sender's binary supports.
    pub(crate) supported_level: FeatureLevel,
}

/// The result of a proposal.
#[derive(Debug, Clone)]
pub(crate) enum ProposalResult {
    Applied(Box<Outcome>),
    NotLeader,
    Indeterminate,
}

/// The contents of a producer's batch.
#[derive(Debug)]
pub(crate) struct Payload {
    pub(crate) values: Vec<Value>,
    pub(crate) stamp: Option<ProducerStamp>,
}

/// A client's request.
#[derive(Debug, Clone)]
pub(crate) enum ClientRequest {
    Metadata,
    InitProducer,
    /// Asks how far the broker has applied the metadata.
    AppliedIndex,
    /// Appends those of these records whose message id is not stored yet.
    ProduceOnce(TopicIdPartition, Arc<[(Value, u64)]>),
    Fetch {
        partition: TopicIdPartition,
        leader_epoch: Option<LeaderEpoch>,
        offset: Offset,
        max_batches: usize,
        max_wait: Duration,
    },
    /// Queries the log start and the end offset visible to consumers.
    Ends {
        partition: TopicIdPartition,
        leader_epoch: Option<LeaderEpoch>,
    },
    /// Deletes all committed records except the latest `back`.
    DeleteRecords {
        partition: TopicIdPartition,
        /// Number of offsets below the high watermark to keep.
        back: u64,
    },
    Commit {
        group: GroupId,
        member: Option<(MemberId, MemberEpoch)>,
        offsets: Vec<OffsetToCommit>,
    },
    DeleteGroup(GroupId),
    Offsets {
        group: GroupId,
        member: Option<(MemberId, MemberEpoch)>,
        partition: TopicIdPartition,
    },
    /// Brokers send these to each other too.
    Queue(Box<QueueCall>),
    /// Brokers send these to each other too.
    Transaction(Box<TransactionCall>),
}

/// A call about transactions. `adds` is false in the old dialect.
#[derive(Debug, Clone)]
pub(crate) enum TransactionCall {
    /// To the owner's coordinator.
    Decide(Owner, tidelog_transaction::Request),
    /// To the partition's leader. The response is [`ClientResponse::ProducedOnce`].
    Produce {
        owner: Owner,
        adds: bool,
        partition: TopicIdPartition,
        stamp: ProducerStamp,
        values: Vec<Value>,
    },
    /// To the coordinator of the owner's group.
    Offset {
        owner: Owner,
        adds: bool,
        producer: ProducerIdentity,
        offset: Offset,
    },
    Marker(TopicIdPartition, Marker),
    /// Reads a few committed batches from an offset on.
    Read(TopicIdPartition, Offset),
}

/// A call to the coordinator of a queue, or to the leader of a partition.
#[derive(Debug, Clone)]
pub(crate) enum QueueCall {
    Decide(QueueId, tidelog_share::Request),
    Scan(Scan),
    Read {
        partition: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        spans: Vec<Span>,
        scan_epoch: Option<LeaderEpoch>,
    },
    /// Stores the dead letters of these records.
    Publish(LeaderEpoch, Vec<Place>),
    /// Asks whether the log has this record, and makes the leader's answers about holds void.
    Confirm(LeaderEpoch, Place),
}

#[derive(Debug, Clone)]
pub(crate) enum QueueAnswer {
    Reply(Reply),
    Scan(ScanResult),
    Read(QueueRead),
    /// Holds the offset of the first dead letter.
    Published(Offset),
    HasRecord(bool),
}

#[derive(Debug, Clone)]
pub(crate) struct QueueRead {
    pub(crate) records: Vec<QueueRecord>,
    pub(crate) coverage: Coverage,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct QueueRecord {
    pub(crate) offset: Offset,
    pub(crate) value: Value,
    /// The original, if the record is a dead letter.
    pub(crate) original: Option<Place>,
}

/// A broker's response.
#[derive(Debug, Clone)]
pub(crate) enum ClientResponse {
    /// Every partition and its leader, as known to this broker.
    Metadata(Vec<(TopicIdPartition, Option<BrokerId>, LeaderEpoch)>),
    Producer(ProducerId),
    AppliedIndex(BrokerId, MetadataIndex),
    ProducedOnce(Vec<RecordOffset>),
    Fetched {
        batches: Vec<Batch>,
        log_start: Offset,
        leader_epoch: LeaderEpoch,
        /// The next offset to fetch.
        next: Offset,
    },
    Ends {
        start: Offset,
        end: Offset,
        leader_epoch: LeaderEpoch,
    },
    Committed(Vec<CommitFailure>),
    /// A committed offset with its metadata.
    Offset(Option<Offset>, String),
    Done,
    Refused(Refusal),
    Queue(Box<QueueAnswer>),
    Transaction(tidelog_transaction::Reply),
    /// Committed records, and the offset to go on from.
    ReadCommitted(Vec<Value>, Offset),
}

impl ClientResponse {
    /// Returns the response to a [`QueueCall`].
    pub(crate) fn into_queue_answer(self) -> Result<QueueAnswer, Refusal> {
        match self {
            Self::Queue(answer) => Ok(*answer),
            Self::Refused(error) => Err(error),
            other => unreachable!("a queue's call is answered with {other:?}"),
        }
    }
}

impl From<Result<QueueAnswer, Refusal>> for ClientResponse {
    fn from(answer: Result<QueueAnswer, Refusal>) -> Self {
        answer.map_or_else(Self::Refused, |answer| Self::Queue(Box::new(answer)))
    }
}

/// A message from a member on its stream.
#[derive(Debug, Clone)]
pub(crate) enum MemberMessage {
    Join(Box<Join>),
    Heartbeat(MemberEpoch),
    Revoked {
        version: AssignmentVersion,
        owned: BTreeSet<TopicIdPartition>,
    },
    Leave,
}
