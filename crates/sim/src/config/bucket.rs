//! The parameters of a run with a bucket. A batch has 100 bytes, so all sizes are tiny.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_archive::{points, tier};
use tidelog_cluster::command::CreateTopic;
use tidelog_cluster::image::TopicImage;
use tidelog_types::{ClusterId, TopicId};

use crate::random::Random;

/// The *side topics* take the faults that would void the promises to clients. Their leaders write
/// to them, and only restores read them. This one has unclean elections.
pub(crate) const UNCLEAN_TOPIC: &str = "side-unclean";

/// This side topic changes its configs, and is purged and created again.
pub(crate) const SCRATCH_TOPIC: &str = "side-scratch";

pub(crate) fn is_side_topic(topic: &TopicImage) -> bool {
    [UNCLEAN_TOPIC, SCRATCH_TOPIC].contains(&topic.name.as_str())
}

pub(crate) fn cluster_id() -> ClusterId {
    ClusterId::from_slice(&[7; 16]).expect("sixteen bytes")
}

#[derive(Debug, Clone)]
pub(crate) struct BucketConfig {
    pub(crate) tier: tier::Settings,
    pub(crate) points: points::Settings,
    /// Time of the first round. Logs may be trimmed and compacted before.
    pub(crate) begins_at: Duration,
    /// The size of the disks, by which brokers evict. No write fails for it.
    pub(crate) disk_bytes: Option<u64>,
    /// The local retention of all topics.
    pub(crate) topic_configs: BTreeMap<String, String>,
}

impl BucketConfig {
    pub(super) fn draw(faulty: Duration, random: &mut Random) -> Self {
        let segment_bytes = 100 * random.between(4, 40);
        let tier = tier::Settings {
            segment_bytes,
            small_segment_bytes: segment_bytes / 2,
            small_segment_age: random.millis(1000, 5000),
            segment_age: random.millis(3000, 15_000),
            block_bytes: (segment_bytes / random.between(2, 6)).max(100),
            block_ms: random.between(200, 2000) as i64,
            group_size: random.between(2, 5) as usize,
            catch_up_bytes: segment_bytes * random.between(1, 8),
            tick: random.millis(20, 60),
        };
        let (recheck, minute) = (random.millis(0, 4000), random.millis(200, 2000));
        let length = recheck * random.pick(&[0, 1, 5, 20, 200]).unwrap_or(0);
        let points = points::Settings {
            interval: random.millis(500, 3000),
            pause: random.millis(100, 300),
            hold: random.millis(200, 1000),
            call_timeout: Duration::from_secs(1),
            pack_time: Duration::from_secs(2),
            pack_bytes: 100 * random.between(30, 300),
            piece_bytes: 100 * random.between(4, 40),
            merge_bytes: 100 * random.between(2, 10),
            backlog_bytes: 100 * random.between(100, 2000),
            busy_bytes: segment_bytes * random.between(1, 4),
            keeping: points::KeepRule {
                length,
                shortest: length.min(recheck),
                recent: recheck,
                slots: [minute, 4 * minute, 16 * minute],
            },
            recheck,
            audit_interval: random.millis(4000, 12_000),
            full_after: random.millis(1000, 4000),
        };
        let local = match random.below(5) {
            0 => None,
            1 => Some(("local.retention.ms", 1)),
            2 => Some(("local.retention.ms", random.between(100, 5000))),
            _ => Some(("local.retention.bytes", random.between(1, 4000))),
        };
        Self {
            tier,
            points,
            begins_at: faulty * random.pick(&[0, 0, 0, 0, 1]).unwrap_or(0) / 4,
            disk_bytes: (local.is_none() || random.per_mille(200)).then(|| random.between(20_000, 200_000)),
            topic_configs: local
                .map(|(name, limit)| (name.to_owned(), limit.to_string()))
                .into_iter()
                .collect(),
        }
    }

    pub(crate) fn draw_side_topic(&self, name: &str, id: u64, random: &mut Random) -> CreateTopic {
        let is_unclean = name == UNCLEAN_TOPIC;
        let mut set = vec![
            (
                "erase.on.delete",
                if random.per_mille(700) { "true" } else { "false" },
            ),
            ("remote.log.delete.on.disable", "true"),
        ];
        if is_unclean {
            set.extend([
                ("unclean.leader.election.enable", "true"),
                ("min.insync.replicas", "1"),
            ]);
        } else {
            set.push(("min.insync.replicas", "2"));
        }
        match random.below(3) {
            0 => set.extend([
                ("cleanup.policy", "compact"),
                ("min.cleanable.dirty.ratio", "0"),
                ("delete.retention.ms", "0"),
                ("max.compaction.lag.ms", "60000"),
            ]),
            1 => set.push(("retention.ms", "8000")),
            _ => {}
        }
        let mut configs = self.topic_configs.clone();
        configs.extend(
            set.into_iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned())),
        );
        CreateTopic {
            name: name.parse().expect("a topic's name"),
            topic_id: TopicId::from_slice(&u128::from(id).to_le_bytes()).expect("sixteen bytes"),
            partitions: Some(1),
            replication_factor: Some(if is_unclean { 2 } else { 3 }),
            configs,
            placement_start: random.below(8),
            replicas: Vec::new(),
            internal: false,
            creator: None,
        }
    }
}
