//! openraft's storage test suite, plus tests of durability across a reopening, which the suite does
//! not cover.

#[cfg(feature = "failpoints")]
mod crash;

use std::assert_matches;

use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftLogReader, RaftSnapshotBuilder};
use tempfile::TempDir;
use tidelog_cluster::command::InitCluster;
use tidelog_cluster::{Command, FeatureLevel, MetadataIndex};
use tidelog_storage::rocks::SyncMark;
use tidelog_types::{BrokerId, ClusterId, DirectoryId};

use super::keys::{RAFT, RaftKey};
use super::*;
use crate::codec::command;
use crate::raft_types::{EncodedCommand, Entry, LogId, TypeConfig, Vote};

fn owner() -> Owner {
    Owner {
        broker: BrokerId::new(1).unwrap(),
        directory: DirectoryId::from_slice(&[7; 16]).unwrap(),
        cluster: None,
    }
}

async fn open(path: &Path) -> Result<Stores, DbError> {
    super::open(path, &owner()).await
}

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), openraft::StorageError<TypeConfig>> {
        let folder = tempfile::tempdir().unwrap();
        let stores = open(folder.path()).await.unwrap();
        Ok((folder, stores.log.unguarded(), stores.state))
    }
}

#[tokio::test]
async fn openrafts_storage_suite_passes() {
    Suite::test_all(Builder).await.unwrap();
}

fn log_id(index: u64) -> LogId {
    crate::raft_types::log_id(1, 7, index)
}

fn name_cluster(index: u64) -> Entry {
    let init = InitCluster {
        cluster_id: ClusterId::from_slice(&[index as u8; 16]).unwrap(),
        feature_level: FeatureLevel::NEWEST,
    };
    let command = EncodedCommand(command::to_bytes(&Command::InitCluster(init)));
    Entry {
        log_id: log_id(index),
        payload: EntryPayload::Normal(command),
    }
}

#[tokio::test]
async fn vote_log_and_state_survive_reopening() {
    let folder = tempfile::tempdir().unwrap();
    {
        let mut stores = open(folder.path()).await.unwrap();
        stores.log.save_vote(&Vote::new(3, 7)).await.unwrap();
        stores
            .log
            .blocking_append((0..=5).map(name_cluster))
            .await
            .unwrap();
        stores.log.save_committed(Some(log_id(4))).await.unwrap();
        stores.state.apply_all((0..=2).map(name_cluster)).await.unwrap();
    }
    let mut stores = open(folder.path()).await.unwrap();
    assert_eq!(
        stores.log.read_vote().await.unwrap(),
        Some(Vote::new(3, 7)),
        "M30"
    );
    assert_eq!(stores.log.read_committed().await.unwrap(), Some(log_id(4)));
    assert_eq!(
        stores.log.get_log_state().await.unwrap().last_log_id,
        Some(log_id(5))
    );
    assert_eq!(stores.log.try_get_log_entries(2..4).await.unwrap().len(), 2);
    assert_eq!(stores.state.applied_state().await.unwrap().0, Some(log_id(2)));
    let image = stores.state.published().images.borrow().clone();
    assert_eq!(image.cluster_id, ClusterId::from_slice(&[0; 16]));
    assert_eq!(
        image.index,
        MetadataIndex(0),
        "the second command changed nothing"
    );
}

/// Users and rules survive restarts and snapshots (SEC6).
#[tokio::test]
async fn security_survives_reopening_and_snapshot() {
    use tidelog_cluster::security::Edit;

    use crate::codec::security::tests::{alter, edits};

    let entry = |index, edits| Entry {
        log_id: log_id(index),
        payload: EntryPayload::Normal(EncodedCommand(command::to_bytes(&alter(edits)))),
    };
    let image = |stores: &Stores| stores.state.published().images.borrow().clone();
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let deletion = vec![Edit::DeleteUser("ada".parse().unwrap())];
    for (entries, rules) in [
        (vec![name_cluster(0), entry(1, edits())], 2),
        (vec![entry(2, deletion)], 1),
    ] {
        let mut stores = open(folder.path()).await.unwrap();
        stores.log.save_vote(&Vote::new(3, 7)).await.unwrap();
        stores.log.blocking_append(entries.clone()).await.unwrap();
        stores.state.apply_all(entries).await.unwrap();
        let applied = image(&stores);
        assert_eq!(applied.security.rules(None).count(), rules);
        drop(stores);
        let mut stores = open(folder.path()).await.unwrap();
        assert_eq!(image(&stores), applied);
        let built = stores
            .state
            .get_snapshot_builder()
            .await
            .build_snapshot()
            .await
            .unwrap();
        let mut follower = open(other.path()).await.unwrap();
        follower
            .state
            .install_snapshot(&built.meta, built.snapshot)
            .await
            .unwrap();
        assert_eq!(image(&follower), applied);
    }
}

#[tokio::test]
async fn snapshot_ahead_of_state_is_loaded_on_open() {
    let ahead = tempfile::tempdir().unwrap();
    let behind = tempfile::tempdir().unwrap();
    {
        let mut stores = open(ahead.path()).await.unwrap();
        stores.state.apply_all((1..=3).map(name_cluster)).await.unwrap();
        stores
            .state
            .get_snapshot_builder()
            .await
            .build_snapshot()
            .await
            .unwrap();
        let mut stores = open(behind.path()).await.unwrap();
        // Save a vote first, as a real node does before it receives a snapshot from a leader.
        stores.log.save_vote(&Vote::new(1, 7)).await.unwrap();
    }
    // Simulate a crash between the snapshot's rename and the write of the state.
    std::fs::copy(
        ahead.path().join("snapshots/current.snapshot"),
        behind.path().join("snapshots/current.snapshot"),
    )
    .unwrap();
    let mut stores = open(behind.path()).await.unwrap();
    assert_eq!(stores.state.applied_state().await.unwrap().0, Some(log_id(3)));
    assert!(stores.state.published().images.borrow().cluster_id.is_some());
}

#[tokio::test]
async fn damaged_snapshot_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let mut stores = open(folder.path()).await.unwrap();
    stores.log.save_vote(&Vote::new(1, 7)).await.unwrap();
    drop(stores);
    std::fs::write(
        folder.path().join("snapshots/current.snapshot"),
        b"TDLGMET1 and nonsense",
    )
    .unwrap();
    let Err(DbError::Snapshot(why)) = open(folder.path()).await else {
        panic!("damage was taken for a snapshot")
    };
    assert!(why.contains("checksum"), "{why}");
}

#[tokio::test]
async fn m30_folder_that_lost_vote_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    drop(open(folder.path()).await.unwrap());
    drop(
        open(folder.path())
            .await
            .expect("a node that never voted may come back"),
    );
    let adopted = Owner {
        cluster: ClusterId::from_slice(&[1; 16]),
        ..owner()
    };
    for _ in 0..2 {
        let refused = super::open(folder.path(), &adopted)
            .await
            .map(|_| ())
            .unwrap_err();
        assert_matches!(refused, DbError::Lost { .. }, "{refused}");
    }
    // A leftover snapshot is enough to prove that the database was lost.
    std::fs::write(folder.path().join("snapshots/current.snapshot"), b"any").unwrap();
    let refused = open(folder.path()).await.map(|_| ()).unwrap_err();
    assert_matches!(refused, DbError::Lost { .. }, "{refused}");
    std::fs::remove_file(folder.path().join("snapshots/current.snapshot")).unwrap();
    // A leftover sync mark is enough to prove that the database was lost.
    std::fs::remove_dir_all(folder.path().join("db")).unwrap();
    let refused = open(folder.path()).await.map(|_| ()).unwrap_err();
    assert_matches!(refused, DbError::Lost { .. }, "{refused}");
}

#[tokio::test]
async fn foreign_database_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    drop(open(folder.path()).await.unwrap());
    let others = [
        Owner {
            broker: BrokerId::new(2).unwrap(),
            ..owner()
        },
        Owner {
            directory: DirectoryId::from_slice(&[8; 16]).unwrap(),
            ..owner()
        },
    ];
    for other in others {
        let refused = super::open(folder.path(), &other).await.map(|_| ()).unwrap_err();
        assert_matches!(refused, DbError::Foreign { .. }, "{refused}");
    }
    drop(open(folder.path()).await.unwrap());
}

/// The sync mark records the last synced sequence number. A database that ends before that number
/// is refused.
#[tokio::test]
async fn lost_synced_writes_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let mut stores = open(folder.path()).await.unwrap();
    stores.log.save_vote(&Vote::new(3, 7)).await.unwrap();
    drop(stores);
    let wal = std::fs::read_dir(folder.path().join("db"))
        .unwrap()
        .map(|file| file.unwrap().path())
        .filter(|path| path.extension().is_some_and(|end| end == "log"))
        .max()
        .unwrap();
    let file = std::fs::OpenOptions::new().write(true).open(&wal).unwrap();
    file.set_len(file.metadata().unwrap().len() - 3).unwrap();
    for _ in 0..2 {
        let refused = open(folder.path()).await.map(|_| ()).unwrap_err();
        assert_matches!(refused, DbError::LostWrites { .. }, "{refused}");
    }
    std::fs::remove_file(folder.path().join("mark")).unwrap();
    let refused = open(folder.path()).await.map(|_| ()).unwrap_err();
    assert_matches!(refused, DbError::NoMark(_), "{refused}");
}

#[tokio::test]
async fn log_with_gap_is_refused() {
    for (damage, gap) in [
        (RaftKey::Log(3), (3, 3)),
        (RaftKey::Log(5), (5, 5)),
        (RaftKey::Log(0), (0, 0)),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let mut stores = open(folder.path()).await.unwrap();
        let mut log = stores.log.clone();
        log.blocking_append((0..=5).map(name_cluster)).await.unwrap();
        log.save_committed(Some(log_id(5))).await.unwrap();
        stores.state.apply_all((0..=1).map(name_cluster)).await.unwrap();
        drop((stores, log));
        drop(open(folder.path()).await.expect("it is whole"));
        let db = Db::open(folder.path(), CancellationToken::new()).unwrap();
        let mut batch = rocksdb::WriteBatch::default();
        batch.delete_cf(&db.family(RAFT), damage.bytes());
        db.write(batch, true).await.unwrap();
        drop(db);
        let refused = open(folder.path()).await.map(|_| ()).unwrap_err();
        assert_matches!(refused, DbError::Gap { from, to, .. } if (from, to) == gap,
            "{refused}");
        assert!(refused.is_lasting());
    }
}

/// A restarted leader's disk may have been rolled back, so it must not resume leading.
#[tokio::test]
async fn m27_restart_keeps_vote_but_not_leadership() {
    let folder = tempfile::tempdir().unwrap();
    let mut stores = open(folder.path()).await.unwrap();
    stores.log.save_vote(&Vote::new_committed(3, 7)).await.unwrap();
    drop(stores);
    let mut stores = open(folder.path()).await.unwrap();
    assert_eq!(stores.log.read_vote().await.unwrap(), Some(Vote::new(3, 7)));
}

#[tokio::test]
async fn m26_conflict_with_applied_entry_is_detected() {
    let folder = tempfile::tempdir().unwrap();
    let mut stores = open(folder.path()).await.unwrap();
    let entries = || (0..=5).map(name_cluster);
    stores.log.blocking_append(entries()).await.unwrap();
    stores.state.apply_all(entries().take(4)).await.unwrap();
    let of_term = |term, index| crate::raft_types::log_id(term, 7, index);
    stores.agreement.check((0..=5).map(log_id)).unwrap();
    stores
        .agreement
        .check([of_term(2, 4)])
        .expect("it is not applied");
    let refused = stores.agreement.check([log_id(2), of_term(2, 3)]).unwrap_err();
    assert_matches!(
        refused,
        DbError::Contradicted {
            index: 3,
            own: 1,
            other: 2
        },
        "{refused}"
    );
}

#[tokio::test]
async fn mark_is_exact_after_clean_close() {
    let folder = tempfile::tempdir().unwrap();
    let mut stores = open(folder.path()).await.unwrap();
    for term in 1..=20 {
        stores.log.save_vote(&Vote::new(term, 7)).await.unwrap();
    }
    drop(stores);
    let mark = SyncMark::open(&folder.path().join("mark")).unwrap();
    assert_eq!(mark.sequence(), 21, "whose it is, and twenty votes");
}

/// The state machine's task writes an installed snapshot while Raft is already purging the log.
#[tokio::test]
async fn m27_purge_waits_for_durable_snapshot() {
    let folder = tempfile::tempdir().unwrap();
    let mut stores = open(folder.path()).await.unwrap();
    stores
        .log
        .blocking_append((1..=5).map(name_cluster))
        .await
        .unwrap();
    stores.state.apply_all((1..=3).map(name_cluster)).await.unwrap();
    let mut log = stores.log.clone();
    let mut purge = Box::pin(log.purge(log_id(3)));
    assert!(futures_pending(&mut purge).await, "there is no snapshot yet");
    assert_eq!(stores.log.try_get_log_entries(1..6).await.unwrap().len(), 5);
    let snapshot = stores
        .state
        .get_snapshot_builder()
        .await
        .build_snapshot()
        .await
        .unwrap();
    purge.await.unwrap();
    assert_eq!(stores.log.try_get_log_entries(1..6).await.unwrap().len(), 2);

    // If installing a snapshot fails, the log purge that waits for that snapshot fails too.
    let mut log = stores.log.clone();
    let mut purge = Box::pin(log.purge(log_id(5)));
    assert!(futures_pending(&mut purge).await);
    let damaged = bytes::Bytes::from_static(&[1, 2, 3]);
    stores
        .state
        .install_snapshot(&snapshot.meta, damaged)
        .await
        .unwrap_err();
    purge.await.unwrap_err();
    assert_eq!(stores.log.try_get_log_entries(4..6).await.unwrap().len(), 2);
}

/// True if `future` is still pending after all ready work has run.
async fn futures_pending<T>(future: &mut (impl Future<Output = T> + Unpin)) -> bool {
    tokio::time::timeout(std::time::Duration::from_millis(100), future)
        .await
        .is_err()
}
