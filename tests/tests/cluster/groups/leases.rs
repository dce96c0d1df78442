//! One owner at a time as the application sees it, and a quick hand-over from a dead member.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::FutureExt as _;
use rustix::process::Signal;
use tidelog_client::producer::Compression;
use tidelog_client::{Client, Consumer, NewTopic, OffsetReset, Record};
use tidelog_tests::cluster::{Cluster, Layout};
use tidelog_tests::links::{ClientLinks, Outage, Slowness};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::time::timeout;

use super::{BROKERS, GROUP, TIMEOUT, TOPIC};

/// A partition with three records. Its owner has read the first, and committed nothing.
struct Scene {
    cluster: Cluster,
    links: ClientLinks,
    /// Reaches the brokers through `links`.
    owner: Consumer,
    standby: Consumer,
    client: Client,
}

impl Scene {
    async fn start(brokers: u32) -> Result<Self> {
        let (mut cluster, mut links) = (Cluster::lay_out(&Layout::of(brokers))?, ClientLinks::default());
        for id in 1..=brokers {
            links.attach(cluster.broker(id))?;
            // No session ends during a test.
            cluster
                .broker(id)
                .set_env("TIDELOG__GROUPS__SESSION_MS", "3600000");
        }
        let cluster = cluster.started().await?;
        let client = Client::builder(cluster.bootstrap()).connect().await?;
        client
            .admin()
            .create_topic(NewTopic::new(TOPIC).partitions(1))
            .await?;
        let producer = client.producer().build().await?;
        for value in ["a", "b", "c"] {
            producer.send(Record::to(TOPIC).value(value)).await?;
        }
        let mut owner = join(&Client::builder(links.bootstrap()).connect().await?).await?;
        assert_eq!(next(&mut owner).await?, 0);
        let standby = join(&client).await?;
        for topic in [TOPIC, "__consumer_offsets"] {
            in_sync(&client, topic, brokers, TIMEOUT).await?;
        }
        Ok(Self {
            cluster,
            links,
            owner,
            standby,
            client,
        })
    }

    async fn signal_coordinator(&mut self, signal: Signal) -> Result<()> {
        let coordinator = self.client.admin().tools().group_coordinator(GROUP).await?;
        self.cluster.broker(coordinator.broker_id).signal(signal)
    }
}

async fn join(client: &Client) -> Result<Consumer> {
    let group = client.group(GROUP).topics([TOPIC]);
    Ok(group.auto_offset_reset(OffsetReset::Earliest).build().await?)
}

async fn next(member: &mut Consumer) -> Result<u64> {
    Ok(timeout(TIMEOUT, member.recv()).await??.offset)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_member_hands_out_no_buffered_record() -> Result<()> {
    for outage in [Outage::Reset, Outage::Silence] {
        let mut scene = Scene::start(1).await?;
        scene.links.cut(1, outage);
        assert_eq!(next(&mut scene.standby).await?, 0);
        let late = scene.owner.recv().now_or_never();
        ensure!(late.is_none(), "after {outage:?}: {late:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_dies_with_its_coordinator_is_replaced_early() -> Result<()> {
    let mut scene = Scene::start(BROKERS).await?;
    scene.signal_coordinator(Signal::STOP).await?;
    drop(scene.links);
    assert_eq!(next(&mut scene.standby).await?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn living_member_keeps_its_place_when_its_coordinator_dies() -> Result<()> {
    for signal in [Signal::KILL, Signal::STOP] {
        let mut scene = Scene::start(BROKERS).await?;
        scene.signal_coordinator(signal).await?;
        // The next coordinator removes this member at the moment at which it would remove both.
        drop(scene.standby);
        wait::until("the dead member's removal", TIMEOUT, async || {
            let group = scene.client.admin().tools().describe_group(GROUP).await?;
            ensure!(group.members.len() == 1, "{group:?}");
            Ok(())
        })
        .await?;
        assert_eq!(next(&mut scene.owner).await?, 1);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_whose_leases_arrive_too_late_makes_way_and_returns() -> Result<()> {
    let mut scene = Scene::start(1).await?;
    let record = timeout(TIMEOUT, scene.owner.recv()).await??;
    scene
        .owner
        .commit_offsets([(record.topic_partition(), 1)])
        .await?;
    scene.owner.mark(&record);
    scene.links.slow_down(Slowness {
        delay: Duration::from_millis(2750),
        ..Slowness::default()
    });
    // No `revoked` hook has run, so the mark must not be committed.
    assert_eq!(next(&mut scene.standby).await?, 1);
    scene.standby.close(TIMEOUT).await?;
    scene.links.slow_down(Slowness::default());
    assert_eq!(next(&mut scene.owner).await?, 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_take_turns_on_a_link_that_needs_seconds_for_a_batch() -> Result<()> {
    const PARTITIONS: u32 = 4;
    let scene = Scene::start(1).await?;
    let topic = NewTopic::new("backlog").partitions(PARTITIONS);
    scene.client.admin().create_topic(topic).await?;
    let producer = scene
        .client
        .producer()
        .compression(Compression::None)
        .build()
        .await?;
    for number in 0..4 * PARTITIONS {
        let record = Record::to("backlog").partition(number % PARTITIONS);
        producer.send(record.value(vec![0; 900_000])).await?;
    }
    scene.links.slow_down(Slowness {
        bytes_per_second: Some(125_000),
        ..Slowness::default()
    });
    let client = Client::builder(scene.links.bootstrap()).connect().await?;
    let group = client.group("far").topics(["backlog"]);
    let mut member = group.auto_offset_reset(OffsetReset::Earliest).build().await?;
    for _ in 0..PARTITIONS {
        assert_eq!(next(&mut member).await?, 0);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_is_stored_over_a_link_that_holds_a_ping_up_for_longer_than_its_timeout() -> Result<()> {
    let scene = Scene::start(1).await?;
    scene.links.slow_down(Slowness {
        upload_bytes_per_second: Some(90_000),
        ..Slowness::default()
    });
    let client = Client::builder(scene.links.bootstrap()).connect().await?;
    let producer = client.producer().compression(Compression::None).build().await?;
    let sending = producer.send(Record::to(TOPIC).value(vec![0; 900_000]));
    assert_eq!(timeout(TIMEOUT, sending).await??.offset, 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outputs_are_committed_over_a_link_that_needs_longer_for_all_than_a_transaction_may_take()
-> Result<()> {
    use tidelog_tests::steps::transactions::{create, read, record};
    let scene = Scene::start(1).await?;
    create(&scene.client, &["scans", "images"]).await?;
    let producer = scene.client.producer().build().await?;
    for _ in 0..100 {
        drop(producer.enqueue(record("scans", "page")).await?);
    }
    producer.flush().await?;
    scene.links.slow_down(Slowness {
        bytes_per_second: Some(50_000),
        ..Slowness::default()
    });
    let client = Client::builder(scene.links.bootstrap()).connect().await?;
    let render = async |_: tidelog_client::Delivery| {
        let noise: String = (0..14_000).map(|_| rand::random_range('!'..='~')).collect();
        Ok([record("images", &noise)])
    };
    let runner = client.group("far").topics(["scans"]).concurrency(100);
    let stop = wait::until("all outputs", Duration::from_secs(100), async || {
        ensure!(read(&scene.client, "images").await?.len() == 100);
        Ok(())
    });
    runner.run_transactional("far-1", stop, render).await?;
    assert_eq!(read(&scene.client, "images").await?.len(), 100);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_needs_longer_than_the_response_timeout_arrives() -> Result<()> {
    let scene = Scene::start(1).await?;
    scene
        .client
        .admin()
        .create_topic(NewTopic::new("backlog").partitions(1))
        .await?;
    let producer = scene
        .client
        .producer()
        .compression(Compression::None)
        .build()
        .await?;
    producer
        .send(Record::to("backlog").value(vec![0; 900_000]))
        .await?;
    scene.links.slow_down(Slowness {
        bytes_per_second: Some(22_000),
        ..Slowness::default()
    });
    let client = Client::builder(scene.links.bootstrap()).connect().await?;
    let group = client.group("far").topics(["backlog"]);
    let mut member = group.auto_offset_reset(OffsetReset::Earliest).build().await?;
    assert_eq!(next(&mut member).await?, 0);
    Ok(())
}
