//! Parses the list of a judge's tests that must pass. Each line has a test and its run modes, or
//! `-` and the reason why it is skipped.

use anyhow::{Context, Result, ensure};

/// A test that must pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedTest<'a> {
    pub test: &'a str,
    /// The run mode, as written in the list.
    pub mode: &'a str,
}

/// Returns the listed tests that must pass, with one entry per run mode.
pub fn read<'a>(list: &'a str, only: &[String]) -> Result<Vec<ListedTest<'a>>> {
    let mut listed = Vec::new();
    let lines = list
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    for line in lines {
        let (test, rest) = line
            .split_once(' ')
            .with_context(|| format!("{line:?} does not say how the test runs, or why not"))?;
        let rest = rest.trim_start();
        if let Some(why) = rest.strip_prefix('-') {
            ensure!(!why.trim().is_empty(), "{line:?} does not say why");
            continue;
        }
        if only.is_empty() || only.iter().any(|only| test.starts_with(only.as_str())) {
            listed.extend(rest.split_whitespace().map(|mode| ListedTest { test, mode }));
        }
    }
    ensure!(!listed.is_empty(), "no test of the list runs");
    Ok(listed)
}

/// True if the list has a line for this test, whether the test runs or not.
pub fn has(list: &str, test: &str) -> bool {
    list.lines().any(|line| line.split(' ').next() == Some(test))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_runs_in_all_modes_or_has_reason() {
        let list = "# Tests\n0011  classic\n\n0018  classic consumer\n0103  - transactions\n";
        let summary = |only: &[&str]| {
            let only: Vec<_> = only.iter().map(ToString::to_string).collect();
            read(list, &only).map(|listed| {
                let words = listed.iter().map(|one| format!("{} {}", one.test, one.mode));
                words.collect::<Vec<_>>().join(", ")
            })
        };
        assert_eq!(summary(&[]).unwrap(), "0011 classic, 0018 classic, 0018 consumer");
        assert_eq!(summary(&["0011"]).unwrap(), "0011 classic");
        assert!(summary(&["0103"]).is_err(), "nothing would run");
        assert!(read("0103 -", &[]).is_err(), "there is no reason");
        assert!(read("0103", &[]).is_err());
    }
}
