//! An in-memory [`StateLog`] for tests. It can delay replication, refuse appends and revoke
//! leadership.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tidelog_record::Batch;
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, Refusal};
use tokio::sync::Notify;

use super::log::{ReadRecords, StateLog};
use crate::clock::WallClock;

#[derive(Default)]
pub struct MemoryLog {
    partitions: Mutex<BTreeMap<PartitionIndex, Log>>,
    moved: Notify,
}

#[derive(Default)]
struct Log {
    batches: Vec<Batch>,
    end: Offset,
    high_watermark: Offset,
    epoch: LeaderEpoch,
    held: bool,
    refusal: Option<ErrorCode>,
    fenced: bool,
    /// True if the next append fences the broker and fails.
    fenced_by_append: bool,
    /// Errors that the next reads return, last element first. Once the list is empty, reads
    /// succeed.
    failing_reads: Vec<ErrorCode>,
}

impl MemoryLog {
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Starts a new leader epoch and returns the log end offset.
    pub fn elect(&self, partition: PartitionIndex, epoch: u32) -> Offset {
        self.change(partition, |log| {
            log.epoch = LeaderEpoch(epoch);
            log.end
        })
    }

    /// Stops replication of later appends.
    pub fn hold(&self, partition: PartitionIndex) {
        self.change(partition, |log| log.held = true);
    }

    /// Replicates all pending records. Later appends are replicated immediately.
    pub fn release(&self, partition: PartitionIndex) {
        self.change(partition, |log| {
            log.held = false;
            log.high_watermark = log.end;
        });
    }

    /// Discards the unreplicated records.
    pub fn truncate(&self, partition: PartitionIndex) {
        self.change(partition, |log| {
            log.batches
                .retain(|batch| batch.info().end_offset() <= log.high_watermark);
            log.end = log.high_watermark;
            log.held = false;
        });
    }

    /// Makes appends fail with `refusal`, or succeed again if it is `None`.
    pub fn refuse(&self, partition: PartitionIndex, refusal: Option<ErrorCode>) {
        self.change(partition, |log| log.refusal = refusal);
    }

    /// Fences or unfences the broker without changing the leader epoch.
    pub fn fence(&self, partition: PartitionIndex, fenced: bool) {
        self.change(partition, |log| log.fenced = fenced);
    }

    /// Makes the next append fence the broker and fail.
    pub fn fence_by_append(&self, partition: PartitionIndex) {
        self.change(partition, |log| log.fenced_by_append = true);
    }

    /// Makes the next reads fail with `errors`, last element first.
    pub fn fail_reads(&self, partition: PartitionIndex, errors: Vec<ErrorCode>) {
        self.change(partition, |log| log.failing_reads = errors);
    }

    pub fn end(&self, partition: PartitionIndex) -> Offset {
        self.change(partition, |log| log.end)
    }

    /// Returns all appended batches.
    pub fn batches(&self, partition: PartitionIndex) -> Vec<Batch> {
        self.change(partition, |log| log.batches.clone())
    }

    fn change<T>(&self, partition: PartitionIndex, change: impl FnOnce(&mut Log) -> T) -> T {
        let result = change(self.partitions.lock().entry(partition).or_default());
        self.moved.notify_waiters();
        result
    }

    fn led<T>(
        &self,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        act: impl FnOnce(&mut Log) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.change(partition, |log| {
            if log.fenced {
                Err(Refusal::new(ErrorCode::NotLeaderOrFollower, "fenced"))
            } else if log.epoch == epoch {
                act(log)
            } else {
                Err(Refusal::new(
                    ErrorCode::FencedLeaderEpoch,
                    format!("epoch is {}", log.epoch),
                ))
            }
        })
    }
}

impl StateLog for MemoryLog {
    fn check(&self, partition: PartitionIndex, epoch: LeaderEpoch) -> Result<(), Refusal> {
        self.led(partition, epoch, |_| Ok(()))
    }

    fn expiry_ms(&self) -> Option<i64> {
        Some(self.stamp_ms())
    }

    fn stamp_ms(&self) -> i64 {
        WallClock::default().stamp_ms()
    }

    async fn append(
        &self,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        batch: Batch,
    ) -> Result<Offset, Refusal> {
        self.led(partition, epoch, |log| {
            if std::mem::take(&mut log.fenced_by_append) {
                log.fenced = true;
                return Err(Refusal::new(ErrorCode::NotLeaderOrFollower, "fenced"));
            }
            if let Some(code) = log.refusal {
                return Err(Refusal::new(code, "refused by the test"));
            }
            let batch = batch.assign(log.end, epoch);
            log.end = batch.info().end_offset();
            log.batches.push(batch);
            if !log.held {
                log.high_watermark = log.end;
            }
            Ok(log.end)
        })
    }

    async fn read(
        &self,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        from: Offset,
        _max_bytes: usize,
    ) -> Result<ReadRecords, Refusal> {
        self.led(partition, epoch, |log| {
            if let Some(code) = log.failing_reads.pop() {
                return Err(Refusal::new(code, "failed by the test"));
            }
            let wanted = log.batches.iter().filter(|batch| {
                let end = batch.info().end_offset();
                end > from && end <= log.high_watermark
            });
            // Return only a few batches at a time, so that a load takes several reads.
            let batches: Vec<Batch> = wanted.take(3).cloned().collect();
            let next = batches.last().map_or(from, |batch| batch.info().end_offset());
            let batches = batches.into_iter().map(Batch::into_bytes).collect();
            Ok(ReadRecords {
                batches,
                next,
                high_watermark: log.high_watermark,
            })
        })
    }

    async fn high_watermark_above(
        &self,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        seen: Offset,
    ) -> Result<Offset, Refusal> {
        loop {
            let moved = self.moved.notified();
            tokio::pin!(moved);
            moved.as_mut().enable();
            {
                let mut partitions = self.partitions.lock();
                let log = partitions.entry(partition).or_default();
                if log.fenced {
                    return Err(Refusal::new(ErrorCode::NotLeaderOrFollower, "fenced"));
                }
                if log.epoch != epoch {
                    return Err(Refusal::new(ErrorCode::FencedLeaderEpoch, "deposed"));
                }
                if log.high_watermark > seen {
                    return Ok(log.high_watermark);
                }
            }
            moved.await;
        }
    }
    fn trim(&self, partition: PartitionIndex, epoch: LeaderEpoch, log_start: Offset) -> Result<(), Refusal> {
        self.led(partition, epoch, |log| {
            assert!(
                log_start <= log.high_watermark,
                "only what is replicated is cut off"
            );
            log.batches.retain(|batch| batch.info().base_offset >= log_start);
            Ok(())
        })
    }
}
