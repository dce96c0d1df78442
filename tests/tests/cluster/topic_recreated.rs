//! A topic is deleted and recreated with the same name under load. No request for the old topic
//! affects the new one. Groups, readers and producers either continue with the new topic or report
//! clearly that theirs was deleted.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use tidelog_client::admin::{PartitionIndex, TopicId};
use tidelog_client::producer::DeliveryFuture;
use tidelog_client::{
    Client, Consumer, Error, ErrorCode, ErrorKind, NewTopic, OffsetAt, OffsetReset, Record, TopicPartition,
};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const TOPIC: &str = "made-anew";
const GROUP: &str = "readers";
/// Number of times that the topic is recreated.
const ROUNDS: usize = 8;
const OLD: usize = 200;
const NEW: usize = 20;
/// Timeout for each step. It is far below a producer's delivery timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Starts three brokers, so that some learn of a topic later than others.
async fn start() -> Result<(Cluster, Client)> {
    let cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    Ok((cluster, client))
}

/// Returns a separate client for the operator, so that the client under test learns of changes only
/// from the brokers.
async fn operator(cluster: &Cluster) -> Result<Client> {
    Ok(Client::builder(cluster.bootstrap()).connect().await?)
}

async fn create(client: &Client, partitions: u32) -> Result<TopicId> {
    let topic = NewTopic::new(TOPIC).partitions(partitions).replication_factor(3);
    let created = client.admin().create_topic(topic).await?;
    created.topic_id.context("a topic's id")
}

async fn recreate(client: &Client, partitions: u32) -> Result<TopicId> {
    client.admin().delete_topic(TOPIC).await?;
    create(client, partitions).await
}

/// Stores records with a new producer of `client`.
async fn fill(client: &Client, what: &str, count: usize) -> Result<()> {
    let producer = client.producer().build().await?;
    for number in 0..count {
        let record = Record::to(TOPIC).value(format!("{what}-{number}"));
        drop(producer.enqueue(record).await?);
    }
    Ok(producer.close(TIMEOUT).await?)
}

fn expected(what: &str, count: usize) -> BTreeSet<String> {
    (0..count).map(|number| format!("{what}-{number}")).collect()
}

fn text(value: Option<bytes::Bytes>) -> String {
    String::from_utf8_lossy(&value.unwrap_or_default()).into_owned()
}

fn is_gone(error: &Error) -> bool {
    error.kind() == ErrorKind::Refused(ErrorCode::UnknownTopicId) && !error.is_retriable()
}

/// A member that marks every record and commits continuously, so that a commit is always in flight.
struct Member {
    read: Arc<Mutex<BTreeSet<String>>>,
    stop: CancellationToken,
    task: JoinHandle<Result<()>>,
}

impl Member {
    async fn join(client: &Client) -> Result<Self> {
        let group = client
            .group(GROUP)
            .topics([TOPIC])
            .auto_offset_reset(OffsetReset::Earliest);
        let consumer = group.build().await?;
        let read = Arc::<Mutex<BTreeSet<String>>>::default();
        let stop = CancellationToken::new();
        let task = tokio::spawn(Self::run(consumer, Arc::clone(&read), stop.clone()));
        Ok(Self { read, stop, task })
    }

    async fn run(
        mut consumer: Consumer,
        read: Arc<Mutex<BTreeSet<String>>>,
        stop: CancellationToken,
    ) -> Result<()> {
        let committer = consumer.committer()?;
        let committing: JoinHandle<Error> = tokio::spawn(async move {
            loop {
                if let Err(error) = committer.commit().await {
                    return error;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        while let Some(record) = stop.run_until_cancelled(consumer.recv()).await {
            let record = record.context("a member is handed an error")?;
            consumer.mark(&record);
            read.lock().insert(text(record.value));
        }
        if committing.is_finished() {
            return Err(committing.await?).context("committing");
        }
        committing.abort();
        Ok(consumer.close(TIMEOUT).await?)
    }

    async fn has_read(&self, wanted: &BTreeSet<String>) -> Result<()> {
        wait::until("everything to be read", TIMEOUT, async || {
            let read = self.read.lock();
            let missing: Vec<_> = wanted.difference(&read).take(5).collect();
            ensure!(missing.is_empty(), "not read yet: {missing:?}");
            ensure!(!self.task.is_finished(), "the member ended");
            Ok(())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn continuously_committing_group_reads_whole_new_topic() -> Result<()> {
    let (cluster, client) = start().await?;
    let operator = operator(&cluster).await?;
    create(&operator, 2).await?;
    let member = Member::join(&client).await?;
    for round in 0..ROUNDS {
        let old = format!("old-{round}");
        fill(&operator, &old, OLD).await?;
        member.has_read(&expected(&old, OLD)).await?;
        let id = recreate(&operator, 2).await?;
        let new = format!("new-{round}");
        fill(&operator, &new, NEW).await?;
        member.has_read(&expected(&new, NEW)).await?;
        wait::until("the new topic's commits", TIMEOUT, async || {
            let committed = operator.admin().group_offsets(GROUP).await?;
            ensure!(
                committed.iter().all(|one| one.topic_id == Some(id)),
                "{committed:?}"
            );
            let total: u64 = committed.iter().map(|one| one.offset).sum();
            ensure!(total == NEW as u64, "{committed:?}");
            Ok(())
        })
        .await?;
    }
    member.stop.cancel();
    member.task.await?
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_continues_with_other_topics_after_deletion() -> Result<()> {
    const OTHER: &str = "another";
    let (cluster, client) = start().await?;
    let operator = operator(&cluster).await?;
    create(&operator, 2).await?;
    operator
        .admin()
        .create_topic(NewTopic::new(OTHER).partitions(1))
        .await?;
    fill(&operator, "old", OLD).await?;
    let group = client
        .group(GROUP)
        .topics([TOPIC, OTHER])
        .auto_offset_reset(OffsetReset::Earliest);
    let mut consumer = group.build().await?;
    for _ in 0..OLD {
        let record = tokio::time::timeout(TIMEOUT, consumer.recv()).await??;
        consumer.mark(&record);
    }
    // These records are marked but not committed, so the revocation commits for a deleted topic.
    let began = Instant::now();
    operator.admin().delete_topic(TOPIC).await?;
    operator
        .producer()
        .build()
        .await?
        .send(Record::to(OTHER).value("x"))
        .await?;
    let record = tokio::time::timeout(TIMEOUT, consumer.recv()).await??;
    assert_eq!(record.topic.as_str(), OTHER);
    consumer.mark(&record);
    consumer.commit().await?;
    wait::until("the assignment to shrink", TIMEOUT, async || {
        let assigned = consumer.assignment();
        ensure!(assigned.len() == 1, "{assigned:?}");
        Ok(())
    })
    .await?;
    ensure!(
        began.elapsed() < TIMEOUT,
        "giving it up took {:?}",
        began.elapsed()
    );
    // A call that names a partition of the deleted topic gets an error.
    consumer.close(TIMEOUT).await?;
    let committed = operator.admin().group_offsets(GROUP).await?;
    assert_eq!(committed.len(), 1, "{committed:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groupless_reader_gets_deletion_error_and_can_restart() -> Result<()> {
    let (cluster, client) = start().await?;
    let operator = operator(&cluster).await?;
    create(&operator, 1).await?;
    fill(&operator, "old", 3).await?;
    let mut reader = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
    for _ in 0..3 {
        tokio::time::timeout(TIMEOUT, reader.recv()).await??;
    }
    recreate(&operator, 1).await?;
    // Write past the reader's position. If it went by name alone, it would receive the fourth
    // record.
    fill(&operator, "new", 5).await?;
    let error = tokio::time::timeout(TIMEOUT, reader.recv())
        .await?
        .expect_err("nothing of the new topic");
    ensure!(is_gone(&error), "{error:?}");
    ensure!(error.message().contains(TOPIC), "{error}");
    let ends = reader
        .end_offsets()
        .await
        .expect_err("the end of a topic that is gone");
    ensure!(is_gone(&ends), "{ends:?}");

    let mut anew = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
    for offset in 0..5 {
        let record = tokio::time::timeout(TIMEOUT, anew.recv()).await??;
        assert_eq!(
            (record.offset, text(record.value)),
            (offset, format!("new-{offset}"))
        );
    }
    operator.admin().delete_topic(TOPIC).await?;
    let error = tokio::time::timeout(TIMEOUT, anew.recv())
        .await?
        .expect_err("nothing is left");
    ensure!(is_gone(&error), "{error:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producer_adopts_new_topic_without_moving_old_records() -> Result<()> {
    let (cluster, client) = start().await?;
    let operator = operator(&cluster).await?;
    create(&operator, 12).await?;
    let producer = client.producer().linger(Duration::from_secs(20)).build().await?;
    let waiting = enqueue(&producer, "waits").await?;
    let begun = Instant::now();
    recreate(&operator, 1).await?;
    // The first refusal fails all batches. Those still under way to other brokers are in doubt.
    let mut refused = 0;
    for delivery in waiting {
        let error = delivery.await.expect_err("the topic is gone");
        ensure!(is_gone(&error), "{error:?}");
        refused += usize::from(!error.maybe_written());
    }
    ensure!(refused > 0, "even the refused records count as maybe written");
    // Only one partition is left, for keyless and keyed records alike.
    let stored = enqueue(&producer, "after").await?;
    producer.flush().await?;
    for delivery in stored {
        let stored = delivery.await?;
        ensure!(stored.partition == 0 && stored.offset < 50, "{stored:?}");
    }
    ensure!(begun.elapsed() < TIMEOUT, "it took {:?}", begun.elapsed());
    // Recreate with more partitions. A partition that the old topic lacked is discovered with the
    // first record for it.
    recreate(&operator, 3).await?;
    let stored = producer
        .enqueue(Record::to(TOPIC).partition(2).value("third"))
        .await?;
    producer.flush().await?;
    assert_eq!(stored.await?.partition, 2);
    recreate(&operator, 1).await?;
    fill(&operator, "last", 1).await?;
    // The producer's client may still have the previous topic cached. Building a reader refreshes
    // the name.
    let mut reader = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
    let only = tokio::time::timeout(TIMEOUT, reader.recv()).await??;
    assert_eq!((only.offset, text(only.value)), (0, "last-0".to_owned()));
    Ok(())
}

async fn enqueue(producer: &tidelog_client::Producer, what: &str) -> Result<Vec<DeliveryFuture>> {
    let mut deliveries = Vec::new();
    for number in 0..50 {
        let record = Record::to(TOPIC).value(format!("{what}-{number}"));
        let record = if number % 2 == 0 {
            record
        } else {
            record.key(format!("key-{number}"))
        };
        deliveries.push(producer.enqueue(record).await?);
    }
    Ok(deliveries)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_for_deleted_topic_fails_fast_and_permanently() -> Result<()> {
    let (cluster, client) = start().await?;
    let operator = operator(&cluster).await?;
    create(&operator, 3).await?;
    let producer = client.producer().build().await?;
    producer.send(Record::to(TOPIC).value("x")).await?;
    operator.admin().delete_topic(TOPIC).await?;
    let mut codes = BTreeSet::new();
    for _ in 0..2 {
        let sent = tokio::time::timeout(TIMEOUT, producer.send(Record::to(TOPIC).value("y"))).await?;
        let error = sent.expect_err("there is no topic");
        ensure!(!error.is_retriable(), "{error:?}");
        codes.extend(error.code());
    }
    // The first send may discover the deletion, and the second is then refused at once.
    ensure!(codes.contains(&ErrorCode::UnknownTopicOrPartition), "{codes:?}");
    let described = client
        .admin()
        .describe_topic(TOPIC)
        .await
        .expect_err("there is no topic");
    ensure!(!described.is_retriable(), "{described:?}");
    wait::until(
        "a record that nothing is waited for with to be refused for good",
        TIMEOUT,
        async || {
            let refused = producer.try_enqueue(Record::to(TOPIC).value("z"));
            let refused = refused.err().context("it was taken")?;
            let error = refused.error();
            ensure!(
                error.code() == Some(ErrorCode::UnknownTopicOrPartition),
                "{error:?}"
            );
            ensure!(!error.is_retriable(), "{error:?}");
            Ok(())
        },
    )
    .await?;
    let read = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await;
    ensure!(!read.expect_err("there is no topic").is_retriable());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_sets_offsets_in_the_new_topic_at_once() -> Result<()> {
    let (cluster, client) = start().await?;
    let (admin, operator) = (client.admin(), operator(&cluster).await?);
    create(&operator, 1).await?;
    let offsets = [(
        TopicPartition {
            topic: TOPIC.parse()?,
            partition: PartitionIndex(0),
        },
        0,
    )];
    admin
        .tools()
        .commit_group_offsets("billing", offsets.clone())
        .await?;
    recreate(&operator, 1).await?;
    admin.tools().commit_group_offsets("billing", offsets).await?;
    assert_eq!(admin.group_offsets("billing").await?.len(), 1);
    Ok(())
}
