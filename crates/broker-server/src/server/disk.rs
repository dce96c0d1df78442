//! Free disk space, which is measured periodically and checked on every append.
//!
//! *Room* is the measured free space, minus the space that the store still needs for accepted data
//! ([`Space::owed_bytes`]), minus the writes admitted since that measurement. The last term keeps a
//! fast producer from using up the reserve between two measurements. As the room shrinks, it
//! crosses four thresholds:
//!
//! ```text
//! 1. At the full reserve, produce requests are refused.
//! 2. At 1/2 of the reserve, followers of ordinary topics stop fetching.
//! 3. At 3/8 of the reserve, consumer groups' writes are refused.
//! 4. At 1/4 of the reserve, all followers stop fetching.
//! ```
//!
//! A filesystem can also run out of inodes. The last [`RESERVE_FILES`] inodes count as the reserve,
//! with the same thresholds.
//!
//! The space below the last threshold is for metadata, checkpoints, deletions and compactions.
//! These writes are never checked, because they are small or free up space.

pub(super) mod mark;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tidelog_broker::partition::{DiskRoom, DiskState, DiskUse};
use tidelog_broker::service::cluster::about::DiskSpace;
use tidelog_broker::ticks;
use tidelog_storage::Space;
use tidelog_types::advice::Explanation;
use tokio_util::sync::CancellationToken;

/// Interval between measurements of the filesystem.
const INTERVAL: Duration = Duration::from_secs(1);
/// The default reserve is the disk size divided by this number, capped at
/// `MAX_DEFAULT_RESERVE_BYTES`.
const RESERVE_PART: u64 = 20;
const MAX_DEFAULT_RESERVE_BYTES: u64 = 2 * 1024 * 1024 * 1024;
/// Number of free inodes that are kept in reserve. A small number is enough, because the broker
/// creates few files at a time. Other programs may use all the other inodes.
const RESERVE_FILES: u64 = 256;
/// Disk space counted for each appended byte. A byte may be on disk twice for a while: in RocksDB's
/// write-ahead log, and in the key or blob file that is written before that log is deleted.
const WRITES_PER_BYTE: u64 = 2;

/// Produces are reported as refused once a batch of this size no longer fits. A disk stops filling
/// when the next batch is refused, which is just above the reserve.
const REPORTED_BATCH_BYTES: usize = 1024 * 1024;

/// Measures the data directory's filesystem. May block.
type Probe = Arc<dyn Fn() -> io::Result<Space> + Send + Sync>;

/// Watches the data directory's filesystem.
pub(super) struct DiskWatch {
    probe: Probe,
    handle: DiskHandle,
}

/// Handle to the latest measurement. Cheap to clone and to read.
#[derive(Debug, Clone)]
pub(super) struct DiskHandle {
    stats: Arc<DiskStats>,
    reserve_bytes: u64,
}

/// Disk counters, in bytes unless noted.
#[derive(Debug, Default)]
struct DiskStats {
    free: AtomicU64,
    used: AtomicU64,
    total: AtomicU64,
    /// Number of free inodes.
    free_files: AtomicU64,
    /// The value of `taken` at which no room is left, so the room is `ceiling - taken`. A
    /// measurement updates only this value, so an append never has to read two values consistently.
    ceiling: AtomicU64,
    /// Running total of the space that appends have consumed since the broker started.
    taken: AtomicU64,
}

impl DiskHandle {
    /// Returns the free space, in bytes.
    pub(super) fn free_bytes(&self) -> u64 {
        self.stats.free.load(Ordering::Relaxed)
    }

    /// Returns the used space, in bytes.
    pub(super) fn used_bytes(&self) -> u64 {
        self.stats.used.load(Ordering::Relaxed)
    }

    /// Returns the size of the filesystem, in bytes.
    pub(super) fn total_bytes(&self) -> u64 {
        self.stats.total.load(Ordering::Relaxed)
    }

    /// Returns the size of the reserve, in bytes. Produce requests are refused once the available
    /// space falls to this size.
    pub(super) fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes
    }

    pub(super) fn space(&self) -> DiskSpace {
        DiskSpace {
            total_bytes: self.total_bytes(),
            free_bytes: self.free_bytes(),
            used_bytes: self.used_bytes(),
            reserve_bytes: self.reserve_bytes,
        }
    }

    /// Describes the writes that are refused for lack of space. Returns `None` if there are none.
    pub(super) fn refusal(&self) -> Option<Explanation> {
        let last = passed(self).checked_sub(1)?;
        let free_files = self.stats.free_files.load(Ordering::Relaxed);
        let left = if free_files <= RESERVE_FILES {
            format!("{free_files} inodes are free")
        } else {
            format!("{} MiB are free", self.free_bytes() / (1024 * 1024))
        };
        Some(Explanation::new(
            format!("{} ({left})", MARKS[last].1),
            "delete topics, or free disk space",
        ))
    }

    fn room_bytes(&self) -> u64 {
        let ceiling = self.stats.ceiling.load(Ordering::Relaxed);
        ceiling.saturating_sub(self.stats.taken.load(Ordering::Relaxed))
    }

    fn mark_bytes(&self, purpose: DiskUse) -> u64 {
        match purpose {
            DiskUse::Move => self.reserve_bytes / 2 * 3,
            DiskUse::Produce => self.reserve_bytes,
            DiskUse::Replication => self.reserve_bytes / 2,
            DiskUse::Coordinator => self.reserve_bytes / 8 * 3,
            DiskUse::CoordinatorReplication => self.reserve_bytes / 4,
        }
    }

    /// Stores a new measurement. `taken_bytes` must have been read before the measurement, so that
    /// an append during the measurement is counted twice rather than missed.
    fn note(&self, space: Space, taken_bytes: u64) {
        let free_files = space.free_files.unwrap_or(u64::MAX);
        let mut room = space.free_bytes.saturating_sub(space.owed_bytes);
        if free_files <= RESERVE_FILES {
            room = room.min(self.reserve_bytes / RESERVE_FILES * free_files);
        }
        self.stats.free.store(space.free_bytes, Ordering::Relaxed);
        self.stats.used.store(space.used_bytes, Ordering::Relaxed);
        self.stats.free_files.store(free_files, Ordering::Relaxed);
        self.stats.total.store(space.total_bytes, Ordering::Relaxed);
        let ceiling = taken_bytes.saturating_add(room);
        self.stats.ceiling.store(ceiling, Ordering::Relaxed);
    }

    fn taken_so_far(&self) -> u64 {
        self.stats.taken.load(Ordering::Relaxed)
    }
}

impl DiskRoom for DiskHandle {
    fn admits(&self, purpose: DiskUse, bytes: usize) -> bool {
        let left = self.room_bytes().saturating_sub(WRITES_PER_BYTE * bytes as u64);
        left > self.mark_bytes(purpose)
    }

    fn state(&self) -> Option<DiskState> {
        let space = self.space();
        Some(DiskState {
            // Blocks that the filesystem keeps for others are neither used nor free.
            total_bytes: space.used_bytes + space.free_bytes,
            keep_free_bytes: None,
            free_bytes: self.room_bytes(),
            reserve_bytes: self.reserve_bytes,
        })
    }

    fn consume(&self, bytes: usize) {
        self.stats
            .taken
            .fetch_add(WRITES_PER_BYTE * bytes as u64, Ordering::Relaxed);
    }
}

impl DiskWatch {
    /// Creates the watch and takes the first measurement. If that fails, free space is assumed to
    /// be unlimited until a measurement succeeds.
    pub(super) async fn new(
        probe: impl Fn() -> io::Result<Space> + Send + Sync + 'static,
        reserve_bytes: Option<u64>,
    ) -> Self {
        let probe: Probe = Arc::new(probe);
        let space = measure(&probe).await.unwrap_or(Space {
            free_bytes: u64::MAX,
            used_bytes: 0,
            free_files: None,
            owed_bytes: 0,
            total_bytes: u64::MAX,
        });
        // Base the default reserve on the total size. If it were based on the free space, it would
        // shrink with every restart on a full disk.
        let default = (space.total_bytes / RESERVE_PART).min(MAX_DEFAULT_RESERVE_BYTES);
        let handle = DiskHandle {
            stats: Arc::default(),
            reserve_bytes: reserve_bytes.unwrap_or(default),
        };
        handle.note(space, 0);
        Self { probe, handle }
    }

    pub(super) fn handle(&self) -> DiskHandle {
        self.handle.clone()
    }

    pub(super) async fn run(self, stop: CancellationToken) {
        let mut ticks = ticks::every(INTERVAL);
        let mut logged = passed(&self.handle);
        if logged > 0 {
            log_threshold(logged, &self.handle);
        }
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            // Thresholds are checked below even if the measurement fails, because appends alone can
            // cross one.
            let before = self.handle.taken_so_far();
            match stop.run_until_cancelled(measure(&self.probe)).await {
                Some(Some(space)) => self.handle.note(space, before),
                Some(None) => {}
                None => return,
            }
            let now = passed(&self.handle);
            if now != logged {
                log_threshold(now, &self.handle);
                logged = now;
            }
        }
    }
}

/// The thresholds in the order in which they are reached, each with its log message.
const MARKS: [(DiskUse, &str); 4] = [
    (
        DiskUse::Produce,
        "free disk space is below broker.reserve: produce requests are rejected",
    ),
    (
        DiskUse::Replication,
        "free disk space is below 50% of broker.reserve: replication of user topics to this broker is \
         paused",
    ),
    (
        DiskUse::Coordinator,
        "free disk space is below 37.5% of broker.reserve: offset commits and group joins are rejected",
    ),
    (
        DiskUse::CoordinatorReplication,
        "free disk space is below 25% of broker.reserve: all replication to this broker is paused",
    ),
];

/// Returns how many of the thresholds in [`MARKS`] have been reached.
fn passed(handle: &DiskHandle) -> usize {
    let is_passed = |(purpose, _): &&(DiskUse, &str)| match purpose {
        DiskUse::Produce => !handle.admits(*purpose, REPORTED_BATCH_BYTES),
        _ => !handle.admits(*purpose, 0),
    };
    MARKS.iter().filter(is_passed).count()
}

fn log_threshold(passed: usize, handle: &DiskHandle) {
    let (room_bytes, reserve_bytes) = (handle.room_bytes(), handle.reserve_bytes);
    let what = match handle.refusal() {
        Some(refusal) if passed > 0 => refusal.to_string(),
        _ => "this broker accepts produce requests again, because its free disk space is above \
              broker.reserve"
            .to_owned(),
    };
    tracing::warn!(room_bytes, reserve_bytes, "{what}");
}

/// Measures the disk on the blocking pool. Logs a warning and returns `None` on failure.
async fn measure(probe: &Probe) -> Option<Space> {
    let probe = Arc::clone(probe);
    let measured = tokio::task::spawn_blocking(move || probe()).await;
    measured
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .inspect_err(|error| {
            tracing::warn!(
                error = error.to_string(),
                "cannot determine the free space of the data directory; check the disk"
            );
        })
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;
    const GIB: u64 = 1024 * MIB;

    async fn handle(free_bytes: u64, total_bytes: u64, reserve_bytes: Option<u64>) -> DiskHandle {
        let space = Space {
            free_bytes,
            used_bytes: 0,
            free_files: None,
            owed_bytes: 0,
            total_bytes,
        };
        DiskWatch::new(move || Ok(space), reserve_bytes).await.handle()
    }

    #[tokio::test]
    async fn disk_that_refuses_batches_above_reserve_is_reported() {
        let nearly_full = handle(16 * MIB + 1000, GIB, Some(16 * MIB)).await;
        assert!(!nearly_full.admits(DiskUse::Produce, 256 * 1024));
        assert!(nearly_full.refusal().is_some());
        assert_eq!(handle(19 * MIB, GIB, Some(16 * MIB)).await.refusal(), None);
    }

    fn produces(handle: &DiskHandle) -> bool {
        handle.admits(DiskUse::Produce, 0)
    }

    #[tokio::test]
    async fn default_reserve_depends_on_total_disk_size() {
        // 5 % of 10 GiB is 512 MiB. A broker that starts with less free space refuses produce
        // requests.
        assert!(produces(&handle(GIB, 10 * GIB, None).await));
        assert!(!produces(&handle(GIB / 4, 10 * GIB, None).await));
        // 5 % of 1 TiB would be 51 GiB, but the cap is 2 GiB.
        assert!(produces(&handle(3 * GIB, 1024 * GIB, None).await));
        assert!(!produces(&handle(2 * GIB, 1024 * GIB, None).await));
    }

    #[tokio::test]
    async fn configured_reserve_applies_to_new_measurements() {
        let handle = handle(GIB, 10 * GIB, Some(2 * GIB)).await;
        assert!(!produces(&handle));
        let mut space = Space {
            free_bytes: 3 * GIB,
            used_bytes: 0,
            free_files: None,
            owed_bytes: 0,
            total_bytes: 10 * GIB,
        };
        handle.note(space, 0);
        assert!(produces(&handle));
        // Data that is accepted but not yet stored counts against the room.
        space.owed_bytes = GIB;
        handle.note(space, 0);
        assert!(!produces(&handle));
        assert_eq!(handle.free_bytes(), 3 * GIB, "what is shown is what is free");
    }

    #[tokio::test]
    async fn appends_count_twice_until_next_measurement() {
        let handle = handle(30 * MIB, GIB, Some(20 * MIB)).await;
        assert!(handle.admits(DiskUse::Produce, 4 * MIB as usize));
        assert!(
            !handle.admits(DiskUse::Produce, 5 * MIB as usize),
            "it would reach the reserve"
        );
        handle.consume(5 * MIB as usize);
        assert!(!produces(&handle));
        let before = handle.taken_so_far();
        handle.consume(MIB as usize);
        let space = Space {
            free_bytes: 25 * MIB,
            used_bytes: 0,
            free_files: None,
            owed_bytes: 0,
            total_bytes: GIB,
        };
        handle.note(space, before);
        assert_eq!(
            handle.room_bytes(),
            23 * MIB,
            "what came while the disk was asked is not forgotten"
        );
    }

    #[tokio::test]
    async fn thresholds_refuse_produce_first_and_groups_last() {
        let passed = async |free_mib| passed(&handle(free_mib * MIB, GIB, Some(40 * MIB)).await);
        // Produces are reported 2 MiB early: the space that a batch of 1 MiB takes.
        for (free_mib, marks) in [(43, 0), (42, 1), (21, 1), (20, 2), (15, 3), (11, 3), (10, 4)] {
            assert_eq!(passed(free_mib).await, marks, "{free_mib} MiB are free");
        }
    }

    #[tokio::test]
    async fn disk_with_few_free_inodes_counts_as_full() {
        let handle = handle(30 * GIB, 100 * GIB, None).await;
        let passed = |free_files| {
            let space = Space {
                free_bytes: 30 * GIB,
                used_bytes: GIB,
                free_files: Some(free_files),
                owed_bytes: 0,
                total_bytes: 100 * GIB,
            };
            handle.note(space, 0);
            passed(&handle)
        };
        assert_eq!([300, 257, 256, 128, 96, 64, 0].map(passed), [0, 0, 1, 2, 3, 4, 4]);
        let refusal = handle.refusal().unwrap();
        assert!(refusal.as_str().contains("0 inodes are free"), "{refusal}");
    }

    #[tokio::test]
    async fn failed_measurement_refuses_nothing() {
        let watch = DiskWatch::new(|| Err(io::Error::other("no answer")), None).await;
        assert!(produces(&watch.handle()));
    }
}
