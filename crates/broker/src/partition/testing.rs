//! Test rig: one broker's replicas over an in-memory store, with cluster metadata that the test
//! controls.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tidelog_cluster::command::{
    AlterPartition, AlterTopicConfigs, Command, CreateTopic, DeleteTopic, RegisterBroker, RestoreTopic,
};
use tidelog_cluster::decide::decide;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::image::{ClusterImage, MetadataIndex};
use tidelog_cluster::{Change, FeatureLevel};
use tidelog_fair::{Party, Resources};
use tidelog_log::{LogStore as _, MemoryStore};
use tidelog_record::{Batch, BatchBuilder, Compression, NewRecord};
use tidelog_replica::{
    Conditions, FollowerDurable, FollowerFetch, IfForgotten, IsrChangeOutcome, IsrProposal, Settings,
};
use tidelog_types::{BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicIdPartition};
use uuid::Uuid;

use super::context::{DiskRoom, DiskUse, Hooks, Limits, RoleChange};
use super::manager::ReplicaManager;
use super::partition::Partition;
use super::state::FollowerWaker;
use super::store_events::StoreEvents;
use super::{Acks, Produce};
use crate::clock::WallClock;

pub(crate) fn broker(id: u32) -> BrokerId {
    BrokerId::new(id).unwrap()
}

/// Broker 1 of a two-broker cluster.
pub(crate) struct Rig {
    pub(crate) manager: Arc<ReplicaManager>,
    /// Weak, so that only the manager owns the store.
    pub(crate) store: Weak<MemoryStore>,
    pub(crate) image: ClusterImage,
    pub(crate) disk: Arc<TestDisk>,
}

/// A disk whose free space the test controls.
pub(crate) struct TestDisk {
    refused: Mutex<Vec<DiskUse>>,
    /// Size of the largest write that is admitted, in bytes.
    room_bytes: AtomicUsize,
}

impl Default for TestDisk {
    fn default() -> Self {
        Self {
            refused: Mutex::default(),
            room_bytes: AtomicUsize::new(usize::MAX),
        }
    }
}

impl TestDisk {
    /// Refuses the given uses from now on, and admits all others.
    pub(crate) fn refuse(&self, refused: &[DiskUse]) {
        refused.clone_into(&mut self.refused.lock());
    }

    pub(crate) fn leave_room(&self, bytes: usize) {
        self.room_bytes.store(bytes, Ordering::Relaxed);
    }
}

impl DiskRoom for TestDisk {
    fn admits(&self, purpose: DiskUse, bytes: usize) -> bool {
        bytes <= self.room_bytes.load(Ordering::Relaxed) && !self.refused.lock().contains(&purpose)
    }

    fn consume(&self, _: usize) {}
}

/// Type for an empty `Weak`, used where a test needs no follower stream.
struct NoStream;

impl FollowerWaker for NoStream {
    fn ready(&self, _: TopicIdPartition) {}
    fn progressed(&self, _: TopicIdPartition) {}
}

/// Hooks of a serving broker whose metadata leader never responds.
struct TestHooks {
    disk: Arc<TestDisk>,
    clock: WallClock,
}

impl Hooks for TestHooks {
    fn propose_isr(&self, _: TopicIdPartition, _: IsrProposal) -> BoxFuture<'static, IsrChangeOutcome> {
        futures::future::ready(IsrChangeOutcome::Unknown).boxed()
    }

    fn role_changed(&self, _: RoleChange) {}

    fn store_failed(&self, reason: String) {
        panic!("{reason}");
    }

    fn may_delete(&self, _: TopicIdPartition, _: LeaderEpoch) -> bool {
        true
    }

    fn serves(&self) -> bool {
        true
    }

    fn has_successor(&self, _: TopicIdPartition) -> bool {
        false
    }

    fn disk(&self) -> &dyn DiskRoom {
        &*self.disk
    }

    fn clock(&self) -> &WallClock {
        &self.clock
    }
}

impl Rig {
    /// Creates a rig with brokers 1 and 2 registered and no image applied. The store writes only
    /// when it is stepped.
    pub(crate) fn new() -> Self {
        Self::holding(&[])
    }

    /// Like [`Self::new`], but with these partitions already on disk.
    pub(crate) fn holding(partitions: &[TopicIdPartition]) -> Self {
        let events = StoreEvents::new();
        let store = MemoryStore::new(Arc::clone(&events) as _);
        for partition in partitions {
            store.create(*partition).unwrap();
        }
        let disk = Arc::new(TestDisk::default());
        let hooks = Arc::new(TestHooks {
            disk: Arc::clone(&disk),
            clock: WallClock::agreeing(),
        });
        let manager = ReplicaManager::new(
            broker(1),
            Arc::clone(&store) as _,
            events,
            hooks,
            (Limits::default(), Resources::default()),
            Settings::default(),
        )
        .unwrap();
        let mut rig = Self {
            manager,
            store: Arc::downgrade(&store),
            image: ClusterImage::default(),
            disk,
        };
        rig.image.feature_level = FeatureLevel::NEWEST;
        for id in [1, 2] {
            rig.decide(Command::RegisterBroker(RegisterBroker {
                broker: broker(id),
                directory: DirectoryId(Uuid::from_u128(id.into())),
                peer_address: "h:1".to_owned(),
                listeners: Vec::new(),
                supported_level: FeatureLevel::NEWEST,
                rack: None,
            }));
            let epoch = rig.image.broker(broker(id)).unwrap().epoch;
            rig.decide(Command::UnfenceBroker(BrokerIncarnation {
                broker: broker(id),
                epoch,
            }));
        }
        rig.manager.registered(rig.image.broker(broker(1)).unwrap().epoch);
        rig
    }

    pub(crate) fn decide(&mut self, command: Command) {
        let index = MetadataIndex(self.image.index.0 + 1);
        let (changes, outcome) = decide(&self.image, index, &command);
        outcome.result.unwrap();
        self.image.replay(index, &changes);
    }

    /// Applies the current metadata to the replicas.
    pub(crate) fn apply(&self) {
        self.manager.apply_image(&Arc::new(self.image.clone())).unwrap();
    }

    /// Creates a topic with one partition, led by `leader`.
    pub(crate) fn topic(&mut self, name: &str, leader: u32, replication_factor: u32) -> TopicIdPartition {
        let topic_id = TopicId(Uuid::new_v4());
        self.decide(Command::CreateTopic(CreateTopic {
            name: name.parse().unwrap(),
            topic_id,
            partitions: Some(1),
            replication_factor: Some(replication_factor),
            configs: BTreeMap::new(),
            placement_start: u64::from(leader - 1),
            replicas: Vec::new(),
            internal: name.starts_with("__"),
            creator: None,
        }));
        self.apply();
        TopicIdPartition {
            topic_id,
            partition: PartitionIndex(0),
        }
    }

    /// Sets a config of the partition's topic.
    pub(crate) fn configure(&mut self, id: TopicIdPartition, name: &str, value: &str) {
        self.decide(Command::AlterTopicConfigs(AlterTopicConfigs {
            topic_id: id.topic_id,
            set: [(name.to_owned(), value.to_owned())].into(),
            remove: Vec::new(),
        }));
        self.apply();
    }

    pub(crate) fn delete(&mut self, id: TopicIdPartition) {
        self.delete_and_keep(id, true);
    }

    /// Deletes a topic, either immediately or restorably.
    pub(crate) fn delete_and_keep(&mut self, id: TopicIdPartition, at_once: bool) {
        self.decide(Command::DeleteTopic(DeleteTopic {
            topic_id: id.topic_id,
            now_ms: 1,
            at_once,
        }));
        self.apply();
    }

    /// Restores a deleted topic.
    pub(crate) fn restore(&mut self, id: TopicIdPartition) {
        let (topic_id, name) = (id.topic_id, None);
        self.decide(Command::RestoreTopic(RestoreTopic { topic_id, name }));
        self.apply();
    }

    /// Simulates a topic that was created and purged while this broker was down.
    pub(crate) fn purged_before(&mut self, topic_id: TopicId) {
        let at = MetadataIndex(self.image.index.0 + 1);
        self.image.replay(
            at,
            &[Change::TopicPurged {
                topic_id,
                at,
                erases: true,
            }],
        );
    }

    /// Moves a partition's leadership from broker 1 to broker 2 and back.
    pub(crate) fn lead_again(&mut self, id: TopicIdPartition) {
        let [first, second] = [1, 2].map(|id| self.incarnation(id));
        self.decide(Command::FenceBroker(first));
        self.decide(Command::UnfenceBroker(first));
        let registration = self.image.partition(id).unwrap();
        let rejoin = AlterPartition {
            partition: id,
            leader: second,
            leader_epoch: registration.leader_epoch,
            partition_epoch: registration.partition_epoch,
            isr: vec![second, first],
        };
        self.decide(Command::AlterPartition(rejoin));
        self.decide(Command::ElectPreferredLeaders);
        self.apply();
    }

    /// Simulates a fetch from a follower whose log is durable up to `end`, and whose last batch has
    /// the leader epoch `epoch`.
    pub(crate) fn caught_up(&self, id: TopicIdPartition, follower: u32, epoch: LeaderEpoch, end: Offset) {
        let follower = self.incarnation(follower);
        let partition = self.partition(id);
        let leader_epoch = self.image.partition(id).unwrap().leader_epoch;
        let fetch = FollowerFetch {
            broker: follower.broker,
            broker_epoch: follower.epoch,
            leader_epoch,
            fetch_offset: end,
            last_fetched_epoch: Some(epoch),
            durable_end: Offset(0),
            log_start: Some(Offset(0)),
            durable_start: Some(Offset(0)),
            clean_end: Offset(0),
            is_prefix: false,
        };
        let stream: Weak<dyn FollowerWaker> = Weak::<NoStream>::new();
        partition.follower_fetch(&fetch, 1, &stream).unwrap();
        partition.follower_durable(&FollowerDurable {
            broker: follower.broker,
            broker_epoch: follower.epoch,
            leader_epoch,
            durable_start: Offset(0),
            clean_end: Offset(0),
            durable_end: end,
        });
    }

    fn incarnation(&self, id: u32) -> BrokerIncarnation {
        let broker = self.image.broker(broker(id)).unwrap();
        BrokerIncarnation {
            broker: broker.id,
            epoch: broker.epoch,
        }
    }

    pub(crate) fn partition(&self, id: TopicIdPartition) -> Arc<Partition> {
        self.manager.partition(id).unwrap()
    }

    /// Returns a client's request without conditions, and reserves its memory.
    pub(crate) async fn produce(&self, batch: Batch, acks: Acks) -> Produce {
        Produce {
            permit: self.manager.reserve(&Party::Brokers, batch.bytes().len()).await,
            leader_epoch: None,
            batch,
            acks,
            if_forgotten: IfForgotten::BumpsEpoch,
            purpose: DiskUse::Produce,
            conditions: Conditions::default(),
        }
    }
}

/// Timeout for a response that should come immediately.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// Builds a batch of one record with a value of `value_bytes`.
pub(crate) fn batch(value_bytes: usize) -> Batch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder
        .append(NewRecord::new(0, None, Some(&vec![7; value_bytes])))
        .unwrap();
    builder.build(None).unwrap()
}
