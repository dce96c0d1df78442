//! Secure clusters as their operator sees them: the way there, the errors, and revoking a broker.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use kafka_protocol::messages::DeleteAclsRequest;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use tidelog_client::{NewTopic, Record};
use tidelog_tests::cluster::{Cluster, READY, http_get};
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::links::start_prepared;
use tidelog_tests::program::{Program, refused};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::{migration, secure, wait};
use tidelog_toolkit::admin::{AclRule, AdminExt as _, Password};
use tidelog_types::AclOperation;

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
    fails(&plain, NOT_ALLOWED, &["requires authentication", "TIDELOG_CERTS"])?;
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
    fails(&foreign, NOT_ALLOWED, &["not signed by the CA in ca.crt"])?;
    std::fs::copy(certs.join("ca.crt"), other.join("admin/ca.crt"))?;
    fails(&foreign, NOT_ALLOWED, &["does not trust the local certificate"])?;
    fails(
        &plain.clone().with_env("TIDELOG_CERTS", "nowhere"),
        USAGE,
        &["nowhere/ca.crt", "tidelog cert"],
    )?;

    printed += &std::fs::read_to_string(cluster.folder().join("broker-1.log"))?;
    ensure!(printed.contains("login failed"));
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
        .tools()
        .describe_cluster()
        .await?
        .leader()
        .unwrap_or(1);
    let file = secure::certs(&cluster).join(format!("broker-{leader}/tls.crt"));
    let other = cluster.broker(leader % 3 + 1).client_address();
    let admin = secure::admin(&cluster).with_env("TIDELOG_BOOTSTRAP", &other);
    // The response may be lost with the leader, so only the effect is checked.
    admin.run(&["cert", "--revoke", &file.display().to_string()])?;
    wait::until("the broker to be fenced", TIMEOUT, async || {
        let brokers = client.admin().tools().describe_cluster().await?.brokers;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocations_are_listed_and_spare_the_own_certificate() -> Result<()> {
    let cluster = secure::start(1, &[]).await?;
    let (certs, admin) = (secure::certs(&cluster), secure::admin(&cluster));
    let file = |name: &str| certs.join("admin").join(name).display().to_string();
    refused(
        &admin.run(&["cert", "--revoke", &file("tls.crt")])?,
        USAGE,
        &["renew it first"],
    )?;
    secure::cert(&cluster, &["--user=admin"])?;
    admin.ok(&["cert", "--revoke", &file("previous.crt")])?;
    let listed = admin.json(&["cert", &certs.display().to_string(), "--revoked", "-o", "json"])?;
    ensure!(
        listed[0]["holder"] == "user admin" && listed[0]["file"] == file("previous.crt").as_str(),
        "{listed}"
    );
    ensure!(listed[1].is_null());
    Ok(())
}

/// Follows the steps in `docs/operating/security.md`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ca_is_replaced_without_a_restart() -> Result<()> {
    const HOLDERS: [&str; 4] = ["broker-1", "broker-2", "broker-3", "admin"];
    let cluster = secure::start(3, &[]).await?;
    let (old, new) = (secure::certs(&cluster), cluster.folder().join("new"));
    secure::cert(&cluster, &["--user=ada"])?;
    secure::create_user(&cluster, "ada", &[("all", "topic:t")])?;
    let brokers = [
        "--broker=1=localhost",
        "--broker=2=localhost",
        "--broker=3=localhost",
    ];
    Program::of(&cluster).ok(&[
        &["cert", &new.display().to_string(), "--user=admin"][..],
        &brokers,
    ]
    .concat())?;
    let trusted = [
        std::fs::read_to_string(old.join("ca.crt"))?,
        std::fs::read_to_string(new.join("ca.crt"))?,
    ];
    let client = secure::client(&cluster, secure::ADMIN).connect().await?;
    client
        .admin()
        .create_topic(NewTopic::new("t").partitions(3))
        .await?;
    let producer = client.producer().build().await?;
    let has_loaded = async |times: usize| {
        wait::until("the brokers to read their folders", TIMEOUT, async || {
            for broker in cluster.brokers() {
                let lines = broker.log_lines()?;
                let loaded = lines
                    .iter()
                    .filter(|line| line.to_string().contains("loaded new certificates"));
                ensure!(loaded.count() >= times, "broker {}", broker.id);
            }
            Ok(())
        })
        .await?;
        for partition in 0..3 {
            producer
                .send(Record::to("t").partition(partition).value("x"))
                .await?;
        }
        anyhow::Ok(())
    };

    for holder in HOLDERS.iter().chain(&["ada"]) {
        replace(&old.join(holder).join("ca.crt"), trusted.concat().as_bytes())?;
    }
    has_loaded(1).await?;
    for (holder, name) in HOLDERS
        .iter()
        .flat_map(|holder| [(holder, "tls.key"), (holder, "tls.crt")])
    {
        std::fs::rename(new.join(holder).join(name), old.join(holder).join(name))?;
    }
    has_loaded(2).await?;
    let left_behind = secure::client(&cluster, "ada")
        .connect()
        .await?
        .admin()
        .timeout(Duration::from_secs(5));
    for broker in cluster.brokers() {
        // Opens a connection to each broker. The answer does not matter.
        let _ = left_behind
            .tools()
            .describe_broker(&broker.client_address())
            .await;
    }
    left_behind.describe_topic("t").await?;
    for holder in HOLDERS {
        replace(&old.join(holder).join("ca.crt"), trusted[1].as_bytes())?;
    }
    has_loaded(3).await?;
    ensure!(
        left_behind.describe_topic("t").await.is_err(),
        "the old CA's connection still serves"
    );
    in_sync(&client, "t", 3, TIMEOUT).await
}

/// Replaces a file in one step.
fn replace(file: &Path, bytes: &[u8]) -> Result<()> {
    let partial = file.with_extension("partial");
    std::fs::write(&partial, bytes)?;
    Ok(std::fs::rename(partial, file)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cut_off_broker_denies_nothing_that_it_may_have_missed() -> Result<()> {
    let prepare = |cluster: &mut Cluster| {
        cluster.broker(3).serve_kafka()?;
        secure::configure(cluster)
    };
    let (cluster, links, ()) = start_prepared(3, false, prepare).await?;
    let operator = secure::create_user(&cluster, "operator", &[("alter", "cluster")])?;
    let cut_off = &cluster.brokers()[2];
    links.cut([(1, 3), (2, 3), (3, 1), (3, 2)]);
    wait::until("broker 3 to notice", TIMEOUT, async || {
        ensure!(http_get(&cut_off.http_address(), "/readyz")?.0 == 503);
        Ok(())
    })
    .await?;
    let admin = secure::client(&cluster, secure::ADMIN)
        .connect()
        .await?
        .admin()
        .timeout(TIMEOUT);
    admin
        .tools()
        .set_password("operator", Password::Chosen("a newer password"))
        .await?;
    admin
        .tools()
        .add_acls([AclRule::allow("ada", AclOperation::Read, "topic:t".parse()?)])
        .await?;

    let mut client = KafkaClient::connect(&kafka::address(cut_off)?).await?;
    let login = client.log_in("operator", "a newer password").await;
    ensure!(
        login.is_err(),
        "it answers {login:?} instead of closing, so the client would give up"
    );
    let mut client = KafkaClient::connect(&kafka::address(cut_off)?).await?;
    ensure!(client.log_in("operator", &operator).await? == 0);
    let of_ada = DeleteAclsFilter::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(Some("User:ada".into()))
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    let deleted = client
        .call(1, &DeleteAclsRequest::default().with_filters(vec![of_ada]))
        .await?;
    ensure!(
        deleted.filter_results[0].error_code == 41,
        "the rule is there, but: {deleted:?}"
    );
    Ok(())
}
