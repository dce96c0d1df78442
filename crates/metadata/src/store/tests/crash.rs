//! Crash tests: a node is killed between any two writes, with and without loss of unsynced data.
//!
//! A child process acts as a follower and runs a script of votes, appends, a conflict, built and
//! installed snapshots, and purges. The test acts as its leader. The child is killed at the n-th
//! hit of each crash point, for every n (see `types/src/crash.rs`). Its files are then tested in
//! three variants: unchanged, with all unsynced data lost, and with unsynced data torn. Each
//! variant is opened and checked against the acknowledged steps, and the script runs to its end:
//!
//! 1. Every acknowledged vote is present (M30). So is every acknowledged entry, unless a later
//!    leader replaced it (M27).
//! 2. The snapshot is intact, and the log is not purged beyond it.
//! 3. The state matches a single log index, and that index was committed.
//! 4. The node continues from there, and ends in the same state as a node that was never killed.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use self::child::{CASE, Case, child_main, run_child, runtime};
use self::verify::{Loss, check, copy_folder, lose};
use super::*;

type CheckResult<T = ()> = Result<T, String>;

macro_rules! ensure {
    ($holds:expr, $($why:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err(format!($($why)+));
        }
    };
}

// These modules are declared after `ensure!`, because they use that macro.
mod child;
mod node;
mod script;
mod verify;

/// Every crash point that the script must hit. Add new points here.
const POINTS: [&str; 18] = [
    "crash:metadata/committed/saved",
    "crash:metadata/log/appended",
    "crash:metadata/log/purged",
    "crash:metadata/log/truncated",
    "crash:metadata/mark/recorded",
    "crash:metadata/snapshot/begun",
    "crash:metadata/snapshot/folder-synced",
    "crash:metadata/snapshot/renamed",
    "crash:metadata/snapshot/synced",
    "crash:metadata/snapshot/written",
    "crash:metadata/state/applied",
    "crash:metadata/state/replaced",
    "crash:metadata/vote/saved",
    "crash:metadata/write/begun",
    "crash:metadata/write/synced",
    "crash:metadata/write/written",
    "crash:storage/mark/synced",
    "crash:storage/mark/written",
];

/// Upper bound on the hits of one crash point in the script.
const MAX_PASSINGS: u64 = 1000;
/// Number of cases that run in parallel.
const WORKERS: usize = 3;

/// Kills a child process at the n-th hit of a crash point (`kill_at`), and checks every variant of
/// data loss. Returns false if the script hits that point fewer than n times.
fn run_case(root: &Path, kill_at: &(String, u64), mutant: Option<&str>) -> CheckResult<bool> {
    let died = Case {
        root: root.join(format!("{}-{}", kill_at.0.replace(['/', ':'], "-"), kill_at.1)),
    };
    let notes = run_child(&died, Some(kill_at), mutant);
    if notes.completed {
        return Ok(false);
    }
    for loss in [Loss::Nothing, Loss::Everything, Loss::Half] {
        let case = Case {
            root: died.root.with_extension(format!("{loss:?}")),
        };
        copy_folder(&died.root, &case.root);
        let lost = lose(&case, &notes, loss);
        if loss == Loss::Nothing || lost {
            runtime()
                .block_on(check(&case.metadata(), notes.answered))
                .map_err(|why| {
                    format!(
                        "killed at passing {} of {}, {} steps answered, {loss:?} lost: {why}",
                        kill_at.1, kill_at.0, notes.answered
                    )
                })?;
        }
        std::fs::remove_dir_all(&case.root).unwrap();
        if !lost {
            break;
        }
    }
    std::fs::remove_dir_all(&died.root).unwrap();
    Ok(true)
}

/// Runs every case. Returns the number of cases and the first violations.
fn run_all(mutant: Option<&str>) -> (usize, Vec<String>) {
    let folder = tempfile::tempdir().unwrap();
    let whole = Case {
        root: folder.path().join("whole"),
    };
    let points: Vec<String> = run_child(&whole, None, mutant).passed.into_iter().collect();
    if mutant.is_none() {
        assert_eq!(points, POINTS, "the script passes every point");
    }
    let (next, cases, violations) = (AtomicUsize::new(0), AtomicUsize::new(0), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| {
                while let Some(point) = points.get(next.fetch_add(1, Ordering::Relaxed)) {
                    for nth in 1..=MAX_PASSINGS {
                        if !violations.lock().is_empty() {
                            return;
                        }
                        match run_case(folder.path(), &(point.clone(), nth), mutant) {
                            Ok(true) => cases.fetch_add(1, Ordering::Relaxed),
                            Ok(false) => break,
                            Err(why) => return violations.lock().push(why),
                        };
                        assert!(nth < MAX_PASSINGS, "{point} is passed for ever");
                    }
                }
            });
        }
    });
    (cases.into_inner(), violations.into_inner())
}

#[test]
fn nothing_answered_is_lost_at_any_crash_point() {
    if let Some(root) = std::env::var_os(CASE) {
        child_main(root.into());
        return;
    }
    let (cases, violations) = run_all(None);
    let mut all = String::new();
    for violation in &violations {
        writeln!(all, "{violation}").unwrap();
    }
    assert!(violations.is_empty(), "of {cases} cases:\n{all}");
    assert!(cases > 100, "{cases} are not every passing");
}

#[cfg(feature = "mutants")]
fn caught(mutant: tidelog_types::Mutant) -> String {
    let (_, violations) = run_all(Some(mutant.name()));
    violations
        .into_iter()
        .next()
        .unwrap_or_else(|| panic!("{mutant:?} is not caught"))
}

#[cfg(feature = "mutants")]
#[test]
fn m30_vote_acknowledged_before_sync_is_caught() {
    let violation = caught(tidelog_types::Mutant::AnswerVoteBeforeSync);
    assert!(violation.contains("M30"), "{violation}");
}

#[cfg(feature = "mutants")]
#[test]
fn m27_purge_before_snapshot_sync_is_caught() {
    let violation = caught(tidelog_types::Mutant::PurgeBeforeSnapshotSync);
    let damaged = violation.contains("metadata snapshot is damaged");
    assert!(damaged || violation.contains("M27"), "{violation}");
}
