//! Transactions while brokers die, partitions move, and a cluster is recovered.

use std::process::Command;

use anyhow::{Result, ensure};
use tidelog_client::{Client, ErrorCode, NewQueue, NewTopic};
use tidelog_proto::v1;
use tidelog_proto::v1::transactions_client::TransactionsClient;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::steps::transactions::{TIMEOUT, becomes, instance, read, record, run, start, words};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_and_aborted_transactions_survive_restarts_and_moves() -> Result<()> {
    let (mut cluster, client) = start(3, &["wide"]).await?;
    let program = Program::of(&cluster);
    let narrow = NewTopic::new("narrow").partitions(1).replication_factor(1);
    client.admin().create_topic(narrow).await?;
    let mut writer = instance(&client, "writer").await?;
    let mut aborted = writer.begin().await?;
    for topic in ["wide", "narrow"] {
        aborted.send(record(topic, "aborted")).await?;
    }
    aborted.abort().await?;
    let mut open = writer.begin().await?;
    for topic in ["wide", "narrow"] {
        open.send(record(topic, "first")).await?;
    }

    let other = client.admin().describe_topic("narrow").await?.partitions[0].replicas[0] % 3 + 1;
    run(&program, &format!("topic move narrow --partition 0 --to {other}"))?;
    run(&program, "cluster moves --wait")?;
    cluster.kill_all()?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    for topic in ["wide", "narrow"] {
        open.send(record(topic, "second")).await?;
        ensure!(read(&client, topic).await?.is_empty(), "{topic}");
    }

    // The outcome is final although one partition has no leader.
    in_sync(&client, "wide", 3, TIMEOUT).await?;
    in_sync(&client, "__transaction_state", 3, TIMEOUT).await?;
    cluster.broker(other).kill()?;
    open.commit().await?;
    becomes(&client, "wide", &["first", "second"]).await?;
    let owed = client.admin().tools().describe_transaction("writer").await?.owed;
    ensure!(owed.iter().any(|one| one.topic == "narrow"), "{owed:?}");
    writer.send_all([record("wide", "third")]).await?;
    cluster.broker(other).start()?;
    becomes(&client, "narrow", &["first", "second"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_amid_transactions_leaves_none_hanging() -> Result<()> {
    let (mut old, client) = start(1, &["orders"]).await?;
    let mut writer = instance(&client, "writer").await?;
    writer.send_all([record("orders", "committed")]).await?;
    let mut aborted = writer.begin().await?;
    aborted.send(record("orders", "aborted")).await?;
    aborted.abort().await?;
    let mut open = writer.begin().await?;
    open.send(record("orders", "open")).await?;
    client
        .producer()
        .build()
        .await?
        .send(record("orders", "plain"))
        .await?;
    let (source, place) = (old.brokers()[0].data_dir().display(), old.folder().join("backup"));
    run(
        &Program::of(&old),
        &format!("backup {source} {}", place.display()),
    )?;
    open.commit().await?;
    old.kill_all()?;
    let dump = format!(
        "log dump {}/latest --topic orders --records -f %s,",
        place.display()
    );
    assert_eq!(run(&Program::of(&old), &dump)?, "committed,plain,");
    let all = run(&Program::of(&old), &format!("{dump} --uncommitted"))?;
    assert_eq!(all, "committed,aborted,open,plain,");

    let mut new = Cluster::prepare(1, false, &[])?;
    let folder = new.brokers()[0].data_dir().to_owned();
    ensure!(
        Command::new("cp")
            .arg("-a")
            .arg(place.join("latest/."))
            .arg(&folder)
            .status()?
            .success()
    );
    run(&Program::of(&new), &format!("recover {}", folder.display()))?;
    new.start_all()?;
    new.wait_ready(READY).await?;
    let client = Client::builder(new.bootstrap()).connect().await?;
    becomes(&client, "orders", &["committed", "plain"]).await?;
    instance(&client, "writer")
        .await?
        .send_all([record("orders", "new")])
        .await?;
    becomes(&client, "orders", &["committed", "plain", "new"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_ends_a_transaction_whose_marker_was_lost() -> Result<()> {
    let mut cluster = Cluster::start_without_sick_marks(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let program = Program::of(&cluster);
    let topic = NewTopic::new("risky").partitions(1).replication_factor(2);
    let topic = topic
        .config("min.insync.replicas", "1")
        .config("unclean.leader.election.enable", "true");
    client.admin().create_topic(topic).await?;
    client
        .admin()
        .create_queue(NewQueue::new("jobs", ["risky"]))
        .await?;
    let mut writer = instance(&client, "writer").await?;
    in_sync(&client, "risky", 2, TIMEOUT).await?;
    let mut open = writer.begin().await?;
    open.send(record("risky", "unmarked")).await?;
    let attempt = program.run(&words("transaction abort --hanging risky-0"))?;
    refused(&attempt, 1, &["no hanging transaction"])?;
    run(&program, "cluster health --wait 2m")?;

    // Only the first replica gets the marker, and the second then leads without it.
    let replicas = client
        .admin()
        .describe_topic("risky")
        .await?
        .partitions
        .remove(0)
        .replicas;
    in_sync(&client, "__transaction_state", 3, TIMEOUT).await?;
    cluster.broker(replicas[1]).stop().await?;
    open.commit().await?;
    wait::until("the marker", TIMEOUT, async || {
        ensure!(client.admin().tools().list_transactions(false).await?.is_empty());
        Ok(())
    })
    .await?;
    cluster.broker(replicas[0]).kill()?;
    cluster.broker(replicas[1]).start()?;
    client
        .producer()
        .build()
        .await?
        .send(record("risky", "later"))
        .await?;
    cluster.broker(replicas[0]).start()?;
    wait::until("the hanging transaction", TIMEOUT, async || {
        let listed = run(&program, "transaction list --hanging")?;
        ensure!(listed.contains("risky-0"), "{listed}");
        Ok(())
    })
    .await?;
    ensure!(read(&client, "risky").await?.is_empty());
    let named = ["transaction hangs in risky-0", "jobs", "abort --hanging risky-0"];
    health_names(&cluster, 1, &named).await?;
    run(&program, "transaction abort --hanging risky-0")?;
    run(&program, "cluster health --wait 2m")?;
    becomes(&client, "risky", &["later"]).await
}

/// Waits until the cluster is unhealthy, and both the command and a broker's console say why.
async fn health_names(cluster: &Cluster, broker: u32, named: &[&str]) -> Result<()> {
    wait::until("the finding", TIMEOUT, async || {
        refused(&Program::of(cluster).run(&words("cluster health"))?, 5, named)?;
        let findings =
            Api::of(&cluster.brokers()[broker as usize - 1]).get("overview")?["findings"].to_string();
        ensure!(named.iter().all(|name| findings.contains(name)), "{findings}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_status_and_console_name_unavailable_partitions() -> Result<()> {
    let (mut cluster, client) = start(3, &[]).await?;
    let (program, admin) = (Program::of(&cluster), client.admin());
    admin
        .create_topic(NewTopic::new("lone").partitions(1).replication_factor(1))
        .await?;
    admin
        .create_topic(
            NewTopic::new("strict")
                .partitions(1)
                .config("min.insync.replicas", "3"),
        )
        .await?;
    let host = admin.describe_topic("lone").await?.partitions[0].replicas[0];
    cluster.broker(host).kill()?;
    health_names(&cluster, host % 3 + 1, &["lone-0", "strict-0"]).await?;
    wait::until("the status", TIMEOUT, async || {
        let status = stderr(&program.run(&words("cluster status"))?);
        ensure!(
            status.contains(&format!("lone-0 is offline; replicas: {host}")),
            "{status}"
        );
        let status = program.json(&words("cluster status -o json"))?;
        ensure!(status["unavailable"][1]["topic"] == "strict", "{status}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_with_old_metadata_does_not_deny_a_transaction() -> Result<()> {
    let (mut cluster, client) = start(4, &["orders"]).await?;
    cluster.broker(4).stop().await?;
    let mut writer = instance(&client, "writer").await?;
    let mut open = writer.begin().await?;
    open.send(record("orders", "open")).await?;
    for id in 1..=3 {
        cluster.broker(id).kill()?;
    }
    cluster.broker(4).start()?;

    let address = format!("http://{}", cluster.broker(4).client_address());
    let errors = wait::until("the starting broker", TIMEOUT, async || {
        let mut stale = TransactionsClient::connect(address.clone()).await?;
        let id = v1::TransactionRequest {
            transactional_id: "writer".to_owned(),
        };
        Ok([
            stale
                .list(v1::ListTransactionsRequest::default())
                .await?
                .into_inner()
                .error,
            stale
                .list_hanging(v1::ListHangingRequest::default())
                .await?
                .into_inner()
                .error,
            stale.describe(id.clone()).await?.into_inner().error,
            stale.abort(id).await?.into_inner().error,
        ])
    });
    let codes = errors.await?.map(|error| error.map(|error| error.code));
    assert_eq!(codes, [Some(ErrorCode::CoordinatorNotAvailable.number()); 4]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_without_metadata_does_not_blame_the_feature_level() -> Result<()> {
    let mut cluster = Cluster::prepare(3, false, &[])?;
    cluster.broker(1).start()?;
    let address = format!("http://{}", cluster.broker(1).client_address());
    let error = wait::until("the starting broker", TIMEOUT, async || {
        let request = v1::InitTransactionsRequest {
            transactional_id: "writer".to_owned(),
            ..Default::default()
        };
        let mut alone = TransactionsClient::connect(address.clone()).await?;
        Ok(alone.init(request).await?.into_inner().error)
    });
    let code = error.await?.map(|error| error.code);
    assert_eq!(code, Some(ErrorCode::CoordinatorNotAvailable.number()));
    Ok(())
}
