//! Random sequences of commands.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::command::{AddPartitions, AlterTopicConfigs, PurgeTopics, RestoreTopic};

/// A step of a random history. Its numbers are mapped onto existing brokers and topics.
#[derive(Debug, Clone)]
enum Step {
    Register {
        broker: u32,
        disk: u32,
    },
    Fence {
        broker: u32,
        stale: bool,
    },
    Unfence(u32),
    Drain(u32),
    Mark(u32, DiskPace),
    Create {
        topic: u32,
        factor: u32,
        unclean: bool,
        min_insync: u32,
    },
    Delete {
        topic: u32,
        at_once: bool,
    },
    Restore(u32),
    Purge(u32),
    Forget,
    Grow {
        topic: u32,
        by: u32,
    },
    MinInsync {
        topic: u32,
        min_insync: u32,
    },
    Alter {
        topic: u32,
        partition: u32,
        members: u8,
        stale: bool,
    },
    Balance,
    /// An empty target cancels the move.
    Move {
        topic: u32,
        partition: u32,
        to: Vec<u32>,
    },
    ForgetRemoved(u32),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        3 => (1_u32..6, 1_u32..3).prop_map(|(broker, disk)| Step::Register { broker, disk }),
        4 => (1_u32..6, prop::bool::weighted(0.1)).prop_map(|(broker, stale)| Step::Fence { broker, stale }),
        6 => (1_u32..6).prop_map(Step::Unfence),
        1 => (1_u32..6).prop_map(Step::Drain),
        3 => (1_u32..6, 0_usize..3).prop_map(|(broker, disk)| {
            Step::Mark(broker, [DiskPace::Healthy, DiskPace::Slow, DiskPace::SlowAndOut][disk])
        }),
        2 => (1_u32..4, 1_u32..4, any::<bool>(), 1_u32..4)
            .prop_map(|(topic, factor, unclean, min_insync)| Step::Create { topic, factor, unclean, min_insync }),
        2 => (1_u32..4, prop::bool::weighted(0.2)).prop_map(|(topic, at_once)| Step::Delete { topic, at_once }),
        2 => (1_u32..4).prop_map(Step::Restore),
        1 => (1_u32..4).prop_map(Step::Purge),
        1 => Just(Step::Forget),
        1 => (1_u32..4, 0_u32..3).prop_map(|(topic, by)| Step::Grow { topic, by }),
        2 => (1_u32..4, 1_u32..4).prop_map(|(topic, min_insync)| Step::MinInsync { topic, min_insync }),
        8 => (1_u32..4, 0_u32..3, any::<u8>(), prop::bool::weighted(0.1))
            .prop_map(|(topic, partition, members, stale)| Step::Alter { topic, partition, members, stale }),
        1 => Just(Step::Balance),
        6 => (1_u32..4, 0_u32..3, prop::collection::vec(1_u32..6, 0..4))
            .prop_map(|(topic, partition, to)| Step::Move { topic, partition, to }),
        2 => (1_u32..6).prop_map(Step::ForgetRemoved),
    ];
    prop::collection::vec(step, 1..120)
}

fn command(log: &Log, step: &Step) -> Option<Command> {
    Some(match *step {
        Step::Register { broker, disk } => Command::RegisterBroker(registration(broker, disk)),
        Step::Fence { broker, stale } => {
            let mut incarnation = log.incarnation(broker);
            incarnation.epoch.0 -= u64::from(stale && incarnation.epoch.0 > 0);
            Command::FenceBroker(incarnation)
        }
        Step::Unfence(broker) => Command::UnfenceBroker(log.incarnation(broker)),
        Step::Drain(broker) => Command::DrainBroker(log.incarnation(broker)),
        Step::Mark(broker, disk) => Command::MarkBroker(MarkBroker {
            broker: log.incarnation(broker),
            disk,
        }),
        Step::Create {
            topic: number,
            factor,
            unclean,
            min_insync,
        } => Command::CreateTopic(CreateTopic {
            topic_id: topic_id(number),
            placement_start: u64::from(number),
            configs: BTreeMap::from([
                ("unclean.leader.election.enable".to_owned(), unclean.to_string()),
                ("min.insync.replicas".to_owned(), min_insync.to_string()),
            ]),
            ..topic(&format!("t{number}"), 3, factor, &[])
        }),
        Step::Delete { topic, at_once } => Command::DeleteTopic(DeleteTopic {
            topic_id: topic_id(topic),
            now_ms: 0,
            at_once,
        }),
        Step::Restore(topic) => Command::RestoreTopic(RestoreTopic {
            topic_id: topic_id(topic),
            name: None,
        }),
        Step::Purge(topic) => Command::PurgeTopics(PurgeTopics {
            topics: vec![topic_id(topic)],
            now_ms: i64::MAX,
        }),
        Step::Forget => Command::ForgetPurged {
            through: log.image.index,
        },
        Step::Grow { topic, by } => {
            let present = log.image.topic(topic_id(topic))?.partitions.len() as u32;
            Command::AddPartitions(AddPartitions {
                replicas: Vec::new(),
                topic_id: topic_id(topic),
                expected: present,
                total: present + by,
                now_ms: 5,
            })
        }
        Step::MinInsync { topic, min_insync } => Command::AlterTopicConfigs(AlterTopicConfigs {
            topic_id: topic_id(topic),
            set: BTreeMap::from([("min.insync.replicas".to_owned(), min_insync.to_string())]),
            remove: Vec::new(),
        }),
        Step::Alter {
            topic,
            partition,
            members,
            stale,
        } => {
            let partition = TopicIdPartition {
                topic_id: topic_id(topic),
                partition: PartitionIndex(partition),
            };
            let old = log.image.partition(partition)?;
            let leader = old.leader?;
            let chosen = old
                .replicas
                .iter()
                .zip(0..)
                .filter(|(id, bit)| **id == leader || members & (1 << bit) != 0);
            Command::AlterPartition(AlterPartition {
                partition,
                leader: log.incarnation(leader.get()),
                leader_epoch: old.leader_epoch,
                partition_epoch: if stale {
                    old.partition_epoch.next()
                } else {
                    old.partition_epoch
                },
                isr: chosen.map(|(id, _)| log.incarnation(id.get())).collect(),
            })
        }
        Step::Balance => Command::ElectPreferredLeaders,
        Step::Move {
            topic,
            partition,
            ref to,
        } => {
            let partition = TopicIdPartition {
                topic_id: topic_id(topic),
                partition: PartitionIndex(partition),
            };
            Command::MovePartitions([(partition, (!to.is_empty()).then(|| ids(to)))].into())
        }
        Step::ForgetRemoved(broker) => Command::ForgetRemoved {
            broker: id(broker),
            through: log.image.index,
        },
    })
}

fn check(old: &ClusterImage, new: &ClusterImage) {
    for topic in new.topics() {
        for (partition, now) in topic.iter() {
            let isr: BTreeSet<_> = now.isr.iter().collect();
            let elr: BTreeSet<_> = now.elr.iter().collect();
            assert_eq!(
                (isr.len(), elr.len()),
                (now.isr.len(), now.elr.len()),
                "no member twice"
            );
            assert!(
                isr.is_disjoint(&elr),
                "{partition}: ISR and ELR share a member: {now:?}"
            );
            assert!(
                isr.union(&elr).all(|member| now.replicas.contains(member)),
                "members are replicas"
            );
            assert!(
                now.isr.iter().all(|member| new.is_unfenced(*member)),
                "{partition}: fenced in ISR: {now:?}"
            );
            assert!(
                now.leader.is_none_or(|leader| now.isr.contains(&leader)),
                "M29 {partition}: {now:?}"
            );
            assert_eq!(
                now.leader.is_none(),
                now.isr.is_empty(),
                "whoever is in sync leads"
            );
            assert!(now.isr.len() < now.effective_min_insync_replicas() || now.elr.is_empty());
            let Some(before) = old.partition(partition) else {
                continue;
            };
            assert!(
                now.leader == before.leader || now.leader_epoch > before.leader_epoch,
                "M28"
            );
            assert!(
                now == before || now.partition_epoch > before.partition_epoch,
                "M28"
            );
            assert!(now.leader_epoch >= before.leader_epoch);
            check_r3(partition, before, now, old, new);
            check_r13_r14(before, now);
        }
    }
}

fn check_r13_r14(before: &PartitionRegistration, now: &PartitionRegistration) {
    let named = || now.origin().iter().chain(now.target());
    assert!(named().all(|broker| now.replicas.contains(broker)), "{now:?}");
    assert!(
        !now.replicas.iter().any(|broker| now.has_removed(*broker)),
        "{now:?}"
    );
    for left in before
        .replicas
        .iter()
        .filter(|broker| !now.replicas.contains(broker))
    {
        assert!(now.has_removed(*left) && now.leader_epoch > before.leader_epoch);
        assert!(
            before.is_copying(*left) || now.isr.len() >= now.effective_min_insync_replicas(),
            "{before:?} became {now:?}"
        );
    }
}

/// Checks that a leader keeps its leader epoch only while its broker epoch is unchanged.
fn check_r3(
    partition: TopicIdPartition,
    before: &PartitionRegistration,
    now: &PartitionRegistration,
    old: &ClusterImage,
    new: &ClusterImage,
) {
    let Some(leader) = before.leader else { return };
    let epoch = |image: &ClusterImage| image.broker(leader).map(|broker| broker.epoch);
    assert!(
        epoch(old) == epoch(new) || now.leader_epoch > before.leader_epoch,
        "R3 {partition}: {leader} was registered anew and kept epoch {}",
        now.leader_epoch
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn m28_m29_r3_hold_and_snapshot_rebuilds_image(steps in steps()) {
        let mut log = Log::with_brokers(3);
        let mut epochs = BTreeSet::new();
        for step in &steps {
            let Some(command) = command(&log, step) else { continue };
            let before = log.image.clone();
            if let Ok(CommandOutput::BrokerRegistered { epoch }) = log.apply(command) {
                prop_assert!(epochs.insert(epoch), "M28: a broker epoch is unique");
            }
            check(&before, &log.image);
            // Trimming the purged list does not show up in a delta.
            if !matches!(step, Step::Forget) {
                let mut same = before.clone();
                same.index = log.image.index;
                prop_assert_eq!(log.image.delta_since(&before).is_empty(), same == log.image);
            }
        }
        let mut rebuilt = ClusterImage::default();
        rebuilt.replay(log.image.index, &log.image.to_changes());
        prop_assert_eq!(rebuilt, log.image);
    }
}
