//! Tests of group coordinators on an in-memory log. Each test controls the log's replication,
//! errors and leadership.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use tidelog_fair::Resources;
use tidelog_group::{
    AssignorName, Command, CommitFailure, Effect, GroupConfig, Join, MemberEpoch, MemberId, OffsetToCommit,
    Subscription, Topics,
};
use tidelog_record::{BatchBuilder, Compression, NewRecord};
use tidelog_types::{
    ErrorCode, GroupId, LeaderEpoch, Offset, PartitionIndex, Refusal, coordinator_partition,
};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::GroupKind;
use super::handle::{Groups, MemberStream};
use super::testing::topics;
use crate::coordinator::memory_log::MemoryLog;
use crate::coordinator::{Runtime, StateLog as _};
use crate::service::Caller;
use crate::service::groups::GroupService;

/// Longest wait for a condition before a test fails.
const TIMEOUT: Duration = Duration::from_secs(10);

struct Rig {
    log: Arc<MemoryLog>,
    groups: Groups<MemoryLog>,
    topics: watch::Sender<Arc<Topics>>,
    group: GroupId,
    partition: PartitionIndex,
}

impl Rig {
    fn new() -> Self {
        Self::with(GroupConfig::default())
    }

    fn with(config: GroupConfig) -> Self {
        let log = MemoryLog::new();
        let (topics, view) = watch::channel(topics(&[("orders", 3)]));
        let groups = Groups::new(Runtime::new(
            GroupKind { config },
            Arc::clone(&log),
            view,
            TaskTracker::new(),
            CancellationToken::new(),
        ));
        let group: GroupId = "inventory".parse().unwrap();
        let partition = coordinator_partition(&group);
        Self {
            log,
            groups,
            topics,
            group,
            partition,
        }
    }

    async fn serving() -> Self {
        let rig = Self::new();
        rig.elect(1);
        rig.served().await;
        rig
    }

    fn service(&self) -> GroupService<MemoryLog> {
        GroupService::new(self.groups.clone(), Arc::new(Arc::default), &Resources::default())
    }

    fn elect(&self, epoch: u32) {
        let start = self.log.elect(self.partition, epoch);
        self.groups
            .runtime()
            .lead(self.partition, LeaderEpoch(epoch), start);
    }

    async fn served(&self) {
        let served = async {
            while self.groups.runtime().shard(self.partition).is_err() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, served)
            .await
            .expect("the shard never served");
    }

    async fn join(&self, member: &str) -> (MemberStream, mpsc::Receiver<Effect>) {
        let join = Join {
            group: self.group.clone(),
            member: member.parse().unwrap(),
            epoch: MemberEpoch::NONE,
            instance_id: None,
            subscription: Subscription::new(["orders".parse().unwrap()].into(), None, AssignorName::Uniform)
                .unwrap(),
            owned: std::collections::BTreeSet::new(),
            client_id: "test".to_owned(),
            client_host: String::new(),
            max_poll_interval: Duration::ZERO,
            uses_lease: true,
        };
        let mut session = self.groups.join(join, None).await.unwrap();
        let events = session.take_events().unwrap();
        (session, events)
    }

    fn commit(&self, group: &str, offset: u64) -> JoinHandle<Result<Vec<CommitFailure>, Refusal>> {
        self.commit_as(group, None, offset)
    }

    fn commit_as(
        &self,
        group: &str,
        member: Option<(MemberId, MemberEpoch)>,
        offset: u64,
    ) -> JoinHandle<Result<Vec<CommitFailure>, Refusal>> {
        let (groups, group) = (self.service(), group.parse().unwrap());
        let offsets = vec![offset_to_commit(offset)];
        tokio::spawn(async move {
            let commit = groups
                .commit(&Caller::test(), &group, member, None, offsets)
                .await?;
            groups.committed(&group, commit, TIMEOUT).await
        })
    }

    async fn committed(&self) -> Result<Option<u64>, ErrorCode> {
        let offsets = self
            .service()
            .offsets(&Caller::test(), self.group.clone(), None, None)
            .await;
        let offsets = offsets.map_err(|error| error.code)?;
        Ok(offsets.committed.first().map(|found| found.committed.offset.0))
    }

    async fn appended_past(&self, end: Offset) {
        while self.log.end(self.partition) <= end {
            tokio::task::yield_now().await;
        }
    }
}

fn offset_to_commit(offset: u64) -> OffsetToCommit {
    OffsetToCommit {
        topic_id: None,
        topic: "orders".parse().unwrap(),
        partition: PartitionIndex(0),
        offset: Some(Offset(offset)),
        is_beginning: false,
        is_copy: false,
        leader_epoch: None,
        metadata: String::new(),
    }
}

async fn next(events: &mut mpsc::Receiver<Effect>) -> Effect {
    tokio::time::timeout(TIMEOUT, events.recv())
        .await
        .expect("no event came")
        .expect("the stream ended")
}

#[tokio::test]
async fn non_leader_is_not_coordinator() {
    let rig = Rig::new();
    assert_eq!(rig.committed().await, Err(ErrorCode::NotCoordinator));
    rig.elect(1);
    rig.served().await;
    assert_eq!(rig.committed().await, Ok(None));
    rig.groups.runtime().resign(rig.partition);
    assert_eq!(rig.committed().await, Err(ErrorCode::NotCoordinator));
}

/// A new coordinator serves only after it has replayed the log up to the start offset of its leader
/// epoch (LESO), and the high watermark has reached that offset.
#[tokio::test]
async fn new_leader_serves_after_earlier_records_replicate() {
    let rig = Rig::serving().await;
    for offset in 1..=20 {
        assert_eq!(rig.commit("inventory", offset).await.unwrap(), Ok(vec![]));
    }
    rig.log.hold(rig.partition);
    let end = rig.log.end(rig.partition);
    let unanswered = rig.commit("inventory", 21);
    rig.appended_past(end).await;
    rig.elect(2);
    assert_eq!(
        unanswered.await.unwrap().unwrap_err().code,
        ErrorCode::NotCoordinator
    );
    assert_eq!(rig.committed().await, Err(ErrorCode::CoordinatorLoadInProgress));
    rig.log.release(rig.partition);
    rig.served().await;
    assert_eq!(rig.committed().await, Ok(Some(21)));
}

#[tokio::test]
async fn next_leader_has_full_state_after_trim() {
    let rig = Rig::with(GroupConfig {
        min_log_bytes: 4096,
        ..GroupConfig::default()
    });
    rig.elect(1);
    rig.served().await;
    // Two groups on this coordinator: one commits once, the other keeps committing.
    let mut names = (0..).map(|number| format!("billing-{number}"));
    let is_here = |name: &String| coordinator_partition(&name.parse().unwrap()) == rig.partition;
    let other = names.find(is_here).unwrap();
    assert_eq!(rig.commit(&other, 7).await.unwrap(), Ok(vec![]));
    for offset in 1..=1000 {
        assert_eq!(rig.commit("inventory", offset).await.unwrap(), Ok(vec![]));
    }
    let left: u64 = rig
        .log
        .batches(rig.partition)
        .iter()
        .map(|batch| batch.info().offset_count())
        .sum();
    assert!(left < 200, "{left} records of more than 1,000 are left");

    rig.elect(2);
    rig.served().await;
    assert_eq!(rig.committed().await, Ok(Some(1000)));
    let offsets = rig
        .service()
        .offsets(&Caller::test(), other.parse().unwrap(), None, None)
        .await
        .unwrap();
    assert_eq!(offsets.committed[0].committed.offset, Offset(7));
}

#[tokio::test]
async fn unreplicated_commit_times_out() {
    let rig = Rig::serving().await;
    rig.log.hold(rig.partition);
    let within = Duration::from_millis(50);
    let offsets = vec![offset_to_commit(1)];
    let commit = rig
        .service()
        .commit(&Caller::test(), &rig.group, None, None, offsets)
        .await;
    let refused = rig
        .service()
        .committed(&rig.group, commit.unwrap(), within)
        .await
        .unwrap_err();
    assert_eq!(refused.code, ErrorCode::RequestTimedOut);
    assert!(refused.message.contains("50 ms"), "{}", refused.message);
}

/// G12: reads return only state that cannot be lost.
#[tokio::test]
async fn unreplicated_commit_is_neither_acknowledged_nor_read() {
    let rig = Rig::serving().await;
    assert_eq!(rig.commit("inventory", 1).await.unwrap(), Ok(vec![]));
    rig.log.hold(rig.partition);
    let end = rig.log.end(rig.partition);
    let lost = rig.commit("inventory", 2);
    rig.appended_past(end).await;
    assert_eq!(rig.committed().await, Ok(Some(1)));
    assert!(!lost.is_finished());
    rig.log.truncate(rig.partition);
    rig.elect(2);
    rig.served().await;
    assert_eq!(rig.committed().await, Ok(Some(1)));
    assert_eq!(lost.await.unwrap().unwrap_err().code, ErrorCode::NotCoordinator);
}

#[tokio::test]
async fn appends_are_pipelined() {
    let rig = Rig::serving().await;
    rig.log.hold(rig.partition);
    let end = rig.log.end(rig.partition);
    let first = rig.commit("inventory", 1);
    rig.appended_past(end).await;
    let end = rig.log.end(rig.partition);
    // The second commit is appended while the first still waits for replication.
    let second = rig.commit("inventory", 2);
    rig.appended_past(end).await;
    assert!(!first.is_finished());
    rig.log.release(rig.partition);
    assert_eq!(
        (first.await.unwrap(), second.await.unwrap()),
        (Ok(vec![]), Ok(vec![]))
    );
    assert_eq!(rig.committed().await, Ok(Some(2)));
}

#[tokio::test]
async fn refused_append_changes_nothing_and_is_retriable() {
    let rig = Rig::serving().await;
    rig.log.refuse(rig.partition, Some(ErrorCode::NotEnoughReplicas));
    let refused = rig.commit("inventory", 1).await.unwrap().unwrap_err();
    assert_eq!(refused.code, ErrorCode::CoordinatorNotAvailable);
    assert!(refused.code.is_retriable());
    let (_session, mut events) = rig.join("a").await;
    assert_matches!(next(&mut events).await, Effect::End { error: Some(e), .. } if e.code.is_retriable());
    rig.log.refuse(rig.partition, None);
    assert_eq!(rig.committed().await, Ok(None));
    assert_eq!(rig.commit("inventory", 2).await.unwrap(), Ok(vec![]));
    assert_eq!(rig.committed().await, Ok(Some(2)));
}

#[tokio::test]
async fn losing_leadership_ends_every_stream() {
    let rig = Rig::serving().await;
    let (_session, mut events) = rig.join("a").await;
    assert_matches!(next(&mut events).await, Effect::Joined { .. });
    assert_matches!(next(&mut events).await, Effect::Assign { .. });
    rig.groups.runtime().resign(rig.partition);
    let end = next(&mut events).await;
    assert_matches!(end, Effect::End { error: Some(e), .. } if e.code == ErrorCode::NotCoordinator);
    assert_eq!(events.recv().await, None);
}

/// The broker was deposed or isolated, but its shard was not notified. The shard must not serve
/// stale state.
#[tokio::test]
async fn deposed_coordinator_refuses_without_notification() {
    let rig = Rig::serving().await;
    rig.commit("inventory", 1).await.unwrap().unwrap();
    rig.log.elect(rig.partition, 2);
    assert_eq!(rig.committed().await, Err(ErrorCode::NotCoordinator));
}

#[tokio::test]
async fn added_partitions_are_pushed_to_members() {
    let rig = Rig::serving().await;
    let (_session, mut events) = rig.join("a").await;
    next(&mut events).await;
    next(&mut events).await;
    rig.topics.send_replace(topics(&[("orders", 5)]));
    let pushed = next(&mut events).await;
    assert_matches!(pushed, Effect::Assign { partitions, .. } if partitions.len() == 5);
}

#[tokio::test]
async fn disconnected_stream_keeps_its_member() {
    let rig = Rig::serving().await;
    let (session, mut events) = rig.join("a").await;
    next(&mut events).await;
    session.send(|stream| Command::Disconnected { stream }).await;
    let described = rig
        .groups
        .read(&rig.group, |groups, id| groups.describe(id, 0))
        .await
        .unwrap();
    assert_eq!(described.members.len(), 1);
}

#[tokio::test]
async fn member_dying_during_push_is_removed_soon() {
    let rig = Rig::with(GroupConfig {
        lease: Duration::ZERO,
        ..GroupConfig::default()
    });
    rig.elect(1);
    rig.served().await;
    let (session, mut events) = rig.join("a").await;
    next(&mut events).await;
    drop(events);
    // The coordinator sends the heartbeat response to the closed stream before it learns that the
    // connection is broken.
    let epoch = MemberEpoch(1);
    assert!(session.send(|stream| Command::Heartbeat { stream, epoch }).await);
    rig.commit("inventory", 5).await.unwrap().unwrap_err();
    session.send(|stream| Command::Broken { stream }).await;
    let removed = async {
        let describe = || rig.groups.read(&rig.group, |groups, id| groups.describe(id, 0));
        while describe().await.is_ok_and(|group| !group.members.is_empty()) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, removed)
        .await
        .expect("the member was given a whole session");
}

#[tokio::test]
async fn next_coordinator_fences_by_member_epoch() {
    let rig = Rig::serving().await;
    let (_session, mut events) = rig.join("a").await;
    next(&mut events).await;
    rig.elect(2);
    rig.served().await;
    let member = |epoch| Some(("a".parse().unwrap(), MemberEpoch(epoch)));
    assert_eq!(
        rig.commit_as("inventory", member(1), 5).await.unwrap(),
        Ok(vec![])
    );
    let fenced = rig
        .commit_as("inventory", member(2), 6)
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(fenced.code, ErrorCode::FencedMemberEpoch);
    assert_eq!(rig.committed().await, Ok(Some(5)));
}

/// A newly elected broker learns that it is the leader before it is allowed to serve. The
/// coordinator must keep retrying in between.
#[tokio::test]
async fn transient_load_failure_is_retried() {
    let rig = Rig::serving().await;
    assert_eq!(rig.commit("inventory", 7).await.unwrap(), Ok(vec![]));
    rig.log.fail_reads(
        rig.partition,
        vec![
            ErrorCode::StorageError,
            ErrorCode::OffsetNotAvailable,
            ErrorCode::NotLeaderOrFollower,
        ],
    );
    rig.elect(2);
    assert_eq!(rig.committed().await, Err(ErrorCode::CoordinatorLoadInProgress));
    rig.served().await;
    assert_eq!(rig.committed().await, Ok(Some(7)));
}

#[tokio::test]
async fn temporary_fence_only_interrupts_coordinator() {
    let rig = Rig::serving().await;
    assert_eq!(rig.commit("inventory", 1).await.unwrap(), Ok(vec![]));
    rig.log.hold(rig.partition);
    let end = rig.log.end(rig.partition);
    let unanswered = rig.commit("inventory", 2);
    rig.appended_past(end).await;
    rig.log.fence(rig.partition, true);
    let error = unanswered.await.unwrap().unwrap_err();
    assert!(error.code.is_retriable(), "{error}");
    assert_eq!(rig.committed().await, Err(ErrorCode::CoordinatorLoadInProgress));
    rig.log.fence(rig.partition, false);
    rig.log.release(rig.partition);
    rig.served().await;
    // Records appended before the broker was fenced are part of the reloaded state, even though
    // they come after the offset at which it became leader.
    assert_eq!(rig.committed().await, Ok(Some(2)));
    assert_eq!(rig.commit("inventory", 3).await.unwrap(), Ok(vec![]));
    assert_eq!(rig.committed().await, Ok(Some(3)));
}

#[tokio::test]
async fn broker_that_stays_fenced_sends_clients_elsewhere() {
    let rig = Rig::serving().await;
    assert_eq!(rig.commit("inventory", 1).await.unwrap(), Ok(vec![]));
    rig.log.fence(rig.partition, true);
    assert_eq!(rig.committed().await, Err(ErrorCode::NotCoordinator));
    assert_eq!(rig.committed().await, Err(ErrorCode::CoordinatorLoadInProgress));
    let redirected = async {
        while rig.committed().await != Err(ErrorCode::NotCoordinator) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, redirected).await.unwrap();
    rig.log.fence(rig.partition, false);
    rig.served().await;
    assert_eq!(rig.committed().await, Ok(Some(1)));
}

/// G12: when several requests are queued together, the coordinator checks before each one that the
/// broker may still serve.
#[tokio::test]
async fn g12_read_after_fenced_commit_is_refused() {
    let rig = Rig::serving().await;
    assert_eq!(rig.commit("inventory", 1).await.unwrap(), Ok(vec![]));
    rig.log.fence_by_append(rig.partition);
    let (service, caller) = (rig.service(), Caller::test());
    let commit = service.commit(&caller, &rig.group, None, None, vec![offset_to_commit(2)]);
    let commit = service.committed(&rig.group, commit.await.unwrap(), TIMEOUT);
    let (committed, read) = tokio::join!(commit, rig.committed());
    assert!(committed.unwrap_err().code.is_retriable());
    let error = read.expect_err("what is read may be another leader's past");
    assert!(error.is_retriable(), "{error}");
}

#[tokio::test]
async fn corrupt_record_stops_load() {
    let rig = Rig::new();
    let mut batch = BatchBuilder::new(Compression::None);
    batch
        .append(NewRecord::new(0, Some(&[0xff]), Some(&[1])))
        .unwrap();
    rig.log.elect(rig.partition, 1);
    rig.log
        .append(rig.partition, LeaderEpoch(1), batch.build(None).unwrap())
        .await
        .unwrap();
    rig.elect(2);
    let refused = async {
        while rig.committed().await != Err(ErrorCode::NotCoordinator) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, refused)
        .await
        .expect("a damaged log was served");
}
