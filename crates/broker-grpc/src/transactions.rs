//! The Transactions service.

use std::time::Duration;

use tidelog_broker::service::groups::GroupService;
use tidelog_broker::service::transactions::{
    HangingTransaction, ListScope, MAX_WAIT, TransactionDescription, TransactionOffsets, TransactionService,
};
use tidelog_broker::service::{Caller, Services, TopicRef};
use tidelog_proto::v1;
use tidelog_proto::v1::transactions_server::Transactions;
use tidelog_transaction::End;
use tidelog_types::{
    ErrorCode, PartitionIndex, ProducerIdentity, Refusal, TopicPartition, TransactionOutcome,
};
use tonic::{Request, Response, Status};

use super::callers::Callers;
use super::deadline;
use super::groups::convert;
use super::refusals::{Refusable, invalid_token, refusal, respond};

/// The timeout of a transaction whose producer names none, as in Kafka's clients.
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(1);

/// The Transactions service of one client listener.
pub(crate) struct TransactionsApi {
    service: TransactionService,
    groups: GroupService,
    callers: Callers,
}

impl TransactionsApi {
    pub(crate) fn new(services: &Services, callers: Callers) -> Self {
        Self {
            service: services.transactions.clone(),
            groups: services.groups.clone(),
            callers,
        }
    }

    /// Returns a call's caller, its time limit and its message.
    fn open<T>(&self, request: Request<T>) -> (Caller, Duration, T) {
        let within = deadline::within(request.metadata(), MAX_WAIT);
        (self.callers.of(&request), within, request.into_inner())
    }

    async fn respond<A: Refusable>(
        &self,
        caller: &Caller,
        result: impl Future<Output = Result<A, Refusal>>,
    ) -> Result<Response<A>, Status> {
        let result = result.await;
        Ok(respond(
            result.map_err(|error| refusal(caller, &self.groups.image(), error)),
        ))
    }
}

impl Transactions for TransactionsApi {
    async fn init(
        &self,
        request: Request<v1::InitTransactionsRequest>,
    ) -> Result<Response<v1::TransactionResponse>, Status> {
        let (caller, within, request) = self.open(request);
        let timeout = match request.timeout_ms {
            0 => DEFAULT_TIMEOUT,
            ms => Duration::from_millis(ms.into()),
        };
        let result = async {
            let id = request.transactional_id.parse()?;
            let producer = self.service.init(&caller, &id, (timeout, None), within).await?;
            Ok(next(Some(producer)))
        };
        self.respond(&caller, result).await
    }

    async fn end(
        &self,
        request: Request<v1::EndTransactionRequest>,
    ) -> Result<Response<v1::TransactionResponse>, Status> {
        let (caller, within, request) = self.open(request);
        let result = async {
            let end = End {
                producer: producer_from(request.producer)?,
                outcome: TransactionOutcome::of(request.commit),
                raises: true,
                connection: 0,
                fresh: None,
            };
            let id = request.transactional_id.parse()?;
            Ok(next(self.service.end(&caller, &id, end, within).await?))
        };
        self.respond(&caller, result).await
    }

    async fn commit_offsets(
        &self,
        request: Request<v1::TransactionOffsetsRequest>,
    ) -> Result<Response<v1::CommitResponse>, Status> {
        let (caller, within, request) = self.open(request);
        let result = async {
            let commit = request.commit.unwrap_or_default();
            let group = convert::group_id(&commit.group_id)?;
            let offsets = TransactionOffsets {
                producer: producer_from(request.producer)?,
                connection: None,
                group: group.clone(),
                member: convert::member(&commit.member_id, commit.member_epoch)?,
                instance_id: None,
                parts: vec![convert::offsets_to_commit(commit.offsets)?],
            };
            let id = request.transactional_id.parse()?;
            let mut response = v1::CommitResponse::default();
            let parts = self.service.commit_offsets(&caller, &id, offsets, within).await?;
            for part in parts.expect("only a request that names its connection can be late") {
                let failures = self.groups.committed(&group, part, within).await?;
                response
                    .failures
                    .extend(failures.into_iter().map(convert::failure));
            }
            Ok(response)
        };
        self.respond(&caller, result).await
    }

    async fn list(
        &self,
        request: Request<v1::ListTransactionsRequest>,
    ) -> Result<Response<v1::ListTransactionsResponse>, Status> {
        let (caller, _, request) = self.open(request);
        let result = async {
            let page = request.page.unwrap_or_default();
            let after = match page.token.as_str() {
                "" => None,
                token => Some(token.parse().map_err(|_| invalid_token())?),
            };
            let scope = if request.all {
                ListScope::Cluster
            } else {
                ListScope::Unfinished
            };
            let size = (page.size != 0).then_some(page.size as usize);
            let (listed, has_more) = self.service.list(&caller, scope, after, size).await?;
            let last = listed.last().filter(|_| has_more);
            Ok(v1::ListTransactionsResponse {
                error: None,
                next_token: last.map_or_default(|last| last.id.to_string()),
                transactions: listed.into_iter().map(transaction).collect(),
            })
        };
        self.respond(&caller, result).await
    }

    async fn describe(
        &self,
        request: Request<v1::TransactionRequest>,
    ) -> Result<Response<v1::DescribeTransactionResponse>, Status> {
        let (caller, _, request) = self.open(request);
        let result = async {
            let described = self
                .service
                .describe(&caller, &request.transactional_id.parse()?)
                .await?;
            Ok(v1::DescribeTransactionResponse {
                error: None,
                transaction: Some(transaction(described)),
            })
        };
        self.respond(&caller, result).await
    }

    async fn abort(
        &self,
        request: Request<v1::TransactionRequest>,
    ) -> Result<Response<v1::TransactionResponse>, Status> {
        let (caller, _, request) = self.open(request);
        let result = async {
            self.service
                .abort(&caller, &request.transactional_id.parse()?)
                .await?;
            Ok(next(None))
        };
        self.respond(&caller, result).await
    }

    async fn list_hanging(
        &self,
        request: Request<v1::ListHangingRequest>,
    ) -> Result<Response<v1::HangingResponse>, Status> {
        let caller = self.callers.of(&request);
        self.respond(&caller, async {
            self.service.hanging(&caller).await.map(hanging)
        })
        .await
    }

    async fn abort_hanging(
        &self,
        request: Request<v1::AbortHangingRequest>,
    ) -> Result<Response<v1::HangingResponse>, Status> {
        let (caller, _, request) = self.open(request);
        let result = async {
            let partition = (
                &TopicRef::named(request.topic.as_str()),
                PartitionIndex(request.partition),
            );
            self.service
                .abort_hanging(&caller, partition, None)
                .await
                .map(hanging)
        };
        self.respond(&caller, result).await
    }
}

fn producer_from(message: Option<v1::TransactionalProducer>) -> Result<ProducerIdentity, Refusal> {
    let producer =
        message.and_then(|sent| ProducerIdentity::from_numbers(sent.producer_id, sent.producer_epoch));
    producer.ok_or_else(|| {
        let text = "the request's producer is missing or out of range";
        Refusal::new(ErrorCode::InvalidRequest, text).with_advice("send the one from the last Init or End")
    })
}

fn producer_to(producer: ProducerIdentity) -> v1::TransactionalProducer {
    v1::TransactionalProducer {
        producer_id: producer.id.0,
        producer_epoch: producer.epoch.0.into(),
    }
}

fn next(producer: Option<ProducerIdentity>) -> v1::TransactionResponse {
    v1::TransactionResponse {
        error: None,
        producer: producer.map(producer_to),
    }
}

fn transaction(described: TransactionDescription) -> v1::Transaction {
    let by_topic = |sorted: &[TopicPartition]| {
        let topics = sorted.chunk_by(|one, next| one.topic == next.topic);
        let topics = topics.map(|of_topic| v1::TopicPartitions {
            topic: of_topic[0].topic.to_string(),
            partitions: of_topic.iter().map(|one| one.partition.0).collect(),
            ..Default::default()
        });
        topics.collect()
    };
    v1::Transaction {
        state: described.phase.name().to_owned(),
        producer: Some(producer_to(described.producer)),
        timeout_ms: described.timeout.as_millis() as u64,
        since_ms: described.since_ms,
        open: by_topic(&described.open),
        owed: by_topic(&described.owed),
        transactional_id: described.id.into(),
    }
}

fn hanging(found: Vec<HangingTransaction>) -> v1::HangingResponse {
    let transactions = found.into_iter().map(|one| v1::HangingTransaction {
        topic: one.partition.topic.into(),
        partition: one.partition.partition.0,
        producer: Some(producer_to(one.producer)),
        first_offset: one.first_offset.0,
        last_timestamp_ms: one.last_timestamp_ms,
    });
    v1::HangingResponse {
        error: None,
        transactions: transactions.collect(),
    }
}
