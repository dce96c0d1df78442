//! Admin calls that list and abort transactions.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::{Isolation, PartitionIndex, TopicName, TopicPartition};
use tokio::time::Instant;

use super::Admin;
use super::retry::Redirects;
use crate::admin_types::TopicDescription;
use crate::admin_types::transactions::{HangingTransaction, TransactionDescription};
use crate::error::Result;
use crate::leaders;
use crate::offsets::OffsetAt;
use crate::wire::log::{FindOffset, PartitionQuery};
use crate::wire::transactions as wire;

/// Timeout of one attempt. A broker waits up to 10 s for coordinators.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(12);
/// Time that leaders get to name their stable offsets.
const STABLE_OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);

impl Admin {
    /// Returns the partitions in which an open transaction holds committed readers below the
    /// described high watermark, each with the offset at which they wait. It does not retry, and
    /// leaves out a partition whose leader does not respond.
    pub async fn held_up_partitions(&self, topic: &TopicDescription) -> Result<BTreeMap<u32, u64>> {
        let (name, inner): (TopicName, _) = (topic.name.parse()?, &self.client.inner);
        inner.metadata.topic(&name, Instant::now() + self.timeout).await?;
        let written = topic
            .partitions
            .iter()
            .filter(|one| one.high_watermark > one.log_start);
        let queries = written.map(|one| PartitionQuery {
            partition: TopicPartition {
                topic: name.clone(),
                partition: PartitionIndex(one.partition),
            },
            topic_id: Some(topic.topic_id),
            leader_epoch: None,
            operation: FindOffset(OffsetAt::Latest, Isolation::Committed),
        });
        let found = leaders::request_once(inner, queries.collect(), STABLE_OFFSETS_TIMEOUT).await;
        let held_up = found.into_iter().filter_map(|found| {
            let (number, stable) = (found.partition.partition.0, found.outcome.ok()?.offset);
            (stable < topic.partitions.get(number as usize)?.high_watermark?).then_some((number, stable))
        });
        Ok(held_up.collect())
    }

    /// Lists the transactional ids that have a transaction open or ending, in the order of their
    /// names. With `all`, it lists the idle ones too. Ids that this client may not describe are
    /// left out.
    pub async fn list_transactions(&self, all: bool) -> Result<Vec<TransactionDescription>> {
        let (mut listed, mut token) = (Vec::new(), String::new());
        loop {
            let call = |channel, timeout| wire::list(channel, all, token.clone(), timeout);
            let (page, next) = self.call_any_broker(ATTEMPT_TIMEOUT, call).await?;
            listed.extend(page);
            if next.is_empty() {
                return Ok(listed);
            }
            token = next;
        }
    }

    /// Describes a transactional id. An unknown one fails with `TRANSACTIONAL_ID_NOT_FOUND`.
    pub async fn describe_transaction(&self, id: &str) -> Result<TransactionDescription> {
        let call = |channel, timeout| wire::describe(channel, id, timeout);
        Redirects::default()
            .call(&self.client, (self.timeout, ATTEMPT_TIMEOUT), call)
            .await
    }

    /// Aborts an id's open transaction, as its timeout would. Its producer can begin another.
    pub async fn abort_transaction(&self, id: &str) -> Result<()> {
        let call = |channel, timeout| wire::abort(channel, id, timeout);
        Redirects::default()
            .call(&self.client, (self.timeout, ATTEMPT_TIMEOUT), call)
            .await
    }

    /// Lists the transactions that no coordinator will end, by partition. Only a log that has lost
    /// records can have one. It fails if a live broker does not respond.
    pub async fn list_hanging_transactions(&self) -> Result<Vec<HangingTransaction>> {
        let brokers = self.describe_cluster().await?.brokers;
        let calls = brokers.iter().filter(|broker| broker.alive).map(|broker| async {
            let channel = self.client.inner.connections.to(&broker.address)?;
            let found = wire::list_hanging(channel, self.timeout).await;
            found.map_err(|error| error.context(format!("broker {}", broker.broker_id)))
        });
        let mut found = futures_util::future::try_join_all(calls).await?.concat();
        found.sort_by(|one, other| one.partition.cmp(&other.partition));
        Ok(found)
    }

    /// Aborts the hanging transactions of a partition, and returns them. A transaction that a
    /// coordinator knows is left alone.
    pub async fn abort_hanging_transactions(
        &self,
        partition: &TopicPartition,
    ) -> Result<Vec<HangingTransaction>> {
        let call = |channel, timeout| wire::abort_hanging(channel, partition, timeout);
        Redirects::default()
            .call(&self.client, (self.timeout, ATTEMPT_TIMEOUT), call)
            .await
    }
}
