//! A rebalance waits for the records that a program holds, and offsets in its database stay exact.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::StreamExt as _;
use parking_lot::Mutex;
use tidelog_client::consumer::{Assignment, GroupConsumerBuilder, StoredOffset};
use tidelog_client::handler::Order;
use tidelog_client::{Client, ConsumedRecord, Consumer, Delivery, NewTopic};
use tidelog_tests::steps::transactions::{TIMEOUT, becomes, create, record, start};
use tidelog_tests::wait;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// A time for which a test holds a record, while its partition must not move.
const LONG_WORK: Duration = Duration::from_secs(5);

/// The next offset of each topic id and partition.
type Database = Arc<Mutex<BTreeMap<(String, u32), StoredOffset>>>;

async fn fill(client: &Client, count: u32) -> Result<()> {
    client
        .admin()
        .create_topic(NewTopic::new("orders").partitions(2))
        .await?;
    let producer = client.producer().build().await?;
    for number in 0..count {
        drop(
            producer
                .enqueue(record("orders", "order").partition(number % 2))
                .await?,
        );
    }
    Ok(producer.flush().await?)
}

const fn after(order: &ConsumedRecord) -> StoredOffset {
    StoredOffset {
        next: order.offset + 1,
        leader_epoch: Some(order.leader_epoch),
    }
}

fn group(client: &Client) -> GroupConsumerBuilder {
    client.group("payment").topics(["orders"])
}

fn with(client: &Client, database: &Database) -> GroupConsumerBuilder {
    let database = Arc::clone(database);
    let next = async move |at: Assignment| {
        Ok(database
            .lock()
            .get(&(at.topic_id.to_string(), at.partition))
            .copied())
    };
    group(client).offsets_from(next)
}

/// Returns the next record of a member, which stores its offset without any guard.
async fn charge(member: &mut Consumer, database: &Database) -> Result<u64> {
    let order = timeout(TIMEOUT, member.recv()).await??;
    database
        .lock()
        .insert((order.topic_id.to_string(), order.partition), after(&order));
    Ok(order.offset)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_member_starts_behind_a_slow_batch_in_the_database() -> Result<()> {
    let ((_cluster, client), database) = (start(1, &[]).await?, Database::default());
    fill(&client, 4).await?;
    let (mut first, mut held) = (with(&client, &database).build().await?, Vec::new());
    while held.len() < 4 {
        held.extend(first.recv_many(4).await?);
    }
    let mut second = with(&client, &database).build().await?;
    ensure!(
        timeout(LONG_WORK, second.recv()).await.is_err(),
        "the partition has moved"
    );
    for order in &held {
        database
            .lock()
            .insert((order.topic_id.to_string(), order.partition), after(order));
    }
    let producer = client.producer().build().await?;
    first.close(TIMEOUT).await?;
    producer.send(record("orders", "next").partition(0)).await?;
    assert_eq!(charge(&mut second, &database).await?, 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_offsets_do_not_skip_a_recreated_topic() -> Result<()> {
    let ((_cluster, client), database) = (start(1, &[]).await?, Database::default());
    let mut member = with(&client, &database).build().await?;
    for count in [10, 16] {
        fill(&client, count).await?;
        let mut offsets = Vec::new();
        for _ in 0..count {
            offsets.push(charge(&mut member, &database).await?);
        }
        offsets.sort_unstable();
        assert!(
            offsets
                .into_iter()
                .eq((0..count).map(|number| u64::from(number / 2)))
        );
        client.admin().delete_topic("orders").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_of_a_stream_delays_a_rebalance_until_it_is_dropped() -> Result<()> {
    let (_cluster, client) = start(1, &[]).await?;
    fill(&client, 2).await?;
    let first = group(&client).build().await?;
    let take = || tokio::spawn(first.stream().into_future());
    let (one, other) = (take(), take());
    let held = [one.await?.0.unwrap()?, other.await?.0.unwrap()?];
    let mut second = group(&client).build().await?;
    ensure!(
        timeout(LONG_WORK, second.recv()).await.is_err(),
        "the partition has moved"
    );
    drop(held);
    assert_eq!(timeout(TIMEOUT, second.recv()).await??.offset, 0);
    let mut stream = first.stream();
    first.close(TIMEOUT).await?;
    assert!(stream.next().await.is_none());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_is_cancelled_when_its_handover_times_out() -> Result<()> {
    let (_cluster, client) = start(1, &[]).await?;
    fill(&client, 2).await?;
    let (report, mut cancelled) = mpsc::channel(2);
    let handler = async move |order: Delivery| {
        order.cancelled().await;
        Ok(report.send(order.partition).await?)
    };
    let runner = group(&client)
        .handover_timeout(Duration::from_millis(100))
        .concurrency(2);
    let monitor = runner.monitor();
    let running = tokio::spawn(runner.run(std::future::pending::<()>(), handler));
    wait::until("both handlers", TIMEOUT, async || {
        ensure!(monitor.stats().running == 2);
        Ok(())
    })
    .await?;
    let mut second = group(&client).build().await?;
    let again = timeout(TIMEOUT, second.recv()).await??;
    assert_eq!((cancelled.recv().await, again.offset), (Some(again.partition), 0));
    running.abort();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_moves_only_after_its_running_handler_has_finished() -> Result<()> {
    let (_cluster, client) = start(1, &[]).await?;
    fill(&client, 4).await?;
    let (finish, finished) = tokio::sync::watch::channel(false);
    let handler = async move |order: Delivery| {
        let mut finished = finished;
        finished.wait_for(|is_due| *is_due && order.offset == 0).await?;
        Ok(())
    };
    let runner = group(&client).order(Order::Partition).concurrency(2);
    let monitor = runner.monitor();
    let running = tokio::spawn(runner.run(std::future::pending::<()>(), handler));
    wait::until("both handlers", TIMEOUT, async || {
        ensure!(monitor.stats().running == 2);
        Ok(())
    })
    .await?;
    let mut second = group(&client).build().await?;
    ensure!(
        timeout(LONG_WORK, second.recv()).await.is_err(),
        "the partition has moved"
    );
    finish.send(true)?;
    assert_eq!(timeout(TIMEOUT, second.recv()).await??.offset, 1);
    running.abort();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hanging_handler_keeps_only_its_own_partition() -> Result<()> {
    let (_cluster, client) = start(1, &[]).await?;
    let orders = NewTopic::new("orders").partitions(6);
    client.admin().create_topic(orders).await?;
    let producer = client.producer().build().await?;
    // Whichever three partitions move, one or two of them hang.
    let handler = async |order: Delivery| {
        if [2, 5].contains(&order.partition) {
            std::future::pending::<()>().await;
        }
        Ok(())
    };
    let runner = group(&client).concurrency(6);
    let monitor = runner.monitor();
    let running = tokio::spawn(runner.run(std::future::pending::<()>(), handler));
    for partition in [2, 5] {
        producer
            .send(record("orders", "hangs").partition(partition))
            .await?;
    }
    wait::until("both handlers", TIMEOUT, async || {
        ensure!(monitor.stats().running == 2);
        Ok(())
    })
    .await?;
    let second = group(&client).build().await?;
    wait::until("the other partitions to move", TIMEOUT, async || {
        let moved: Vec<_> = second.assignment().iter().map(|one| one.partition.0).collect();
        ensure!(!moved.contains(&2) && !moved.contains(&5), "{moved:?}");
        ensure!((1..3).contains(&moved.len()), "{moved:?}");
        Ok(())
    })
    .await?;
    // They come back while the hanging ones are still leaving, and a later rebalance moves others.
    let moved = second.assignment();
    second.close(TIMEOUT).await?;
    let finished = monitor.stats().finished;
    for one in &moved {
        let order = record("orders", "returns").partition(one.partition.0);
        producer.send(order).await?;
    }
    wait::until("the partitions to return", TIMEOUT, async || {
        ensure!(monitor.stats().finished == finished + moved.len() as u64);
        Ok(())
    })
    .await?;
    let later = [group(&client).build().await?, group(&client).build().await?];
    wait::until("two partitions to move", TIMEOUT, async || {
        ensure!(later.iter().map(|one| one.assignment().len()).sum::<usize>() >= 2);
        Ok(())
    })
    .await?;
    running.abort();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_offset_of_a_deleted_topic_is_not_committed_in_the_new_one() -> Result<()> {
    let (_cluster, client) = start(1, &[]).await?;
    fill(&client, 2).await?;
    let mut member = group(&client).handover_timeout(Duration::ZERO).build().await?;
    let late = timeout(TIMEOUT, member.recv()).await??;
    client.admin().delete_topic("orders").await?;
    fill(&client, 4).await?;
    wait::until("the new topic", TIMEOUT, async || {
        ensure!(!late.is_current() && member.assignment().len() == 2);
        Ok(())
    })
    .await?;
    let refused = member
        .commit_offsets([(late.topic_partition(), late.offset + 1)])
        .await;
    ensure!(refused.is_err_and(|error| error.message().contains("created again")));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_is_cancelled_when_its_topic_is_created_again() -> Result<()> {
    let (_cluster, client) = start(1, &[]).await?;
    fill(&client, 1).await?;
    let (report, mut started) = mpsc::channel(2);
    let handler = async move |order: Delivery| {
        report.send(order.topic_id).await?;
        order.cancelled().await;
        Ok(())
    };
    let running = tokio::spawn(group(&client).run(std::future::pending::<()>(), handler));
    let first = timeout(TIMEOUT, started.recv()).await?;
    client.admin().delete_topic("orders").await?;
    fill(&client, 1).await?;
    assert_ne!(timeout(TIMEOUT, started.recv()).await?, first);
    running.abort();
    Ok(())
}

#[tokio::test]
async fn own_offsets_exclude_dead_letters() -> Result<()> {
    let (_cluster, client) = start(1, &["orders"]).await?;
    let runner = group(&client)
        .offsets_from(async |_| Ok(None))
        .dead_letters("dead");
    let ended = runner.run(std::future::pending::<()>(), async |_: Delivery| Ok(()));
    let error = timeout(TIMEOUT, ended).await?.err();
    ensure!(error.is_some_and(|error| error.to_string().contains("could take effect twice")));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactional_runner_goes_on_when_its_topics_are_created_again() -> Result<()> {
    let (_cluster, client) = start(1, &["orders", "invoices"]).await?;
    let bill = async |order: Delivery| Ok([order.to_record("invoices")]);
    let billing = group(&client).run_transactional("billing-1", std::future::pending::<()>(), bill);
    let orders = async {
        for value in ["first", "second"] {
            client
                .producer()
                .build()
                .await?
                .send(record("orders", value))
                .await?;
            becomes(&client, "invoices", &[value]).await?;
            for topic in ["orders", "invoices"] {
                client.admin().delete_topic(topic).await?;
                create(&client, &[topic]).await?;
            }
        }
        Ok(())
    };
    tokio::select! {
        ended = billing => anyhow::bail!("the runner has ended: {ended:?}"),
        result = orders => result,
    }
}
