//! One partition as a job sees it, and the results of a job's run.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::archives::{ArchiveEdit, ArchiveEntry};
use tidelog_cluster::image::TopicImage;
use tidelog_replica::Replica;
use tidelog_replica::retention::{Moment, NextCheck};
use tidelog_types::archive::Archive;
use tidelog_types::{LeaderEpoch, Offset, TopicIdPartition};

use super::host::{Host, LogError};
use crate::objects::{BucketError, FailureKind};

/// Number of times that an entry is sent while its outcome is unknown.
const MAX_PROPOSALS: usize = 3;
/// Longest wait for a time on the wall clock, which may jump.
const MAX_WAIT: Duration = Duration::from_hours(1);

/// The reason why a job's run ended early.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Fault {
    #[error("the partition or its metadata has changed")]
    Outdated,
    /// R38 forbids the work, or the cluster time is unknown.
    #[error("this broker may not use the bucket now")]
    Paused,
    #[error("the cluster has a bucket, but this broker was started without one; set bucket.url")]
    NoBucket,
    #[error("cannot read this broker's replica: {0}")]
    Log(String),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    /// The segment with this offset, or one that lists it, is missing or damaged.
    #[error("{1}")]
    Loss(Offset, BucketError),
}

impl Fault {
    /// Classifies a failed read of a committed segment.
    pub(super) fn reading(offset: Offset) -> impl Fn(BucketError) -> Self + Copy {
        move |error| match error.kind {
            FailureKind::Missing | FailureKind::Damaged => Self::Loss(offset, error),
            _ => Self::Bucket(error),
        }
    }
}

impl From<LogError> for Fault {
    fn from(error: LogError) -> Self {
        Self::Log(error.0)
    }
}

/// The time and the count of appended bytes that start a job's next run, whichever comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Wake {
    pub(super) at: Duration,
    pub(super) at_bytes: u64,
}

impl Wake {
    /// Only a change of the replica's state starts the job.
    pub(super) const NEVER: Self = Self::at(Duration::MAX);
    pub(super) const NOW: Self = Self::at(Duration::ZERO);

    pub(super) const fn at(at: Duration) -> Self {
        Self {
            at,
            at_bytes: u64::MAX,
        }
    }
}

/// A tiered replica at one moment. Its edits are refused once the leader epoch or the generation
/// has changed.
pub(super) struct View<'a, H> {
    pub(super) host: &'a H,
    pub(super) id: TopicIdPartition,
    pub(super) topic: Arc<TopicImage>,
    pub(super) archive: Archive,
    pub(super) epoch: LeaderEpoch,
    pub(super) is_leader: bool,
    pub(super) log_start: Offset,
    pub(super) local_start: Offset,
    pub(super) stable_offset: Offset,
    pub(super) high_watermark: Offset,
    pub(super) log_end: Offset,
    pub(super) appended_bytes: u64,
    /// True if the log continues the archive (R35).
    pub(super) continues: bool,
}

impl<'a, H: Host> View<'a, H> {
    /// Returns `None` unless this broker has a tiered replica.
    pub(super) fn of(host: &'a H, id: TopicIdPartition) -> Option<Self> {
        let image = host.image();
        let topic = Arc::clone(
            image
                .topic(id.topic_id)
                .or_else(|| image.deleted_topic(id.topic_id))?,
        );
        host.inspect(id, |replica| {
            let log = replica.log();
            Some(Self {
                host,
                id,
                topic,
                archive: log.archive()?,
                epoch: replica.leader().1,
                is_leader: replica.is_leader(),
                log_start: log.log_start(),
                local_start: log.local_start(),
                stable_offset: log.stable_offset(),
                high_watermark: log.high_watermark(),
                log_end: log.log_end(),
                appended_bytes: log.appended_bytes(),
                continues: log.continues_archive(),
            })
        })?
    }

    /// Looks at the replica as it is now.
    pub(super) fn inspect<T>(&self, look: impl FnOnce(&Replica) -> T) -> Result<T, Fault> {
        let found = self.host.inspect(self.id, |replica| {
            (replica.leader().1 == self.epoch).then(|| look(replica))
        });
        found.flatten().ok_or(Fault::Outdated)
    }

    pub(super) fn store(&self) -> Result<&'a H::Store, Fault> {
        self.host.store().ok_or(Fault::NoBucket)
    }

    /// Returns the store for a write or an eviction (R38).
    pub(super) fn own_store(&self) -> Result<&'a H::Store, Fault> {
        let store = self.store()?;
        self.host.may_write().then_some(store).ok_or(Fault::Paused)
    }

    pub(super) fn moment(&self) -> Result<Moment, Fault> {
        self.host.moment().ok_or(Fault::Paused)
    }

    /// Returns the offsets that neither the archive nor this replica has.
    pub(super) fn hole(&self) -> Option<Range<Offset>> {
        Some(self.archive.end.max(self.log_start)..self.local_start).filter(|hole| !hole.is_empty())
    }

    pub(super) async fn commit(&self, edit: ArchiveEdit) -> Result<(), Fault> {
        let entry = ArchiveEntry {
            partition: self.id,
            leader_epoch: self.epoch,
            generation: self.archive.generation,
            edit,
        };
        for _ in 0..MAX_PROPOSALS {
            match self.host.propose(entry).await {
                Some(true) => return Ok(()),
                Some(false) => break,
                None => self.host.sleep(self.host.settings().tick).await,
            }
        }
        Err(Fault::Outdated)
    }

    /// Commits that replicas may lack archived records.
    pub(super) async fn allow_eviction(&self) -> Result<(), Fault> {
        if self.archive.is_evictable {
            return Ok(());
        }
        self.commit(ArchiveEdit::AllowEviction).await
    }

    /// Returns the size of the local log from an offset on.
    pub(super) async fn bytes_from(&self, from: Offset) -> Result<u64, Fault> {
        if from >= self.log_end {
            return Ok(0);
        }
        Ok(self.host.bytes_from(self.id, from).await?)
    }

    /// Returns the append time and the offsets of the local batch at `offset`.
    pub(super) async fn batch_at(&self, offset: Offset) -> Result<(i64, Range<Offset>), Fault> {
        let read = self.host.read(self.id, offset..offset.next(), 1).await?;
        let (append_ms, (info, _)) = read.append_ms.zip(read.batches.first()).ok_or(Fault::Outdated)?;
        Ok((
            self.moment()?.known_ms(append_ms),
            info.base_offset..info.end_offset(),
        ))
    }

    /// Converts the next check of a retention plan for a log of `size_bytes`.
    pub(super) fn wake_for(&self, next: Option<NextCheck>, size_bytes: u64, moment: Moment) -> Wake {
        let next = next.unwrap_or(NextCheck::NEVER);
        Wake {
            at: match next.at_ms {
                i64::MAX => Duration::MAX,
                at_ms => self.host.now() + between(moment.now_ms, at_ms).min(MAX_WAIT),
            },
            at_bytes: self
                .appended_bytes
                .saturating_add(next.at_bytes.saturating_sub(size_bytes).max(1)),
        }
    }
}

/// Returns the time from one moment to another, or zero if that is not later.
pub(super) fn between(from_ms: i64, to_ms: i64) -> Duration {
    Duration::from_millis(to_ms.saturating_sub(from_ms).max(0).unsigned_abs())
}
