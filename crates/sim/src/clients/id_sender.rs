//! A producer of records with message ids. It repeats each request until that is acknowledged, and
//! often sends an id again: at once, a little later, or after its window.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_history::EventKind;
use tidelog_history::event::{SendId, Sender, Value};
use tidelog_types::TopicIdPartition;

use super::leaders::{Leaders, PendingRequest};
use crate::context::Context;
use crate::message::{Address, ClientRequest, ClientResponse};

/// Maximum number of unacknowledged requests for a partition.
const MAX_PENDING: usize = 3;

pub(super) struct IdSender {
    address: Address,
    sender: Sender,
    leaders: Leaders,
    /// The number of ids that each partition has had. They count from 0.
    used: BTreeMap<TopicIdPartition, u64>,
    pending: Vec<PendingSend>,
    send_at: Duration,
    /// If true, no further records are sent.
    pub(super) is_quiet: bool,
}

struct PendingSend {
    send: SendId,
    partition: TopicIdPartition,
    records: Arc<[(Value, u64)]>,
    attempt: Option<PendingRequest<()>>,
    retry_at: Duration,
}

impl IdSender {
    pub(super) fn new(address: Address, sender: Sender) -> Self {
        Self {
            address,
            sender,
            leaders: Leaders::default(),
            used: BTreeMap::new(),
            pending: Vec::new(),
            send_at: Duration::ZERO,
            is_quiet: false,
        }
    }

    /// True if every record is acknowledged.
    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn tick(&mut self, context: &mut Context) {
        self.leaders.refresh(self.address, context);
        if !self.is_quiet && self.send_at <= context.now {
            self.send_at = context.now + context.random.millis(0, 150);
            self.begin(context);
        }
        for pending in &mut self.pending {
            if pending
                .attempt
                .take_if(|attempt| attempt.is_expired(context))
                .is_some()
            {
                self.leaders.refused(pending.partition, None);
            }
            if pending.attempt.is_none()
                && pending.retry_at <= context.now
                && let Some((leader, _)) = self.leaders.of(pending.partition)
            {
                let request = ClientRequest::ProduceOnce(pending.partition, Arc::clone(&pending.records));
                pending.attempt = Some(PendingRequest::request(
                    self.address,
                    leader,
                    request,
                    Duration::ZERO,
                    (),
                    context,
                ));
            }
        }
    }

    pub(super) fn receive(&mut self, id: u64, response: ClientResponse, context: &mut Context) {
        if self.leaders.take(id, &response) {
            return;
        }
        let is_answered =
            |pending: &PendingSend| pending.attempt.as_ref().is_some_and(|attempt| attempt.has_id(id));
        let Some(index) = self.pending.iter().position(is_answered) else {
            return;
        };
        context.history.stats.operations += 1;
        match response {
            ClientResponse::ProducedOnce(records) => {
                let send = self.pending.remove(index).send;
                context.record(EventKind::IdsAcknowledged { send, records });
            }
            ClientResponse::Refused(error) => {
                let pending = &mut self.pending[index];
                self.leaders.refused(pending.partition, Some(&error));
                (pending.attempt, pending.retry_at) = (None, context.now + context.random.millis(20, 300));
            }
            _ => unreachable!("a produce gets offsets or an error"),
        }
    }

    fn begin(&mut self, context: &mut Context) {
        let Some(partition) = context.random.pick(&context.config.partitions()) else {
            return;
        };
        let topic = context
            .config
            .topics
            .iter()
            .find(|topic| topic.id == partition.topic_id);
        let window = topic
            .and_then(|topic| topic.id_window_ms)
            .map(Duration::from_millis);
        let waiting = self
            .pending
            .iter()
            .filter(|pending| pending.partition == partition);
        let Some(window) = window.filter(|_| waiting.count() < MAX_PENDING) else {
            return;
        };
        let used = self.used.entry(partition).or_default();
        let mut records = Vec::new();
        for _ in 0..context.random.between(1, 3) {
            let reach = context
                .random
                .pick(&[0, 0, 0, 2, 30, 300])
                .unwrap_or_default()
                .min(*used);
            *used += u64::from(reach == 0);
            records.push((
                Value(context.fresh()),
                *used - 1 - context.random.below(reach.max(1)),
            ));
        }
        let (send, (values, ids)) = (SendId(context.fresh()), records.iter().copied().unzip());
        context.record(EventKind::SendBegan {
            sender: self.sender,
            send,
            partition,
            values,
            idempotent: false,
        });
        context.record(EventKind::IdsSent { send, ids, window });
        self.pending.push(PendingSend {
            send,
            partition,
            records: records.into(),
            attempt: None,
            retry_at: context.now,
        });
    }
}
