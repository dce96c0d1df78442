//! franz-go's integration tests, which are part of its Go module.

use std::path::{Path, PathBuf};

use anyhow::Result;
use tidelog_proving::suites::brokers::{self, UnknownTopics};
use tidelog_proving::suites::list;
use tidelog_tests::kafka::{self, sources};
use tokio::process::Command;

use crate::by_name::Suite;

const LIST: &str = include_str!("../../../../tests/judges/franz-go.txt");
const MODULE: &str = "github.com/twmb/franz-go";
const VERSION: &str = "v1.22.6";

pub(crate) async fn judge(folder: &Path, only: &[String]) -> Result<()> {
    let listed = list::read(LIST, only)?;
    let program = built(folder).await?;
    let cluster = brokers::serve(UnknownTopics::Refused).await?;
    let addresses = kafka::addresses(&cluster)?;
    let run = |mode: &str, tests: &[&str]| {
        let mut command = Command::new(&program);
        command
            .args(["-test.v", "-test.parallel=4", "-test.timeout=15m"])
            .arg(format!("-test.run=^({})$", tests.join("|")))
            .current_dir(folder)
            .env("KGO_SEEDS", &addresses)
            .env("KGO_TEST_RF", "3")
            .env("KGO_TEST_RECORDS", "50000")
            .env("KGO_TEST_CHAOS", if mode == "chaos" { "1" } else { "0" });
        command
    };
    let suite = Suite {
        name: "franz-go",
        listed,
        run: &run,
        parse_result,
    };
    suite.judge(folder).await
}

/// Returns the test program of the package `kgo`, compiling it on first use.
async fn built(folder: &Path) -> Result<PathBuf> {
    let folder = folder.join(format!("franz-go-{VERSION}"));
    let program = folder.join("kgo.test");
    if !program.exists() {
        println!("franz-go: fetching and building its tests");
        std::fs::create_dir_all(&folder)?;
        std::fs::write(folder.join("go.mod"), "module judge\n")?;
        let package = format!("{MODULE}/pkg/kgo");
        let line = format!("go get -t {package}@{VERSION} && go test -c -vet=off {package}");
        sources::shell(&folder, &line).await?;
    }
    Ok(program)
}

/// Parses `--- PASS: NAME (TIME)`, or the same with `FAIL` or `SKIP`. A subtest's result counts for
/// its test, so that a test cannot pass by skipping its subtests.
fn parse_result(line: &str) -> Option<(&str, bool)> {
    let (ended, rest) = line.trim_start().strip_prefix("--- ")?.split_once(": ")?;
    Some((rest.split([' ', '/']).next()?, ended == "PASS"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_subtest_fails_its_test() {
        assert_eq!(
            parse_result("--- PASS: TestPing (0.01s)"),
            Some(("TestPing", true))
        );
        assert_eq!(
            parse_result("--- FAIL: TestPing (0.01s)"),
            Some(("TestPing", false))
        );
        assert_eq!(
            parse_result("    --- SKIP: TestETL/848 (0s)"),
            Some(("TestETL", false))
        );
        assert_eq!(parse_result("=== RUN   TestPing"), None);
    }
}
