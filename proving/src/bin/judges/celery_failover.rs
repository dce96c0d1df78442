//! Celery finishes 2,000 tasks over AMQP, behind a load balancer, while each broker is killed.
//!
//! `tests/clients/amqp/with_celery.py` checks the tasks, and asks for each kill while it sends.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tidelog_client::Client;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::{checkout, python, secure, wait};
use tidelog_toolkit::admin::AdminExt as _;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use crate::balancer::Balancer;
use crate::process_group::Group;

/// The queue `celery` of the vhost `shop`.
const QUEUE: &str = "shop.celery";
/// Time allowed for each step. The program's own waits end sooner, and their errors say more.
const TIMEOUT: Duration = Duration::from_mins(6);

pub(crate) async fn judge(folder: &Path, only: &[String]) -> Result<()> {
    let mut parts = vec!["open", "secure"];
    parts.retain(|part| only.is_empty() || only.iter().any(|only| part.starts_with(only.as_str())));
    ensure!(!parts.is_empty(), "no part of the judge has such a name");
    for part in parts {
        let log = folder.join(format!("celery-failover-{part}.log"));
        let mut cluster = Cluster::prepare(3, false, &tidelog_tests::amqp::LISTEN)?;
        let began = Instant::now();
        let result = judge_part(&mut cluster, part == "secure", &log).await;
        let summary =
            result.with_context(|| format!("see {} and {}", log.display(), cluster.keep().display()))?;
        println!(
            "celery-failover {part}: {summary}, {} s",
            began.elapsed().as_secs()
        );
    }
    Ok(())
}

async fn judge_part(cluster: &mut Cluster, is_secure: bool, log: &Path) -> Result<String> {
    let ours = checkout::path("tests/clients/amqp");
    let environment = python::environment(&python::scratch()?, &ours.join("requirements-celery.txt"))?;
    let mut program = Command::new(std::path::absolute(environment.join("bin/python"))?);
    if is_secure {
        secure::configure(cluster)?;
    }
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let (client, password) = if is_secure {
        program.env("AMQP_CA", secure::certs(cluster).join("ca.crt"));
        let rules = [("all", "topic:shop.*"), ("all", "group:shop.*")];
        let password = secure::create_user(cluster, "shop", &rules)?;
        (secure::client(cluster, secure::ADMIN), password)
    } else {
        (Client::builder(cluster.bootstrap()), "any".to_owned())
    };
    let balancer = Balancer::start(cluster, "amqp").await?;
    program
        .arg(ours.join("with_celery.py"))
        .env(
            "AMQP_URL",
            format!("amqp://shop:{password}@{}/shop", balancer.address()),
        )
        .env("TMPDIR", cluster.folder())
        .stderr(File::create(log)?);
    let client = client.connect().await?;
    follow(program, cluster, &balancer, &client).await
}

/// Kills and starts the brokers that the program names. Returns the program's summary.
async fn follow(
    mut program: Command,
    cluster: &mut Cluster,
    balancer: &Balancer,
    client: &Client,
) -> Result<String> {
    let mut group = Group::spawn(program.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
    let mut input = group.0.stdin.take().context("no input")?;
    let mut lines = BufReader::new(group.0.stdout.take().context("no output")?).lines();
    loop {
        let line = timeout(TIMEOUT, lines.next_line()).await;
        let line = line
            .context("the program hangs")??
            .context("the program failed")?;
        match line.split_once(' ') {
            Some(("kill", id)) => {
                cluster.broker(id.parse()?).kill()?;
                balancer.remove(id.parse()?);
            }
            Some(("start", id)) => {
                cluster.broker(id.parse()?).start()?;
                cluster.wait_ready(READY).await?;
                balancer.add(cluster.broker(id.parse()?))?;
                // The next kill must be the only fault.
                for topic in [QUEUE, "__share_group_state"] {
                    in_sync(client, topic, 3, TIMEOUT).await?;
                }
            }
            Some(("done", summary)) => {
                await_empty_queue(client).await?;
                return Ok(summary.to_owned());
            }
            _ => bail!("the program printed {line:?}"),
        }
        input.write_all(b"\n").await?;
    }
}

async fn await_empty_queue(client: &Client) -> Result<()> {
    wait::until("an empty queue", TIMEOUT, async || {
        let summary = client.admin().tools().queue_summary(QUEUE).await?;
        let counts = summary.counts.as_ref();
        let left = counts.map(|it| it.available + it.acquired + it.delayed + it.dead);
        ensure!(left == Some(0), "{summary:?}");
        Ok(())
    })
    .await
}
