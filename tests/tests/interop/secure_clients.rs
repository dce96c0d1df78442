//! Third-party clients at a secure cluster: they log in, and get only what a rule allows.

use std::path::Path;
use std::process::Output;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::join_all;
use tidelog_tests::cluster::binary;
use tidelog_tests::kafka::login::{Errors, Site, USER};
use tidelog_tests::program::stderr;
use tidelog_tests::{checkout, python, secure, sqs};
use tokio::process::Command;
use tokio::time::timeout;

const LIBRDKAFKA: Errors = Errors {
    password: "wrong user name or password",
    topic: "Topic authorization failed",
    group: "tidelog acl add ada describe group:strangers",
};
const KAFKA_PYTHON: Errors = Errors {
    password: "wrong user name or password",
    topic: "TopicAuthorizationFailedError|is not authorized for this client",
    group: "GroupAuthorizationFailedError",
};
/// This version logs in by SaslHandshake 0, which has no response for a failure.
const OLD_KAFKA_PYTHON: Errors = Errors {
    password: "Error receiving reply from server",
    ..KAFKA_PYTHON
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_clients_log_in_and_need_rights() -> Result<()> {
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let new = python::with_kafka_libraries(scratch, "requirements.txt")?;
    let old = python::with_kafka_libraries(scratch, "requirements-old.txt")?;
    let site = Site::start(&[]).await?;
    let libraries = [
        ("confluent-kafka", "confluent-kafka", &new, LIBRDKAFKA),
        // Debian's librdkafka 2.0.2 sends its SCRAM nonce twice.
        ("kcat", "kcat", &new, LIBRDKAFKA),
        ("kafka-python", "kafka-python", &new, KAFKA_PYTHON),
        ("kafka-python-2.0.2", "kafka-python", &old, OLD_KAFKA_PYTHON),
        ("aiokafka", "aiokafka", &new, KAFKA_PYTHON),
    ];
    let runs = libraries.map(async |(name, client, interpreter, errors)| {
        let mut program = Command::new(interpreter);
        program.arg(python::kafka_programs().join("login.py")).arg(client);
        site.run(program, &site.attempts(name, errors)?).await
    });
    let errors = join_all(runs).await.into_iter().filter_map(Result::err);
    let failures: Vec<_> = errors.map(|error| format!("{error:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_logs_in_over_grpc() -> Result<()> {
    let requirements = python::programs().join("requirements.txt");
    let environment = python::environment(Path::new(env!("CARGO_TARGET_TMPDIR")), &requirements)?;
    let site = Site::start(&[]).await?;
    let certs = secure::certs(&site.cluster);
    let round_trip = async |certs: &Path, login: &[(&str, &str)]| {
        Command::new(environment.join("bin/python"))
            .arg(python::programs().join("roundtrip.py"))
            .arg(checkout::path("proto"))
            .arg(site.cluster.brokers()[0].client_address())
            .env("TIDELOG_CERTS", certs)
            .envs(login.iter().copied())
            .output()
            .await
    };
    let by_password = [("TIDELOG_USER", USER), ("TIDELOG_PASSWORD", &site.password)];
    let by_token = [("TIDELOG_TOKEN", site.token.as_str())];
    let wrong = [("TIDELOG_USER", USER), ("TIDELOG_PASSWORD", "not-the-password")];

    failed(&round_trip(&certs, &[]).await?, "UNAUTHENTICATED")?;
    failed(&round_trip(&certs, &wrong).await?, "wrong user name or password")?;
    failed(&round_trip(&certs, &by_token).await?, "tidelog acl add")?;

    secure::admin(&site.cluster).ok(&["acl", "add", USER, "all", "topic:*"])?;
    let own = certs.join(USER);
    for (certs, login) in [(&certs, &by_password[..]), (&certs, &by_token), (&own, &[])] {
        let output = round_trip(certs, login).await?;
        ensure!(output.status.success(), "{login:?}: {}", stderr(&output));
    }
    Ok(())
}

fn failed(output: &Output, words: &str) -> Result<()> {
    let errors = stderr(output);
    ensure!(
        !output.status.success() && errors.contains(words),
        "no {words:?} in: {errors}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn boto3_needs_a_valid_signature_and_rights() -> Result<()> {
    let cluster = secure::start(1, &sqs::LISTEN).await?;
    let (admin, certs) = (secure::admin(&cluster), secure::certs(&cluster));
    secure::create_user(
        &cluster,
        "billing",
        &[("all", "topic:orders"), ("all", "group:orders")],
    )?;
    admin.ok(&["topic", "create", "salaries"])?;
    admin.ok(&["queue", "create", "salaries", "--topic", "salaries"])?;
    let broker = &cluster.brokers()[0];
    let endpoint = sqs::address(broker)?.replace("127.0.0.1", "https://localhost");
    for requirements in [sqs::JSON, sqs::QUERY] {
        let key = admin.ok(&["access-key", "create", "billing"])?;
        let variables: Vec<_> = key.lines().filter_map(|line| line.split_once('=')).collect();
        let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let mut command = Command::from(sqs::program(scratch, requirements, "secure.py")?);
        command
            .arg(&endpoint)
            .arg(binary()?)
            .envs(variables.iter().copied())
            .env("AWS_CA_BUNDLE", certs.join("ca.crt"))
            .env("TIDELOG_BOOTSTRAP", broker.client_address())
            .env("TIDELOG_CERTS", certs.join(secure::ADMIN))
            .kill_on_drop(true);
        let output = timeout(Duration::from_mins(3), command.output()).await??;
        ensure!(output.status.success(), "{requirements}: {}", stderr(&output));
        let log = serde_json::to_string(&broker.log_lines()?)?;
        ensure!(
            log.contains("login failed: the signature does not match"),
            "{log}"
        );
        ensure!(!log.contains(variables[1].1), "the secret was logged");
    }
    Ok(())
}
