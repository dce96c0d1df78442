//! Scenario actions of transactional producers, and the faults that are aimed at them.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_history::event::{Owner, TransactionEvent, TransactionId, Value};
use tidelog_transaction::{End, Init, Join, Reply, Request};
use tidelog_types::{
    BrokerId, ErrorCode, Marker, Offset, PartitionIndex, ProducerId, ProducerIdentity, ProducerStamp,
    Sequence, TopicIdPartition, TransactionNumber, TransactionOutcome,
};

use super::{CHECK_INTERVAL, Cluster};
use crate::config::transactions::{FIRST_NUMBER, TransactionsConfig, group};
use crate::message::{ClientRequest, ClientResponse, TransactionCall};

/// Time after which a request counts as lost. An end may wait 5 seconds for its markers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);
/// Time for which a request is repeated after a retriable error.
const RETRY_TIME: Duration = Duration::from_secs(8);
/// Pause before a request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// One of Kafka's two protocols for transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// The producer adds each partition first, and keeps its epoch across transactions.
    Old,
    /// Each end raises the epoch.
    New,
}

/// An instance of a transactional id. A clone makes the requests that arrive late.
#[derive(Debug, Clone)]
pub struct TransactionalProducer {
    owner: Owner,
    dialect: Dialect,
    /// The producer id and epoch.
    pub identity: ProducerIdentity,
    /// The number of its connection to the coordinator.
    pub connection: u64,
    sequences: BTreeMap<u32, Sequence>,
    instance: u64,
    /// The acknowledged records of the running transaction.
    written: Vec<Value>,
}

/// Each request is repeated for 8 seconds while its error is retriable, and then returns that.
impl Cluster {
    /// Begins an instance of the transactional id with this number.
    pub fn init(&mut self, id: u32, dialect: Dialect) -> Result<TransactionalProducer, ErrorCode> {
        let (owner, fresh) = (Owner(id), Some(self.fresh_producer()));
        let init = Init {
            user: None,
            timeout: self.transactions().timeout,
            has: None,
            fresh,
        };
        let identity = self.ask_for_identity(owner, Request::Init(init))?;
        let instance = self.world.context.fresh();
        self.note(TransactionEvent::InstanceBegan { owner, instance });
        Ok(TransactionalProducer {
            owner,
            dialect,
            identity,
            connection: 0,
            sequences: BTreeMap::new(),
            instance,
            written: Vec::new(),
        })
    }

    /// Adds a partition to the transaction, and writes a record there.
    pub fn write(
        &mut self,
        producer: &mut TransactionalProducer,
        index: u32,
        name: &str,
    ) -> Result<(), ErrorCode> {
        self.add(producer, self.ledger(index))?;
        self.write_without_adding(producer, index, name)
    }

    /// Sends only the batch of [`Self::write`].
    pub fn write_without_adding(
        &mut self,
        producer: &mut TransactionalProducer,
        index: u32,
        name: &str,
    ) -> Result<(), ErrorCode> {
        let (partition, value) = (
            self.ledger(index),
            Value(FIRST_NUMBER + self.world.context.fresh()),
        );
        self.values.insert(value, name.to_owned());
        let next = producer.sequences.entry(index).or_insert(Sequence::ZERO);
        let call = TransactionCall::Produce {
            owner: producer.owner,
            adds: producer.dialect == Dialect::New,
            partition,
            stamp: ProducerStamp {
                id: producer.identity.id,
                epoch: producer.identity.epoch,
                base_sequence: *next,
            },
            values: vec![value],
        };
        self.call(partition, call)?;
        *next = next.advanced_by(1);
        producer.written.push(value);
        Ok(())
    }

    /// Adds an offset of the producer's group to the transaction.
    pub fn write_offset(&mut self, producer: &TransactionalProducer, offset: u64) -> Result<(), ErrorCode> {
        self.add(producer, self.offsets_partition())?;
        let call = TransactionCall::Offset {
            owner: producer.owner,
            adds: producer.dialect == Dialect::New,
            producer: producer.identity,
            offset: Offset(offset),
        };
        self.call(self.offsets_partition(), call).map(drop)
    }

    /// Commits or aborts. An end that the coordinator takes for a late one fails with
    /// REQUEST_TIMED_OUT, because a broker leaves it unanswered.
    pub fn end(
        &mut self,
        producer: &mut TransactionalProducer,
        outcome: TransactionOutcome,
    ) -> Result<(), ErrorCode> {
        let end = End {
            producer: producer.identity,
            outcome,
            raises: producer.dialect == Dialect::New,
            connection: producer.connection,
            fresh: Some(self.fresh_producer()),
        };
        let transaction = TransactionId(self.world.context.fresh());
        self.note(TransactionEvent::Began {
            transaction,
            owner: producer.owner,
            instance: producer.instance,
            inputs: 0..0,
            lasting: producer.written.clone(),
            others: Vec::new(),
        });
        if outcome.is_commit() {
            self.note(TransactionEvent::CommitBegan(transaction));
        }
        let next = self.ask_for_identity(producer.owner, Request::End(end))?;
        self.note(TransactionEvent::Ended(transaction, outcome));
        producer.written.clear();
        if next != producer.identity {
            producer.identity = next;
            producer.sequences.clear();
        }
        Ok(())
    }

    /// Commits an offset of the producer's group outside of any transaction.
    pub fn commit_plainly(&mut self, producer: &TransactionalProducer, offset: u64) -> Result<(), ErrorCode> {
        let request = ClientRequest::Commit {
            group: group(producer.owner),
            member: None,
            offsets: vec![self.transactions().to_commit(Offset(offset))],
        };
        self.repeat(self.offsets_partition(), &request).map(drop)
    }

    /// Returns the committed offset of the producer's group.
    pub fn offset_of(&mut self, producer: &TransactionalProducer) -> Result<Option<u64>, ErrorCode> {
        let request = ClientRequest::Offsets {
            group: group(producer.owner),
            member: None,
            partition: self.transactions().input(),
        };
        match self.repeat(self.offsets_partition(), &request)? {
            ClientResponse::Offset(offset, _) => Ok(offset.map(|offset| offset.0)),
            other => unreachable!("an offset's query is answered with {other:?}"),
        }
    }

    /// Returns the names of the records that a committed reader gets from a partition.
    #[track_caller]
    pub fn read_committed(&mut self, index: u32) -> Vec<String> {
        let (partition, mut names, mut from) = (self.ledger(index), Vec::new(), Offset::ZERO);
        loop {
            match self.call(partition, TransactionCall::Read(partition, from)) {
                Ok(ClientResponse::ReadCommitted(_, next)) if next == from => return names,
                Ok(ClientResponse::ReadCommitted(values, next)) => {
                    names.extend(values.into_iter().map(|value| self.name_of(value)));
                    from = next;
                }
                other => self.fail(&format!("a read is answered with {other:?}")),
            }
        }
    }

    /// True if both partitions have a leader, and no open transaction holds up their readers.
    pub fn is_stable(&self) -> bool {
        self.world.unfinished_transactions().is_empty()
    }

    /// Returns the broker that coordinates all transactional ids.
    ///
    /// # Panics
    /// If there is none.
    #[track_caller]
    pub fn transaction_coordinator(&self) -> BrokerId {
        let leader = self.leader_of(self.transactions().coordinator(Owner(0)));
        leader.unwrap_or_else(|| self.fail("no broker coordinates transactions"))
    }

    /// Sends the marker of the producer's `number`th transaction to a broker's replica of the
    /// partition, once. Returns true if it was acknowledged.
    pub fn send_marker(
        &mut self,
        to: BrokerId,
        producer: &TransactionalProducer,
        (number, outcome): (u64, TransactionOutcome),
    ) -> bool {
        let marker = Marker {
            producer: producer.identity,
            number: TransactionNumber(number),
            outcome,
        };
        let call = TransactionCall::Marker(self.partition(), marker);
        self.attempt(to, ClientRequest::Transaction(Box::new(call)))
            .is_ok()
    }

    /// While enabled, the markers that coordinators send are lost.
    pub fn lose_markers(&mut self, enabled: bool) {
        if let Some(config) = &mut self.world.context.config.transactions {
            config.loses_markers = enabled;
        }
    }

    /// While enabled, a request that has got its permit does not go on.
    pub fn hold_permits(&mut self, enabled: bool) {
        if let Some(config) = &mut self.world.context.config.transactions {
            config.holds_permits = enabled;
        }
    }

    fn note(&mut self, event: TransactionEvent) {
        self.world.context.record_of_transactions(event);
    }

    fn transactions(&self) -> &TransactionsConfig {
        self.world.context.config.transactions()
    }

    fn ledger(&self, index: u32) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: self.transactions().ledger.id,
            partition: PartitionIndex(index),
        }
    }

    fn offsets_partition(&self) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: self.world.context.config.offsets_topic.id,
            partition: PartitionIndex(0),
        }
    }

    fn fresh_producer(&mut self) -> ProducerId {
        ProducerId(FIRST_NUMBER + self.world.context.fresh())
    }

    fn leader_of(&self, partition: TopicIdPartition) -> Option<BrokerId> {
        self.world.newest_image()?.partition(partition)?.leader
    }

    fn add(
        &mut self,
        producer: &TransactionalProducer,
        partition: TopicIdPartition,
    ) -> Result<(), ErrorCode> {
        if producer.dialect == Dialect::New {
            return Ok(());
        }
        let join = Join {
            producer: producer.identity,
            partitions: vec![partition],
            adds: true,
            actor: None,
            origin: None,
        };
        self.decide(producer.owner, Request::Join(join)).map(drop)
    }

    fn ask_for_identity(&mut self, owner: Owner, request: Request) -> Result<ProducerIdentity, ErrorCode> {
        match self.decide(owner, request)? {
            ClientResponse::Transaction(Reply::Producer(identity)) => Ok(identity),
            ClientResponse::Transaction(Reply::Late) => Err(ErrorCode::RequestTimedOut),
            other => unreachable!("an init or an end is answered with {other:?}"),
        }
    }

    fn decide(&mut self, owner: Owner, request: Request) -> Result<ClientResponse, ErrorCode> {
        let coordinator = self.transactions().coordinator(owner);
        self.call(coordinator, TransactionCall::Decide(owner, request))
    }

    fn call(
        &mut self,
        partition: TopicIdPartition,
        call: TransactionCall,
    ) -> Result<ClientResponse, ErrorCode> {
        self.repeat(partition, &ClientRequest::Transaction(Box::new(call)))
    }

    /// Makes a request at the partition's leader.
    fn repeat(
        &mut self,
        partition: TopicIdPartition,
        request: &ClientRequest,
    ) -> Result<ClientResponse, ErrorCode> {
        let until = self.world.context.now + RETRY_TIME;
        loop {
            let leader = self.leader_of(partition).ok_or(ErrorCode::LeaderNotAvailable);
            match leader.and_then(|leader| self.attempt(leader, request.clone())) {
                Err(code) if code.is_retriable() && self.world.context.now < until => self.pass(RETRY_PAUSE),
                result => return result,
            }
        }
    }

    fn attempt(&mut self, to: BrokerId, request: ClientRequest) -> Result<ClientResponse, ErrorCode> {
        let until = self.world.context.now + RESPONSE_TIMEOUT;
        let id = self.world.clients.request(to, request, &mut self.world.context);
        loop {
            match self.world.clients.response(id) {
                Some(ClientResponse::Refused(error)) => return Err(error.code),
                Some(ClientResponse::Committed(failures)) if !failures.is_empty() => {
                    return Err(failures[0].error.code);
                }
                Some(response) => return Ok(response.clone()),
                None if self.world.context.now >= until => return Err(ErrorCode::RequestTimedOut),
                None => self.pass(CHECK_INTERVAL),
            }
        }
    }
}
