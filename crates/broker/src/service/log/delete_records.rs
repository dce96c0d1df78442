//! Deletes the oldest records of partitions.

use std::time::Duration;

use tidelog_cluster::level;
use tidelog_fair::gather;
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, Refusal};
use tokio::time::Instant;

use super::LogService;
use crate::partition::DeletedRecords;
use crate::service::access::Operation;
use crate::service::audit::Deed;
use crate::service::{Caller, DecodeResult, TopicRef};

/// Default and maximum time to wait for the in-sync replicas.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of deletions of one request that wait for their replicas together.
const MAX_CONCURRENT: usize = 1024;

/// The deletion for one partition.
#[derive(Debug, Clone)]
pub struct PartitionDelete {
    pub topic: TopicRef,
    pub partition: PartitionIndex,
    /// The newest leader epoch that the client has seen; `None` skips the check.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The first offset to keep, at most the high watermark. `None` means the high watermark.
    pub before: Option<Offset>,
}

impl LogService {
    /// Deletes records. Results are in the order of `partitions`.
    pub async fn delete_records(
        &self,
        caller: &Caller,
        partitions: Vec<DecodeResult<PartitionDelete>>,
        timeout: Duration,
    ) -> Vec<Result<DeletedRecords, Refusal>> {
        let (began, timeout) = (Instant::now(), timeout.min(TIMEOUT));
        let deleted = partitions.into_iter().map(|wanted| async move {
            let wanted = wanted?;
            let target = self.resolve(caller, Operation::Delete, &wanted.topic, wanted.partition)?;
            level::check_record_deletion(&self.image())?;
            target.topic.check_unmirrored()?;
            if !target.topic.configs.expires() {
                let text = format!(
                    "cannot delete records by offset from topic {}, which has cleanup.policy=compact",
                    target.topic.name
                );
                return Err(Refusal::new(ErrorCode::PolicyViolation, text)
                    .with_advice("set cleanup.policy=compact,delete, or produce tombstones"));
            }
            let is_exact = level::deletes_inside_batches(&self.image());
            let partition = self.shared.replicas.target(target.id)?;
            // A refusal shows this time, so only whole seconds are taken off.
            let left = timeout.saturating_sub(Duration::from_secs(began.elapsed().as_secs()));
            let deed = Deed::new("records deleted")
                .topic(&target.topic.name)
                .detail(format!("the start of partition {}", wanted.partition));
            let new = wanted
                .before
                .map_or("the log's end".to_owned(), |offset| offset.to_string());
            let old = partition.log_start().unwrap_or_else(|_| partition.local_start());
            let deleting = partition.delete_records(wanted.leader_epoch, wanted.before, is_exact, left);
            caller.audit(deed.from(old).to(new)).around(deleting).await
        });
        gather(deleted, MAX_CONCURRENT, |_| {}).await
    }
}
