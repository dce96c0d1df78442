//! Tests of disks that were rolled back: restored from backups of different ages, or missing their
//! last writes.

use super::*;

/// Copies of stopped brokers' folders.
struct Copies(BTreeMap<BrokerId, TempDir>);

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

impl Group {
    /// Stops all brokers and copies their folders.
    async fn stop_and_copy(&mut self) -> Copies {
        let mut copies = BTreeMap::new();
        for broker in 1..=3 {
            self.stop(broker).await;
            let folder = tempfile::tempdir().unwrap();
            copy(self.disks[&id(broker)].folder.path(), folder.path());
            copies.insert(id(broker), folder);
        }
        Copies(copies)
    }

    /// Replaces a broker's folder with its copy.
    fn roll_back(&mut self, broker: u32, copies: &mut Copies) {
        let folder = copies.0.remove(&id(broker)).unwrap();
        self.disks.get_mut(&id(broker)).unwrap().folder = folder;
    }

    async fn start_all(&mut self) {
        for broker in 1..=3 {
            self.start(broker).await;
        }
    }
}

async fn led() -> (Group, u32) {
    let mut group = Group::new(3, 3);
    // Avoid snapshots, which would overwrite a node's whole state.
    group.raft = RaftConfig::default();
    group.start_all().await;
    group.register(1, 10).await;
    let leader = group.leader().await;
    (group, leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn m27_rolled_back_leader_yields_to_longer_log() {
    let (mut group, leader) = led().await;
    let mut copies = group.stop_and_copy().await;
    group.start_all().await;
    for broker in 11..=15 {
        group.register(1, broker).await;
    }
    for broker in 1..=3 {
        group.stop(broker).await;
    }
    group.roll_back(leader, &mut copies);
    group.start_all().await;
    group.register(leader, 16).await;
    let known: Vec<_> = group.node(leader).image().brokers.keys().copied().collect();
    assert_eq!(known, (10..=16).map(id).collect::<Vec<_>>());
    for other in 1..=3 {
        group.agrees(other, leader).await;
    }
    group.shutdown().await;
}

/// If a majority has lost log entries, it continues without them after a while. A node that returns
/// later with those entries must stop, rather than keep running with different metadata.
#[tokio::test(flavor = "multi_thread")]
async fn m26_node_with_diverged_log_stops_with_error() {
    let (mut group, leader) = led().await;
    let mut copies = group.stop_and_copy().await;
    group.start_all().await;
    for broker in 11..=13 {
        group.register(1, broker).await;
        group.register(2, broker).await;
        group.register(3, broker).await;
    }
    for broker in 1..=3 {
        group.stop(broker).await;
    }
    let late = group
        .disks
        .keys()
        .map(|id| id.get())
        .find(|id| *id != leader)
        .unwrap();
    let early: Vec<_> = (1..=3).filter(|broker| *broker != late).collect();
    for broker in &early {
        group.roll_back(*broker, &mut copies);
        group.start(*broker).await;
    }
    for broker in 21..=29 {
        group.register(early[0], broker).await;
    }
    group.start(late).await;
    let failed = tokio::time::timeout(DEADLINE, group.node(late).failed()).await;
    let why = failed.expect("it stops");
    assert!(why.contains("metadata log diverged at index"), "{why}");
    group.shutdown().await;
}
