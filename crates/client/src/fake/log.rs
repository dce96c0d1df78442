//! The fake brokers' Log service: produce and fetch streams, offset lookups, and producer ids.

use std::time::Duration;

use futures::StreamExt;
use tidelog_proto::v1;
use tidelog_proto::v1::log_server::Log;
use tidelog_record::Batch;
use tidelog_types::ErrorCode;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::broker::{Broker, ResponseStream, check_count};
use super::model::{Model, ReceivedBatch, Reply, refusal};

/// Maximum number of concurrent fetches on one stream.
const MAX_FETCHES: usize = 100;

impl Log for Broker {
    type ProduceStreamStream = ResponseStream<v1::ProduceResponse>;
    type FetchStreamStream = ResponseStream<v1::FetchResponse>;

    async fn produce_stream(
        &self,
        request: Request<Streaming<v1::ProduceRequest>>,
    ) -> Result<Response<Self::ProduceStreamStream>, Status> {
        let (answers, answered) = mpsc::unbounded_channel();
        tokio::spawn(self.clone().answer_produces(request.into_inner(), answers));
        Ok(Response::new(UnboundedReceiverStream::new(answered).boxed()))
    }

    async fn fetch_stream(
        &self,
        request: Request<Streaming<v1::FetchRequest>>,
    ) -> Result<Response<Self::FetchStreamStream>, Status> {
        let broker = self.clone();
        let answers = request
            .into_inner()
            .take_while(|request| std::future::ready(request.is_ok()))
            .map(move |request| {
                let broker = broker.clone();
                async move { Ok(broker.answer_fetch(request?).await) }
            })
            .buffer_unordered(MAX_FETCHES);
        Ok(Response::new(answers.boxed()))
    }

    async fn list_offsets(
        &self,
        request: Request<v1::ListOffsetsRequest>,
    ) -> Result<Response<v1::ListOffsetsResponse>, Status> {
        self.until_thawed().await;
        let queries = request.into_inner().partitions;
        check_count(queries.len())?;
        let partitions = self.model.change(|model| {
            model.received.offsets.extend(queries.iter().cloned());
            queries
                .into_iter()
                .map(|query| find_offset(model, self.id, query))
                .collect()
        });
        Ok(Response::new(v1::ListOffsetsResponse { partitions }))
    }

    async fn delete_records(
        &self,
        request: Request<v1::DeleteRecordsRequest>,
    ) -> Result<Response<v1::DeleteRecordsResponse>, Status> {
        let wanted = request.into_inner().partitions;
        let partitions = self.model.change(|model| {
            let deleted = wanted.into_iter().map(|wanted| delete(model, self.id, wanted));
            deleted.collect()
        });
        Ok(Response::new(v1::DeleteRecordsResponse { partitions }))
    }

    async fn init_producer(
        &self,
        request: Request<v1::InitProducerRequest>,
    ) -> Result<Response<v1::InitProducerResponse>, Status> {
        let request = request.into_inner();
        if self.model.change(|model| model.faults.denies_producer_ids) {
            let denied = tidelog_types::Refusal::new(ErrorCode::ClusterAuthorizationFailed, "no right");
            return Ok(Response::new(v1::InitProducerResponse {
                error: Some(denied.into()),
                ..Default::default()
            }));
        }
        let (producer_id, producer_epoch) = match (request.producer_id, request.producer_epoch) {
            (Some(id), Some(epoch)) => (id, epoch + 1),
            _ => self.model.change(|model| {
                model.last_producer_id += 1;
                (model.last_producer_id, 0)
            }),
        };
        Ok(Response::new(v1::InitProducerResponse {
            error: None,
            producer_id,
            producer_epoch,
        }))
    }

    unserved! {
        copy_batches(CopyBatchesRequest) -> CopyBatchesResponse;
        produce(ProduceRequest) -> ProduceResponse;
        fetch(FetchRequest) -> FetchResponse;
    }
}

impl Broker {
    async fn answer_produces(
        self,
        mut requests: Streaming<v1::ProduceRequest>,
        answers: mpsc::UnboundedSender<Result<v1::ProduceResponse, Status>>,
    ) {
        while let Ok(Some(request)) = requests.message().await {
            self.until_thawed().await;
            if let Err(status) = check_count(request.partitions.len()) {
                let _ = answers.send(Err(status));
                return;
            }
            let (reply, answer) = self.model.change(|model| {
                let reply = model.reply_to_produce();
                (reply, produce(model, self.id, request, reply))
            });
            match reply {
                Reply::Store | Reply::Refuse(_) => {
                    let _ = answers.send(Ok(answer));
                }
                Reply::Hold => {
                    let (answers, model) = (answers.clone(), self.model.clone());
                    tokio::spawn(async move {
                        model.until(|model| model.faults.is_released).await;
                        let _ = answers.send(Ok(answer));
                    });
                }
                Reply::Silence => {}
                Reply::Break | Reply::StoreThenBreak => {
                    let _ = answers.send(Err(Status::unavailable("the test breaks the stream")));
                    return;
                }
            }
        }
    }

    async fn answer_fetch(self, request: v1::FetchRequest) -> v1::FetchResponse {
        let fetches = request.partitions.iter().map(|fetch| (self.id, fetch.clone()));
        self.model.change(|model| model.received.fetches.extend(fetches));
        let deadline = Instant::now() + Duration::from_millis(request.max_wait_ms.into());
        let mut changes = self.model.changes();
        loop {
            self.until_thawed().await;
            let mut found: Vec<_> = {
                let model = changes.borrow_and_update();
                let all = request.partitions.iter();
                all.map(|fetch| read(&model, self.id, fetch)).collect()
            };
            let is_news = |found: &v1::PartitionFetched| found.error.is_some() || !found.batches.is_empty();
            let any = found.iter().any(is_news);
            if any
                || tokio::time::timeout_at(deadline, changes.changed())
                    .await
                    .is_err()
            {
                found.retain(|found| is_news(found) || !any);
                return v1::FetchResponse {
                    has_session: false,
                    correlation_id: request.correlation_id,
                    partitions: found,
                };
            }
        }
    }
}

fn produce(model: &mut Model, broker: u32, request: v1::ProduceRequest, reply: Reply) -> v1::ProduceResponse {
    model.received.produces += 1;
    let mut partitions = Vec::new();
    for produce in request.partitions {
        let Some(v1::partition_produce::Data::Batch(bytes)) = produce.data else {
            panic!("the client sends batches, and not {:?}", produce.data);
        };
        let batch = Batch::from_producer(bytes, u32::MAX).unwrap();
        model.received.batches.push(ReceivedBatch {
            broker,
            correlation_id: request.correlation_id,
            acks: request.acks,
            partition: produce.partition,
            stamp: batch.info().producer,
            record_count: batch.header().record_count,
        });
        let key = (produce.topic, produce.partition);
        let keyless = if model.faults.needs_keys {
            keyless(&batch)
        } else {
            Vec::new()
        };
        let max_bytes = model.faults.max_message_bytes.unwrap_or(usize::MAX);
        let partition = model.partitions.get_mut(&key).expect("a topic that there is");
        let outcome = match (partition.refusal(broker, produce.leader_epoch), reply) {
            (Some(code), _) | (None, Reply::Refuse(code)) => Err(code),
            _ if batch.bytes().len() > max_bytes => Err(ErrorCode::MessageTooLarge),
            _ if !keyless.is_empty() => Err(ErrorCode::InvalidRecord),
            (None, Reply::Break | Reply::Silence) => Err(ErrorCode::UnknownServerError),
            (None, Reply::Store | Reply::Hold | Reply::StoreThenBreak) => partition.store(batch),
        };
        let refused = outcome.err();
        partitions.push(v1::PartitionProduced {
            error: refused.map(|code| v1::Error {
                records: keyless,
                ..model.refusal_of(&model.partitions[&key], code)
            }),
            topic: key.0,
            partition: key.1,
            base_offset: outcome.unwrap_or_default(),
            ..Default::default()
        });
    }
    v1::ProduceResponse {
        correlation_id: request.correlation_id,
        partitions,
    }
}

/// Returns the indexes of a batch's records that have no key.
fn keyless(batch: &Batch) -> Vec<u32> {
    let records = batch.open(tidelog_record::DEFAULT_OPENED_BYTES).unwrap();
    let records = (0..).zip(records.iter());
    let keyless = records.filter(|(_, record)| record.as_ref().unwrap().key.is_none());
    keyless.map(|(index, _)| index).collect()
}

fn read(model: &Model, broker: u32, fetch: &v1::PartitionFetch) -> v1::PartitionFetched {
    let found = v1::PartitionFetched {
        topic: fetch.topic.clone(),
        partition: fetch.partition,
        next_offset: fetch.fetch_offset,
        ..Default::default()
    };
    let key = (fetch.topic.clone(), fetch.partition);
    let Some(partition) = model.partitions.get(&key) else {
        return v1::PartitionFetched {
            error: Some(refusal(ErrorCode::UnknownTopicOrPartition)),
            ..found
        };
    };
    let is_within = (partition.log_start..=partition.end).contains(&fetch.fetch_offset);
    let out_of_range = (!is_within).then_some(ErrorCode::OffsetOutOfRange);
    if let Some(code) = partition.refusal(broker, fetch.leader_epoch).or(out_of_range) {
        return v1::PartitionFetched {
            error: Some(model.refusal_of(partition, code)),
            ..found
        };
    }
    v1::PartitionFetched {
        leader_epoch: partition.leadership.epoch,
        high_watermark: partition.end,
        log_start_offset: partition.log_start,
        batches: partition.read(fetch.fetch_offset, fetch.max_bytes),
        ..found
    }
}

fn delete(model: &mut Model, broker: u32, wanted: v1::PartitionDelete) -> v1::PartitionDeleted {
    let key = (wanted.topic, wanted.partition);
    let partition = model.partitions.get_mut(&key).expect("a topic that there is");
    let before = wanted.before_offset.unwrap_or(partition.end);
    let beyond = (before > partition.end).then_some(ErrorCode::OffsetOutOfRange);
    let refused = partition.refusal(broker, wanted.leader_epoch).or(beyond);
    if refused.is_none() {
        partition.log_start = partition.log_start.max(before);
    }
    v1::PartitionDeleted {
        topic: key.0,
        partition: key.1,
        error: refused.map(refusal),
        log_start_offset: partition.log_start,
        leader_epoch: partition.leadership.epoch,
    }
}

fn find_offset(model: &Model, broker: u32, query: v1::PartitionOffsetQuery) -> v1::PartitionOffset {
    use v1::partition_offset_query::At;

    let key = (query.topic, query.partition);
    let partition = &model.partitions[&key];
    let refused = partition.refusal(broker, query.leader_epoch);
    v1::PartitionOffset {
        topic: key.0,
        partition: key.1,
        error: refused.map(refusal),
        offset: match query.at {
            Some(At::Earliest(_)) => partition.log_start,
            _ => partition.end,
        },
        timestamp_ms: None,
        leader_epoch: partition.leadership.epoch,
        size_bytes: None,
        tiers: None,
    }
}
