//! Kills a process at the crash points of the write path (`tidelog_types::crash`).
//!
//! In format 2 a power loss is simulated too: unsynced pages of the log files are zeroed. Before
//! every second kill, the test makes RocksDB flush, because a real flush may happen at any time.

use std::os::unix::fs::FileExt as _;
use std::os::unix::process::ExitStatusExt as _;

use super::super::super::log_files::{self, Position};
use super::*;

const POINT: &str = "TIDELOG_KILL_TEST_POINT";
const PASSING: &str = "TIDELOG_KILL_TEST_PASSING";
const MUTANT: &str = "TIDELOG_KILL_TEST_MUTANT";
const SIGABRT: i32 = 6;
const PAGE_BYTES: u64 = 4096;

/// Crash points, each with the hit counts at which a process dies there.
type Points = &'static [(&'static str, &'static [u64])];

/// Crash points that both formats share. The sync mark's points have low hit counts, because the
/// sync mark is written only once a second.
const POINTS: Points = &[
    ("crash:storage/write/begun", &[1, 2, 30, 200]),
    ("crash:storage/write/written", &[1, 2, 30, 200]),
    ("crash:storage/write/synced-alone", &[1, 2, 5]),
    ("crash:storage/ticket/published", &[1, 2, 30, 200]),
    ("crash:storage/sync/begun", &[1, 2, 30, 100]),
    ("crash:storage/sync/done", &[1, 2, 30, 100]),
    ("crash:storage/mark/written", &[1, 2]),
    ("crash:storage/mark/synced", &[1, 2]),
];

const POINTS_OF_LOG_FILES: Points = &[
    ("crash:storage/frame/half-written", &[1, 2, 3, 30]),
    ("crash:storage/log-file/created", &[1, 2, 3]),
    ("crash:storage/log-file/synced", &[1, 2, 3]),
    ("crash:storage/index/begun", &[1, 2, 31]),
    ("crash:storage/index/written", &[1, 2, 31]),
    ("crash:storage/clean/moved", &[1, 2, 5]),
    ("crash:storage/clean/flush-begun", &[1, 2]),
    ("crash:storage/clean/flushed", &[1, 2]),
    ("crash:storage/clean/deleted", &[1, 2, 3]),
    ("crash:storage/erase/freed", &[1]),
    ("crash:storage/migration/log-begun", &[1, 1]),
    ("crash:storage/migration/done", &[1]),
];

/// Enables the mutant named in this process's environment.
#[cfg(feature = "mutants")]
pub(super) fn break_rule() {
    if let Ok(name) = std::env::var(MUTANT)
        && let Some(mutant) = tidelog_types::Mutant::by_name(&name)
    {
        tidelog_types::mutant::switch_everywhere(mutant);
    }
}

/// Makes this process abort at the n-th hit of the crash point named in its environment. With a
/// mutant, it goes on to the first hit at which the power loss has unsynced frames to destroy.
pub(super) fn arm(store: Arc<RocksStore>) {
    let (Ok(point), Ok(passing)) = (std::env::var(POINT), std::env::var(PASSING)) else {
        return;
    };
    let passing: u64 = passing.parse().unwrap();
    let has_mutant = std::env::var(MUTANT).is_ok_and(|name| !name.is_empty());
    let mut left = passing;
    tidelog_types::crash::arm(move |passed| {
        left = left.saturating_sub(u64::from(passed == point));
        if left > 0 || passed != point {
            return;
        }
        let engine = &store.shared.engine;
        let Some(journal) = engine.journal() else {
            std::process::abort();
        };
        let _frozen = journal.syncer.freeze();
        let durable = journal.syncer.durable_end();
        if has_mutant && durable.frame == journal.syncer.end().frame {
            return;
        }
        if passing.is_multiple_of(2) {
            engine.flush().unwrap();
        }
        println!("@synced {} {}", durable.file, durable.offset);
        std::process::abort();
    });
}

/// Zeroes about a third of the pages after the position that the child reported as synced.
fn lose_power(dir: &Path, synced: &str, noise: &mut History) {
    let (file, offset) = synced.split_once(' ').unwrap();
    let (synced_file, offset): (u32, u64) = (file.parse().unwrap(), offset.parse().unwrap());
    let folder = dir.join("batches");
    for number in log_files::list(&folder).unwrap() {
        let mut at = match number.cmp(&synced_file) {
            std::cmp::Ordering::Less => continue,
            std::cmp::Ordering::Equal => offset,
            std::cmp::Ordering::Greater => Position::first_in(number, 1).offset.into(),
        };
        let file = File::options().write(true).open(log_files::path(&folder, number));
        let file = file.unwrap();
        let length = file.metadata().unwrap().len();
        while at < length {
            let end = (at + 1).next_multiple_of(PAGE_BYTES).min(length);
            if noise.random(3) == 0 {
                file.write_all_at(&vec![0; (end - at) as usize], at).unwrap();
            }
            at = end;
        }
    }
}

/// Kills one child after another at `point`, and checks a copy of each child's files. Each child
/// recovers the files of its predecessor. Returns the number of surviving steps.
fn die_at(point: &str, passings: &[u64], format: Format, mutant: &str) -> Result<usize, String> {
    let dir = tempfile::tempdir().unwrap();
    let (mut first, mut noise) = (0, History::new());
    for passing in passings {
        let dying = child(dir.path(), first, format)
            .env(POINT, point)
            .env(PASSING, passing.to_string())
            .env(MUTANT, mutant)
            .output()
            .unwrap();
        assert_eq!(
            dying.status.signal(),
            Some(SIGABRT),
            "{point} was not passed {passing} times: {}",
            String::from_utf8_lossy(&dying.stderr)
        );
        let mut reported = DurableBounds::new();
        let stdout = String::from_utf8_lossy(&dying.stdout).into_owned();
        // The last line may be truncated.
        let whole = stdout.rfind('\n').map_or("", |end| &stdout[..end]);
        for line in whole.lines() {
            note(&mut reported, line);
            if let Some((_, synced)) = line.split_once("@synced ") {
                lose_power(dir.path(), synced, &mut noise);
            }
        }
        let copy = copy_of(dir.path());
        first = std::panic::catch_unwind(|| recovered(copy.path(), first, &reported))
            .map_err(|_| format!("{format:?}: a death at passing {passing} of {point}"))?;
    }
    Ok(first)
}

fn survives(points: Points, format: Format) {
    for (point, passings) in points {
        let steps = die_at(point, passings, format, "").unwrap();
        let is_before_all = point.contains("migration");
        assert!(steps > 0 || is_before_all, "{point}: the children got nowhere");
    }
}

#[test]
fn format_1_survives_every_crash_point() {
    survives(POINTS, Format::Wal);
}

#[test]
fn format_2_survives_power_loss_at_common_crash_points() {
    survives(POINTS, Format::LogFiles);
}

#[test]
fn format_2_survives_power_loss_at_own_crash_points() {
    survives(POINTS_OF_LOG_FILES, Format::LogFiles);
}

#[cfg(feature = "mutants")]
#[test]
fn log_file_mutants_are_caught_at_crash_points() {
    use tidelog_types::Mutant;
    // The power loss destroys only some of the unsynced pages, so try several times.
    const ATTEMPTS: usize = 10;
    let cases: [(Mutant, &str, &[u64]); 4] = [
        (Mutant::ReportUnsyncedFrames, "sync/told", &[1, 3, 5, 7]),
        (Mutant::IndexBeforeSync, "index/written", &[2, 4, 6, 8]),
        (Mutant::DeleteLogFileEarly, "clean/deleted", &[1, 1]),
        (Mutant::KeepTornFrames, "write/written", &[1, 3, 1, 3, 1, 3, 1]),
    ];
    for (mutant, point, passings) in cases {
        let point = format!("crash:storage/{point}");
        let is_caught = |_| die_at(&point, passings, Format::LogFiles, mutant.name()).is_err();
        assert!((0..ATTEMPTS).any(is_caught), "{mutant:?} was not noticed");
    }
}
