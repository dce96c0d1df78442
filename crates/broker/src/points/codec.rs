//! Encoding of points and notices.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use tidelog_archive::points::history::{Erasure, History, KeptPoint};
use tidelog_archive::points::{Notice, Pack, PackName, Piece, Point, Revision, Row};
use tidelog_cluster::bucket::{Lag, PointName};
use tidelog_cluster::level::FIFTH;
use tidelog_cluster::{FeatureLevel, MetadataIndex};
use tidelog_metadata::{SavedMetadata, decode_archive, encode_archive};
use tidelog_proto::storage::v1 as pb;
use tidelog_types::archive::Extent;
use tidelog_types::{BrokerId, ClusterId, LeaderEpoch, Offset, TopicId, TopicIdPartition};

/// Returns the version of a cluster's points. Each feature level has its own, so that an older
/// program reports a newer point as newer, and not as damaged.
const fn version_at(level: FeatureLevel) -> u32 {
    1 + level.0.saturating_sub(FIFTH.0)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum FormatError {
    #[error("is damaged")]
    Damaged,
    #[error("was written by a newer version of Tidelog; use that version")]
    Newer,
}

pub(super) fn encode_point(point: &Point) -> Vec<u8> {
    let folders = point
        .dead_folders
        .iter()
        .map(|(cluster, topic)| pb::restore_point::Folder {
            cluster_id: id_to(cluster.as_bytes()),
            topic_id: id_to(topic.as_bytes()),
        });
    let purged = point
        .purged_topics
        .iter()
        .map(|(id, round)| pb::restore_point::PurgedTopic {
            topic_id: id_to(id.as_bytes()),
            round: *round,
        });
    pb::RestorePoint {
        version: version_at(point.image.feature_level),
        metadata: SavedMetadata::of_image(Arc::clone(&point.image))
            .to_bytes()
            .into(),
        voters: point.voters.iter().map(|voter| voter.get()).collect(),
        cut_ms: point.cut_ms,
        rows: Some(rows_to(point.rows.iter())),
        packs: point
            .packs
            .iter()
            .map(|(name, pack)| pack_to(*name, *pack))
            .collect(),
        dead_folders: folders.collect(),
        unknown_topic_ids: point
            .unknown_topics
            .iter()
            .map(|id| id_to(id.as_bytes()))
            .collect(),
        purged_topics: purged.collect(),
        began_at: point.began_at.0,
        purged_partitions: point.purged_partitions,
        erasure_round: point.erasure_round,
        interval_ms: point.interval_ms,
        running_ms: point.history.running_ms,
        history_ms: point.history.length_ms,
        kept: point.history.points.iter().map(kept_to).collect(),
        erasures: point.history.erasures.iter().map(erasure_to).collect(),
    }
    .encode_to_vec()
}

pub(super) fn decode_point(bytes: Bytes) -> Result<Point, FormatError> {
    match pb::RestorePoint::decode(bytes) {
        Ok(point) if point.version > version_at(FeatureLevel::NEWEST) => Err(FormatError::Newer),
        decoded => decoded.ok().and_then(point_from).ok_or(FormatError::Damaged),
    }
}

fn point_from(point: pb::RestorePoint) -> Option<Point> {
    let folders = point
        .dead_folders
        .iter()
        .map(|folder| ClusterId::from_slice(&folder.cluster_id).zip(TopicId::from_slice(&folder.topic_id)));
    let purged = point
        .purged_topics
        .iter()
        .map(|one| Some((TopicId::from_slice(&one.topic_id)?, one.round)));
    Some(Point {
        image: Arc::clone(SavedMetadata::from_bytes(&point.metadata).ok()?.image()),
        voters: point
            .voters
            .into_iter()
            .map(BrokerId::new)
            .collect::<Option<_>>()?,
        cut_ms: point.cut_ms,
        rows: rows_from(&point.rows?)?.into_iter().collect(),
        packs: point.packs.iter().map(pack_from).collect::<Option<_>>()?,
        dead_folders: folders.collect::<Option<_>>()?,
        unknown_topics: point
            .unknown_topic_ids
            .iter()
            .map(|id| TopicId::from_slice(id))
            .collect::<Option<_>>()?,
        purged_topics: purged.collect::<Option<_>>()?,
        began_at: MetadataIndex(point.began_at),
        purged_partitions: point.purged_partitions,
        erasure_round: point.erasure_round,
        interval_ms: point.interval_ms,
        history: History {
            running_ms: point.running_ms,
            length_ms: point.history_ms,
            points: point.kept.iter().map(kept_from).collect::<Option<_>>()?,
            erasures: point.erasures.iter().map(erasure_from).collect::<Option<_>>()?,
        },
    })
}

fn kept_to(kept: &KeptPoint) -> pb::restore_point::Kept {
    pb::restore_point::Kept {
        name: Some(point_name_to(kept.name)),
        cut_ms: kept.cut_ms,
        running_ms: kept.running_ms,
        whole: kept.is_whole,
        pinned: kept.is_pinned,
    }
}

fn kept_from(kept: &pb::restore_point::Kept) -> Option<KeptPoint> {
    Some(KeptPoint {
        name: point_name_from(kept.name.as_ref()?)?,
        cut_ms: kept.cut_ms,
        running_ms: kept.running_ms,
        is_whole: kept.whole,
        is_pinned: kept.pinned,
    })
}

fn erasure_to((topic, erasure): (&TopicId, &Erasure)) -> pb::restore_point::Erasure {
    pb::restore_point::Erasure {
        topic_id: id_to(topic.as_bytes()),
        round: erasure.round,
        first_round: erasure.first_round,
        packed_since: erasure.packed_since,
    }
}

fn erasure_from(one: &pb::restore_point::Erasure) -> Option<(TopicId, Erasure)> {
    let erasure = Erasure {
        round: one.round,
        first_round: one.first_round,
        packed_since: one.packed_since,
    };
    Some((TopicId::from_slice(&one.topic_id)?, erasure))
}

fn point_name_to(name: PointName) -> pb::PointName {
    pb::PointName {
        cluster_id: id_to(name.cluster.as_bytes()),
        round: name.round,
        random: name.random,
    }
}

fn point_name_from(name: &pb::PointName) -> Option<PointName> {
    Some(PointName {
        cluster: ClusterId::from_slice(&name.cluster_id)?,
        round: name.round,
        random: name.random,
    })
}

pub(super) fn encode_notice(notice: Notice) -> Vec<u8> {
    let mut bytes = pb::RecoveryNotice {
        successor_id: id_to(notice.successor.as_bytes()),
        point: notice.point.map(point_name_to),
    }
    .encode_to_vec();
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

pub(super) fn decode_notice(bytes: &[u8]) -> Option<Notice> {
    let (body, _) = bytes
        .split_last_chunk()
        .filter(|(body, crc)| crc32c::crc32c(body).to_le_bytes() == **crc)?;
    let notice = pb::RecoveryNotice::decode(body).ok()?;
    let point = match notice.point {
        Some(name) => Some(point_name_from(&name)?),
        None => None,
    };
    Some(Notice {
        successor: ClusterId::from_slice(&notice.successor_id)?,
        point,
    })
}

pub(super) fn rows_to<'a>(
    rows: impl Iterator<Item = (&'a TopicIdPartition, &'a Row)> + Clone,
) -> pb::PointRows {
    let packs: BTreeSet<_> = rows
        .clone()
        .flat_map(|(_, row)| &row.pieces)
        .map(|piece| piece.pack)
        .collect();
    let packs = Vec::from_iter(packs);
    let piece_to = |piece: &Piece| pb::point_rows::Piece {
        pack: packs.partition_point(|name| *name < piece.pack) as u32,
        at: piece.extent.at,
        size_bytes: piece.extent.size_bytes,
        crc: piece.extent.crc,
        start: piece.start.0,
        end: piece.end.0,
        last_epoch: piece.last_epoch.0,
        append_ms: piece.append_ms,
    };
    let rows = rows.map(|(id, row)| pb::point_rows::Row {
        archive: Some(encode_archive(*id, &row.archive)),
        start: row.start.0,
        end: row.end.0,
        pieces: row.pieces.iter().map(piece_to).collect(),
        cover: row.cover.map(|cover| encode_archive(*id, &cover)),
        lag: row.lag.map_or(0, |lag| lag as u32),
        leader_epoch: row.revision.leader_epoch.0,
        rewrites: row.revision.rewrites,
        packed_since: row.packed_since,
        first_round: row.first_round,
    });
    pb::PointRows {
        rows: rows.collect(),
        packs: packs.into_iter().map(name_to).collect(),
    }
}

pub(super) fn rows_from(rows: &pb::PointRows) -> Option<Vec<(TopicIdPartition, Row)>> {
    let packs: Vec<_> = rows.packs.iter().map(name_from).collect::<Option<_>>()?;
    rows.rows.iter().map(|row| row_from(row, &packs)).collect()
}

fn row_from(row: &pb::point_rows::Row, packs: &[PackName]) -> Option<(TopicIdPartition, Row)> {
    let (id, archive) = decode_archive(row.archive.as_ref()?).ok()?;
    let pieces = row.pieces.iter().map(|piece| {
        (piece.start < piece.end && i64::try_from(piece.at).is_ok()).then_some(Piece {
            pack: *packs.get(piece.pack as usize)?,
            extent: Extent {
                at: piece.at,
                size_bytes: piece.size_bytes,
                crc: piece.crc,
            },
            start: Offset(piece.start),
            end: Offset(piece.end),
            last_epoch: LeaderEpoch(piece.last_epoch),
            append_ms: piece.append_ms,
        })
    });
    let row = Row {
        start: Offset(row.start),
        end: Offset(row.end),
        archive,
        pieces: pieces.collect::<Option<_>>()?,
        cover: row
            .cover
            .as_ref()
            .map(decode_archive)
            .transpose()
            .ok()?
            .map(|(_, cover)| cover),
        lag: if row.lag == 0 {
            None
        } else {
            Some(Lag::from_number(row.lag)?)
        },
        revision: Revision {
            leader_epoch: LeaderEpoch(row.leader_epoch),
            rewrites: row.rewrites,
        },
        packed_since: row.packed_since,
        first_round: row.first_round,
    };
    Some((id, row))
}

pub(super) fn pack_to(name: PackName, pack: Pack) -> pb::PointPack {
    pb::PointPack {
        name: Some(name_to(name)),
        size_bytes: pack.size_bytes,
        written_ms: pack.written_ms,
        must_go: pack.must_go,
    }
}

pub(super) fn pack_from(pack: &pb::PointPack) -> Option<(PackName, Pack)> {
    let &pb::PointPack {
        size_bytes,
        written_ms,
        must_go,
        ..
    } = pack;
    Some((
        name_from(pack.name.as_ref()?)?,
        Pack {
            size_bytes,
            written_ms,
            must_go,
        },
    ))
}

fn name_to(name: PackName) -> pb::PackName {
    pb::PackName {
        cluster_id: id_to(name.cluster.as_bytes()),
        round: name.round,
        broker_id: name.broker.get(),
        random: name.random,
    }
}

fn name_from(name: &pb::PackName) -> Option<PackName> {
    Some(PackName {
        cluster: ClusterId::from_slice(&name.cluster_id)?,
        round: name.round,
        broker: BrokerId::new(name.broker_id)?,
        random: name.random,
        edition: 0,
    })
}

pub(super) fn id_to(id: &[u8; 16]) -> Bytes {
    Bytes::copy_from_slice(id)
}
