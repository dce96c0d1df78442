//! Runs the tests that ship in the crate archives of two Rust clients: rdkafka, which wraps
//! librdkafka, and rskafka, which implements the protocol itself.

use std::path::Path;

use anyhow::Result;
use tidelog_proving::suites::brokers::{self, KAFKA_VERSION, UnknownTopics};
use tidelog_proving::suites::list;
use tidelog_tests::kafka;
use tokio::process::Command;

use crate::by_name::Suite;
use crate::sources;

/// A crate whose tests are run.
pub(crate) struct TestedCrate {
    name: &'static str,
    version: &'static str,
    list: &'static str,
    /// The environment variable from which its tests read the brokers' addresses.
    addresses: &'static str,
    unknown_topics: UnknownTopics,
    /// Other environment variables that its tests need.
    settings: &'static [(&'static str, &'static str)],
}

pub(crate) const RDKAFKA: TestedCrate = TestedCrate {
    name: "rdkafka",
    version: "0.39.0",
    list: include_str!("../../../../tests/judges/rdkafka.txt"),
    addresses: "KAFKA_HOST",
    unknown_topics: UnknownTopics::AutoCreated(3),
    settings: &[("KAFKA_VERSION", KAFKA_VERSION)],
};

pub(crate) const RSKAFKA: TestedCrate = TestedCrate {
    name: "rskafka",
    version: "0.6.0",
    list: include_str!("../../../../tests/judges/rskafka.txt"),
    addresses: "KAFKA_CONNECT",
    unknown_topics: UnknownTopics::Refused,
    settings: &[("TEST_INTEGRATION", "1"), ("TEST_BROKER_IMPL", "kafka")],
};

impl TestedCrate {
    pub(crate) async fn judge(&self, folder: &Path, only: &[String]) -> Result<()> {
        let listed = list::read(self.list, only)?;
        let sources = sources::copied(folder, self.name, self.version).await?;
        if !sources.join("built").exists() {
            println!("{}: building, about 3 minutes on two cores", self.name);
            // The locked dependency versions may no longer compile. The copy is a workspace of its
            // own, because the build folder usually lies within ours.
            let line = "rm -f Cargo.lock rust-toolchain.toml \
                        && { grep -qxF '[workspace]' Cargo.toml || echo '[workspace]' >> Cargo.toml; } \
                        && cargo test --no-run --tests && touch built";
            let line = format!(
                "cd '{}' && export CARGO_TARGET_DIR=../crates && {line}",
                sources.display()
            );
            sources::shell(folder, &line).await?;
        }
        let cluster = brokers::serve(self.unknown_topics).await?;
        let addresses = kafka::addresses(&cluster)?;
        let run = |file: &str, tests: &[&str]| {
            let mut command = Command::new("cargo");
            command
                .args(["test", "--test", file, "--", "--test-threads=4", "--exact"])
                .args(tests)
                .current_dir(&sources)
                .env("CARGO_TARGET_DIR", "../crates")
                .env(self.addresses, &addresses)
                .envs(self.settings.iter().copied());
            command
        };
        let suite = Suite {
            name: self.name,
            listed,
            run: &run,
            parse_result,
        };
        suite.judge(folder).await
    }
}

/// Parses `test NAME ... ok`. Any other last word counts as a failure.
fn parse_result(line: &str) -> Option<(&str, bool)> {
    let (test, ended) = line.strip_prefix("test ")?.split_once(" ... ")?;
    Some((test, ended == "ok"))
}
