//! Repairs this broker's damaged batches from the other replicas, or from the bucket (R18).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_log::Damage;
use tidelog_metadata::Metadata;
use tidelog_metadata::peer::Lane;
use tidelog_proto::internal::v1 as proto;
use tidelog_replica::compaction::CleanableRange;
use tidelog_types::limits::TRANSFER_TIMEOUT;
use tidelog_types::{BrokerId, Offset};
use tokio::time::{Instant, timeout};

use super::link::client;
use super::wire::topic_bytes;
use crate::partition::{Partition, ReplicaManager};
use crate::ticks;

/// Interval for looking at the known damage.
const INTERVAL: Duration = Duration::from_millis(250);
/// Failed repairs are tried again after a pause that doubles within these bounds.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(1));
/// Damage rarely comes alone, so this much is read after each repaired batch.
const AHEAD_BYTES: usize = 1024 * 1024;
/// Maximum number of holes that one log fills before the others have their turn.
const MAX_HOLES: usize = 256;

#[derive(Clone, Copy)]
enum Source {
    Replica(BrokerId),
    Bucket,
}

/// Repairs until the future is dropped.
pub async fn repair(metadata: Metadata, replicas: Arc<ReplicaManager>) {
    let mut checks = ticks::every(INTERVAL);
    let (mut pause, mut retry_at) = (PAUSE.0, Instant::now());
    loop {
        checks.tick().await;
        let is_retry = retry_at <= Instant::now();
        let mut has_new_failure = false;
        for damage in replicas.to_repair() {
            if let Some(partition) = replicas.partition(damage.partition)
                && (is_retry || !partition.has_failed_repair(damage.offset))
            {
                has_new_failure |= repair_from(&metadata, &partition, &damage).await;
            }
        }
        if is_retry || has_new_failure {
            pause = if has_new_failure {
                PAUSE.0
            } else {
                PAUSE.1.min(pause * 2)
            };
            retry_at = Instant::now() + pause;
        }
    }
}

/// Fills the hole of `damage`, and those that follow it closely. Returns true if one was left that
/// had not failed before.
async fn repair_from(metadata: &Metadata, partition: &Partition, damage: &Damage) -> bool {
    let (mut next, mut source, mut has_failed) = (damage.offset, None, false);
    for _ in 0..MAX_HOLES {
        let before = partition.settled();
        let ahead_bytes = source.map_or(1, |_| AHEAD_BYTES);
        let found = partition.verify(next, ahead_bytes).await;
        let Some(hole) = found.ok().and_then(|found| found.hole) else {
            break;
        };
        match fill(metadata, partition, &before, &hole).await {
            Ok((helper, end)) => (source, next) = (Some(helper), end),
            Err(reasons) => {
                let offset = hole.start.0;
                has_failed = partition.repair_failed(hole);
                if has_failed {
                    tracing::error!(
                        partition = %partition.name(),
                        offset,
                        reasons,
                        "cannot repair a damaged batch from another replica; retrying. See \"Damaged data\" \
                         in docs/operating/troubleshooting.md"
                    );
                }
                break;
            }
        }
    }
    if let Some(source) = source {
        let (broker, place) = match source {
            Source::Replica(broker) => (Some(broker.get()), "another replica"),
            Source::Bucket => (None, "the bucket"),
        };
        tracing::warn!(
            partition = %partition.name(),
            from_offset = damage.offset.0,
            until_offset = next.0,
            source = broker,
            damage = damage.what,
            "repaired damaged batches from {place}; check this broker's disk"
        );
    }
    has_failed
}

/// Asks the replicas in turn, and then the bucket, to which they may have evicted the batches.
/// Returns the source that helped and how far, or why none did.
async fn fill(
    metadata: &Metadata,
    partition: &Partition,
    before: &CleanableRange,
    hole: &Range<Offset>,
) -> Result<(Source, Offset), String> {
    let image = metadata.image();
    let mut others = image
        .partition(partition.id())
        .map_or_else(Vec::new, |known| known.replicas.clone());
    others.retain(|broker| *broker != metadata.broker());
    others.sort_by_key(|broker| image.broker(*broker).is_none_or(|known| known.fenced));
    let wanted = hole.start.max(before.log_start)..hole.end;
    let mut reasons = Vec::new();
    for broker in others {
        let filled = match read(metadata, broker, partition, &wanted).await {
            Ok(batches) => partition.fill(before, hole, batches).await,
            Err(reason) => Err(reason),
        };
        match filled {
            Ok(end) => return Ok((Source::Replica(broker), end)),
            Err(reason) => reasons.push(format!("broker {broker}: {reason}")),
        }
    }
    if reasons.is_empty() {
        reasons.push("the partition has no other replica".to_owned());
    }
    match partition.read_archived(&wanted, AHEAD_BYTES).await {
        Ok(None) => {}
        Ok(Some(batches)) => match partition.fill(before, hole, batches).await {
            Ok(end) => return Ok((Source::Bucket, end)),
            Err(reason) => reasons.push(format!("the bucket: {reason}")),
        },
        Err(refusal) => reasons.push(refusal.message),
    }
    Err(reasons.join(", "))
}

async fn read(
    metadata: &Metadata,
    broker: BrokerId,
    partition: &Partition,
    offsets: &Range<Offset>,
) -> Result<Vec<Bytes>, String> {
    let channel = metadata.peers().channel(broker, Lane::Bulk);
    let mut client = client(channel.map_err(|error| error.to_string())?);
    let request = proto::ReadStoredRequest {
        topic_id: topic_bytes(partition.id()),
        partition: partition.id().partition.0,
        from_offset: offsets.start.0,
        until_offset: offsets.end.0,
    };
    match timeout(TRANSFER_TIMEOUT, client.read_stored(request)).await {
        Ok(Ok(response)) => Ok(response.into_inner().batches),
        Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => {
            Err("its version cannot help with repairs".to_owned())
        }
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err("it did not respond".to_owned()),
    }
}
