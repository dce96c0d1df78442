//! The Transactions service.

use std::time::Duration;

use tidelog_api::v1;
use tidelog_producer::Identity;
use tidelog_types::TopicPartition;

use super::groups::{Committer, OffsetToCommit, commit_failures, commit_request, partitions};
use super::{RefusalWithHint, accepted, malformed, refused, topic_partition, unary};
use crate::admin_types::transactions::{HangingTransaction, TransactionDescription};
use crate::connection::Channel;
use crate::error::{Error, Result};

fn producer(identity: Identity) -> v1::TransactionalProducer {
    v1::TransactionalProducer {
        producer_id: identity.id.0,
        producer_epoch: identity.epoch.0.into(),
    }
}

fn next_producer(response: v1::TransactionResponse) -> Result<Identity, RefusalWithHint> {
    refused(response.error)?;
    let next = response.producer.unwrap_or_default();
    super::produce::identity(next.producer_id, next.producer_epoch).map_err(RefusalWithHint::new)
}

fn naming(id: &str) -> v1::TransactionRequest {
    v1::TransactionRequest {
        transactional_id: id.to_owned(),
    }
}

/// Begins an instance whose transactions may stay open for `open_for`.
pub(crate) async fn init(
    channel: Channel,
    id: &str,
    open_for: Duration,
    timeout: Duration,
) -> Result<Identity, RefusalWithHint> {
    let message = v1::InitTransactionsRequest {
        transactional_id: id.to_owned(),
        timeout_ms: u32::try_from(open_for.as_millis()).unwrap_or(u32::MAX).max(1),
    };
    next_producer(unary(channel, message, timeout).await?)
}

/// Commits or aborts, and returns the producer of the next transaction.
pub(crate) async fn end(
    channel: Channel,
    (id, identity): (&str, Identity),
    commit: bool,
    timeout: Duration,
) -> Result<Identity, RefusalWithHint> {
    let message = v1::EndTransactionRequest {
        transactional_id: id.to_owned(),
        producer: Some(producer(identity)),
        commit,
    };
    next_producer(unary(channel, message, timeout).await?)
}

/// Adds a group's offsets to the transaction. Returns the partitions that were refused.
pub(crate) async fn commit_offsets(
    channel: Channel,
    (id, identity): (&str, Identity),
    (group, member): (&str, Committer),
    offsets: Vec<OffsetToCommit>,
    timeout: Duration,
) -> Result<Vec<(TopicPartition, Error)>, RefusalWithHint> {
    let message = v1::TransactionOffsetsRequest {
        transactional_id: id.to_owned(),
        producer: Some(producer(identity)),
        commit: Some(commit_request(group, member, offsets)),
    };
    commit_failures(unary(channel, message, timeout).await?)
}

/// Returns one page of ids and the next page's token, which is empty after the last page.
pub(crate) async fn list(
    channel: Channel,
    all: bool,
    token: String,
    timeout: Duration,
) -> Result<(Vec<TransactionDescription>, String)> {
    let page = Some(v1::PageRequest { size: 0, token });
    let response = unary(channel, v1::ListTransactionsRequest { all, page }, timeout).await?;
    accepted(response.error)?;
    let listed = response.transactions.into_iter().map(description);
    Ok((listed.collect::<Result<_>>()?, response.next_token))
}

pub(crate) async fn describe(
    channel: Channel,
    id: &str,
    timeout: Duration,
) -> Result<TransactionDescription, RefusalWithHint> {
    let response = unary(channel, naming(id), timeout).await?;
    refused(response.error)?;
    let found = response.transaction.ok_or_else(|| malformed("transaction"));
    found.and_then(description).map_err(RefusalWithHint::new)
}

pub(crate) async fn abort(channel: Channel, id: &str, timeout: Duration) -> Result<(), RefusalWithHint> {
    let transactional_id = id.to_owned();
    refused(
        unary(channel, v1::AbortTransactionRequest { transactional_id }, timeout)
            .await?
            .error,
    )
}

pub(crate) async fn list_hanging(channel: Channel, timeout: Duration) -> Result<Vec<HangingTransaction>> {
    hanging(unary(channel, v1::ListHangingRequest {}, timeout).await?).map_err(|refusal| refusal.error)
}

pub(crate) async fn abort_hanging(
    channel: Channel,
    partition: &TopicPartition,
    timeout: Duration,
) -> Result<Vec<HangingTransaction>, RefusalWithHint> {
    let message = v1::AbortHangingRequest {
        topic: partition.topic.to_string(),
        partition: partition.partition.0,
    };
    hanging(unary(channel, message, timeout).await?)
}

fn hanging(response: v1::HangingResponse) -> Result<Vec<HangingTransaction>, RefusalWithHint> {
    refused(response.error)?;
    let found = response.transactions.into_iter().map(|one| {
        Ok(HangingTransaction {
            partition: topic_partition(&one.topic, one.partition)?,
            producer_id: one.producer.unwrap_or_default().producer_id,
            first_offset: one.first_offset,
            last_timestamp_ms: one.last_timestamp_ms,
        })
    });
    found.collect::<Result<_>>().map_err(RefusalWithHint::new)
}

fn description(message: v1::Transaction) -> Result<TransactionDescription> {
    let producer = message.producer.unwrap_or_default();
    Ok(TransactionDescription {
        open: partitions(&message.open)?,
        owed: partitions(&message.owed)?,
        transactional_id: message.transactional_id,
        state: message.state,
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        timeout: Duration::from_millis(message.timeout_ms),
        since_ms: message.since_ms,
    })
}
