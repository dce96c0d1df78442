//! Topics that change while clients and brokers start and stop: deleted while a broker is down,
//! restored with all their data, and extended under load.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use tidelog_client::admin::TopicId;
use tidelog_client::{Client, Consumer, ErrorCode, NewTopic, OffsetAt, OffsetReset, Record, TopicPartition};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::{replicas, wait};
use tidelog_toolkit::admin::AdminExt as _;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const TOPIC: &str = "orders";
const GROUP: &str = "billing";
const RECORDS: usize = 300;
/// Timeout for each step.
const TIMEOUT: Duration = Duration::from_secs(30);

async fn start() -> Result<(Cluster, Client)> {
    let cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    Ok((cluster, client))
}

async fn create(client: &Client, name: &str, partitions: u32) -> Result<TopicId> {
    let topic = NewTopic::new(name).partitions(partitions).replication_factor(3);
    let created = client.admin().create_topic(topic).await?;
    created.topic_id.context("a topic's id")
}

async fn fill(client: &Client, topic: &str) -> Result<()> {
    let producer = client.producer().build().await?;
    for number in 0..RECORDS {
        drop(
            producer
                .enqueue(Record::to(topic).value(number.to_string()))
                .await?,
        );
    }
    Ok(producer.close(TIMEOUT).await?)
}

/// Reads all values of a topic from the start.
async fn read_all(client: &Client, topic: &str) -> Result<BTreeSet<String>> {
    let mut consumer = client.consumer().topic(topic, OffsetAt::Earliest).build().await?;
    let ends = consumer.end_offsets().await?;
    let mut read = BTreeSet::new();
    while let Some(record) = tokio::time::timeout(TIMEOUT, consumer.recv_until(&ends)).await?? {
        read.insert(text(record.value));
    }
    Ok(read)
}

fn text(value: Option<bytes::Bytes>) -> String {
    String::from_utf8_lossy(&value.unwrap_or_default()).into_owned()
}

fn numbers() -> BTreeSet<String> {
    (0..RECORDS).map(|number| number.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_broker_removes_topic_deleted_meanwhile() -> Result<()> {
    const OTHER: &str = "payments";
    let (mut cluster, client) = start().await?;
    let (deleted, kept) = (create(&client, TOPIC, 3).await?, create(&client, OTHER, 1).await?);
    for topic in [TOPIC, OTHER] {
        fill(&client, topic).await?;
        in_sync(&client, topic, 3, TIMEOUT).await?;
    }
    let folder = cluster.broker(3).data_dir().to_owned();
    let held = |topic: TopicId| -> Result<usize> {
        let replicas = replicas::dump(&folder)?;
        let of_topic = replicas.iter().filter(|((id, _), _)| *id == topic.to_string());
        Ok(of_topic.count())
    };
    cluster.broker(3).kill()?;
    client.admin().delete_topic_at_once(TOPIC).await?;
    ensure!(held(deleted)? > 0, "the broker is down and has what it had");
    cluster.broker(3).start()?;
    cluster.broker(3).wait_ready(READY).await?;
    wait::until("the deleted topic's records to go", TIMEOUT, async || {
        let left = held(deleted)?;
        ensure!(left == 0, "{left} partitions are left");
        Ok(())
    })
    .await?;
    ensure!(held(kept)? > 0, "nobody deleted the other topic");
    in_sync(&client, OTHER, 3, TIMEOUT).await?;
    ensure!(read_all(&client, OTHER).await? == numbers());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_topic_keeps_records_configs_and_offsets() -> Result<()> {
    const NEW_NAME: &str = "orders-of-before";
    let (mut cluster, client) = start().await?;
    let admin = client.admin();
    let topic = NewTopic::new(TOPIC)
        .partitions(3)
        .config("max.message.bytes", "2000000");
    let id = admin.create_topic(topic).await?.topic_id.context("an id")?;
    fill(&client, TOPIC).await?;
    let offsets = (0..3).map(|partition| (place(TOPIC, partition), 7 + u64::from(partition)));
    admin.tools().commit_group_offsets(GROUP, offsets).await?;

    let deleted = admin.delete_topic(TOPIC).await?;
    ensure!(deleted.topic_id == Some(id) && deleted.restorable_until_ms.is_some());
    // Any broker may respond, and it may learn of the deletion later than the broker that handled
    // it.
    wait::until("the deleted topic is listed", TIMEOUT, async || {
        let listed = admin.list_deleted_topics().await?;
        let is_listed = listed.len() == 1 && listed[0].name == TOPIC && listed[0].topic_id == id;
        ensure!(is_listed, "{listed:?}");
        Ok(())
    })
    .await?;
    // The name is free for a new topic. All brokers are also restarted meanwhile.
    create(&client, TOPIC, 1).await?;
    cluster.kill_all()?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;

    let taken = admin
        .restore_topic(TOPIC, None)
        .await
        .expect_err("the name is taken");
    ensure!(taken.code() == Some(ErrorCode::TopicAlreadyExists), "{taken:?}");
    ensure!(admin.restore_topic(id, Some(NEW_NAME)).await? == NEW_NAME);
    ensure!(read_all(&client, NEW_NAME).await? == numbers());
    let described = admin.describe_topic(NEW_NAME).await?;
    ensure!((described.topic_id, described.partitions.len()) == (id, 3));
    ensure!(
        described
            .configs
            .get("max.message.bytes")
            .is_some_and(|bytes| bytes == "2000000")
    );
    wait::until("the offsets under the new name", TIMEOUT, async || {
        let mut committed = admin.group_offsets(GROUP).await?;
        committed.sort_by_key(|one| one.partition.clone());
        let known: Vec<_> = committed
            .into_iter()
            .map(|one| (one.partition, one.offset))
            .collect();
        let expected = [0, 1, 2].map(|partition| (place(NEW_NAME, partition), 7 + u64::from(partition)));
        ensure!(known == expected, "{known:?}");
        Ok(())
    })
    .await?;
    // The restored topic is an ordinary topic: new records continue at its previous end.
    fill(&client, NEW_NAME).await?;
    ensure!(
        read_all(&client, TOPIC).await?.is_empty(),
        "the new topic is another one"
    );
    Ok(())
}

fn place(topic: &str, partition: u32) -> TopicPartition {
    TopicPartition {
        topic: topic.parse().expect("a topic's name"),
        partition: tidelog_client::admin::PartitionIndex(partition),
    }
}

/// A long-running producer keeps working across a deletion and a restore.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producer_continues_after_delete_and_restore() -> Result<()> {
    let (cluster, client) = start().await?;
    create(&client, TOPIC, 1).await?;
    let producer = client.producer().build().await?;
    for number in 0..3 {
        let stored = producer.send(Record::to(TOPIC).value(number.to_string())).await?;
        ensure!(stored.offset == number, "{stored:?}");
    }
    client.admin().delete_topic(TOPIC).await?;
    let gone = producer.send(Record::to(TOPIC).value("x")).await;
    ensure!(gone.is_err_and(|error| !error.maybe_written()));
    client.admin().restore_topic(TOPIC, None).await?;
    // The partition remembers three batches of this producer. The new ones must not be taken for
    // their duplicates.
    for number in 3..6 {
        let stored = producer.send(Record::to(TOPIC).value(number.to_string())).await?;
        ensure!(stored.offset == number, "{stored:?}");
    }
    ensure!(read_all(&client, TOPIC).await? == (0..6).map(|number| number.to_string()).collect());
    // The producer's client does not see this deletion.
    let other = Client::builder(cluster.bootstrap()).connect().await?.admin();
    other.delete_topic(TOPIC).await?;
    other.restore_topic(TOPIC, Some("renamed")).await?;
    assert_eq!(producer.send(Record::to("renamed").value("6")).await?.offset, 6);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_topic_id_fails_without_long_retries() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let admin = client.admin().timeout(2 * TIMEOUT);
    let nobody = TopicId::from_slice(&[7; 16]).context("an id")?;
    let deleted = tokio::time::timeout(TIMEOUT, admin.delete_topic(nobody)).await?;
    let refused = deleted.expect_err("there is no such topic");
    ensure!(refused.code() == Some(ErrorCode::UnknownTopicId), "{refused:?}");
    ensure!(!refused.is_retriable());
    Ok(())
}

/// A member that marks and commits every record it receives.
struct Member {
    task: JoinHandle<Result<()>>,
}

impl Member {
    fn run(mut consumer: Consumer, read: Arc<Mutex<BTreeSet<String>>>, stop: CancellationToken) -> Self {
        let task = tokio::spawn(async move {
            while let Some(record) = stop.run_until_cancelled(consumer.recv()).await {
                let record = record?;
                consumer.mark(&record);
                read.lock().insert(text(record.value));
                consumer.commit().await?;
            }
            Ok(consumer.close(TIMEOUT).await?)
        });
        Self { task }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_starting_at_end_reads_added_partitions_completely() -> Result<()> {
    let (_cluster, client) = start().await?;
    create(&client, TOPIC, 3).await?;
    let (read, stop) = (
        Arc::<Mutex<BTreeSet<String>>>::default(),
        CancellationToken::new(),
    );
    let mut consumers = Vec::new();
    for _ in 0..2 {
        let group = client
            .group(GROUP)
            .topics([TOPIC])
            .auto_offset_reset(OffsetReset::Latest);
        consumers.push(group.build().await?);
    }
    wait::until("both members to know where they begin", TIMEOUT, async || {
        // A partition that changes owner before any commit starts at its end again.
        for consumer in &mut consumers {
            assert!(futures::FutureExt::now_or_never(consumer.recv()).is_none());
        }
        let is_shared = consumers.iter().all(|one| !one.assignment().is_empty());
        ensure!(is_shared, "a member has no partition yet");
        let positions = consumers.iter().flat_map(|consumer| {
            let assigned = consumer.assignment();
            assigned
                .into_iter()
                .map(|partition| consumer.position(&partition))
                .collect::<Vec<_>>()
        });
        let known = positions.flatten().count();
        ensure!(known == 3, "{known} of 3");
        Ok(())
    })
    .await?;
    let members: Vec<_> = consumers
        .into_iter()
        .map(|consumer| Member::run(consumer, Arc::clone(&read), stop.clone()))
        .collect();

    let producer = client.producer().build().await?;
    let (mut sent, mut partitions) = (BTreeSet::new(), BTreeSet::new());
    let grown = tokio::spawn({
        let admin = client.admin();
        async move { admin.add_partitions(TOPIC, 6).await }
    });
    // Produce until every partition has records, and for a while after that.
    let mut after = 0;
    for number in 0.. {
        let value = number.to_string();
        let record = Record::to(TOPIC).key(value.clone()).value(value.clone());
        let stored = tokio::time::timeout(TIMEOUT, producer.send(record)).await??;
        partitions.insert(stored.partition);
        sent.insert(value);
        after += usize::from(partitions.len() == 6);
        if after == RECORDS {
            break;
        }
    }
    grown.await??;
    let refused = client.admin().add_partitions(TOPIC, 4).await;
    let refused = refused.expect_err("partitions are only added");
    ensure!(
        refused.code() == Some(ErrorCode::InvalidPartitions),
        "{refused:?}"
    );
    let all_read = wait::until("everything to be read", TIMEOUT, async || {
        let read = read.lock();
        let missing: Vec<_> = sent.difference(&read).take(5).collect();
        ensure!(missing.is_empty(), "{missing:?} of {}", sent.len());
        Ok(())
    })
    .await;
    stop.cancel();
    for member in members {
        member.task.await?.context("a member ended")?;
    }
    all_read
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_while_broker_is_down_is_reported_done() -> Result<()> {
    let mut cluster = Cluster::start_without_sick_marks(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let topic = NewTopic::new(TOPIC).partitions(6).replication_factor(1);
    client.admin().create_topic(topic).await?;
    // Some partitions have their only replica on this broker.
    cluster.broker(3).kill()?;
    let admin = client.admin().timeout(Duration::from_secs(5));
    admin.delete_topic(TOPIC).await?;
    let restored = admin.restore_topic(TOPIC, None).await.map(|_| ());
    let grown = admin.add_partitions(TOPIC, 9).await;
    for outcome in [restored, grown] {
        let error = outcome.err().context("leaders are missing, and nobody says so")?;
        ensure!(error.message().contains("the change was applied"), "{error}");
    }
    let partitions = admin.describe_topic(TOPIC).await?.partitions.len();
    ensure!(partitions == 9, "{partitions}");
    Ok(())
}
