//! The requests of transactional producers, besides Produce and InitProducerId.
//!
//! A request that may be [meant for an earlier transaction](tidelog_transaction::late) gets no
//! response, which closes its connection.

use tidelog_broker::service::transactions::{MAX_WAIT, TransactionOffsets};
use tidelog_broker::service::{DecodeResult, TopicRef};
use tidelog_kafka::errors::is_new_dialect;
use tidelog_kafka::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use tidelog_kafka::messages::offset_commit_request::OffsetCommitRequestPartition;
use tidelog_kafka::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use tidelog_kafka::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    ApiKey, EndTxnRequest, EndTxnResponse, ProducerId, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use tidelog_transaction::End;
use tidelog_types::{ErrorCode, PartitionIndex, ProducerIdentity, Refusal, TransactionOutcome};

use crate::call::Call;
use crate::commits;
use crate::groups::{codes, group_id, instance_id, member};

fn producer(id: ProducerId, epoch: i16) -> Result<ProducerIdentity, Refusal> {
    ProducerIdentity::from_wire(id.0, epoch).ok_or_else(|| {
        let text = "the request has no producer id or epoch";
        Refusal::new(ErrorCode::InvalidProducerIdMapping, text).with_advice("initialize transactions first")
    })
}

pub(crate) async fn add_partitions(
    call: Call,
    request: AddPartitionsToTxnRequest,
) -> Option<AddPartitionsToTxnResponse> {
    let topics = request.v3_and_below_topics;
    let mut partitions = Vec::new();
    for topic in &topics {
        // A negative index becomes one that no topic has.
        let (name, indexes) = (TopicRef::named(topic.name.as_str()), topic.partitions.iter());
        partitions.extend(indexes.map(|index| (name.clone(), PartitionIndex(index.cast_unsigned()))));
    }
    let adding = async {
        let id = request.v3_and_below_transactional_id.parse()?;
        let producer = producer(
            request.v3_and_below_producer_id,
            request.v3_and_below_producer_epoch,
        )?;
        call.api
            .transactions
            .add_partitions(&call.caller, (&id, producer), &partitions, call.connection.number)
            .await
    };
    let codes = match adding.await.transpose()? {
        Ok(results) => results.iter().map(|result| call.outcome(result).0).collect(),
        Err(refused) => vec![call.code(refused.code); partitions.len()],
    };
    let mut codes = codes.into_iter();
    let topics = topics.into_iter().map(|topic| {
        let results = topic.partitions.iter().zip(codes.by_ref()).map(|(index, code)| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(code)
        });
        AddPartitionsToTxnTopicResult::default()
            .with_results_by_partition(results.collect())
            .with_name(topic.name)
    });
    Some(AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics.collect()))
}

pub(crate) async fn add_offsets(
    call: Call,
    request: AddOffsetsToTxnRequest,
) -> Option<AddOffsetsToTxnResponse> {
    let adding = async {
        let (id, group) = (request.transactional_id.parse()?, group_id(&request.group_id)?);
        let producer = producer(request.producer_id, request.producer_epoch)?;
        call.api
            .transactions
            .add_group(&call.caller, (&id, producer), &group, call.connection.number)
            .await
    };
    let added = adding.await.transpose()?;
    Some(AddOffsetsToTxnResponse::default().with_error_code(call.outcome(&added).0))
}

pub(crate) async fn commit_offsets(
    call: Call,
    request: TxnOffsetCommitRequest,
) -> Option<TxnOffsetCommitResponse> {
    let committing = async {
        let (id, offsets) = (request.transactional_id.parse()?, offsets_of(&call, &request)?);
        let group = offsets.group.clone();
        let parts = call
            .api
            .transactions
            .commit_offsets(&call.caller, &id, offsets, MAX_WAIT);
        match parts.await? {
            Some(parts) => commits::wait(&call, &group, parts).await.map(Some),
            None => Ok(None),
        }
    };
    let committed = committing.await.transpose()?;
    let refused = committed.as_ref().map(|failures| codes(&call, failures));
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            let code = match &refused {
                Ok(codes) => codes
                    .get(&(topic.name.as_str(), index))
                    .copied()
                    .unwrap_or_default(),
                Err(refused) => call.code(refused.code),
            };
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(code)
        });
        TxnOffsetCommitResponseTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    Some(TxnOffsetCommitResponse::default().with_topics(topics.collect()))
}

fn offsets_of(call: &Call, request: &TxnOffsetCommitRequest) -> DecodeResult<TransactionOffsets> {
    let offsets = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            let plain = OffsetCommitRequestPartition::default()
                .with_partition_index(partition.partition_index)
                .with_committed_offset(partition.committed_offset)
                .with_committed_leader_epoch(partition.committed_leader_epoch)
                .with_committed_metadata(partition.committed_metadata.clone());
            commits::to_commit(&topic.name, &plain)
        })
    });
    Ok(TransactionOffsets {
        producer: producer(request.producer_id, request.producer_epoch)?,
        connection: (!is_new_dialect(ApiKey::TxnOffsetCommit, call.version()))
            .then_some(call.connection.number),
        group: group_id(&request.group_id)?,
        member: member(&request.member_id, request.generation_id_or_member_epoch)?,
        instance_id: instance_id(request.group_instance_id.as_ref())?,
        parts: commits::split(offsets.collect::<DecodeResult<_>>()?),
    })
}

pub(crate) async fn end(call: Call, request: EndTxnRequest) -> Option<EndTxnResponse> {
    let raises = is_new_dialect(ApiKey::EndTxn, call.version());
    let ending = async {
        let end = End {
            producer: producer(request.producer_id, request.producer_epoch)?,
            outcome: TransactionOutcome::of(request.committed),
            raises,
            connection: call.connection.number,
            fresh: None,
        };
        let id = request.transactional_id.parse()?;
        call.api.transactions.end(&call.caller, &id, end, MAX_WAIT).await
    };
    let response = EndTxnResponse::default();
    Some(match ending.await.transpose()? {
        Ok(next) if raises => response
            .with_producer_id(ProducerId(next.id.0.cast_signed()))
            .with_producer_epoch(next.epoch.0.cast_signed()),
        // The cluster has aborted the transaction, and this version cannot carry the new epoch.
        Ok(next) if Ok(next) != producer(request.producer_id, request.producer_epoch) => {
            response.with_error_code(call.code(ErrorCode::ProducerFenced))
        }
        Ok(_) => response,
        Err(refused) => response.with_error_code(call.code(refused.code)),
    })
}
