//! moto's tests of its SQS and SNS mocks, which come with its sources. In their server mode they
//! send real requests, here to a broker.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use tidelog_proving::suites::list;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::{checkout, python, sqs};
use tokio::process::Command;

use crate::by_name::{self, Suite};
use crate::sources;

const VERSION: &str = "5.2.7";
const CONFTEST: &str = include_str!("../../../../tests/judges/moto/conftest.py");
const SERVICES: [Service; 2] = [
    Service {
        name: "moto",
        list: include_str!("../../../../tests/judges/moto.txt"),
        tests: "tests/test_sqs",
        files: &["test_sqs.py", "test_sqs_message_attributes.py"],
    },
    Service {
        name: "moto-sns",
        list: include_str!("../../../../tests/judges/moto-sns.txt"),
        tests: "tests/test_sns",
        files: &[
            "test_topics.py",
            "test_subscriptions.py",
            "test_publishing.py",
            "test_publish_batch.py",
        ],
    },
];

/// The tests of one of AWS's services.
struct Service {
    /// The name of its list and of its logs.
    name: &'static str,
    list: &'static str,
    /// Its folder in moto's sources.
    tests: &'static str,
    /// The files that are run. The others need further services, or moto's own server.
    files: &'static [&'static str],
}

pub(crate) async fn judge(folder: &Path, only: &[String]) -> Result<()> {
    let is_chosen = |service: &&Service| {
        let is_named = |line: &str| only.iter().any(|only| line.starts_with(only.as_str()));
        only.is_empty() || service.list.lines().any(is_named)
    };
    let services: Vec<_> = SERVICES.iter().filter(is_chosen).collect();
    ensure!(!services.is_empty(), "no test has such a name");
    let mut failures = Vec::new();
    for service in services {
        if let Err(error) = judge_service(folder, service, only).await {
            failures.push(format!("{error:#}"));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

async fn judge_service(folder: &Path, service: &Service, only: &[String]) -> Result<()> {
    let listed = list::read(service.list, only)?;
    let requirements = checkout::path("tests/judges/moto/requirements.txt");
    let python = python::environment(folder, &requirements)?.join("bin/python");
    let sources = fetched(folder, &python).await?;
    check_all_are_listed(&sources, service)?;
    let mut cluster = Cluster::prepare(3, false, &sqs::LISTEN)?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let endpoint = format!("http://{}", sqs::address(&cluster.brokers()[0])?);
    let run = |mode: &str, tests: &[&str]| {
        let mut command = Command::new(&python);
        sqs::isolate(command.as_std_mut());
        command
            .args(["-m", "pytest", "-q", "-rA", "--show-capture=no", "--tb=short"])
            .args(["--timeout-method=signal", "--timeout=120"])
            .args(
                service
                    .files
                    .iter()
                    .map(|file| format!("{}/{file}", service.tests)),
            )
            .current_dir(&sources)
            .env("AWS_ENDPOINT_URL", &endpoint)
            .env("TEST_SERVER_MODE", "true")
            .env("TEST_SERVER_MODE_ENDPOINT", &endpoint)
            .env("MOTO_CALL_RESET_API", "false")
            .env_remove("MOTO_TEST_ALLOW_AWS_REQUEST")
            .env("JUDGE_MODE", mode)
            .env("JUDGE_TESTS", tests.join(" "));
        command
    };
    let suite = Suite {
        name: service.name,
        listed,
        run: &run,
        parse_result: by_name::parse_pytest_result,
    };
    suite.judge(folder).await
}

/// Returns a folder that has only the SQS and SNS tests. They import the installed moto.
async fn fetched(folder: &Path, python: &Path) -> Result<PathBuf> {
    let name = format!("moto-{VERSION}");
    let line = format!(
        "{{ test -f {name}.tar.gz || '{}' -m pip download --no-deps --no-binary moto moto=={VERSION}; }} \
         && tar -xzf {name}.tar.gz {name}/tests/__init__.py {name}/tests/test_sqs {name}/tests/test_sns",
        python.display()
    );
    sources::shell(folder, &line).await?;
    let sources = folder.join(name);
    std::fs::write(sources.join("tests/conftest.py"), CONFTEST)?;
    // Without this file, pytest would look for settings in the folders above.
    std::fs::write(sources.join("pytest.ini"), "[pytest]\nmarkers = aws_verified\n")?;
    Ok(sources)
}

fn check_all_are_listed(sources: &Path, service: &Service) -> Result<()> {
    for file in std::fs::read_dir(sources.join(service.tests))? {
        let file = file?.path();
        if file.extension().is_none_or(|extension| extension != "py") {
            continue;
        }
        for line in std::fs::read_to_string(&file)?.lines() {
            let function = line.trim_start().strip_prefix("def ");
            let name = function.and_then(|rest| rest.split('(').next());
            if let Some(test) = name.filter(|name| name.starts_with("test_")) {
                ensure!(
                    list::has(service.list, test),
                    "{}.txt has no line for {test}",
                    service.name
                );
            }
        }
    }
    Ok(())
}
