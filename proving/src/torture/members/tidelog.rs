//! A member that uses Tidelog's own client.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use tidelog_client::{Client, Committer, OffsetReset, RebalanceListener, TopicPartition};
use tidelog_history::event::Name;
use tokio_util::sync::CancellationToken;

use super::group::Group;
use super::{CLOSE, COMMIT_INTERVAL, GROUP};
use crate::torture::{Kind, TOPIC};

/// The offset after the last delivered record, for each partition that a member owns.
type Positions = Arc<Mutex<BTreeMap<TopicPartition, u64>>>;

/// Reads until `leave` is cancelled.
pub(super) async fn read(
    client: &Client,
    group: Arc<Group>,
    name: Name,
    leave: CancellationToken,
) -> Result<()> {
    let positions = Positions::default();
    let hooks = Hooks {
        group: Arc::clone(&group),
        member: name.clone(),
        positions: Arc::clone(&positions),
    };
    let mut consumer = client
        .group(GROUP)
        .topics([TOPIC])
        .auto_offset_reset(OffsetReset::Earliest)
        .rebalance_listener(hooks)
        .build()
        .await
        .context("joining the group")?;
    let committer = consumer.committer()?;
    // A commit that hangs must not stop the reading, or it would hide a lease that is ignored.
    let mut committing = Box::pin(async {
        loop {
            tokio::time::sleep(COMMIT_INTERVAL).await;
            commit_all(&group, &committer, &positions).await;
        }
    });
    loop {
        tokio::select! {
            () = leave.cancelled() => break,
            () = &mut committing => {}
            record = consumer.recv() => {
                let record = record.context("a member's reading")?;
                group.read(&name, Kind::Tidelog, record.partition, record.offset);
                // Do not commit a partition that was revoked in the meantime.
                if let Some(position) = positions.lock().get_mut(&record.topic_partition()) {
                    *position = record.offset + 1;
                }
            }
        }
    }
    drop(committing);
    let closed = consumer.close(CLOSE).await;
    group.ended(name);
    match closed {
        Err(error) if !error.is_retriable() => Err(error).context("leaving the group"),
        Ok(()) | Err(_) => Ok(()),
    }
}

async fn commit_all(group: &Group, committer: &Committer, positions: &Positions) {
    let offsets = read_up_to(&positions.lock());
    commit(group, offsets, async |offsets| {
        committer.commit_offsets(offsets).await
    })
    .await;
    group.record_committed_offsets().await;
}

fn read_up_to(positions: &BTreeMap<TopicPartition, u64>) -> Vec<(TopicPartition, u64)> {
    let read = positions.iter().filter(|(_, position)| **position > 0);
    read.map(|(partition, position)| (partition.clone(), *position))
        .collect()
}

async fn commit(
    group: &Group,
    offsets: Vec<(TopicPartition, u64)>,
    how: impl AsyncFnOnce(Vec<(TopicPartition, u64)>) -> tidelog_client::Result<()>,
) {
    let by_index = offsets.iter();
    let by_index: Vec<_> = by_index
        .map(|(partition, offset)| (partition.partition.0, *offset))
        .collect();
    group.commit(&by_index, async || how(offsets).await.is_ok()).await;
}

struct Hooks {
    group: Arc<Group>,
    member: Name,
    positions: Positions,
}

impl Hooks {
    fn gave_up(&self, partitions: &[TopicPartition]) {
        let mut positions = self.positions.lock();
        for partition in partitions {
            positions.remove(partition);
        }
        drop(positions);
        self.group.gave_up(&self.member, numbers(partitions));
    }
}

fn numbers(partitions: &[TopicPartition]) -> impl Iterator<Item = u32> {
    partitions.iter().map(|partition| partition.partition.0)
}

impl RebalanceListener for Hooks {
    async fn assigned(&self, partitions: &[TopicPartition]) {
        let mut positions = self.positions.lock();
        for partition in partitions {
            positions.insert(partition.clone(), 0);
        }
        drop(positions);
        self.group.assigned(&self.member, numbers(partitions));
    }

    async fn revoked(&self, partitions: &[TopicPartition], committer: &Committer) {
        let mut offsets = read_up_to(&self.positions.lock());
        offsets.retain(|(partition, _)| partitions.contains(partition));
        commit(&self.group, offsets, async |offsets| {
            committer.commit_offsets(offsets).await
        })
        .await;
        self.gave_up(partitions);
    }

    async fn lost(&self, partitions: &[TopicPartition]) {
        self.gave_up(partitions);
    }
}
