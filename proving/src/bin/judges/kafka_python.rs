//! kafka-python's integration tests, which come with its sources.

use std::path::{Path, PathBuf};

use anyhow::Result;
use tidelog_proving::suites::brokers::{self, KAFKA_VERSION, UnknownTopics};
use tidelog_proving::suites::list;
use tidelog_tests::{checkout, kafka, python};
use tokio::process::Command;

use crate::by_name::{self, Suite};
use crate::sources;

const LIST: &str = include_str!("../../../../tests/judges/kafka-python.txt");
const VERSION: &str = "3.0.13";
/// The module with which the tests would start brokers. The source archive does not include it.
const SERVICE: &str = include_str!("../../../../tests/judges/kafka-python/service.py");

pub(crate) async fn judge(folder: &Path, only: &[String]) -> Result<()> {
    let listed = list::read(LIST, only)?;
    let requirements = checkout::path("tests/judges/kafka-python/requirements.txt");
    std::fs::create_dir_all(folder)?;
    let python = python::environment(folder, &requirements)?.join("bin/python");
    let sources = fetched(folder, &python).await?;
    let cluster = brokers::serve(UnknownTopics::AutoCreated(4)).await?;
    let address = format!("kafka://{}", kafka::address(&cluster.brokers()[0])?);
    let run = |file: &str, tests: &[&str]| {
        let mut command = Command::new(&python);
        let place = |test: &&str| format!("test/integration/test_{file}_integration.py::{test}");
        command
            .args(["-m", "pytest", "-q", "-rA", "--show-capture=no", "-W", "ignore"])
            .args(["--timeout-method=signal", "--timeout=120"])
            .args(tests.iter().map(place))
            .current_dir(&sources)
            .env("KAFKA_URI", &address)
            .env("KAFKA_VERSION", KAFKA_VERSION);
        command
    };
    let suite = Suite {
        name: "kafka-python",
        listed,
        run: &run,
        parse_result: by_name::parse_pytest_result,
    };
    suite.judge(folder).await
}

async fn fetched(folder: &Path, python: &Path) -> Result<PathBuf> {
    let sources = folder.join(format!("kafka_python-{VERSION}"));
    let line = format!(
        "rm -rf '{0}' && '{1}' -m pip download --no-deps --no-binary :all: kafka-python=={VERSION} \
         && tar -xzf kafka_python-{VERSION}.tar.gz && mkdir -p '{0}/servers/{KAFKA_VERSION}/kafka-bin' \
         && touch '{0}/test/__init__.py'",
        sources.display(),
        python.display()
    );
    sources::shell(folder, &line).await?;
    std::fs::write(sources.join("test/service.py"), SERVICE)?;
    Ok(sources)
}
