//! Compares indexes and differences with recomputations, on images whose trees have several levels.

use proptest::prelude::*;
use tidelog_types::{LeaderEpoch, PartitionEpoch, RemovedReplica};

use super::*;
use crate::configs::CLEANUP_POLICY;
use crate::queue::{QueueExtras, QueueSettings, QueueTopic};

const IDS: u32 = 700;

fn topic_id(number: u32) -> TopicId {
    TopicId::from_slice(&u128::from(number + 1).to_be_bytes()).unwrap()
}

fn queue_id(number: u32) -> QueueId {
    QueueId(topic_id(number).0)
}

fn name(number: u32) -> TopicName {
    format!("t{number}").parse().unwrap()
}

fn topic(number: u32, variant: u32, is_deleted: bool) -> Vec<Change> {
    let (topic_id, broker) = (topic_id(number), BrokerId::new(1).unwrap());
    let policy = if variant < 200 { "compact" } else { "delete" };
    let configs = BTreeMap::from([(CLEANUP_POLICY.to_owned(), policy.to_owned())]);
    let registration = PartitionRegistration {
        replicas: vec![broker],
        isr: vec![broker],
        elr: Vec::new(),
        leader: None,
        last_known_leader: None,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: PartitionEpoch(0),
        min_insync_replicas: 1,
        created_ms: 0,
        reassignment: None,
        removed: vec![
            RemovedReplica {
                broker,
                held_until: 0
            };
            variant as usize % 2
        ],
    };
    vec![
        Change::Topic {
            topic_id,
            name: name(if is_deleted { variant % 5 } else { number }),
            configs: TopicConfigs::validated(configs, false, FeatureLevel::NEWEST).unwrap(),
            deletion: is_deleted.then_some(Deletion {
                deleted_ms: 0,
                purge_ms: i64::from(variant),
            }),
            creator: None,
        },
        Change::Partition {
            partition: TopicIdPartition {
                topic_id,
                partition: PartitionIndex(0),
            },
            registration,
            unclean: false,
        },
    ]
}

fn apply(image: &mut ClusterImage, (kind, number, variant): (u8, u32, u32)) {
    let at = MetadataIndex(image.index.0 + 1);
    let changes = match kind {
        0..=5 if image.is_purged(topic_id(number)) => Vec::new(),
        0..=4 => topic(number, variant, kind == 4),
        5 => vec![Change::TopicPurged {
            topic_id: topic_id(number),
            at,
            erases: variant < 400,
        }],
        6 => vec![Change::PurgedForgotten {
            through: MetadataIndex(at.0 / 2),
        }],
        7 => vec![Change::QueueDeleted(queue_id(number))],
        _ => vec![Change::Queue(Arc::new(QueueImage {
            id: queue_id(number),
            name: format!("q{number}").parse().unwrap(),
            topics: vec![QueueTopic {
                id: topic_id(variant),
                first_partitions: 1,
            }],
            follows_members: false,
            configs: BTreeMap::new(),
            settings: QueueSettings::default(),
            extras: QueueExtras::default(),
        }))],
    };
    image.replay(at, &changes);
}

fn check_indexes(image: &ClusterImage) {
    assert!(
        image
            .compacted_topics()
            .eq(image.topics().filter(|topic| topic.is_compacted()))
    );
    let moving = image
        .kept_partitions()
        .filter(|(_, known)| !known.removed.is_empty());
    assert!(image.moving_partitions().eq(moving.collect::<BTreeMap<_, _>>()));
    let deadlines = image
        .deleted_topics()
        .map(|topic| (topic.deletion.unwrap().purge_ms, topic.id));
    assert!(image.restore_deadlines().eq(deadlines.collect::<BTreeSet<_>>()));
    for (id, name) in (0..100).map(|number| (topic_id(number), name(number))) {
        let named = image.deleted_topics().filter(|topic| topic.name == name);
        assert!(image.deleted_topics_named(name.clone()).eq(named));
        assert!(
            image
                .queues_of(id)
                .eq(image.queues.values().filter(|queue| queue.has_topic(id)))
        );
        assert_eq!(
            image.is_purged(id),
            image.purged().iter().any(|(_, listed)| *listed == id)
        );
    }
    let mut rebuilt = ClusterImage::default();
    rebuilt.replay(image.index, &image.to_changes());
    assert_eq!(rebuilt.indexes, image.indexes);
    assert_eq!(rebuilt.unerased, image.unerased);
}

fn check_differences(earlier: &ClusterImage, image: &ClusterImage) {
    let differs = |id: &TopicId| {
        earlier.topic(*id) != image.topic(*id) || earlier.deleted_topic(*id) != image.deleted_topic(*id)
    };
    let topics: BTreeSet<_> = (0..IDS).map(topic_id).filter(differs).collect();
    assert_eq!(image.changed_topics(earlier), topics);
    let is_affected = |id: &QueueId| {
        let queue = image.queues.get(id);
        queue != earlier.queues.get(id) || queue.is_some_and(|queue| topics.contains(&queue.topics[0].id))
    };
    let queues: BTreeSet<_> = (0..IDS).map(queue_id).filter(is_affected).collect();
    assert_eq!(image.affected_queues(earlier), queues);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3, max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn indexes_and_differences_equal_their_recomputation(
        steps in prop::collection::vec((0..11_u8, 0..IDS, 0..IDS), 2500),
    ) {
        let mut image = ClusterImage::default();
        for skipped in steps.chunks(100) {
            for part in [&skipped[..1], &skipped[1..5], &skipped[5..]] {
                let earlier = image.clone();
                for step in part {
                    apply(&mut image, *step);
                }
                check_differences(&earlier, &image);
            }
        }
        check_indexes(&image);
    }
}
