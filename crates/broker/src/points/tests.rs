use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use tidelog_archive::objects::FailureKind;
use tidelog_archive::points::history::{Erasure, KeptPoint};
use tidelog_archive::points::{
    Call, CutId, Notice, Order, Pack, PackName, Piece, Point, Reply, Revision, Row, Stage, Store as _,
};
use tidelog_bucket::{Bucket, Settings};
use tidelog_cluster::MetadataIndex;
use tidelog_cluster::bucket::{Lag, PointName};
use tidelog_types::archive::{Archive, Extent};
use tidelog_types::{BrokerId, ClusterId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicIdPartition};
use uuid::Uuid;

use super::codec::{self, FormatError};
use super::store::PointBucket;
use super::wire;

const CLUSTER: ClusterId = ClusterId(Uuid::from_bytes([1; 16]));
const ID: TopicIdPartition = TopicIdPartition {
    topic_id: TopicId(Uuid::from_bytes([2; 16])),
    partition: PartitionIndex(3),
};
const NAME: PointName = PointName {
    cluster: CLUSTER,
    round: 4,
    random: 5,
};
const NOTICE: Notice = Notice {
    successor: CLUSTER,
    point: Some(NAME),
};
const PACK: PackName = PackName {
    cluster: CLUSTER,
    round: 4,
    broker: BrokerId::new(1).unwrap(),
    random: 6,
    edition: 0,
};
const PIECE: Piece = Piece {
    pack: PACK,
    extent: Extent {
        at: 7,
        size_bytes: 8,
        crc: 9,
    },
    start: Offset(10),
    end: Offset(11),
    last_epoch: LeaderEpoch(12),
    append_ms: 13,
};

fn point() -> Point {
    let archive = |end| Archive {
        end: Offset(end),
        ..Archive::default()
    };
    let row = Row {
        start: Offset(1),
        end: Offset(11),
        archive: archive(10),
        pieces: vec![PIECE],
        cover: Some(archive(14)),
        lag: Some(Lag::Backlog),
        revision: Revision {
            leader_epoch: LeaderEpoch(15),
            rewrites: 16,
        },
        packed_since: Some(2),
        first_round: 0,
    };
    Point {
        image: Arc::default(),
        voters: vec![PACK.broker],
        cut_ms: 17,
        rows: [(ID, row)].into(),
        packs: [(
            PACK,
            Pack {
                size_bytes: 18,
                written_ms: 19,
                must_go: true,
            },
        )]
        .into(),
        dead_folders: [(CLUSTER, ID.topic_id)].into(),
        unknown_topics: [ID.topic_id].into(),
        began_at: MetadataIndex(20),
        purged_partitions: 21,
        erasure_round: 3,
        ..Point::default()
    }
}

fn fixture(name: &str) -> Bytes {
    let mut lines = include_str!("fixtures/points-v1.txt")
        .lines()
        .filter_map(|line| line.split_once(' '));
    hex::decode(lines.find(|line| line.0 == name).unwrap().1)
        .unwrap()
        .into()
}

#[test]
fn fixtures_decode_unless_corrupt_or_newer() {
    assert_eq!(codec::decode_point(fixture("point")), Ok(point()));
    assert_eq!(
        codec::decode_point(fixture("corrupt-point")),
        Err(FormatError::Damaged)
    );
    assert_eq!(
        codec::decode_point(fixture("newer-point")),
        Err(FormatError::Newer)
    );
    assert_eq!(codec::decode_notice(&fixture("notice")), Some(NOTICE));
    assert_eq!(codec::decode_notice(&fixture("corrupt-notice")), None);
}

#[test]
fn point_keeps_its_purged_topics_and_its_history() {
    let mut point = Point {
        purged_topics: [(ID.topic_id, 7)].into(),
        interval_ms: 22,
        ..point()
    };
    point.rows.get_mut(&ID).unwrap().first_round = 1;
    point.history.running_ms = 23;
    let (kept, erasure) = (
        KeptPoint::of(NAME, &point),
        Erasure {
            round: 3,
            first_round: 1,
            packed_since: Some(2),
        },
    );
    point.history.points.push(KeptPoint {
        is_pinned: true,
        ..kept
    });
    point.history.erasures.insert(ID.topic_id, erasure);
    assert_eq!(codec::decode_point(codec::encode_point(&point).into()), Ok(point));
}

#[test]
fn calls_round_trip_and_survive_fuzzing() {
    let (cut, row) = (CutId { round: 1, attempt: 2 }, point().rows[&ID].clone());
    let mut seeds = vec![fixture("point").to_vec(), fixture("notice").to_vec()];
    let order = Order {
        partition: ID,
        leader_epoch: LeaderEpoch(3),
        previous: row.clone(),
    };
    for call in [Call::Prepare, Call::Release, Call::Pack(vec![order]), Call::End]
        .into_iter()
        .chain(Stage::ALL.map(Call::Note))
    {
        seeds.push(wire::call_to(cut, &call).encode_to_vec());
        assert_eq!(wire::call_from(wire::call_to(cut, &call)), Some((cut, call)));
    }
    for row in [Ok(row), Err(Lag::NoLeader)] {
        let reply = Reply {
            history_ms: 7,
            has_leaked: true,
            rows: [(ID, row)].into(),
            packs: point().packs,
        };
        seeds.push(wire::reply_to(&reply).encode_to_vec());
        assert_eq!(wire::reply_from(wire::reply_to(&reply)), Some(reply));
    }
    crate::fuzz::mutate::run(&seeds, 10_000, wire::fuzz_target);
}

#[tokio::test]
async fn objects_round_trip_and_adjacent_pieces_share_a_request() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::open(&Settings::new(format!("file://{}", folder.path().display()))).unwrap();
    let store = PointBucket::new(bucket.clone());
    store.write_point(NAME, Arc::new(point())).await.unwrap();
    assert_eq!(*store.read_point(NAME).await.unwrap(), point());
    let notice = PointName { random: 0, ..NAME };
    store.write_notice(notice, NOTICE).await.unwrap();
    assert_eq!(store.read_notice(notice).await, Ok(NOTICE));

    let pieces = [0, 1].map(|index| {
        let batches = vec![PointBucket::filler(
            Offset(index)..Offset(index + 1),
            LeaderEpoch(1),
        )];
        (
            Extent {
                at: 61 * index,
                size_bytes: 61,
                crc: PointBucket::checksum(&batches),
            },
            batches,
        )
    });
    store.write_pack(PACK, pieces.to_vec()).await.unwrap();
    let requests = || {
        bucket
            .status()
            .requests
            .iter()
            .map(|kind| kind.count)
            .sum::<u64>()
    };
    let before = requests();
    for (extent, batches) in pieces.clone() {
        assert_eq!(
            store.read_piece(Piece { extent, ..PIECE }, 122).await,
            Ok(batches)
        );
    }
    assert_eq!(requests(), before + 1);
    assert_eq!(
        store.read_piece(PIECE, 122).await.unwrap_err().kind,
        FailureKind::Damaged
    );

    let pack = PackName { edition: 9, ..PACK };
    store.copy_pack(PACK, pack, &[pieces[1].0]).await.unwrap();
    for ((extent, batches), is_kept) in pieces.into_iter().zip([false, true]) {
        let read = store
            .read_piece(
                Piece {
                    pack,
                    extent,
                    ..PIECE
                },
                122,
            )
            .await;
        assert_eq!(read.ok(), is_kept.then_some(batches));
    }
}

#[test]
fn point_has_the_version_of_its_feature_level() {
    for (level, version) in [(5, 1), (6, 2)] {
        let mut point = point();
        Arc::make_mut(&mut point.image).feature_level = tidelog_cluster::FeatureLevel(level);
        let bytes = codec::encode_point(&point);
        assert_eq!(bytes[..2], [8, version]);
        assert_eq!(codec::decode_point(bytes.into()), Ok(point));
    }
}
