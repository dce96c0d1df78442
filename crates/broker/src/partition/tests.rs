//! Tests of partitions over an in-memory store that writes only when the test steps it.

use std::assert_matches;
use std::sync::{Arc, mpsc};
use std::thread::{self, ThreadId};

use bytes::Bytes;
use parking_lot::Mutex;
use tidelog_fair::Party;
use tidelog_replica::link::{LinkQuery, LinkWork};
use tidelog_replica::{FetchPosition, FetchResult, LeaderProgress};
use tidelog_types::{
    BrokerId, ErrorCode, Isolation, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicIdPartition,
};

use super::followers::RESUME_BYTES;
use super::testing::{Rig, TIMEOUT, batch, broker};
use super::{
    Acks, CopiedBatches, DiskUse, FetchRequest, FetchResponseError, FollowerLinks, OffsetQuery, Partition,
    PartitionFetch, Produce,
};
use crate::coordinator::{ReplicaLog, StateLog};

#[tokio::test]
async fn coordinator_does_not_wait_behind_producers() {
    use futures::FutureExt as _;
    let rig = Rig::new();
    let _everything = rig.manager.reserve(&Party::Brokers, usize::MAX).await;
    let producer = tokio::task::unconstrained(rig.manager.reserve(&Party::Brokers, 1));
    assert!(producer.now_or_never().is_none());
    let coordinator = tokio::task::unconstrained(rig.manager.reserve_for_coordinator(1));
    assert!(coordinator.now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn large_batch_is_fetched_only_with_memory_for_it() {
    const LARGE: usize = 3 << 20;
    let mut rig = Rig::new();
    let [large, small] = ["large", "small"].map(|name| rig.topic(name, 1, 1));
    for (id, bytes) in [(large, LARGE), (small, 1000)] {
        let produce = rig.produce(batch(bytes), Acks::All).await;
        let waiting = rig.manager.append(id, produce).unwrap();
        let store = rig.store.upgrade().unwrap();
        while store.step_write() || store.step_sync() {}
        waiting.wait(TIMEOUT).await.unwrap();
    }
    let fetch = async |partition| {
        let partitions = vec![Ok(PartitionFetch {
            partition,
            leader_epoch: None,
            fetched_epoch: None,
            fetch_offset: Offset(0),
            max_bytes: 1,
        })];
        let request = FetchRequest {
            partitions,
            max_wait: TIMEOUT,
            min_bytes: 1,
            max_bytes: 1,
            isolation: Isolation::Uncommitted,
        };
        let response = rig.manager.fetch(&Party::Brokers, request).await;
        let next = response.partitions[0].as_ref().unwrap().next_offset;
        (next, response.is_out_of_memory, response.permit)
    };
    let (next, _, permit) = fetch(large).await;
    assert!(next == Offset(1) && permit.granted_bytes > LARGE, "{permit:?}");
    drop(permit);

    let stalled = rig
        .manager
        .fetch_budget()
        .reserve(&Party::Brokers, usize::MAX)
        .await;
    assert_matches!(fetch(large).await, (Offset(0), true, _));
    assert_matches!(fetch(small).await, (Offset(1), false, _));
    // A coordinator that loads its state would take an empty read for missing records.
    let image = Arc::new(rig.image.clone());
    let log = ReplicaLog::new(
        &rig.manager,
        Arc::new(move || Arc::clone(&image)),
        "large".parse().unwrap(),
    );
    let epoch = rig.image.partition(large).unwrap().leader_epoch;
    let loaded = log.read(large.partition, epoch, Offset(0), 1).await.unwrap();
    assert_eq!((loaded.batches.len(), loaded.next), (1, Offset(1)));
    let release = async {
        tokio::task::yield_now().await;
        drop(stalled);
    };
    assert_matches!(tokio::join!(fetch(large), release).0, (Offset(1), false, _));
}

#[tokio::test]
async fn deletion_under_load_releases_produce_budget() {
    let mut rig = Rig::new();
    let id = rig.topic("t", 1, 1);
    let produce = rig.produce(batch(1000), Acks::All).await;
    let waiting = rig.manager.append(id, produce).unwrap();
    assert_eq!(rig.manager.context.budget.used(), batch(1000).bytes().len());
    // Keep a reference, as a running fetch might.
    let partition = rig.partition(id);
    rig.delete(id);
    assert_eq!(rig.manager.context.budget.used(), 0);
    assert!(waiting.wait(TIMEOUT).await.is_err());
    drop(partition);
}

#[tokio::test]
async fn r12_unassigned_replica_is_kept_and_reported() {
    let unknown = TopicIdPartition {
        topic_id: TopicId::from_slice(&[9; 16]).unwrap(),
        partition: PartitionIndex(3),
    };
    let mut rig = Rig::holding(&[unknown]);
    assert_eq!(rig.manager.strays(), [], "nothing is known before an image");
    rig.topic("here", 1, 2);
    assert_eq!(rig.manager.strays(), [unknown]);
    assert!(rig.manager.partition(unknown).is_some());
}

#[tokio::test]
async fn deleted_topic_keeps_log_and_leads_after_restore() {
    let mut rig = Rig::new();
    let id = rig.topic("t", 1, 1);
    let append = async |rig: &Rig| {
        let produce = rig.produce(batch(10), Acks::None).await;
        rig.manager
            .append(id, produce)
            .map(|taken| taken.produced().unwrap().base_offset)
    };
    assert_eq!(append(&rig).await, Ok(Offset(0)));
    rig.delete_and_keep(id, false);
    let refused = append(&rig).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::NotLeaderOrFollower);
    assert_eq!(rig.manager.strays(), [], "it can be restored");
    rig.restore(id);
    assert_eq!(append(&rig).await, Ok(Offset(1)));
    rig.delete(id);
    assert!(rig.manager.partition(id).is_none());
    assert_eq!(rig.manager.purged_index().get(), rig.image.index);
}

/// The broker was down when the topic was purged, and learns of the purge from its first image.
#[tokio::test]
async fn r12_first_image_deletes_only_purged_replicas() {
    let replica = |number| TopicIdPartition {
        topic_id: TopicId::from_slice(&[number; 16]).unwrap(),
        partition: PartitionIndex(0),
    };
    let (purged, unknown) = (replica(8), replica(9));
    let mut rig = Rig::holding(&[purged, unknown]);
    rig.purged_before(purged.topic_id);
    rig.apply();
    assert!(rig.manager.partition(purged).is_none());
    assert_eq!(rig.manager.strays(), [unknown]);
}

#[tokio::test]
async fn full_disk_refuses_only_affected_uses() {
    let mut rig = Rig::new();
    let id = rig.topic("t", 1, 1);
    let append = async |purpose| {
        let produce = Produce {
            purpose,
            ..rig.produce(batch(1000), Acks::None).await
        };
        rig.manager.append(id, produce)
    };
    rig.disk.refuse(&[DiskUse::Produce]);
    let refused = append(DiskUse::Produce).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::DiskFull);
    assert!(refused.code.is_retriable());
    assert!(refused.message.contains("broker 1"), "{}", refused.message);
    let _waits = append(DiskUse::Coordinator).await.unwrap();

    rig.disk.refuse(&[DiskUse::Produce, DiskUse::Coordinator]);
    let refused = append(DiskUse::Coordinator).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::DiskFull);
    rig.disk.refuse(&[]);
    let _waits = append(DiskUse::Produce).await.unwrap();
}

#[tokio::test]
async fn retention_checks_after_config_change_and_growth() {
    let mut rig = Rig::new();
    let id = rig.topic("t", 1, 1);
    let partition = rig.partition(id);
    let append = async || {
        let produce = rig.produce(batch(1000), Acks::None).await;
        let _appended = rig.manager.append(id, produce).unwrap();
        let store = rig.store.upgrade().unwrap();
        while store.step_write() || store.step_sync() {}
        rig.manager.checkpoint();
    };
    for _ in 0..3 {
        append().await;
    }
    assert_eq!(rig.manager.retention_round(), [], "they are kept for a week");
    rig.configure(id, "retention.bytes", "0");
    let log_start = || partition.status().log_start;
    assert_eq!(rig.manager.retention_round().len(), 1);
    assert_eq!(log_start(), Offset(1));
    assert_eq!(rig.manager.retention_round(), []);
    let deleted = rig.manager.deleted_bytes();
    assert!(deleted.by_size > 1000 && deleted.by_time == 0, "{deleted:?}");
}

#[tokio::test]
async fn retention_skips_logs_led_elsewhere() {
    let mut rig = Rig::new();
    let id = rig.topic("t", 2, 2);
    rig.configure(id, "retention.bytes", "0");
    assert!(!rig.manager.context.retention.schedule.lock().is_due(i64::MAX));
    rig.topic("led", 1, 1);
    assert!(rig.manager.context.retention.schedule.lock().is_due(0));
}

/// Records the partitions that are queued for fetching.
#[derive(Default)]
struct RecordingLinks(Mutex<Vec<(BrokerId, TopicIdPartition)>>);

impl FollowerLinks for RecordingLinks {
    fn queue(&self, leader: BrokerId, partition: TopicIdPartition, work: LinkWork) {
        if work == LinkWork::Fetch {
            self.0.lock().push((leader, partition));
        }
    }
}

fn copied(batches: Vec<Bytes>) -> CopiedBatches {
    CopiedBatches {
        batches,
        append_ms: None,
    }
}

fn next_fetch(partition: &Partition) -> Option<FetchPosition> {
    fetch_on(partition, false)
}

fn fetch_on(partition: &Partition, is_new: bool) -> Option<FetchPosition> {
    let query = LinkQuery {
        partition: partition.id(),
        fetch: true,
        durable: false,
        is_new,
    };
    partition.link_reply(partition.status().leader?, query).fetch
}

/// Fetches, and applies a response with these batches from a leader whose log starts at
/// `log_start`.
fn fetched(partition: &Arc<Partition>, batches: Vec<Bytes>, log_start: u64) -> bool {
    let position = next_fetch(partition).expect("it fetches");
    let answer = FetchResult::Batches {
        batches: copied(batches),
        progress: LeaderProgress {
            high_watermark: Offset(log_start),
            log_start: Offset(log_start),
            ..LeaderProgress::default()
        },
    };
    partition.append_fetched(position.leader_epoch, answer).unwrap()
}

#[tokio::test]
async fn follower_pauses_on_full_disk_and_resumes() {
    let mut rig = Rig::new();
    let queued = Arc::new(RecordingLinks::default());
    rig.manager.connect(Arc::clone(&queued) as _);
    let id = rig.topic("t", 2, 2);
    let partition = rig.partition(id);
    // This disk is too full for produce requests, as the leader's may be. The follower still
    // replicates the data that the leader accepted.
    rig.disk.refuse(&[DiskUse::Produce]);
    assert!(fetched(&partition, Vec::new(), 0));

    rig.disk.refuse(&[DiskUse::Produce, DiskUse::Replication]);
    assert_eq!(next_fetch(&partition), None);
    assert!(partition.follows(broker(2)), "it stays on its leader's list");
    queued.0.lock().clear();
    rig.manager.resume_fetching();
    assert_eq!(*queued.0.lock(), [], "there is still no room");
    rig.disk.refuse(&[]);
    rig.manager.resume_fetching();
    assert_eq!(*queued.0.lock(), [(broker(2), id)]);
    assert!(next_fetch(&partition).is_some());
    rig.manager.resume_fetching();
    assert_eq!(queued.0.lock().len(), 1, "nothing is paused any more");
}

#[tokio::test]
async fn paused_followers_resume_only_as_space_allows() {
    let mut rig = Rig::new();
    let queued = Arc::new(RecordingLinks::default());
    rig.manager.connect(Arc::clone(&queued) as _);
    let ids = ["a", "b", "c"].map(|name| rig.topic(name, 2, 2));
    rig.disk.refuse(&[DiskUse::Replication]);
    for id in ids {
        let partition = rig.partition(id);
        assert!(fetched(&partition, Vec::new(), 0));
        assert_eq!(next_fetch(&partition), None);
    }
    queued.0.lock().clear();
    rig.disk.refuse(&[]);
    rig.disk.leave_room(2 * RESUME_BYTES);
    rig.manager.resume_fetching();
    assert_eq!(queued.0.lock().len(), 2);
    rig.manager.resume_fetching();
    assert_eq!(queued.0.lock().len(), 3, "the last one waits for its turn alone");
}

/// Replication of ordinary topics stops first, so that it cannot use up the disk space kept for
/// consumer groups.
#[tokio::test]
async fn offsets_topic_follower_pauses_last() {
    let mut rig = Rig::new();
    let queued = Arc::new(RecordingLinks::default());
    rig.manager.connect(Arc::clone(&queued) as _);
    let id = rig.topic("t", 2, 2);
    let groups = rig.topic("__consumer_offsets", 2, 2);
    let fetches = |id| next_fetch(&rig.partition(id)).is_some();
    assert_eq!(
        [id, groups].map(|id| fetched(&rig.partition(id), Vec::new(), 0)),
        [true, true]
    );
    rig.disk
        .refuse(&[DiskUse::Produce, DiskUse::Replication, DiskUse::Coordinator]);
    assert!(!fetches(id) && fetches(groups));
    queued.0.lock().clear();
    rig.manager.resume_fetching();
    assert_eq!(*queued.0.lock(), [], "there is still no room for it");
    rig.disk.refuse(&[DiskUse::Produce]);
    rig.manager.resume_fetching();
    assert_eq!(*queued.0.lock(), [(broker(2), id)]);
}

/// A follower with a full disk must still learn about deletions, because they are how it frees
/// space.
#[tokio::test]
async fn paused_follower_learns_deletions_from_each_leader() {
    let mut rig = Rig::new();
    let id = rig.topic("t", 2, 2);
    let partition = rig.partition(id);
    let at = |offset| vec![batch(1000).assign(Offset(offset), LeaderEpoch(0)).into_bytes()];
    fetched(&partition, at(0), 0);
    let log = || {
        let state = partition.state.lock();
        let log = state.replica().log();
        (log.log_start(), log.log_end())
    };
    assert_eq!(log(), (Offset(0), Offset(1)));
    rig.disk.refuse(&[DiskUse::Produce, DiskUse::Replication]);
    assert_eq!(next_fetch(&partition), None);
    assert!(
        fetch_on(&partition, true).is_some(),
        "a new stream has not heard it"
    );
    assert!(!fetched(&partition, at(1), 1), "it takes no batch");
    assert_eq!(log(), (Offset(1), Offset(1)), "but the log start");
    assert_eq!(next_fetch(&partition), None);
}

#[tokio::test]
async fn follower_rejects_corrupt_batches_and_respects_full_disk() {
    let mut rig = Rig::new();
    let id = rig.topic("t", 2, 2);
    let partition = rig.partition(id);
    let position = next_fetch(&partition).unwrap();
    let whole = batch(1000).assign(Offset(0), position.leader_epoch).into_bytes();
    let append = |bytes: Bytes| {
        let answer = FetchResult::Batches {
            batches: copied(vec![whole.clone(), bytes]),
            progress: LeaderProgress {
                high_watermark: Offset(0),
                log_start: Offset(0),
                ..LeaderProgress::default()
            },
        };
        partition.append_fetched(position.leader_epoch, answer)
    };
    let second = batch(1000).assign(Offset(1), position.leader_epoch).into_bytes();
    let mut damaged = second.to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    assert_matches!(append(damaged.into()), Err(FetchResponseError::Batch(_)));
    assert_eq!(
        next_fetch(&partition),
        Some(position),
        "nothing of the answer was appended"
    );
    // The follower also skips fetched batches that no longer fit, and then waits for space.
    rig.disk.refuse(&[DiskUse::Replication]);
    assert!(!append(second.clone()).unwrap());
    assert_eq!(next_fetch(&partition), None);
    rig.disk.refuse(&[]);
    let position = FetchPosition {
        is_prefix: true,
        ..position
    };
    assert_eq!(next_fetch(&partition), Some(position));
    assert!(append(second).unwrap());
    assert_eq!(next_fetch(&partition).unwrap().fetch_offset, Offset(2));
}

#[tokio::test]
async fn serving_watch_fires_on_images_and_session_changes() {
    let mut rig = Rig::new();
    let mut serving = rig.manager.watch_serving();
    let mut changed = || {
        let changed = serving.has_changed().unwrap();
        serving.mark_unchanged();
        changed
    };
    rig.topic("t", 1, 1);
    assert!(changed());
    assert!(!changed());
    // This image contains nothing new, but the broker's session may have started since.
    rig.apply();
    assert!(changed());
    rig.manager.fence();
    assert!(changed());
}

#[tokio::test]
async fn dropping_manager_drops_store() {
    let mut rig = Rig::new();
    let (lagging, replicated) = (rig.topic("lagging", 1, 2), rig.topic("replicated", 1, 1));
    for id in [lagging, replicated] {
        let produce = rig.produce(batch(10), Acks::None).await;
        let _appended = rig.manager.append(id, produce).unwrap();
    }
    let store = rig.store.upgrade().unwrap();
    while store.step_write() || store.step_sync() {}
    drop(store);
    assert_eq!(*rig.manager.context.ticking.lock(), [lagging]);
    assert_eq!(*rig.manager.context.to_checkpoint.lock(), [replicated]);
    let Rig { manager, store, .. } = rig;
    assert!(store.upgrade().is_some());
    drop(manager);
    assert!(store.upgrade().is_none());
}

/// Blocks the thread on which a partition reports its durable end. When dropped, sends the id of
/// the dropping thread.
struct BlockingLinks {
    reached: mpsc::Sender<()>,
    go_on: Mutex<mpsc::Receiver<()>>,
    dropped: mpsc::Sender<ThreadId>,
}

impl FollowerLinks for BlockingLinks {
    fn queue(&self, _: BrokerId, _: TopicIdPartition, work: LinkWork) {
        if work == LinkWork::Durable {
            self.reached.send(()).unwrap();
            self.go_on.lock().recv_timeout(TIMEOUT).unwrap();
        }
    }
}

impl Drop for BlockingLinks {
    fn drop(&mut self) {
        self.dropped.send(thread::current().id()).unwrap();
    }
}

/// Dropping a store joins its threads, so the store must not be dropped on one of those threads.
#[tokio::test]
async fn store_is_never_dropped_on_its_own_thread() {
    let mut rig = Rig::new();
    let (reached, has_reached) = mpsc::channel();
    let (may_go_on, go_on) = mpsc::channel();
    let (dropped, was_dropped) = mpsc::channel();
    rig.manager.connect(Arc::new(BlockingLinks {
        reached,
        go_on: Mutex::new(go_on),
        dropped,
    }));
    let id = rig.topic("t", 2, 2);
    let partition = rig.partition(id);
    let epoch = next_fetch(&partition).unwrap().leader_epoch;
    let fetched = FetchResult::Batches {
        batches: copied(vec![batch(10).assign(Offset(0), epoch).into_bytes()]),
        progress: LeaderProgress {
            high_watermark: Offset(0),
            log_start: Offset(0),
            ..LeaderProgress::default()
        },
    };
    assert!(partition.append_fetched(epoch, fetched).unwrap());
    drop(partition);
    let store = rig.store.upgrade().unwrap();
    let reporting = thread::spawn(move || while store.step_write() || store.step_sync() {});
    has_reached.recv_timeout(TIMEOUT).unwrap();
    drop(rig);
    may_go_on.send(()).unwrap();
    let dropper = was_dropped.recv_timeout(TIMEOUT).unwrap();
    assert_ne!(dropper, reporting.thread().id());
    reporting.join().unwrap();
}

/// R4: a new leader reports the latest offset only once the earlier records are committed.
#[tokio::test]
async fn serving_watch_fires_when_latest_offset_is_known() {
    let mut rig = Rig::new();
    let id = rig.topic("t", 1, 2);
    let produce = rig.produce(batch(10), Acks::None).await;
    let epoch = rig
        .manager
        .append(id, produce)
        .unwrap()
        .produced()
        .unwrap()
        .leader_epoch;
    let store = rig.store.upgrade().unwrap();
    while store.step_write() || store.step_sync() {}
    rig.lead_again(id);
    let partition = rig.partition(id);
    let latest = || partition.list_offset(&Party::Brokers, None, OffsetQuery::Latest, Isolation::Uncommitted);
    let refused = latest().await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::OffsetNotAvailable);
    let mut serving = rig.manager.watch_serving();
    rig.caught_up(id, 2, epoch, Offset(1));
    assert!(serving.has_changed().unwrap());
    serving.mark_unchanged();
    assert_eq!(latest().await.unwrap().offset, Offset(1));
}

#[tokio::test]
async fn delete_records_returns_once_deletion_is_irreversible() {
    let mut rig = Rig::new();
    let id = rig.topic("t", 1, 1);
    let partition = rig.partition(id);
    let store = rig.store.upgrade().unwrap();
    let settle = || while store.step_write() || store.step_sync() {};
    for _ in 0..3 {
        let produce = rig.produce(batch(10), Acks::None).await;
        let _appended = rig.manager.append(id, produce).unwrap();
    }
    settle();
    let delete = |before| partition.delete_records(None, Some(Offset(before)), false, TIMEOUT);
    assert_eq!(delete(4).await.unwrap_err().code, ErrorCode::OffsetOutOfRange);
    let mut deleting = std::pin::pin!(delete(2));
    assert!(futures::poll!(&mut deleting).is_pending(), "nothing is synced");
    assert_eq!(partition.status().log_start, Offset(2));
    settle();
    assert_eq!(deleting.await.unwrap().log_start, Offset(2));
    assert_eq!(
        delete(1).await.unwrap().log_start,
        Offset(2),
        "it is gone already"
    );

    let mut late = std::pin::pin!(partition.delete_records(None, None, false, TIMEOUT));
    assert!(futures::poll!(&mut late).is_pending());
    rig.delete(id);
    assert_eq!(late.await.unwrap_err().code, ErrorCode::UnknownTopicOrPartition);
}
