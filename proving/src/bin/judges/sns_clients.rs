//! Programs that use AWS's clients run an order service: inventory, payment and shipping each
//! subscribe a queue to a topic. There is a standard and a FIFO topic.
//!
//! The programs are in `tests/clients/sns`, and know only the address of a load balancer. Each line
//! of their input is an order to publish: `TOPIC CUSTOMER ID DELIVERY CENTS BODY`. They print
//! `QUEUE DELIVERY CENTS BODY` for each message that they receive. Any other output is an error.

mod orders;
mod terraform;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use tidelog_client::{Admin, Client};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::java::QUICK;
use tidelog_tests::program::stderr;
use tidelog_tests::{checkout, python, secure, sqs};
use tokio::process::Command;

use crate::balancer::Balancer;
use crate::sqs_clients::programs::{with_go, with_node, with_spring};
use crate::sqs_clients::{judge_parts, log_in, with_tls};
use orders::Shipment;

const PARTS: [&str; 14] = [
    "boto3-open",
    "boto3-secure",
    "boto3-masstransit-open",
    "boto3-masstransit-secure",
    "kombu-open",
    "kombu-secure",
    "javascript-open",
    "javascript-secure",
    "go-open",
    "go-secure",
    "spring-open",
    "spring-secure",
    "terraform-open",
    "terraform-secure",
];
/// The rights of a program that creates its topics, queues and subscriptions, and uses them.
const RULES: [(&str, &str); 3] = [
    ("create,read,write", "topic:order-placed*"),
    ("create,read,write", "topic:shop-*"),
    ("read,alter-configs", "group:shop-*"),
];

/// Three brokers behind a load balancer.
struct Cloud {
    cluster: Cluster,
    balancer: Balancer,
    admin: Admin,
    is_secure: bool,
}

pub(crate) async fn judge(folder: &Path, only: &[String]) -> Result<()> {
    judge_parts("sns-clients", &PARTS, only, async |part| {
        let (client, mode) = part.rsplit_once('-').context("the part has no mode")?;
        let mut cloud = Cloud::start(mode == "secure").await?;
        let result = run(folder, client, &cloud).await;
        result.with_context(|| format!("the brokers' logs are in {}", cloud.cluster.keep().display()))
    })
    .await
}

async fn run(folder: &Path, client: &str, cloud: &Cloud) -> Result<String> {
    let mut program = match client {
        "boto3" => with_python("with_boto3.py")?,
        "boto3-masstransit" => with_python("like_masstransit.py")?,
        "kombu" => with_python("with_kombu.py")?,
        "javascript" => with_node("clients/sns/node", folder.join("sns-node")).await?,
        "go" => with_go(&programs().join("go"), &folder.join("sns-go")).await?,
        "spring" => {
            let trust = cloud.trust_for_java().await?;
            let options: Vec<_> = QUICK
                .iter()
                .copied()
                .chain(trust.iter().map(String::as_str))
                .collect();
            with_spring(&programs().join("spring"), "sns-spring", &options)?
        }
        "terraform" => return terraform::run(folder, cloud).await,
        _ => bail!("{client} has no program"),
    };
    cloud.admit(&mut program, "shop", &RULES)?;
    let shipping = if client == "kombu" {
        Shipment::GetsAll
    } else {
        Shipment::Filters
    };
    orders::run(program, &cloud.admin, shipping).await
}

fn programs() -> PathBuf {
    checkout::path("tests/clients/sns")
}

fn with_python(file: &str) -> Result<Command> {
    let scratch = python::scratch()?;
    let environment = python::environment(&scratch, &programs().join("requirements.txt"))?;
    let mut command = Command::new(environment.join("bin/python"));
    command
        .env("PYTHONPYCACHEPREFIX", scratch.join("pycache"))
        .env("PYTHONUTF8", "1")
        .arg(programs().join(file));
    Ok(command)
}

impl Cloud {
    async fn start(is_secure: bool) -> Result<Self> {
        let mut cluster = Cluster::prepare(3, false, &sqs::LISTEN)?;
        if is_secure {
            secure::configure(&mut cluster)?;
        }
        cluster.start_all()?;
        cluster.wait_ready(READY).await?;
        let client = if is_secure {
            secure::client(&cluster, secure::ADMIN)
        } else {
            Client::builder(cluster.bootstrap())
        };
        Ok(Self {
            balancer: Balancer::start(&cluster, "sqs").await?,
            admin: client.connect().await?.admin(),
            cluster,
            is_secure,
        })
    }

    fn endpoint(&self) -> String {
        if self.is_secure {
            with_tls(&self.balancer.address())
        } else {
            format!("http://{}", self.balancer.address())
        }
    }

    /// Isolates a program and gives it the endpoint. At a secure cluster it becomes a new user.
    fn admit(&self, program: &mut Command, user: &str, rules: &[(&str, &str)]) -> Result<()> {
        sqs::isolate(program.as_std_mut());
        program.env("AWS_ENDPOINT_URL", self.endpoint());
        if self.is_secure {
            log_in(program, &self.cluster, user, rules)?;
            program.env("NODE_EXTRA_CA_CERTS", secure::certs(&self.cluster).join("ca.crt"));
        }
        Ok(())
    }

    /// Returns the options with which a JVM trusts the cluster.
    async fn trust_for_java(&self) -> Result<Vec<String>> {
        if !self.is_secure {
            return Ok(Vec::new());
        }
        let certs = secure::certs(&self.cluster);
        let words = "-importcert -noprompt -file ca.crt -keystore ca.p12 -storepass public";
        let output = Command::new("keytool")
            .args(words.split(' '))
            .current_dir(&certs)
            .output()
            .await?;
        ensure!(output.status.success(), "keytool: {}", stderr(&output));
        Ok(vec![
            format!("-Djavax.net.ssl.trustStore={}", certs.join("ca.p12").display()),
            "-Djavax.net.ssl.trustStorePassword=public".to_owned(),
        ])
    }
}
