//! One instance of a transactional id, in either of Kafka's dialects. It makes one request at a
//! time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tidelog_history::event::{Owner, TransactionEvent, TransactionId, Value};
use tidelog_transaction::{End, Init, Join, Reply, Request};
use tidelog_types::TransactionOutcome::{self, Abort, Commit};
use tidelog_types::{
    ErrorCode, Offset, ProducerId, ProducerIdentity, ProducerStamp, Refusal, Sequence, TopicIdPartition,
};

use crate::broker::partition_of;
use crate::clients::leaders::{Leaders, PendingRequest};
use crate::config::transactions::{FIRST_NUMBER, group};
use crate::context::Context;
use crate::message::{Address, ClientRequest, ClientResponse, TransactionCall};

pub(super) struct Instance {
    address: Address,
    owner: Owner,
    pub(super) number: u64,
    is_new_dialect: bool,
    producer: Option<ProducerIdentity>,
    sequences: BTreeMap<TopicIdPartition, Sequence>,
    /// The first input that is not known to be committed.
    position: u64,
    /// The running transaction, and the end of its inputs.
    transaction: Option<(TransactionId, u64)>,
    steps: VecDeque<Step>,
    request: Option<PendingRequest<TopicIdPartition>>,
    next_at: Duration,
    /// True if a request of this epoch may still arrive, or if a sequence may be unused.
    is_in_doubt: bool,
    pub(super) is_fenced: bool,
    pub(super) is_calm: bool,
    pub(super) has_committed_calmly: bool,
}

#[derive(Debug, Clone)]
enum Step {
    Init,
    /// Looks up the group's offset.
    Position,
    /// Adds a partition, in the old dialect.
    Add(TopicIdPartition),
    Write(TopicIdPartition, Vec<Value>),
    Offset(u64),
    /// Notes that the commit begins. It is no request.
    Decide,
    End(TransactionOutcome),
}

impl Instance {
    pub(super) fn new((address, owner): (Address, Owner), number: u64, context: &mut Context) -> Self {
        Self {
            address,
            owner,
            number,
            is_new_dialect: context.random.per_mille(500),
            producer: None,
            sequences: BTreeMap::new(),
            position: 0,
            transaction: None,
            steps: [Step::Init, Step::Position].into(),
            request: None,
            next_at: context.now,
            is_in_doubt: false,
            is_fenced: false,
            is_calm: false,
            has_committed_calmly: false,
        }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.producer.is_some()
    }

    pub(super) fn waits_for(&self, id: u64) -> bool {
        self.request.as_ref().is_some_and(|request| request.has_id(id))
    }

    pub(super) fn tick(&mut self, leaders: &mut Leaders, context: &mut Context) {
        if let Some(lost) = self.request.take_if(|request| request.is_expired(context)) {
            leaders.refused(lost.purpose, None);
            self.refused(&Refusal::new(ErrorCode::RequestTimedOut, "no response"), context);
        }
        if self.is_fenced || self.request.is_some() || self.next_at > context.now {
            return;
        }
        if self.steps.is_empty() {
            self.begin(context);
        }
        if let (Some(Step::Decide), Some((id, _))) = (self.steps.front(), self.transaction) {
            context.record_of_transactions(TransactionEvent::CommitBegan(id));
            self.steps[0] = Step::End(Commit);
        }
        let (partition, request) = self.request_for(&self.steps[0], context);
        if let Some((leader, _)) = leaders.of(partition) {
            self.request = Some(PendingRequest::request(
                self.address,
                leader,
                request,
                Duration::ZERO,
                partition,
                context,
            ));
        }
    }

    /// Plans a transaction.
    fn begin(&mut self, context: &mut Context) {
        let config = context.config.transactions();
        let (partitions, ledger) = (config.partitions(), config.ledger.id);
        let (mut lasting, mut others) = (Vec::new(), Vec::new());
        for write in 0..context.random.between(1, 4) {
            let choices = if write == 0 {
                &partitions[..2]
            } else {
                &partitions[..]
            };
            let partition = context.random.pick(choices).expect("there are partitions");
            // A multiple of four times the keys deletes no key.
            let mut value = || {
                Value((FIRST_NUMBER + context.fresh()) * 4 * Value::KEYS + context.random.below(Value::KEYS))
            };
            let values = vec![value(), value()];
            if partition.topic_id == ledger {
                &mut lasting
            } else {
                &mut others
            }
            .extend(&values);
            self.plan(partition, Step::Write(partition, values));
        }
        let inputs = self.position..self.position + context.random.between(1, 3);
        self.plan(self.group_partition(context), Step::Offset(inputs.end));
        let aborts = !self.is_calm && context.random.per_mille(200);
        self.steps
            .push_back(if aborts { Step::End(Abort) } else { Step::Decide });
        let transaction = TransactionId(context.fresh());
        self.transaction = Some((transaction, inputs.end));
        context.record_of_transactions(TransactionEvent::Began {
            transaction,
            owner: self.owner,
            instance: self.number,
            inputs,
            lasting,
            others,
        });
    }

    fn plan(&mut self, partition: TopicIdPartition, step: Step) {
        self.steps
            .extend((!self.is_new_dialect).then_some(Step::Add(partition)));
        self.steps.push_back(step);
    }

    fn group_partition(&self, context: &Context) -> TopicIdPartition {
        let topic = context.config.offsets_topic;
        TopicIdPartition {
            topic_id: topic.id,
            partition: partition_of(&group(self.owner), topic.partitions),
        }
    }

    /// Returns a step's request, and the partition whose leader serves it.
    fn request_for(&self, step: &Step, context: &mut Context) -> (TopicIdPartition, ClientRequest) {
        let (owner, adds, serial) = (self.owner, self.is_new_dialect, context.fresh());
        let (config, fresh) = (
            context.config.transactions(),
            Some(ProducerId(FIRST_NUMBER + serial)),
        );
        let producer = || self.producer.expect("the first step is an init");
        let decide = |request| (config.coordinator(owner), TransactionCall::Decide(owner, request));
        let (partition, call) = match step.clone() {
            Step::Position => {
                let request = ClientRequest::Offsets {
                    group: group(owner),
                    member: None,
                    partition: config.input(),
                };
                return (self.group_partition(context), request);
            }
            Step::Init => decide(Request::Init(Init {
                user: None,
                timeout: config.timeout,
                has: self.producer,
                fresh,
            })),
            Step::Add(partition) => decide(Request::Join(Join {
                producer: producer(),
                partitions: vec![partition],
                adds: true,
                actor: None,
                origin: None,
            })),
            Step::End(outcome) => decide(Request::End(End {
                producer: producer(),
                outcome,
                raises: adds,
                connection: serial,
                fresh,
            })),
            Step::Write(partition, values) => {
                let stamp = ProducerStamp {
                    id: producer().id,
                    epoch: producer().epoch,
                    base_sequence: self.sequences.get(&partition).copied().unwrap_or(Sequence::ZERO),
                };
                (
                    partition,
                    TransactionCall::Produce {
                        owner,
                        adds,
                        partition,
                        stamp,
                        values,
                    },
                )
            }
            Step::Offset(end) => {
                let call = TransactionCall::Offset {
                    owner,
                    adds,
                    producer: producer(),
                    offset: Offset(end),
                };
                (self.group_partition(context), call)
            }
            Step::Decide => unreachable!("a decision turns into an end first"),
        };
        (partition, ClientRequest::Transaction(Box::new(call)))
    }

    pub(super) fn receive(&mut self, response: ClientResponse, leaders: &mut Leaders, context: &mut Context) {
        let Some(request) = self.request.take() else {
            return;
        };
        context.history.stats.operations += 1;
        let error = match &response {
            ClientResponse::Refused(error) => Some(error.clone()),
            ClientResponse::Committed(failures) => failures.first().map(|failure| failure.error.clone()),
            ClientResponse::Transaction(Reply::Late) => {
                Some(Refusal::new(ErrorCode::RequestTimedOut, "late"))
            }
            _ => None,
        };
        if let Some(error) = error {
            leaders.refused(request.purpose, None);
            return self.refused(&error, context);
        }
        match (self.steps.pop_front(), response) {
            (Some(Step::Init), ClientResponse::Transaction(Reply::Producer(producer))) => {
                if !self.has_begun() {
                    let (owner, instance) = (self.owner, self.number);
                    context.record_of_transactions(TransactionEvent::InstanceBegan { owner, instance });
                }
                self.adopt(producer);
            }
            (Some(Step::Position), ClientResponse::Offset(offset, _)) => {
                self.position = offset.unwrap_or_default().0;
            }
            (Some(Step::Write(partition, values)), _) => {
                let next = self.sequences.entry(partition).or_insert(Sequence::ZERO);
                *next = next.advanced_by(values.len() as u64);
            }
            (Some(Step::End(outcome)), ClientResponse::Transaction(Reply::Producer(producer))) => {
                self.ended(outcome, context);
                if self.is_new_dialect {
                    self.adopt(producer);
                } else if self.is_in_doubt || self.producer != Some(producer) {
                    self.steps = [Step::Init, Step::Position].into();
                }
            }
            _ => {}
        }
        let sleeps = !self.is_calm && context.random.per_mille(4);
        let pause_ms = if sleeps {
            8_000
        } else if self.steps.is_empty() {
            300
        } else {
            0
        };
        self.next_at = context.now + context.random.millis(0, pause_ms);
    }

    fn adopt(&mut self, producer: ProducerIdentity) {
        (self.producer, self.is_in_doubt) = (Some(producer), false);
        self.sequences.clear();
    }

    fn ended(&mut self, outcome: TransactionOutcome, context: &mut Context) {
        let Some((id, end)) = self.transaction.take() else {
            return;
        };
        context.record_of_transactions(TransactionEvent::Ended(id, outcome));
        if outcome == Commit {
            self.position = end;
            self.has_committed_calmly = self.is_calm;
        }
    }

    fn refused(&mut self, error: &Refusal, context: &mut Context) {
        self.next_at = context.now + context.random.millis(10, 200);
        let was_in_doubt = self.is_in_doubt;
        self.is_in_doubt |= error.code != ErrorCode::ConcurrentTransactions;
        let is_final = !error.code.is_retriable();
        match (&self.steps[0], error.code) {
            (_, ErrorCode::ProducerFenced | ErrorCode::InvalidProducerIdMapping) => self.is_fenced = true,
            (Step::End(_), _) if is_final && !self.is_new_dialect => {
                // After a lost response, the abort may be that of a transaction which a late
                // request opened.
                if !was_in_doubt {
                    self.ended(Abort, context);
                }
                (self.transaction, self.steps) = (None, [Step::Init, Step::Position].into());
            }
            (Step::End(Commit), ErrorCode::TransactionAbortable) => self.steps = [Step::End(Abort)].into(),
            (Step::Init | Step::End(_), _) => assert!(!is_final, "{:?} is refused: {error}", self.steps[0]),
            (Step::Position, _) => {}
            _ if is_final || (!self.is_calm && context.random.per_mille(200)) => {
                self.is_in_doubt = true;
                self.steps = [Step::End(Abort)].into();
            }
            _ => {}
        }
    }
}
