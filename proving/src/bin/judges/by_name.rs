//! Runs a suite's tests by name, file by file, and parses each test's result from the output.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tidelog_proving::suites::list::ListedTest;
use tokio::process::Command;

/// Timeout for compiling and running the tests of one file.
const TIMEOUT: Duration = Duration::from_mins(20);

/// The tests of one judge (compatibility suite).
pub(crate) struct Suite<'a> {
    /// The name of the suite.
    pub(crate) name: &'a str,
    pub(crate) listed: Vec<ListedTest<'a>>,
    /// Builds the command that runs the given tests of a file.
    pub(crate) run: &'a dyn Fn(&str, &[&str]) -> Command,
    /// Parses an output line into a test's name and whether it passed.
    pub(crate) parse_result: fn(&str) -> Option<(&str, bool)>,
}

impl Suite<'_> {
    /// Runs all listed tests. Each file's output is written to `folder`.
    pub(crate) async fn judge(&self, folder: &Path) -> Result<()> {
        let mut files = BTreeMap::<_, Vec<_>>::new();
        for one in &self.listed {
            files.entry(one.mode).or_default().push(one.test);
        }
        let mut failed = Vec::new();
        for (file, tests) in &files {
            let log = folder.join(format!("{}-{file}.log", self.name));
            let (began, passed) = (Instant::now(), self.passed(file, tests, &log).await?);
            let left = tests.iter().filter(|test| passed.get(**test) != Some(&true));
            let left: Vec<_> = left.map(|test| format!("{file}::{test}")).collect();
            let count = tests.len() - left.len();
            let took = began.elapsed().as_secs();
            println!(
                "{} {file}: {count} of {} passed in {took} s, see {}",
                self.name,
                tests.len(),
                log.display()
            );
            failed.extend(left);
        }
        ensure!(
            failed.is_empty(),
            "{} of {} tests of {} failed: {}",
            failed.len(),
            self.listed.len(),
            self.name,
            failed.join(", ")
        );
        println!("{}: all {} tests passed", self.name, self.listed.len());
        Ok(())
    }

    /// Runs the tests of one file. Returns, for each test that reported a result, whether all its
    /// runs passed.
    async fn passed(&self, file: &str, tests: &[&str], log: &Path) -> Result<BTreeMap<String, bool>> {
        let output = File::create(log)?;
        let mut command = (self.run)(file, tests);
        command
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .kill_on_drop(true);
        // Ignore the exit status: a test without a result line counts as not run.
        let _ = tokio::time::timeout(TIMEOUT, command.status()).await;
        let printed = String::from_utf8_lossy(&std::fs::read(log)?).into_owned();
        let mut passed = BTreeMap::new();
        for (test, is_passed) in printed.lines().filter_map(self.parse_result) {
            *passed.entry(test.to_owned()).or_insert(true) &= is_passed;
        }
        Ok(passed)
    }
}

/// Parses `PASSED FILE::NAME[PARAMETERS]`, or the same with `FAILED` or `ERROR` and a reason.
pub(crate) fn parse_pytest_result(line: &str) -> Option<(&str, bool)> {
    let (ended, place) = line.split_once(' ')?;
    let is_passed = match ended {
        "PASSED" => true,
        "FAILED" | "ERROR" => false,
        _ => return None,
    };
    let (_, test) = place.split_once("::")?;
    Some((test.split(['[', ' ']).next()?, is_passed))
}
