//! A broker's calls to other brokers, for permits and for markers.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::{
    BrokerId, LeaderEpoch, PartitionIndex, TopicIdPartition, TransactionNumber, TransactionalId,
};

use crate::context::Context;
use crate::message::{Address, ClientRequest, Message, Site, TransactionCall};

/// Time after which a call counts as lost. It outlasts the client's own timeout, so permits can
/// come late.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(in crate::broker) struct TransactionCalls {
    /// The calls under way by id, each with its deadline.
    pub(super) calls: BTreeMap<u64, (Duration, Purpose)>,
    /// The permits that have come, each with the time at which its task runs again.
    pub(super) granted: Vec<(Duration, HeldCall, TransactionNumber)>,
}

pub(super) enum Purpose {
    Permit(HeldCall),
    /// A marker of the coordinator of this partition of the state topic.
    Marker(
        PartitionIndex,
        (TransactionalId, TransactionNumber, TopicIdPartition),
    ),
}

/// A client's request that waits for a permit.
pub(super) struct HeldCall {
    pub(super) caller: (Address, u64),
    pub(super) call: TransactionCall,
    pub(super) asker: Asker,
}

/// The one that a permit is good for.
#[derive(Clone, Copy)]
pub(super) enum Asker {
    Leader(LeaderEpoch),
    /// A group coordinator, by its run.
    Groups(u64),
}

impl TransactionCalls {
    pub(in crate::broker) fn has(&self, id: u64) -> bool {
        self.calls.contains_key(&id)
    }

    pub(super) fn call(
        &mut self,
        (from, to): (Address, BrokerId),
        call: TransactionCall,
        purpose: Purpose,
        context: &mut Context,
    ) {
        let (id, request) = (context.fresh(), ClientRequest::Transaction(Box::new(call)));
        self.calls.insert(id, (context.now + CALL_TIMEOUT, purpose));
        context.send(
            from,
            Site::Broker(to),
            None,
            Message::ClientRequest { id, request },
        );
    }
}
