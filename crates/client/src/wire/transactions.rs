//! The Transactions service.

use std::time::Duration;

use tidelog_api::v1;
use tidelog_producer::Identity;
use tidelog_types::TopicPartition;

use super::groups::{Committer, OffsetToCommit, commit_failures, commit_request};
use super::{RefusalWithHint, refused, unary};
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
