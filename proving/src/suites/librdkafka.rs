//! librdkafka's own tests, which come with its sources.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::stream::{self, StreamExt as _};
use tidelog_tests::cluster::{Cluster, binary};
use tidelog_tests::kafka::{self, sources};
use tidelog_tests::secure;
use tokio::process::Command;

use super::brokers::{self, KAFKA_VERSION, UnknownTopics};
use super::list::{self, ListedTest};

const LIST: &str = include_str!("../../../tests/judges/librdkafka.txt");
const SHARE_LIST: &str = include_str!("../../../tests/judges/librdkafka-share.txt");
/// Number of tests that run concurrently. Most of them spend their time waiting.
const CONCURRENCY: usize = 6;
/// The parts of the test that allows a produce only a few milliseconds. A virtual machine can stall
/// any process for longer, so they are a measurement.
const LATENCY_TESTS: [&str; 5] = [
    "0055:idempotence",
    "0055:acks",
    "0055:high",
    "0055:settings",
    "0055:transactions",
];
/// Timeout for one test. The longest has a hundred subtests that wait. Most hanging tests end
/// sooner by themselves.
const TIMEOUT: Duration = Duration::from_mins(30);
/// The tests of ACLs skip themselves if they must log in, because they cannot pass their login to
/// Kafka's tools. Our replacements have their own login, so this command turns that check off.
const WITH_LOGINS: &str = r#"sed 's/return strcmp(sec, "plaintext");/return 0;/' test.c > edited
    cmp -s edited test.c || cp edited test.c; make build"#;

/// The cluster that a test needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Setup {
    /// An open cluster that auto-creates topics, as most tests expect.
    AutoCreate,
    NoAutoCreate,
    /// A secure cluster with short sessions, at which the test logs in as the super user.
    SuperUser,
    /// A secure cluster, at which the test logs in as a user that only a deny keeps out.
    User,
}

impl Setup {
    fn of(mode: &str) -> Self {
        match mode {
            "noautocreate" => Self::NoAutoCreate,
            "superuser" => Self::SuperUser,
            "user" => Self::User,
            _ => Self::AutoCreate,
        }
    }

    /// Starts the cluster. Also returns the settings with which a test logs in.
    async fn start(self) -> Result<(Cluster, String)> {
        let made = UnknownTopics::AutoCreated(4);
        let (user, session_ms, rules): (_, _, &[_]) = match self {
            Self::AutoCreate => return Ok((brokers::serve(made).await?, String::new())),
            Self::NoAutoCreate => return Ok((brokers::serve(UnknownTopics::Refused).await?, String::new())),
            Self::SuperUser => (secure::ADMIN, 10_000, &[]),
            Self::User => ("ada", 0, &[("all", "topic:*"), ("all", "group:*")]),
        };
        let cluster = brokers::serve_secure(made, session_ms).await?;
        let password = secure::create_user(&cluster, user, rules)?;
        // This build has neither TLS nor SCRAM. Brokers take PLAIN in plain text from loopback.
        let login = format!(
            "security.protocol=sasl_plaintext\nsasl.mechanism=PLAIN\n\
             sasl.username={user}\nsasl.password={password}\n"
        );
        Ok((cluster, login))
    }
}

/// Downloads and builds the tests if necessary, and runs the listed ones.
pub async fn judge(only: &[String]) -> Result<()> {
    let listed = list::read(LIST, only)?;
    let tests = sources::librdkafka().await?.join("tests");
    sources::shell(&tests, WITH_LOGINS).await?;
    run_all(&tests, &listed).await
}

/// Like [`judge`], for the tests of the share consumer.
pub async fn judge_share_consumer(only: &[String]) -> Result<()> {
    let listed = list::read(SHARE_LIST, only)?;
    let tests = sources::librdkafka_with_share_consumer().await?.join("tests");
    run_all(&tests, &listed).await
}

/// Runs each part of the latency test `rounds` times, and prints how often it met its limits.
pub async fn measure_latency(rounds: u32) -> Result<()> {
    let tests = sources::librdkafka().await?.join("tests");
    let (cluster, login) = Setup::AutoCreate.start().await?;
    let mut seeds = 1..;
    for test in LATENCY_TESTS {
        let one = ListedTest {
            test,
            mode: "classic",
        };
        let mut passed = 0;
        for seed in seeds.by_ref().take(rounds as usize) {
            passed += u32::from(run(&tests, &cluster, &login, &one, seed).await?.is_none());
        }
        println!("{test}: within its limits in {passed} of {rounds} rounds");
    }
    Ok(())
}

async fn run_all(tests: &Path, listed: &[ListedTest<'_>]) -> Result<()> {
    let mut failed = Vec::new();
    for setup in [
        Setup::AutoCreate,
        Setup::NoAutoCreate,
        Setup::SuperUser,
        Setup::User,
    ] {
        let wanted = |one: &(u32, &ListedTest<'_>)| Setup::of(one.1.mode) == setup;
        let runs: Vec<_> = (1..).zip(listed).filter(wanted).collect();
        if runs.is_empty() {
            continue;
        }
        let (cluster, login) = setup.start().await?;
        // Runs of the same test are sequential, because a test inspects all topics and groups with
        // its name.
        let is_of_same = |one: &(u32, &ListedTest<'_>), next: &(u32, &ListedTest<'_>)| {
            one.1.test.split(':').next() == next.1.test.split(':').next()
        };
        let run_in_turn = async |parts: &[(u32, &ListedTest<'_>)]| {
            let mut failed = Vec::new();
            for (seed, one) in parts {
                failed.extend(run(tests, &cluster, &login, one, *seed).await?);
            }
            Ok::<_, anyhow::Error>(failed)
        };
        let judged = runs.chunk_by(is_of_same).map(&run_in_turn);
        let judged: Vec<_> = stream::iter(judged).buffer_unordered(CONCURRENCY).collect().await;
        for result in judged {
            failed.extend(result?);
        }
    }
    ensure!(
        failed.is_empty(),
        "{} of {} tests of librdkafka failed: {}",
        failed.len(),
        listed.len(),
        failed.join(", ")
    );
    println!("librdkafka: all {} tests passed", listed.len());
    Ok(())
}

/// Runs one test, and returns its name if it failed. `seed` must be unique, because topic names are
/// derived from it. `login` has the settings for a secure cluster, and is empty for an open one.
async fn run(
    tests: &Path,
    cluster: &Cluster,
    login: &str,
    one: &ListedTest<'_>,
    seed: u32,
) -> Result<Option<String>> {
    let (test, part) = one.test.split_once(':').unwrap_or((one.test, ""));
    let name = format!("{}-{}", one.test.replace(':', "-"), one.mode);
    let addresses = kafka::addresses(cluster)?;
    let config = cluster.folder().join(format!("{name}.conf"));
    // The tests' timeouts assume that the broker has the machine to itself.
    let settings = format!("bootstrap.servers={addresses}\ntest.timeout.multiplier=3\n{login}");
    std::fs::write(&config, settings)?;
    let log = tests.join(format!("{name}.log"));
    let output = File::create(&log)?;
    let (protocol, scenario) = match one.mode {
        "consumer" => ("consumer", "default"),
        "noautocreate" => ("classic", "noautocreate"),
        _ => ("classic", "default"),
    };
    let version = match (one.mode, part) {
        // The tests of the share consumer skip themselves at older brokers.
        ("share", _) => "4.2.0",
        // Group configs are described as in Kafka 4; older brokers refuse that request.
        (_, "DescribeConfigs") => "4.0.0",
        // Otherwise it also sends Kafka 0.9's requests.
        _ if test == "0052" => "4.0.0",
        _ => KAFKA_VERSION,
    };
    let mut command = Command::new("./test-runner");
    command
        // Run subtests sequentially, and skip those that bring their own broker.
        .args(["-p1", "-L"])
        .current_dir(tests)
        .env("LD_LIBRARY_PATH", "../src:../src-cpp")
        .env("RDKAFKA_TEST_CONF", &config)
        .env("TESTS", test)
        .env("TEST_SEED", seed.to_string())
        .env("TEST_KAFKA_VERSION", version)
        .env("TEST_CONSUMER_GROUP_PROTOCOL", protocol)
        .env("TEST_SCENARIO", scenario)
        // The tests call Kafka's tools. This folder has replacements with the same names.
        .env("KAFKA_PATH", std::path::absolute("tests/judges")?)
        .env("BROKERS", &addresses)
        .env("TIDELOG_BIN", binary()?)
        .env("TIDELOG_BOOTSTRAP", cluster.bootstrap().join(","))
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .kill_on_drop(true);
    if !login.is_empty() {
        command.env("TIDELOG_CERTS", secure::certs(cluster).join(secure::ADMIN));
    }
    let part = &part.replace('+', " ");
    if !part.is_empty() {
        command.env("SUBTESTS", part);
    }
    let began = Instant::now();
    let ended = tokio::time::timeout(TIMEOUT, command.status()).await;
    let is_success = matches!(ended, Ok(Ok(status)) if status.success());
    let printed = String::from_utf8_lossy(&std::fs::read(&log)?).into_owned();
    let took = began.elapsed().as_secs();
    if is_success && has_passed(&printed, part) {
        println!("{} {}: passed in {took} s", one.test, one.mode);
        return Ok(None);
    }
    println!(
        "{} {}: FAILED after {took} s, see {}",
        one.test,
        one.mode,
        log.display()
    );
    Ok(Some(name))
}

/// Returns true if the test really ran and passed. A test also exits successfully if it or all its
/// subtests were skipped, but then it takes no time.
fn has_passed(printed: &str, part: &str) -> bool {
    let mut lines = printed.lines();
    if part.is_empty() {
        let has_run = |line: &str| line.contains(" PASSED |") && !line.contains(" 0.000s");
        lines.any(|line| line.starts_with('|') && has_run(line) && !line.contains("<MAIN>"))
    } else {
        lines.any(|line| line.contains(part) && line.contains(": PASS ("))
    }
}
