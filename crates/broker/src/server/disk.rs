//! Free disk space, looked at now and then, asked for at every append.
//!
//! *Room* is what is free, less what the store will yet take for what it accepted
//! ([`Space::owed_bytes`]), less what was let in since the last look: a fast producer cannot run
//! through the reserve between two looks. Four marks lie in it:
//!
//! ```text
//!   room  ──────────────▶ falls
//!   the reserve     clients' records are refused
//!   4/8 of it       replicas of topics stop copying
//!   3/8             what groups write is refused
//!   2/8             no replica copies anything
//! ```
//!
//! A filesystem also runs out of files that it can hold (inodes). The last [`RESERVE_FILES`] of
//! them count as the reserve, so that the same is refused at the same parts of them.
//!
//! What is left below the last mark is for metadata, checkpoints, deletions and compactions, which
//! never ask: they are small, or free space.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tidelog_storage::Space;
use tokio_util::sync::CancellationToken;

use crate::partition::{DiskRoom, DiskUse};
use crate::ticks;

/// How often the filesystem is asked.
const INTERVAL: Duration = Duration::from_secs(1);
/// The reserve where none is configured: this part of the disk, or the bytes below, the smaller.
const RESERVE_PART: u64 = 20;
const MAX_DEFAULT_RESERVE_BYTES: u64 = 2 * 1024 * 1024 * 1024;
/// Few files are ever made at a time; other programs may take the rest.
const RESERVE_FILES: u64 = 256;
/// A byte may be written to the log and then to a key or blob file, before the log goes.
const WRITES_PER_BYTE: u64 = 2;

/// Asks the data directory's filesystem; may block.
type Probe = Arc<dyn Fn() -> io::Result<Space> + Send + Sync>;

/// Watches the data directory's filesystem.
pub(super) struct DiskWatch {
    probe: Probe,
    handle: DiskHandle,
}

/// What the watch found last. Cheap to clone and to ask.
#[derive(Debug, Clone)]
pub(super) struct DiskHandle {
    figures: Arc<Figures>,
    reserve_bytes: u64,
}

/// Each in bytes.
#[derive(Debug, Default)]
struct Figures {
    free: AtomicU64,
    used: AtomicU64,
    total: AtomicU64,
    /// How many more the filesystem can hold, in files and not in bytes.
    free_files: AtomicU64,
    /// What `taken` may come to before there is no room. It is one number, so that an append that
    /// asks for room need not read two numbers that fit each other.
    ceiling: AtomicU64,
    /// Everything that appends ever took.
    taken: AtomicU64,
}

impl DiskHandle {
    /// Free space, bytes.
    pub(super) fn free_bytes(&self) -> u64 {
        self.figures.free.load(Ordering::Relaxed)
    }

    /// What files take, bytes.
    pub(super) fn used_bytes(&self) -> u64 {
        self.figures.used.load(Ordering::Relaxed)
    }

    /// How large the filesystem is, bytes.
    pub(super) fn total_bytes(&self) -> u64 {
        self.figures.total.load(Ordering::Relaxed)
    }

    /// Room below which produces are refused, bytes.
    pub(super) fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes
    }

    /// What is refused for want of room, in a sentence; `None` if nothing is.
    pub(super) fn refusal(&self) -> Option<String> {
        let last = passed(self).checked_sub(1)?;
        let free_files = self.figures.free_files.load(Ordering::Relaxed);
        let left = if free_files <= RESERVE_FILES {
            format!("it can hold {free_files} more files")
        } else {
            format!("{} MiB are free", self.free_bytes() / (1024 * 1024))
        };
        Some(format!("{} ({left}); delete topics, or make room", MARKS[last].1))
    }

    fn room_bytes(&self) -> u64 {
        let ceiling = self.figures.ceiling.load(Ordering::Relaxed);
        ceiling.saturating_sub(self.figures.taken.load(Ordering::Relaxed))
    }

    fn mark_bytes(&self, purpose: DiskUse) -> u64 {
        match purpose {
            DiskUse::Produce => self.reserve_bytes,
            DiskUse::Replication => self.reserve_bytes / 2,
            DiskUse::Groups => self.reserve_bytes / 8 * 3,
            DiskUse::GroupReplication => self.reserve_bytes / 4,
        }
    }

    /// Takes over a reading of the disk; `taken_bytes` is from before it was asked, so that what
    /// came meanwhile counts twice rather than not at all.
    fn note(&self, space: Space, taken_bytes: u64) {
        let free_files = space.free_files.unwrap_or(u64::MAX);
        let mut room = space.free_bytes.saturating_sub(space.owed_bytes);
        if free_files <= RESERVE_FILES {
            room = room.min(self.reserve_bytes / RESERVE_FILES * free_files);
        }
        self.figures.free.store(space.free_bytes, Ordering::Relaxed);
        self.figures.used.store(space.used_bytes, Ordering::Relaxed);
        self.figures.free_files.store(free_files, Ordering::Relaxed);
        self.figures.total.store(space.total_bytes, Ordering::Relaxed);
        let ceiling = taken_bytes.saturating_add(room);
        self.figures.ceiling.store(ceiling, Ordering::Relaxed);
    }

    fn taken_so_far(&self) -> u64 {
        self.figures.taken.load(Ordering::Relaxed)
    }
}

impl DiskRoom for DiskHandle {
    fn admits(&self, purpose: DiskUse, bytes: usize) -> bool {
        let left = self.room_bytes().saturating_sub(WRITES_PER_BYTE * bytes as u64);
        left > self.mark_bytes(purpose)
    }

    fn taken(&self, bytes: usize) {
        self.figures
            .taken
            .fetch_add(WRITES_PER_BYTE * bytes as u64, Ordering::Relaxed);
    }
}

impl DiskWatch {
    /// With a first look. A filesystem that does not answer counts as empty, until it does.
    pub(super) async fn new(
        probe: impl Fn() -> io::Result<Space> + Send + Sync + 'static,
        reserve_bytes: Option<u64>,
    ) -> Self {
        let probe: Probe = Arc::new(probe);
        let space = ask(&probe).await.unwrap_or(Space {
            free_bytes: u64::MAX,
            used_bytes: 0,
            free_files: None,
            owed_bytes: 0,
            total_bytes: u64::MAX,
        });
        // Of the whole disk and not of what is free: that would become less with every start on a
        // full one.
        let default = (space.total_bytes / RESERVE_PART).min(MAX_DEFAULT_RESERVE_BYTES);
        let handle = DiskHandle {
            figures: Arc::default(),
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
        let mut told = passed(&self.handle);
        if told > 0 {
            tell(told, &self.handle);
        }
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            // What was refused between two looks is told, too.
            let before = self.handle.taken_so_far();
            match stop.run_until_cancelled(ask(&self.probe)).await {
                Some(Some(space)) => self.handle.note(space, before),
                Some(None) => {}
                None => return,
            }
            let now = passed(&self.handle);
            if now != told {
                tell(now, &self.handle);
                told = now;
            }
        }
    }
}

/// What is refused, in this order, and what the log says then.
const MARKS: [(DiskUse, &str); 4] = [
    (
        DiskUse::Produce,
        "the disk is filled up to its reserve: produces are refused",
    ),
    (
        DiskUse::Replication,
        "the disk is filled up to half of its reserve: replicas of topics stop fetching here",
    ),
    (
        DiskUse::Groups,
        "the disk is filled up to three eighths of its reserve: groups' commits and joins are refused",
    ),
    (
        DiskUse::GroupReplication,
        "the disk is filled up to a quarter of its reserve: no replica here fetches any more",
    ),
];

/// How many of the [`MARKS`] room has fallen to.
fn passed(handle: &DiskHandle) -> usize {
    let is_passed = |(purpose, _): &&(DiskUse, &str)| !handle.admits(*purpose, 0);
    MARKS.iter().filter(is_passed).count()
}

fn tell(passed: usize, handle: &DiskHandle) {
    let (room_bytes, reserve_bytes) = (handle.room_bytes(), handle.reserve_bytes);
    let what = match handle.refusal() {
        Some(refusal) if passed > 0 => refusal,
        _ => "the disk has room: produces are taken again".to_owned(),
    };
    tracing::warn!(room_bytes, reserve_bytes, "{what}");
}

/// Asks on a thread that may block; `None`, and a word in the log, if there is no answer.
async fn ask(probe: &Probe) -> Option<Space> {
    let probe = Arc::clone(probe);
    let asked = tokio::task::spawn_blocking(move || probe()).await;
    asked
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .inspect_err(|error| tracing::warn!(%error, "the disk does not say how much of it is free"))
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

    fn produces(handle: &DiskHandle) -> bool {
        handle.admits(DiskUse::Produce, 0)
    }

    #[tokio::test]
    async fn the_default_reserve_is_a_part_of_the_whole_disk_however_full_it_is() {
        // 5 % of 10 GiB are 512 MiB: a start with less than that free takes no produces.
        assert!(produces(&handle(GIB, 10 * GIB, None).await));
        assert!(!produces(&handle(GIB / 4, 10 * GIB, None).await));
        // 5 % of 1 TiB would be 51 GiB; 2 GiB are the most.
        assert!(produces(&handle(3 * GIB, 1024 * GIB, None).await));
        assert!(!produces(&handle(2 * GIB, 1024 * GIB, None).await));
    }

    #[tokio::test]
    async fn a_configured_reserve_stands_and_new_readings_count() {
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
        // What is accepted and not yet in its place will take the room.
        space.owed_bytes = GIB;
        handle.note(space, 0);
        assert!(!produces(&handle));
        assert_eq!(handle.free_bytes(), 3 * GIB, "what is shown is what is free");
    }

    #[tokio::test]
    async fn what_is_taken_between_two_looks_counts_twice_and_until_the_next() {
        let handle = handle(30 * MIB, GIB, Some(20 * MIB)).await;
        assert!(handle.admits(DiskUse::Produce, 4 * MIB as usize));
        assert!(
            !handle.admits(DiskUse::Produce, 5 * MIB as usize),
            "it would reach the reserve"
        );
        handle.taken(5 * MIB as usize);
        assert!(!produces(&handle));
        let before = handle.taken_so_far();
        handle.taken(MIB as usize);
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
    async fn clients_are_refused_first_and_groups_go_on_longer_than_copying() {
        let passed = async |free_mib| passed(&handle(free_mib * MIB, GIB, Some(40 * MIB)).await);
        for (free_mib, marks) in [(41, 0), (40, 1), (21, 1), (20, 2), (15, 3), (11, 3), (10, 4)] {
            assert_eq!(passed(free_mib).await, marks, "{free_mib} MiB are free");
        }
    }

    #[tokio::test]
    async fn a_disk_that_can_hold_few_more_files_is_full_however_much_is_free() {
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
        assert!(refusal.contains("can hold 0 more files"), "{refusal}");
    }

    #[tokio::test]
    async fn a_disk_that_does_not_answer_stops_nobody() {
        let watch = DiskWatch::new(|| Err(io::Error::other("no answer")), None).await;
        assert!(produces(&watch.handle()));
    }
}
