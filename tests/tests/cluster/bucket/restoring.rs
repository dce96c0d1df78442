//! Restores, drills, and two clusters on one bucket (R38).

use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tidelog_tests::program::stderr;
use tidelog_tests::secure;
use tidelog_tests::sqs::LISTEN;
use tidelog_tests::sqs::client::{SqsClient, topic_arn, url};
use tidelog_tests::steps::backup::{dir, start_recovered, take_both};
use tidelog_tests::steps::schemas::register;
use tidelog_toolkit::admin::AdminExt as _;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_brokers_restore_a_secure_cluster_by_one_flag() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let keyless = Store::directory(&folder.path().join("bucket"));
    let store = keyless.clone().encrypted(folder.path())?;
    let mut old = store.prepare(3, &LISTEN)?;
    secure::configure(&mut old)?;
    let client = start(&mut old).await?;
    create_evicting(&client, ORDERS).await?;
    client
        .admin()
        .create_queue(NewQueue::new(ORDERS, [ORDERS]))
        .await?;
    send(&client, ORDERS, 0..10).await?;
    take_both(&client, ORDERS, 0..10).await?;
    send(&client, ORDERS, 10..20).await?;
    let password = secure::create_user(&old, "shop", &[("write", "topic:orders")])?;
    run(&old, "exchange create sales --type topic")?;
    run(&old, "exchange bind sales orders --key paid.*")?;
    register(&secure::admin(&old), "sales-value", "order.avsc")?;
    let schemas = run(&old, "schema list")?;
    secure::create_user(&old, "sns", &[("all", "topic:sns-*"), ("all", "group:sns-*")])?;
    let key = client
        .admin()
        .tools()
        .create_access_key("sns", Duration::from_hours(1), "")
        .await?;
    let sns_of = |cluster: &Cluster| {
        let mut sns = SqsClient::of(cluster)?;
        sns.log_in(&key.listing.id, &key.secret);
        anyhow::Ok(sns)
    };
    let subscription = create_sns_topic(&sns_of(&old)?).await?;
    let lost = wait_point(&old)?;
    drop(old);

    let mut new = store.prepare(3, &["--recover", &lost, LISTEN[0], LISTEN[1]])?;
    secure::configure(&mut new)?;
    refused(&keyless.try_recover(&new, &[])?, 1, &["key"])?;
    let client = start_recovered(&mut new).await?;
    assert_eq!(run(&new, "schema list")?, schemas);
    assert!(run(&new, "exchange route sales paid.eu")?.contains(ORDERS));
    check_sns_topic(&sns_of(&new)?, &subscription).await?;
    let shop = Client::builder(new.bootstrap())
        .password("shop", password)
        .connect()
        .await?;
    send(&shop, ORDERS, 20..25).await?;
    take_both(&client, ORDERS, 10..25).await?;

    // The flag may stay: an emptied broker now joins the others.
    let restored = wait_point(&new)?;
    assert_ne!(restored, lost);
    new.broker(1).stop().await?;
    new.broker(1).empty_directory()?;
    let client = start_recovered(&mut new).await?;
    assert_eq!(wait_point(&new)?, restored);
    read_back(&client, ORDERS, 0..25).await
}

/// Returns the ARN of the topic's subscription.
async fn create_sns_topic(sns: &SqsClient) -> Result<String> {
    let topic = [
        ("Name", "sns-sales"),
        ("Attributes.entry.1.key", "DisplayName"),
        ("Attributes.entry.1.value", "All sales"),
        ("Tags.member.1.Key", "team"),
        ("Tags.member.1.Value", "checkout"),
    ];
    sns.sns("CreateTopic", &topic).await?;
    sns.call("CreateQueue", &json!({"QueueName": "sns-paid"})).await?;
    let attributes = [
        ("FilterPolicy", r#"{"state":["paid"]}"#),
        ("FilterPolicyScope", "MessageBody"),
        ("RawMessageDelivery", "true"),
    ];
    sns.subscribe("sns-sales", "sns-paid", &attributes).await
}

async fn check_sns_topic(sns: &SqsClient, subscription: &str) -> Result<()> {
    let topic = topic_arn("sns-sales");
    for (action, parameter, kept) in [
        ("GetTopicAttributes", ("TopicArn", &*topic), "All sales"),
        ("ListTagsForResource", ("ResourceArn", &topic), "checkout"),
        (
            "GetSubscriptionAttributes",
            ("SubscriptionArn", subscription),
            "MessageBody",
        ),
    ] {
        let response = sns.sns(action, &[parameter]).await?;
        assert!(response.contains(kept), "{response}");
    }
    let bodies = [r#"{"state":"open"}"#, r#"{"state":"paid"}"#];
    for body in bodies {
        sns.sns("Publish", &[("TopicArn", &topic), ("Message", body)])
            .await?;
    }
    let poll = json!({"QueueUrl": url("sns-paid"), "MaxNumberOfMessages": 10, "WaitTimeSeconds": 20});
    let response = sns.call("ReceiveMessage", &poll).await?;
    let messages = response["Messages"].as_array().into_iter().flatten();
    assert_eq!(messages.map(|one| &one["Body"]).collect::<Vec<_>>(), [bodies[1]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drill_changes_nothing_of_production() -> Result<()> {
    let site = Site::start(1).await?;
    let (production, segments) = (wait_point(&site.cluster)?, site.segments());
    let mut drill = site.store.prepare(1, &[])?;
    refused(
        &site.store.try_recover(&drill, &[])?,
        1,
        &["may still work", "--trial"],
    )?;
    site.store.recover(&drill, &["--trial"])?;
    let client = start(&mut drill).await?;
    assert_eq!(wait_finding(&drill, "is a drill").await?, Some(0));
    send(&client, ORDERS, 30..40).await?;
    wait_evicted(&drill, ORDERS).await?;
    read_back(&client, ORDERS, 0..40).await?;
    client.admin().delete_topic_at_once(ORDERS).await?;
    wait::until("the drill to delete its own segments", TIMEOUT, async || {
        ensure!(site.segments() == segments, "{:?}", site.segments());
        Ok(())
    })
    .await?;
    wait_point(&drill)?;

    send(&site.client, ORDERS, 30..35).await?;
    wait_evicted(&site.cluster, ORDERS).await?;
    read_back(&site.client, ORDERS, 0..35).await?;
    assert_eq!(
        site.store.recover(&drill, &["--dry-run"])?["old_cluster_id"],
        production
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r38_superseded_cluster_uploads_nothing_until_it_claims() -> Result<()> {
    let mut site = Site::start(1).await?;
    wait_point(&site.cluster)?;
    assert!(!site.client.admin().tools().claim_bucket().await?);
    let mut successor = site.store.prepare(1, &[])?;
    site.cluster.kill_all()?;
    site.store.recover(&successor, &[])?;
    let segments = site.segments();
    site.client = start(&mut site.cluster).await?;
    let producer = site
        .client
        .producer()
        .delivery_timeout(Duration::from_secs(2))
        .build()
        .await?;
    let refusal = producer
        .send(record(ORDERS, 30))
        .await
        .expect_err("it is replaced");
    assert!(refusal.to_string().contains("takes no writes"), "{refusal}");
    assert_eq!(wait_finding(&site.cluster, "claim the bucket").await?, UNHEALTHY);
    run(&site.cluster, "topic trim orders --to 15")?;

    let client = start(&mut successor).await?;
    wait_point(&successor)?;
    read_back(&client, ORDERS, 0..30).await?;
    assert_eq!(site.segments(), segments);
    send(&client, ORDERS, 30..33).await?;
    let at_successor = point_time(&successor)?;

    run(&site.cluster, "bucket claim")?;
    assert_eq!(wait_finding(&successor, "has taken over").await?, UNHEALTHY);
    successor.kill_all()?;
    send(&site.client, ORDERS, 30..50).await?;
    wait_evicted(&site.cluster, ORDERS).await?;
    let claimant = wait_point(&site.cluster)?;
    read_back(&site.client, ORDERS, 15..50).await?;
    let preview = site.store.recover(&successor, &["--dry-run"])?;
    assert_eq!(preview["old_cluster_id"], claimant);
    assert_eq!(preview["losses"], serde_json::json!({}));

    run(
        &site.cluster,
        &format!("bucket restore orders --at {at_successor} --as other"),
    )?;
    read_back(&site.client, "other", 0..33).await?;
    site.client.admin().delete_topic_at_once(ORDERS).await?;
    wait::until("the erasure in both folders", TIMEOUT, async || {
        ensure!(site.segments().is_empty());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_with_evicted_records_is_recovered_with_its_bucket() -> Result<()> {
    let mut site = Site::start(1).await?;
    let (cluster, data) = (&site.cluster, dir(&site.cluster, 1));
    run(cluster, "topic alter orders --config segment.ms=3600000")?;
    send(&site.client, ORDERS, 30..33).await?;
    let place = cluster.folder().join("backup");
    let dump = format!("log dump {}/latest --topic orders", place.display());
    for line in [format!("backup {data} {}", place.display()), dump] {
        let output = attempt(cluster, &line)?;
        assert!(
            output.status.success()
                && stderr(&output).contains("oldest 30 records of 1 partition (orders-0)"),
            "{output:?}"
        );
    }
    send(&site.client, ORDERS, 100..120).await?;
    wait_point(cluster)?;
    let cluster = &mut site.cluster;
    cluster.destroy()?;
    ensure!(
        Command::new("cp")
            .arg("-a")
            .arg(place.join("latest/."))
            .arg(&data)
            .status()?
            .success()
    );

    refused(&attempt(cluster, &format!("recover {data}"))?, 2, &["--bucket"])?;
    let recover = format!("recover {data} --bucket {}", site.store.url);
    refused(&attempt(cluster, &recover)?, 1, &["--accept-loss"])?;
    run(cluster, &format!("{recover} --accept-loss"))?;
    let client = start(cluster).await?;
    send(&client, ORDERS, 33..50).await?;
    run(cluster, "topic alter orders --config segment.ms=500")?;
    wait_evicted(cluster, ORDERS).await?;
    read_back(&client, ORDERS, 0..50).await
}
