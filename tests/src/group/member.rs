//! The member program: it consumes, commits periodically, and logs every event.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use tidelog_client::{Client, Committer, Consumer, OffsetReset, RebalanceListener, TopicPartition};
use tokio::signal::unix::{SignalKind, signal};

use super::event_log::{EventLog, MemberEvent, now_us};
use crate::scenario::RowHeader;

/// Interval between a member's commits.
const COMMIT_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for leaving the group.
const CLOSE: Duration = Duration::from_secs(30);

/// The command-line options of a member.
#[derive(Debug, Clone, clap::Args)]
pub struct MemberOptions {
    /// The bootstrap brokers.
    #[arg(long)]
    pub bootstrap: String,
    #[arg(long)]
    pub group: String,
    #[arg(long)]
    pub topic: String,
    /// Path of the member's event log.
    #[arg(long)]
    pub diary: PathBuf,
    /// The member's name, by which tests find it in the group.
    #[arg(long)]
    pub name: String,
}

/// The offset after the last delivered record, for each owned partition.
type Positions = Arc<Mutex<BTreeMap<TopicPartition, u64>>>;

/// Reads until SIGTERM.
pub async fn run(order: MemberOptions) -> Result<()> {
    let diary = Arc::new(EventLog::begin(&order.diary)?);
    let positions = Positions::default();
    let client = Client::builder([order.bootstrap.as_str()])
        .client_id(&order.name)
        .connect()
        .await?;
    let hooks = Hooks {
        diary: Arc::clone(&diary),
        positions: Arc::clone(&positions),
    };
    let mut consumer = client
        .group(&order.group)
        .topics([order.topic.as_str()])
        .auto_offset_reset(OffsetReset::Earliest)
        .rebalance_listener(hooks)
        .build()
        .await
        .context("joining the group")?;
    diary.note(MemberEvent::Joined);
    let mut stop = signal(SignalKind::terminate())?;
    let mut commits = tokio::time::interval(COMMIT_INTERVAL);
    loop {
        tokio::select! {
            _ = stop.recv() => break,
            _ = commits.tick() => {
                commit(&diary, &consumer, &positions).await;
                // Slow commits must leave time for reading.
                commits.reset();
            }
            record = consumer.recv() => {
                let record = record.context("reading")?;
                let row = record.headers.last(RowHeader::NAME).flatten();
                let row = RowHeader::parse(row.context("a record without its number")?)?;
                diary.note(MemberEvent::Delivered {
                    partition: record.partition,
                    offset: record.offset,
                    row,
                });
                // Do not commit a partition that was revoked in the meantime.
                if let Some(position) = positions.lock().get_mut(&record.topic_partition()) {
                    *position = record.offset + 1;
                }
            }
        }
    }
    consumer.close(CLOSE).await.context("leaving the group")?;
    diary.note(MemberEvent::Left);
    Ok(())
}

async fn commit(diary: &EventLog, consumer: &Consumer, positions: &Positions) {
    let offsets = processed(&positions.lock(), |_| true);
    if !offsets.is_empty() {
        let asked_us = now_us();
        let result = consumer.commit_offsets(offsets.clone()).await;
        note(diary, asked_us, offsets, result);
    }
}

fn processed(
    positions: &BTreeMap<TopicPartition, u64>,
    of: impl Fn(&TopicPartition) -> bool,
) -> Vec<(TopicPartition, u64)> {
    let known = positions
        .iter()
        .filter(|(partition, position)| **position > 0 && of(partition));
    known
        .map(|(partition, position)| (partition.clone(), *position))
        .collect()
}

fn note(
    diary: &EventLog,
    asked_us: u64,
    offsets: Vec<(TopicPartition, u64)>,
    result: tidelog_client::Result<()>,
) {
    let plain = offsets
        .into_iter()
        .map(|(partition, offset)| (partition.partition.0, offset));
    diary.note(match result {
        Ok(()) => MemberEvent::Committed {
            asked_us,
            offsets: plain.collect(),
        },
        Err(error) => MemberEvent::NotCommitted(error.to_string()),
    });
}

struct Hooks {
    diary: Arc<EventLog>,
    positions: Positions,
}

fn numbers(partitions: &[TopicPartition]) -> Vec<u32> {
    partitions.iter().map(|partition| partition.partition.0).collect()
}

impl RebalanceListener for Hooks {
    async fn assigned(&self, partitions: &[TopicPartition]) {
        let mut positions = self.positions.lock();
        positions.extend(partitions.iter().map(|partition| (partition.clone(), 0)));
        drop(positions);
        self.diary.note(MemberEvent::Assigned(numbers(partitions)));
    }

    async fn revoked(&self, partitions: &[TopicPartition], committer: &Committer) {
        let offsets = processed(&self.positions.lock(), |partition| partitions.contains(partition));
        if !offsets.is_empty() {
            let asked_us = now_us();
            let result = committer.commit_offsets(offsets.clone()).await;
            note(&self.diary, asked_us, offsets, result);
        }
        self.positions
            .lock()
            .retain(|partition, _| !partitions.contains(partition));
        self.diary.note(MemberEvent::Revoked(numbers(partitions)));
    }

    async fn lost(&self, partitions: &[TopicPartition]) {
        self.positions
            .lock()
            .retain(|partition, _| !partitions.contains(partition));
        self.diary.note(MemberEvent::Lost(numbers(partitions)));
    }
}
