//! The metadata's knowledge of the bucket as a whole.

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BrokerId, ClusterId, TopicId, TopicIdPartition};

use crate::ids::MetadataIndex;

/// Maximum number of examples in a [`Sample`].
pub const MAX_EXAMPLES: usize = 16;

/// The state of the restore points. It stays at its default in a cluster without a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BucketImage {
    /// True once every broker has read the first point.
    pub has_begun: bool,
    /// The newest round. Commands of other rounds are refused.
    pub round: u64,
    /// The names that may be the newest in this cluster's folder, oldest first (R38).
    pub names: Vec<PointName>,
    /// The newest complete point. A recovery and a claim leave none.
    pub complete: Option<PointSummary>,
    /// The point whose rows the next round continues while there is no complete one.
    pub origin: Option<PointName>,
    /// The notices that recoveries left in the folders of earlier clusters, oldest first. This
    /// cluster deletes in such a folder only while its notice is the newest name there.
    pub notices: Vec<PointName>,
    /// The cluster before the oldest recovery of the lineage, from feature level 6 on.
    pub ancestor: Option<ClusterId>,
    /// True if the cluster was restored as a drill.
    pub is_trial: bool,
    pub stop: Option<Stop>,
    /// The brokers that keep tiering from beginning.
    pub awaited: Vec<BrokerId>,
    /// The last round's error. That round may still have written a point.
    pub error: Option<String>,
    /// Number of partitions that were ever purged with erasure.
    pub purged_partitions: u64,
    /// The most recently purged topics, oldest first. No point knows a topic that was made and
    /// purged between two of them, so its folder would count as unknown after a claim.
    pub purged_topics: Vec<TopicId>,
    /// Those of them that asked for no erasure. Earlier points keep their records.
    pub spared_topics: Vec<TopicId>,
    /// The round of the last claim.
    pub claimed_round: u64,
    /// True from a restore until an operator lets retention delete again.
    pub retention_rests: bool,
    pub sweep: SweepReport,
}

/// The name of a restore point, or of a recovery's notice. Newer names of a cluster are greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PointName {
    pub cluster: ClusterId,
    pub round: u64,
    /// 0 for a notice.
    pub random: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PointSummary {
    pub name: PointName,
    /// Start of its cut, in milliseconds since 1970.
    pub cut_ms: i64,
    /// Size of the packs that it names.
    pub pack_bytes: u64,
    pub behind: Sample<(TopicIdPartition, Lag)>,
    /// Start of the cut of the oldest point that is kept.
    pub oldest_ms: Option<i64>,
    /// Another cluster that had points in the bucket when this one began.
    pub neighbour: Option<ClusterId>,
}

/// The reason why a partition's row is not that of its point's cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Lag {
    #[error("it had no leader, or its new leader was not ready for the bucket")]
    NoLeader = 1,
    #[error("its leader did not respond, or could not write to the bucket")]
    NoResponse = 2,
    #[error("too many of its records were waiting for their upload")]
    Backlog = 3,
    #[error("its newest records could not be read")]
    Unreadable = 4,
    #[error("a slow broker delayed the restore point, so transactions may be split")]
    SlowCut = 5,
    #[error("its topic has remote.log.copy.disable=true")]
    CopyDisabled = 6,
    #[error("its topic was deleted")]
    TopicDeleted = 7,
}

/// The reason why a cluster does not write, evict or delete (R38).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Stop {
    #[error(
        "the bucket lacks this cluster's newest restore point: its URL is wrong, it was emptied, or the \
         brokers do not share it"
    )]
    PointMissing = 1,
    #[error(
        "the bucket has a restore point that this cluster does not know: a copy of this cluster uses it, \
         or the metadata was rolled back"
    )]
    ForeignPoint = 2,
    #[error("another cluster has taken over this cluster's objects in the bucket, by a recovery or a claim")]
    Successor = 3,
}

/// The findings and the progress of deletion (R37).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SweepReport {
    /// The part of [`BucketImage::purged_partitions`] that has left the bucket.
    pub erased_partitions: u64,
    /// Records that compaction erased before this index have left the bucket.
    pub erased_before: MetadataIndex,
    /// The packs of earlier points have no records that were erased up to this round.
    pub scrubbed_round: u64,
    /// The [`BucketImage::claimed_round`] since which all segments were listed.
    pub audited_claim: u64,
    /// The partitions with a missing or damaged segment.
    pub missing: Sample<TopicIdPartition>,
    /// The folders of topics that this cluster never knew. They are kept.
    pub unknown: Sample<TopicId>,
    /// The last sweep's error.
    pub error: Option<String>,
}

/// A count, with the first [`MAX_EXAMPLES`] of the counted things.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample<T> {
    pub count: u64,
    pub examples: Vec<T>,
}

impl BucketImage {
    /// True if tiering has begun.
    pub const fn is_active(&self) -> bool {
        self.has_begun
    }

    /// True if the cluster may write segments and evict (R38). Each broker also checks its own view
    /// of the bucket.
    pub const fn may_write(&self) -> bool {
        self.has_begun && self.stop.is_none() && self.complete.is_some()
    }

    /// True if another cluster may have deleted segments, and nobody has looked yet.
    pub const fn awaits_audit(&self) -> bool {
        self.sweep.audited_claim < self.claimed_round
    }

    /// Checks the newest name in this cluster's folder (R38).
    pub fn check(&self, newest: Option<PointName>) -> Result<(), Stop> {
        match newest {
            _ if mutant::is_on(Mutant::SkipClaimCheck) => Ok(()),
            None if self.complete.is_none() => Ok(()),
            Some(name) if self.names.contains(&name) => Ok(()),
            _ if newest < self.complete.as_ref().map(|point| point.name) => Err(Stop::PointMissing),
            Some(name) if name.is_notice() => Err(Stop::Successor),
            _ => Err(Stop::ForeignPoint),
        }
    }

    /// Returns the point whose rows the next round continues.
    pub fn base(&self) -> Option<PointName> {
        self.complete.as_ref().map(|point| point.name).or(self.origin)
    }

    /// Returns the number of purged partitions that may still have records in the bucket.
    pub const fn unerased_partitions(&self) -> u64 {
        self.purged_partitions
            .saturating_sub(self.sweep.erased_partitions)
    }

    /// Returns the state of a cluster that is recovered from this one. Its own folder is empty, and
    /// it has no right to delete in any other.
    #[must_use]
    pub fn after_recovery(&self) -> Self {
        Self {
            has_begun: self.has_begun,
            round: self.round,
            ancestor: self.ancestor,
            is_trial: self.is_trial,
            purged_partitions: self.unerased_partitions(),
            purged_topics: self.purged_topics.clone(),
            spared_topics: self.spared_topics.clone(),
            ..Self::default()
        }
    }
}

impl PointName {
    pub const fn is_notice(self) -> bool {
        self.random == 0
    }
}

impl Lag {
    /// Returns the reason with this stored number.
    pub fn from_number(number: u32) -> Option<Self> {
        let all = [
            Self::NoLeader,
            Self::NoResponse,
            Self::Backlog,
            Self::Unreadable,
            Self::SlowCut,
            Self::CopyDisabled,
            Self::TopicDeleted,
        ];
        all.into_iter().find(|lag| *lag as u32 == number)
    }
}

impl Stop {
    /// Returns the reason with this stored number.
    pub fn from_number(number: u32) -> Option<Self> {
        let all = [Self::PointMissing, Self::ForeignPoint, Self::Successor];
        all.into_iter().find(|stop| *stop as u32 == number)
    }
}

impl<T> Default for Sample<T> {
    fn default() -> Self {
        Self {
            count: 0,
            examples: Vec::new(),
        }
    }
}

impl<T> FromIterator<T> for Sample<T> {
    fn from_iter<I: IntoIterator<Item = T>>(all: I) -> Self {
        let mut all = all.into_iter().fuse();
        let examples: Vec<_> = all.by_ref().take(MAX_EXAMPLES).collect();
        Self {
            count: (examples.len() + all.count()) as u64,
            examples,
        }
    }
}
