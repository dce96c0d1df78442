//! Clusters that released versions stored open whole, and can be raised to the newest feature
//! level. The brokers' clocks are set, so the result does not depend on today's date.

mod level_5;
mod level_6;

use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tidelog_client::admin::v1;
use tidelog_client::queue::{Acknowledgement, Outcome, ReceiveOptions};
use tidelog_client::{Admin, Client, ErrorCode, Record};
use tidelog_tests::clocks::WrongClocks;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::{Program, refused};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::secure::{self, Mode};
use tidelog_tests::sqs::client::{SqsClient, url};
use tidelog_tests::stored::{
    self, BROKERS, DEPOT, Inventory, Manifest, PASSWORD, READER, SHOP, StoredCluster, StoredTopic,
};
use tidelog_tests::{issuer, replicas, wait};
use tidelog_toolkit::admin::AdminExt as _;

/// A time by which everything that can expire has expired.
const MUCH_LATER: Duration = Duration::from_hours(20 * 365 * 24);

async fn opens_whole(revision: &str, level: u32) -> Result<()> {
    let mut stored = StoredCluster::prepare(revision).await?;
    assert_eq!(stored.manifest.feature_level, level);
    // Replication would refill a replica that lost records when it was opened.
    let dump = |cluster: &Cluster| -> Result<Vec<_>> {
        let brokers = cluster.brokers().iter();
        brokers.map(|broker| replicas::dump(broker.data_dir())).collect()
    };
    let orders = (stored.manifest.inventory.topics["orders"].id.clone(), 0);
    let offline = dump(&stored.cluster)?;
    ensure!(offline.iter().all(|all| all[&orders] == offline[0][&orders]));

    // A sick broker would stay out of the ISR.
    stored.cluster.disable_sick_marks();
    let client = stored.start().await?;
    let admin = client.admin();
    assert_eq!(admin.tools().describe_cluster().await?.feature_level, level);
    let found = wait::until("every partition and group", READY, async || {
        Inventory::of(&admin, level).await
    });
    found.await?.equals(&stored.manifest.inventory)?;
    logins_hold(&stored.cluster, &stored.manifest).await?;
    if let Some(deleted) = &stored.manifest.deleted {
        admin.restore_topic("deleted", None).await?;
        assert_eq!(stored::topic(&admin, "deleted").await?, *deleted);
    }

    wait::until("the newest level", READY, async || {
        Ok(admin.tools().update_features().await?)
    })
    .await?;
    if level >= 5 {
        level_5::work_goes_on(&stored, &client).await?;
    }
    if level >= 6 {
        level_6::classic_member_goes_on(&stored, &client).await?;
        level_6::history_is_readable(&stored, &client).await?;
        level_6::work_goes_on(&stored, &client).await?;
    }
    work_goes_on(&stored.cluster, &admin, &mut stored.manifest).await?;
    // A producer id that was handed out before would make this record a duplicate.
    let record = Record::to("orders").partition(0).timestamp_ms(1);
    let appended = client.producer().build().await?.send(record).await?;
    let orders = stored
        .manifest
        .inventory
        .topics
        .get_mut("orders")
        .context("orders")?;
    let first = &mut orders.partitions[0];
    assert_eq!(appended.offset, first.end);
    first.records.push(format!("{} 1 null null ", first.end));
    first.end += 1;
    in_sync(&client, "orders", BROKERS, READY).await?;
    records_outlast_the_years(stored).await
}

async fn records_outlast_the_years(mut stored: StoredCluster) -> Result<()> {
    stored.cluster.kill_all()?;
    stored.set_clocks(MUCH_LATER)?;
    let StoredCluster {
        cluster, manifest, ..
    } = &mut stored;
    for id in 1..=BROKERS {
        secure::set_mode(cluster, id, Mode::Open);
        cluster.broker(id).remove_env(issuer::VARIABLE);
    }
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let admin = Client::builder(cluster.bootstrap()).connect().await?.admin();
    for (name, topic) in manifest.inventory.topics.iter().filter(|(name, _)| {
        !["weekly", "mail.fifo", "__delayed", SHOP, DEPOT]
            .iter()
            .any(|expiring| name.starts_with(expiring))
    }) {
        let found = wait::until("a topic", READY, async || stored::topic(&admin, name).await);
        assert_eq!(found.await?, *topic, "{name}");
    }
    cluster.kill_all()?;
    let mut brokers = cluster.brokers().iter();
    brokers.try_for_each(|broker| replicas::verify(broker.data_dir()))
}

/// Checks that a stored password and token log in, with the stored rights.
async fn logins_hold(cluster: &Cluster, manifest: &Manifest) -> Result<()> {
    let Some(token) = &manifest.token else {
        return Ok(());
    };
    let builder = || Client::builder(cluster.bootstrap());
    for login in [builder().password(READER, PASSWORD), builder().token(token)] {
        let admin = login.connect().await?.admin();
        admin.describe_topic("orders").await?;
        let refused = admin.describe_topic("single").await.err().context("a refusal")?;
        assert_eq!(refused.code(), Some(ErrorCode::TopicAuthorizationFailed));
    }
    Ok(())
}

/// Uses the stored access key, receipt and dead letters, and ends the open transaction.
async fn work_goes_on(cluster: &Cluster, admin: &Admin, manifest: &mut Manifest) -> Result<()> {
    let Some(secrets) = manifest.secrets.take() else {
        return Ok(());
    };
    let mut sqs = SqsClient::of(cluster)?;
    sqs.log_in(&secrets.access_key.0, &secrets.access_key.1);
    sqs.signed_at = Some(jiff::Timestamp::from_second(manifest.stopped_seconds as i64)?);
    let queue = json!({"QueueUrl": url("mail.fifo")});
    assert_eq!(
        sqs.call("ListQueueTags", &queue).await?["Tags"],
        json!({"team": "mail"})
    );
    assert_eq!(
        sqs.call("ReceiveMessage", &queue).await?["Messages"][0]["Body"],
        "welcome"
    );

    let accept = Acknowledgement {
        receipt: secrets.receipt,
        outcome: Outcome::Accept,
    };
    admin.acknowledge(None, &[accept]).await?.remove(0)?;
    let all = ReceiveOptions {
        max_messages: 100,
        wait: ReceiveOptions::MAX_WAIT,
        ..ReceiveOptions::default()
    };
    for (queue, offsets) in [("work", vec![2, 6, 7]), ("failing", (0..8).collect())] {
        admin
            .tools()
            .dead_letters(queue)
            .redrive(&v1::RedriveRequest::default(), |_| ())
            .await?;
        let messages = admin.receive(queue, &all).await?.messages;
        let found: Vec<u64> = messages.iter().map(|message| message.record.offset).collect();
        assert_eq!(found, offsets, "{queue}");
    }

    admin.tools().abort_transaction("booking").await?;
    let ledger = ledger_after_abort(admin).await?;
    manifest.inventory.topics.insert("ledger".to_owned(), ledger);
    Ok(())
}

async fn ledger_after_abort(admin: &Admin) -> Result<StoredTopic> {
    wait::until("the record behind the transaction", READY, async || {
        let ledger = stored::topic(admin, "ledger").await?;
        let values = ledger.partitions[0]
            .records
            .iter()
            .filter_map(|line| line.split('\'').nth(1));
        ensure!(values.eq(["committed", "committed", "behind"]), "{ledger:?}");
        ensure!(ledger.partitions[0].end > 8, "the abort's marker is missing");
        Ok(ledger)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_of_21252aa_opens_whole() -> Result<()> {
    opens_whole("21252aa", 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_of_2e4b1f9_opens_whole() -> Result<()> {
    opens_whole("2e4b1f9", 2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_of_6babdd0_opens_whole() -> Result<()> {
    opens_whole("6babdd0", 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_of_a306656_opens_whole() -> Result<()> {
    opens_whole("a306656", 4).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_of_9dade1df_opens_whole() -> Result<()> {
    opens_whole("9dade1df", 5).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_of_d9ce6b04_opens_whole() -> Result<()> {
    opens_whole("d9ce6b04", 6).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bucket_of_9dade1df_alone_restores_its_cluster() -> Result<()> {
    bucket_restores("9dade1df").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bucket_of_d9ce6b04_alone_restores_its_cluster() -> Result<()> {
    bucket_restores("d9ce6b04").await
}

async fn bucket_restores(revision: &str) -> Result<()> {
    let mut stored = StoredCluster::prepare(revision).await?;
    let level = stored.manifest.feature_level;
    stored.cluster.destroy()?;
    let (bucket, folder) = (
        stored::bucket(&stored.cluster),
        stored.cluster.folder().display().to_string(),
    );
    let report = stored.program().json(&[
        "recover",
        &folder,
        "--from",
        &bucket.url,
        &bucket.flags[0],
        // The points of 1.0.0 name no interval, so the wait for silence would take two minutes.
        "--force",
        "-o",
        "json",
    ])?;
    let client = stored.start().await?;
    let admin = client.admin();
    // A restore gives the cluster a new id, and aborts the open transaction.
    let expected = &mut stored.manifest.inventory;
    expected
        .topics
        .insert("ledger".to_owned(), ledger_after_abort(&admin).await?);
    let old_id = report["old_cluster_id"].as_str().context("the old id")?;
    assert!(expected.facts.contains(&format!("cluster {old_id}")));
    let mut found = wait::until("every partition and group", READY, async || {
        Inventory::of(&admin, level).await
    })
    .await?;
    for facts in [&mut found.facts, &mut expected.facts] {
        facts.retain(|fact| !fact.starts_with("cluster ") && !fact.starts_with("transaction booking "));
    }
    found.equals(expected)?;
    logins_hold(&stored.cluster, &stored.manifest).await?;
    level_5::work_goes_on(&stored, &client).await?;
    if level >= 6 {
        level_6::work_goes_on(&stored, &client).await?;
    }
    Ok(())
}

/// Follows the recipe of `docs/operating/upgrades.md`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_that_died_at_level_3_can_be_removed() -> Result<()> {
    let (mut cluster, manifest) = stored::unpack_with_spares("6babdd0", 1)?;
    let dead = BROKERS;
    std::fs::remove_dir_all(cluster.broker(dead).data_dir())?;
    let clocks = WrongClocks::under(&mut cluster)?;
    let stopped = SystemTime::UNIX_EPOCH + Duration::from_secs(manifest.stopped_seconds);
    for id in 1..=BROKERS + 1 {
        clocks.set(cluster.broker(id), stopped + Duration::from_mins(1))?;
        if id != dead {
            cluster.broker(id).start()?;
        }
    }
    cluster.wait_ready(READY).await?;
    let (tidelog, id) = (Program::of(&cluster), dead.to_string());
    // One of its partitions had no other replica.
    tidelog.ok(&["topic", "delete", "single", "--now"])?;
    let decommission = ["cluster", "decommission", &id];
    refused(&tidelog.run(&decommission)?, 1, &["level 4"])?;
    let blocker = format!("broker {dead}");
    refused(&tidelog.run(&["cluster", "finalize"])?, 1, &[&blocker])?;

    cluster.broker(dead).start()?;
    cluster.wait_ready(READY).await?;
    tidelog.ok(&["cluster", "finalize"])?;
    tidelog.ok(&decommission)?;
    tidelog.ok(&["cluster", "moves", "--wait"])?;
    assert_eq!(cluster.broker(dead).wait_ended(READY).await?, Some(7));
    tidelog.ok(&["cluster", "health", "--wait", "2m"])?;
    let admin = Client::builder(cluster.bootstrap()).connect().await?.admin();
    let found = stored::topic(&admin, "orders").await?.partitions;
    for (found, stored) in found.iter().zip(&manifest.inventory.topics["orders"].partitions) {
        assert_eq!(found.records, stored.records);
        assert!(found.replicas.len() == 3 && !found.replicas.contains(&dead));
    }
    Ok(())
}
