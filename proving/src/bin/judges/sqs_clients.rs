//! Programs that use SQS's clients send and work off orders while brokers are killed.
//!
//! The programs are in `tests/clients/sqs/orders`. They keep their clients' default retries, and
//! know only the address of a load balancer. Each line of their input has a queue and ten orders to
//! send, and they print a line for each order that they work on. Any other output is an error.

pub(crate) mod programs;
pub(crate) mod run;
mod tally;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_client::Client;
use tidelog_tests::cluster::{Cluster, READY, binary};
use tidelog_tests::program::stderr;
use tidelog_tests::{python, secure, sqs};
use tokio::process::Command;
use tokio::time::timeout;

use crate::balancer::Balancer;
use run::Plan;

const PARTS: [&str; 9] = [
    "boto3",
    "awscli",
    "celery",
    "sqs-consumer",
    "go",
    "spring",
    "boto3-secure",
    "celery-secure",
    "boto3-fifo",
];
const STANDARD: &str = "orders";
const FIFO: &str = "orders.fifo";
const USUAL: Plan = Plan {
    queues: &[STANDARD, FIFO],
    groups: 4,
    min_orders: 150,
    window: 30,
    rounds: 1,
};
const MANY_GROUPS: Plan = Plan {
    queues: &[FIFO],
    groups: 100,
    min_orders: 3000,
    window: 400,
    rounds: 5,
};
/// Time allowed for `secure.py`.
const TIMEOUT: Duration = Duration::from_mins(3);

pub(crate) async fn judge(folder: &Path, only: &[String]) -> Result<()> {
    judge_parts("sqs-clients", &PARTS, only, async |part| {
        judge_part(folder, part).await
    })
    .await
}

/// Runs the chosen parts of a judge, also after a failure, and prints the summary of each.
pub(crate) async fn judge_parts(
    judge: &str,
    parts: &[&str],
    only: &[String],
    run: impl AsyncFn(&str) -> Result<String>,
) -> Result<()> {
    let mut parts = parts.to_vec();
    parts.retain(|part| only.is_empty() || only.iter().any(|only| part.starts_with(only.as_str())));
    ensure!(!parts.is_empty(), "no part of the judge has such a name");
    let mut failed = Vec::new();
    for part in parts {
        match run(part).await {
            Ok(summary) => println!("{judge} {part}: {summary}"),
            Err(error) => {
                eprintln!("{judge} {part} failed: {error:#}");
                failed.push(part);
            }
        }
    }
    ensure!(failed.is_empty(), "these parts failed: {}", failed.join(", "));
    Ok(())
}

async fn judge_part(folder: &Path, part: &str) -> Result<String> {
    let plan = if part == "boto3-fifo" { MANY_GROUPS } else { USUAL };
    let mut program = programs::build(folder, part).await?;
    program.args(plan.queues);
    let is_secure = part.ends_with("-secure");
    let mut cluster = Cluster::prepare(3, false, &sqs::LISTEN)?;
    if is_secure {
        secure::configure(&mut cluster)?;
    }
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let balancer = Balancer::start(&cluster, "sqs").await?;
    let client = if is_secure {
        let rules = if part == "boto3-secure" {
            check_signatures_and_rights(&cluster).await?;
            [("all", "topic:orders*"), ("all", "group:orders*")]
        } else {
            // These are the rights of docs/operating/security.md.
            [
                ("create,read,write", "topic:orders*"),
                ("read,alter-configs", "group:orders*"),
            ]
        };
        log_in(&mut program, &cluster, "shop", &rules)?;
        program.env("AWS_ENDPOINT_URL", with_tls(&balancer.address()));
        secure::client(&cluster, secure::ADMIN)
    } else {
        program.env("AWS_ENDPOINT_URL", format!("http://{}", balancer.address()));
        Client::builder(cluster.bootstrap())
    };
    let admin = client.connect().await?.admin();
    let result = run::run(&plan, program, &mut cluster, &balancer, &admin).await;
    result.with_context(|| format!("the brokers' logs are in {}", cluster.keep().display()))
}

pub(crate) fn with_tls(address: &str) -> String {
    address.replace("127.0.0.1", "https://localhost")
}

/// Creates a user, and gives a program its access key and the cluster's certificate.
pub(crate) fn log_in(
    program: &mut Command,
    cluster: &Cluster,
    user: &str,
    rules: &[(&str, &str)],
) -> Result<()> {
    secure::create_user(cluster, user, rules)?;
    let key = secure::admin(cluster).ok(&["access-key", "create", user])?;
    program
        .envs(key.lines().filter_map(|line| line.split_once('=')))
        .env("AWS_CA_BUNDLE", secure::certs(cluster).join("ca.crt"));
    Ok(())
}

/// Runs `secure.py`, and deletes the queue that it has made.
async fn check_signatures_and_rights(cluster: &Cluster) -> Result<()> {
    let (admin, broker) = (secure::admin(cluster), &cluster.brokers()[0]);
    admin.ok(&["topic", "create", "salaries"])?;
    admin.ok(&["queue", "create", "salaries", "--topic", "salaries"])?;
    let mut program = Command::from(sqs::program(&python::scratch()?, sqs::JSON, "secure.py")?);
    let rules = [("all", "topic:orders"), ("all", "group:orders")];
    log_in(&mut program, cluster, "billing", &rules)?;
    program
        .arg(with_tls(&sqs::address(broker)?))
        .arg(binary()?)
        .env("TIDELOG_BOOTSTRAP", broker.client_address())
        .env("TIDELOG_CERTS", secure::certs(cluster).join(secure::ADMIN))
        .kill_on_drop(true);
    let output = timeout(TIMEOUT, program.output()).await??;
    ensure!(output.status.success(), "secure.py: {}", stderr(&output));
    admin.ok(&["queue", "delete", STANDARD, "--yes"]).map(drop)
}
