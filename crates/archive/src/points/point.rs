//! The contents of a restore point.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_cluster::bucket::{Lag, PointName};
use tidelog_cluster::copies;
use tidelog_cluster::image::{ClusterImage, MetadataIndex, TopicImage};
use tidelog_types::archive::{Archive, Extent};
use tidelog_types::{BrokerId, ClusterId, LeaderEpoch, Offset, TopicId, TopicIdPartition};

use super::keeping::History;
use crate::objects::ObjectName;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Point {
    /// The metadata just after the cut.
    pub image: Arc<ClusterImage>,
    pub voters: Vec<BrokerId>,
    /// Start of the cut, in milliseconds since 1970.
    pub cut_ms: i64,
    /// Topics that opted out have no rows.
    pub rows: BTreeMap<TopicIdPartition, Row>,
    /// The packs that the rows name.
    pub packs: BTreeMap<PackName, Pack>,
    /// The folders of topics that are purged, or have opted out.
    pub dead_folders: BTreeSet<(ClusterId, TopicId)>,
    /// The topics that had a folder before this cluster owned it, and that it never knew.
    pub unknown_topics: BTreeSet<TopicId>,
    /// Topics that were purged so recently that an upload may still land, each with the first round
    /// that lacked it. A cluster that is restored from this point could not tell their folders from
    /// those of newer topics.
    pub purged_topics: BTreeMap<TopicId, u64>,
    /// The metadata's index when the round began.
    pub began_at: MetadataIndex,
    /// The metadata's count of purged partitions when the round began.
    pub purged_partitions: u64,
    /// The last round that worked on an erasure.
    pub erasure_round: u64,
    /// The time between its cluster's points, in milliseconds. 0 if that is unknown.
    pub interval_ms: u64,
    pub history: History,
}

/// One partition's log: its archive, and the records after that.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Row {
    pub start: Offset,
    pub end: Offset,
    /// It ends at or before `end`. An internal log has the default.
    pub archive: Archive,
    /// Adjacent pieces from [`Self::tail_start`] or earlier, up to `end`.
    pub pieces: Vec<Piece>,
    /// A later state of `archive` that has passed the cut's stable offset. Its segments stand in
    /// for the pieces below its end.
    pub cover: Option<Archive>,
    pub lag: Option<Lag>,
    pub revision: Revision,
    /// Packs of earlier rounds have no records that the partition's next erasure must remove.
    pub packed_since: Option<u64>,
    /// Points of earlier rounds have no records of the partition.
    pub first_round: u64,
}

/// Identifies how far the log was compacted when it was packed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Revision {
    pub leader_epoch: LeaderEpoch,
    /// Number of times that compaction changed the leader's replica.
    pub rewrites: u64,
}

/// Adjacent batches in a pack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Piece {
    pub pack: PackName,
    pub extent: Extent,
    pub start: Offset,
    pub end: Offset,
    /// Leader epoch of its last batch.
    pub last_epoch: LeaderEpoch,
    /// Upper bound on the append time of its last batch.
    pub append_ms: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PackName {
    pub cluster: ClusterId,
    pub round: u64,
    pub broker: BrokerId,
    pub random: u64,
    /// 0, or the round in which a copy without erased records replaced it. Stored points name 0.
    pub edition: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pack {
    pub size_bytes: u64,
    pub written_ms: i64,
    /// True if it may have erased records.
    pub must_go: bool,
}

/// The object with which a recovery or a claim stops another cluster (R38).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Notice {
    pub successor: ClusterId,
    /// `None` if the successor was recovered from data directories, or has claimed its objects.
    pub point: Option<PointName>,
}

pub const fn point_object(
    PointName {
        cluster,
        round,
        random,
    }: PointName,
) -> ObjectName {
    ObjectName::Point {
        cluster,
        round,
        random,
    }
}

impl PackName {
    pub const fn of(name: ObjectName) -> Option<Self> {
        let ObjectName::Pack {
            cluster,
            round,
            broker,
            random,
            edition,
        } = name
        else {
            return None;
        };
        Some(Self {
            cluster,
            round,
            broker,
            random,
            edition,
        })
    }

    #[must_use]
    pub const fn original(self) -> Self {
        Self { edition: 0, ..self }
    }

    pub const fn object(self) -> ObjectName {
        let Self {
            cluster,
            round,
            broker,
            random,
            edition,
        } = self;
        ObjectName::Pack {
            cluster,
            round,
            broker,
            random,
            edition,
        }
    }
}

impl Point {
    /// Returns the rows that are behind, except those of deleted topics and unfinished copies.
    pub fn behind(&self) -> impl Iterator<Item = (TopicIdPartition, Lag)> {
        let lags = self.rows.iter().filter_map(|(id, row)| Some((*id, row.lag?)));
        let is_unfilled = |id| {
            self.image
                .partition(id)
                .is_some_and(|known| copies::is_unfilled(id.topic_id, known))
        };
        lags.filter(move |(id, lag)| *lag != Lag::TopicDeleted && !is_unfilled(*id))
    }

    /// Returns a topic, also if it is deleted but restorable.
    pub fn topic(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.image.topic(id).or_else(|| self.image.deleted_topic(id))
    }

    pub(super) fn compaction_erases(&self, id: TopicId) -> bool {
        self.topic(id).is_some_and(|topic| compaction_erases(topic))
    }
}

/// True if compaction erases the records that it removes from this topic.
pub(super) fn compaction_erases(topic: &TopicImage) -> bool {
    topic.is_compacted() && topic.configs.max_compaction_lag_ms().is_some()
}

impl Row {
    /// Returns the first offset that the archive lacks.
    pub fn tail_start(&self) -> Offset {
        self.start.max(self.archive.end)
    }

    pub(super) fn drop_dead_pieces(&mut self) {
        let from = self.tail_start();
        self.pieces.retain(|piece| piece.end > from);
    }

    /// Keeps this row of an earlier cut. It still follows the metadata's archive, so that uploads
    /// count and retention frees space.
    pub fn fall_behind(&mut self, lag: Lag, archive: Option<&Archive>) {
        self.lag = Some(lag);
        let Some(&archive) = archive else { return };
        if archive.end >= self.end {
            (self.start, self.end) = (archive.start, archive.end);
            (self.archive, self.cover) = (archive, None);
        } else if archive.newest == self.archive.newest {
            self.archive = archive;
        }
        self.start = self.start.max(archive.start);
        self.drop_dead_pieces();
    }

    /// Ends the row before a piece that the bucket has lost. The next cut packs the rest again.
    pub(super) fn lose_piece(&mut self, index: usize) {
        self.pieces.truncate(index);
        self.end = self
            .pieces
            .last()
            .map_or_else(|| self.tail_start(), |last| last.end);
        self.lag = Some(Lag::Unreadable);
    }
}
