//! The paths of objects below the bucket's prefix. Numbers are padded, so that listings sort.

use tidelog_archive::objects::{Folder, ObjectName};
use tidelog_types::archive::SegmentName;
use tidelog_types::{BrokerId, ClusterId, Offset, PartitionIndex, TopicId, TopicIdPartition};

/// The folder of the objects that a check writes.
pub(crate) const CHECKS: &str = "checks";

pub(crate) fn topics(cluster: ClusterId) -> String {
    format!("{cluster}/topics")
}

pub(crate) fn folder(folder: Folder) -> String {
    match folder {
        Folder::Topic(cluster, topic) => format!("{}/{topic}", topics(cluster)),
        Folder::Partition(cluster, id) => format!("{}/{}/{}", topics(cluster), id.topic_id, id.partition),
        Folder::Packs(cluster) => format!("{cluster}/packs"),
        Folder::Points(cluster) => format!("{cluster}/points"),
    }
}

pub(crate) fn path(name: ObjectName) -> String {
    let (parent, stem, random) = match name {
        ObjectName::Segment(id, name) => (
            Folder::Partition(name.cluster, id),
            format!("{:020}-{:020}", name.generation, name.end.0),
            name.random,
        ),
        ObjectName::Pack {
            cluster,
            round,
            broker,
            random,
            edition,
        } => {
            let edition = if edition == 0 {
                String::new()
            } else {
                format!("-{edition}")
            };
            (
                Folder::Packs(cluster),
                format!("{round:020}-{broker}{edition}"),
                random,
            )
        }
        ObjectName::Point {
            cluster,
            round,
            random,
        } => (Folder::Points(cluster), format!("{round:020}"), random),
    };
    format!("{}/{stem}-{random:016x}", folder(parent))
}

pub(crate) fn segment(partition: TopicIdPartition, name: SegmentName) -> String {
    path(ObjectName::Segment(partition, name))
}

/// Accepts only what [`path`] returns.
pub(crate) fn parse(text: &str) -> Option<ObjectName> {
    let (rest, random) = text.rsplit_once('-')?;
    let (cluster, rest) = rest.split_once('/')?;
    let (cluster, random) = (
        ClusterId(cluster.parse().ok()?),
        u64::from_str_radix(random, 16).ok()?,
    );
    let name = match rest.splitn(4, '/').collect::<Vec<_>>()[..] {
        ["topics", topic, partition, stem] => {
            let (generation, end) = stem.split_once('-')?;
            let id = TopicIdPartition {
                topic_id: TopicId(topic.parse().ok()?),
                partition: PartitionIndex(partition.parse().ok()?),
            };
            ObjectName::Segment(
                id,
                SegmentName {
                    cluster,
                    generation: generation.parse().ok()?,
                    end: Offset(end.parse().ok()?),
                    random,
                },
            )
        }
        ["packs", stem] => {
            let (round, rest) = stem.split_once('-')?;
            let (broker, edition) = rest.split_once('-').unwrap_or((rest, "0"));
            ObjectName::Pack {
                cluster,
                round: round.parse().ok()?,
                broker: BrokerId::new(broker.parse().ok()?)?,
                random,
                edition: edition.parse().ok()?,
            }
        }
        ["points", round] => ObjectName::Point {
            cluster,
            round: round.parse().ok()?,
            random,
        },
        _ => return None,
    };
    (path(name) == text).then_some(name)
}
