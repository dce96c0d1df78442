//! Secure clusters as their operator sees them: the way there, the errors, and revoking a broker.

use std::time::Duration;

use anyhow::{Result, ensure};
use tidelog_client::{NewTopic, Record};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::{Program, refused};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::{migration, secure, wait};

const USAGE: i32 = 2;
const NOT_ALLOWED: i32 = 6;
const TIMEOUT: Duration = Duration::from_mins(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_cluster_becomes_secure_under_load() -> Result<()> {
    migration::run(None).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_mistake_gets_one_line_and_no_secret_is_logged() -> Result<()> {
    let cluster = secure::start(1, &["--log", "trace,h2=debug"]).await?;
    let (certs, admin) = (secure::certs(&cluster), secure::admin(&cluster));
    admin.ok(&["topic", "create", "t"])?;
    let password = secure::create_user(&cluster, "ada", &[("describe", "topic:t"), ("write", "topic:u")])?;
    let token = admin.ok(&["token", "create", "ada"])?.trim().to_owned();
    let other = cluster.folder().join("other");
    admin.ok(&["cert", &other.display().to_string(), "--user", "admin"])?;

    let plain = Program::of(&cluster);
    let tls = plain.clone().with_env("TIDELOG_CERTS", &certs);
    let ada = |password: &str| {
        tls.clone()
            .with_env("TIDELOG_USER", "ada")
            .with_env("TIDELOG_PASSWORD", password)
    };
    let wrong = format!("{password}x");
    let mut printed = String::new();
    let mut fails = |program: &Program, code, words: &[&str]| {
        let produce = |program: &Program| program.run_with_input(&["produce", "t"], "line\n");
        let verbose = produce(&program.clone().with_env("TIDELOG_LOG", "debug"))?;
        printed += &String::from_utf8_lossy(&verbose.stderr);
        refused(&produce(program)?, code, words)
    };
    fails(&plain, NOT_ALLOWED, &["needs a login", "TIDELOG_CERTS"])?;
    fails(&ada(&wrong), NOT_ALLOWED, &["wrong user name or password"])?;
    fails(
        &ada(&password),
        NOT_ALLOWED,
        &["tidelog acl add ada write topic:t"],
    )?;
    fails(
        &tls.clone().with_env("TIDELOG_TOKEN", &token),
        NOT_ALLOWED,
        &["tidelog acl add ada"],
    )?;
    fails(
        &tls.clone().with_env("TIDELOG_TOKEN", "tidelog_0"),
        NOT_ALLOWED,
        &["tidelog token create"],
    )?;
    fails(
        &tls.clone().with_env("TIDELOG_USER", "ada"),
        USAGE,
        &["TIDELOG_PASSWORD"],
    )?;
    let foreign = plain.clone().with_env("TIDELOG_CERTS", other.join("admin"));
    fails(&foreign, NOT_ALLOWED, &["not from the CA in ca.crt"])?;
    std::fs::copy(certs.join("ca.crt"), other.join("admin/ca.crt"))?;
    fails(&foreign, NOT_ALLOWED, &["does not trust this side's certificate"])?;
    fails(
        &plain.clone().with_env("TIDELOG_CERTS", "nowhere"),
        USAGE,
        &["nowhere/ca.crt", "tidelog cert"],
    )?;

    printed += &std::fs::read_to_string(cluster.folder().join("broker-1.log"))?;
    ensure!(printed.contains("a login failed"));
    let key = std::fs::read_to_string(certs.join("broker-1/tls.key"))?;
    for secret in [&password, &token, key.lines().nth(2).unwrap_or_default()] {
        ensure!(!printed.contains(secret), "a secret was printed");
    }
    Ok(())
}

#[test]
fn broker_refuses_the_folder_of_another() -> Result<()> {
    let mut cluster = Cluster::prepare(2, false, &[])?;
    secure::configure(&mut cluster)?;
    let folder = secure::certs(&cluster).join("broker-2");
    let broker = cluster.broker(1);
    broker.set_env("TIDELOG__SECURITY__CERTS", folder);
    for extra in [&[][..], &["--check-config"]] {
        refused(
            &broker.command()?.args(extra).output()?,
            USAGE,
            &["names broker 2, but this is broker 1"],
        )?;
    }
    Ok(())
}

/// The metadata leader is the hardest to shut out, because the others also dial it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_broker_is_shut_out_until_its_certificate_is_renewed() -> Result<()> {
    let mut cluster = secure::start(3, &[]).await?;
    let client = secure::client(&cluster, secure::ADMIN).connect().await?;
    client
        .admin()
        .create_topic(NewTopic::new("t").partitions(3))
        .await?;
    let leader = client
        .admin()
        .describe_cluster()
        .await?
        .metadata_leader
        .unwrap_or(1);
    let file = secure::certs(&cluster).join(format!("broker-{leader}/tls.crt"));
    let other = cluster.broker(leader % 3 + 1).client_address();
    let admin = secure::admin(&cluster).with_env("TIDELOG_BOOTSTRAP", &other);
    // The response may be lost with the leader, so only the effect is checked.
    admin.run(&["cert", "--revoke", &file.display().to_string()])?;
    wait::until("the broker to be fenced", TIMEOUT, async || {
        let brokers = client.admin().describe_cluster().await?.brokers;
        ensure!(
            brokers
                .iter()
                .all(|broker| broker.alive != (broker.broker_id == leader)),
            "{brokers:?}"
        );
        Ok(())
    })
    .await?;
    let producer = client.producer().build().await?;
    for partition in 0..3 {
        producer
            .send(Record::to("t").partition(partition).value("x"))
            .await?;
    }
    secure::cert(&cluster, &[&format!("--broker={leader}=localhost")])?;
    cluster.wait_ready(READY + TIMEOUT).await?;
    in_sync(&client, "t", 3, TIMEOUT).await
}
