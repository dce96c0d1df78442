//! The state of a broker's work for queues, and its calls to other brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_cluster::MetadataIndex;
use tidelog_share::command::{CopyResult, DeadLetters};
use tidelog_share::holds::Holds;
use tidelog_share::scan::Scan;
use tidelog_share::{Command, Place, Span};
use tidelog_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionIndex, Refusal, TopicIdPartition};

use crate::context::Context;
use crate::message::{Address, ClientRequest, Message, QueueCall, Site};

/// Time after which a call counts as lost, and its receiver forgets it.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(in crate::broker) struct QueueWork {
    /// This broker's calls by id, each with its deadline.
    pub(super) calls: BTreeMap<u64, (Duration, Purpose)>,
    /// The calls of other brokers that wait at this leader.
    pub(super) parked: Vec<ParkedCall>,
    pub(super) holds: Holds,
    /// The time of the next look at deleted queues.
    pub(super) look_at: Duration,
}

/// The reason for a call. A job names the shard that started it.
pub(super) enum Purpose {
    Scan(PartitionIndex, Place, u64, Scan),
    /// Holds the result of a scan that was replaced, until the deadline.
    Late(PartitionIndex, Command),
    ReadDead(PartitionIndex, DeadLetters),
    Audit(PartitionIndex, Place, u64, Vec<Offset>),
    /// Holds the results so far, and the offsets of the records that are being published.
    Publish(
        PartitionIndex,
        DeadLetters,
        Vec<(Offset, CopyResult)>,
        Vec<Offset>,
    ),
    /// Holds the index of the queue's deletion.
    End(Place, MetadataIndex),
    /// Holds the number of the question, and the offset that it asks about.
    Hold(TopicIdPartition, (u64, Offset)),
}

pub(super) struct ParkedCall {
    pub(super) caller: Address,
    pub(super) id: u64,
    pub(super) deadline: Duration,
    pub(super) wait: Wait,
}

#[derive(Clone)]
pub(super) enum Wait {
    Scan(Scan),
    /// A read of records that may still be replicating. It has the leader's and the scan's epoch.
    Read {
        partition: TopicIdPartition,
        epochs: (LeaderEpoch, Option<LeaderEpoch>),
        spans: Vec<Span>,
        until: Duration,
    },
    /// Copies that this leader appended from `first` to `end`, and that are not replicated yet.
    Copies {
        leader_epoch: LeaderEpoch,
        first: Offset,
        end: Offset,
    },
}

impl QueueWork {
    /// Sends a call, and returns its id.
    pub(super) fn call(
        &mut self,
        (from, to): (Address, BrokerId),
        call: QueueCall,
        purpose: Purpose,
        context: &mut Context,
    ) -> u64 {
        let (id, request) = (context.fresh(), ClientRequest::Queue(Box::new(call)));
        self.calls.insert(id, (context.now + CALL_TIMEOUT, purpose));
        context.send(
            from,
            Site::Broker(to),
            None,
            Message::ClientRequest { id, request },
        );
        id
    }
}

pub(super) fn no_leader() -> Refusal {
    Refusal::new(
        ErrorCode::LeaderNotAvailable,
        "the partition's leader does not respond",
    )
}
