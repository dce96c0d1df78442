//! Reports the slowest tests and the failed ones.

use std::cmp::Reverse;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::pool::Outcome;
use crate::run::build_folder;

/// Number of slow tests that are printed.
const SLOWEST: usize = 20;
/// The least time of a slow test.
const SLOW: Duration = Duration::from_secs(2);

/// Prints the times of the slowest tests, and writes those of all to a file.
pub(super) fn times(outcomes: &mut [Outcome<'_>], is_whole: bool) -> Result<()> {
    outcomes.sort_by_key(|outcome| Reverse(outcome.time));
    let line = |outcome: &Outcome<'_>| {
        let (time, cpu) = (outcome.time.as_secs_f64(), outcome.cpu.as_secs_f64());
        format!("{time:7.1} s {cpu:7.1} s of CPU  {}\n", outcome.test)
    };
    let lines: Vec<String> = outcomes.iter().map(line).collect();
    let file = build_folder().join(if is_whole {
        "test-times.txt"
    } else {
        "test-times-selected.txt"
    });
    std::fs::create_dir_all(build_folder())
        .and_then(|()| std::fs::write(&file, lines.concat()))
        .with_context(|| format!("writing {}", file.display()))?;
    let slow = outcomes
        .partition_point(|outcome| outcome.time >= SLOW)
        .min(SLOWEST);
    if slow > 0 {
        eprint!(
            "the slowest tests; {} has all:\n{}",
            file.display(),
            lines[..slow].concat()
        );
    }
    Ok(())
}

/// Returns the lines with a test's error or panic, indented.
fn cause(output: &str) -> String {
    const LINES: usize = 6;
    let lines = output
        .lines()
        .skip_while(|line| !line.starts_with("Error: ") && !line.contains(" panicked at "))
        .take_while(|line| !line.eq_ignore_ascii_case("stack backtrace:"))
        .filter(|line| !line.is_empty());
    lines.take(LINES).flat_map(|line| ["\n      ", line]).collect()
}

/// Fails with the cause of each failed test, and the command that repeats it.
pub(super) fn verdict(outcomes: &[Outcome<'_>]) -> Result<()> {
    let failed = outcomes.iter().filter(|outcome| !outcome.passed);
    let commands: Vec<String> = failed
        .map(|outcome| format!("\n  cargo xtask test {}{}", outcome.test, cause(&outcome.output)))
        .collect();
    ensure!(
        commands.is_empty(),
        "{} of {} failed, with the output above. To run one again:{}",
        commands.len(),
        outcomes.len(),
        commands.concat()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn cause_leaves_out_the_log_and_the_backtrace() {
        let output = "running 1 test\nError: a redrive\n\ntimed out\nStack backtrace:\n 0: main";
        assert_eq!(super::cause(output), "\n      Error: a redrive\n      timed out");
    }
}
