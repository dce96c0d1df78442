//! The list of the tests that `--without-slow` leaves to `nightly`.

use std::path::Path;

use anyhow::{Result, ensure};

use super::programs::Test;
use super::tiers::Tier;
use crate::tools;

pub(super) const LIST: &str = "xtask/slow-tests.txt";

/// The lines of [`LIST`], whose head explains them. The default has none.
#[derive(Default)]
pub(super) struct SlowTests {
    lines: Vec<String>,
}

impl SlowTests {
    pub(super) fn read() -> Result<Self> {
        Ok(Self::parse(&tools::read(Path::new(LIST))?))
    }

    fn parse(text: &str) -> Self {
        let lines = text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        Self {
            lines: lines.map(str::to_owned).collect(),
        }
    }

    /// True if a whole suite is slow, so that it need not be built.
    pub(super) fn has_suite(&self, suite: &str) -> bool {
        self.lines.iter().any(|line| line == suite)
    }

    pub(super) fn has(&self, test: &Test) -> bool {
        self.lines.contains(&line_of(test))
    }

    /// Moves the listed tests out of a plain run.
    pub(super) fn make_long(&self, tests: &mut [Test]) {
        for test in tests.iter_mut().filter(|test| self.has(test)) {
            test.tier = test.tier.min(Tier::Long);
        }
    }

    /// Fails if a line names a test that is not among `all`.
    pub(super) fn check_known(&self, all: &[Test]) -> Result<()> {
        let known: Vec<String> = all.iter().map(line_of).collect();
        for line in self.lines.iter().filter(|line| line.contains(' ')) {
            ensure!(
                known.contains(line),
                "the test {line:?} does not exist; correct or delete its line in {LIST}"
            );
        }
        Ok(())
    }
}

/// Returns the name of a test program, or for unit tests the folder of their crate.
pub(super) fn suite<'a>(folder: &'a str, target: &'a str) -> &'a str {
    target.strip_prefix("--test=").unwrap_or(folder)
}

fn line_of(test: &Test) -> String {
    format!("{} {}", suite(&test.folder, &test.target), test.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_names_one_suite_or_one_existing_test() {
        let slow = SlowTests::parse("# A reason.\n\nseeds\ncluster a::b\n");
        let mut tests =
            [("cluster", "a::b"), ("cluster", "a::bc"), ("kafka", "a::b")].map(|(program, name)| Test {
                program: program.into(),
                folder: "tests".into(),
                target: format!("--test={program}"),
                name: name.into(),
                tier: Tier::Basic,
            });
        assert_eq!(tests.each_ref().map(|test| slow.has(test)), [true, false, false]);
        assert!(slow.has_suite("seeds") && !slow.has_suite("cluster"));
        slow.make_long(&mut tests);
        assert_eq!((tests[0].tier, tests[1].tier), (Tier::Long, Tier::Basic));
        slow.check_known(&tests).unwrap();
        let error = slow.check_known(&tests[1..]).unwrap_err();
        assert!(error.to_string().contains("cluster a::b"), "{error}");
    }
}
