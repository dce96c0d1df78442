//! The calls of `tidelog mirror`. All but the list need the right to alter the cluster.

use tidelog_types::TopicPartition;

use super::Admin;
use crate::admin_types::mirrors::{Mirror, MirrorChange, MirrorTopic, PartitionCopy};
use crate::error::Result;
use crate::leaders;
use crate::wire::log::PartitionQuery;
use crate::wire::mirrors::{self as wire, CopyBatches};

impl Admin {
    /// Changes a mirror, and returns it. `epoch` is that of the run that makes the change, or 0.
    pub async fn alter_mirror(&self, name: &str, epoch: u64, change: &MirrorChange) -> Result<Mirror> {
        let call = |channel, timeout| wire::alter(channel, (name, epoch), change, timeout);
        let (mirror, index) = self.call_any_broker(self.timeout, call).await?;
        if !matches!(change, MirrorChange::Report(_)) {
            self.client.inner.metadata.require_index(index);
        }
        Ok(mirror)
    }

    /// Lists all mirrors, and the topics that the mirror `topics_of` has created, by name.
    pub async fn list_mirrors(&self, topics_of: Option<&str>) -> Result<(Vec<Mirror>, Vec<MirrorTopic>)> {
        let mut topics = Vec::<MirrorTopic>::new();
        loop {
            let after = topics.last().map_or("", |last| last.name.as_str());
            let call = |channel, timeout| wire::list(channel, topics_of.unwrap_or_default(), after, timeout);
            let (mirrors, page, has_more) = self.call_any_broker(self.timeout, call).await?;
            topics.extend(page);
            if !has_more {
                return Ok((mirrors, topics));
            }
        }
    }

    /// Makes one attempt to append a mirror's batches, and returns each partition's replicated end.
    /// After an error, some may be stored: a copy without batches then shows the end.
    pub async fn copy_batches(
        &self,
        mirror: &Mirror,
        copies: Vec<PartitionCopy>,
    ) -> Vec<(TopicPartition, Result<u64>)> {
        let queries = copies.into_iter().map(|copy| PartitionQuery {
            partition: copy.partition,
            topic_id: Some(copy.topic_id),
            leader_epoch: None,
            operation: CopyBatches {
                mirror: mirror.name.clone(),
                epoch: mirror.epoch,
                batches: copy.batches,
                start: copy.start,
            },
        });
        let results = leaders::request_once(&self.client.inner, queries.collect(), self.timeout).await;
        for one in results
            .iter()
            .filter(|one| one.outcome.as_ref().is_err_and(|own| own.error.is_retriable()))
        {
            self.client.inner.metadata.want(&one.partition.topic);
        }
        let results = results.into_iter();
        results
            .map(|one| (one.partition, one.outcome.map_err(|refusal| refusal.error)))
            .collect()
    }
}
