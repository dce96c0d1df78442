//! Handlers of groups and queues, and transactions that name their inputs.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::StreamExt as _;
use parking_lot::Mutex;
use tidelog_client::handler::{GiveUp, Monitor, Order, Stats};
use tidelog_client::{Client, Delivery, ErrorKind, Failure, Json, NewQueue, NewTopic, OffsetAt, Record};
use tidelog_tests::steps::transactions::{TIMEOUT, becomes, read, record, start, text};
use tidelog_tests::wait;
use tokio::sync::{Barrier, Notify};

const PAUSE: Duration = Duration::from_millis(1);

type Calls<T> = Arc<Mutex<Vec<T>>>;

/// Sends a record for each word `KEY:VALUE`.
async fn send(client: &Client, topic: &str, words: &str) -> Result<()> {
    let producer = client.producer().build().await?;
    for (key, value) in words.split(' ').filter_map(|word| word.split_once(':')) {
        drop(producer.enqueue(record(topic, value).key(key)).await?);
    }
    Ok(producer.flush().await?)
}

/// Ends once the figures are as wanted. Otherwise the test's assertions fail after the timeout.
async fn until(monitor: &Monitor, is_wanted: impl Fn(&Stats) -> bool) {
    let _ = wait::until("the figures", TIMEOUT, async || {
        ensure!(is_wanted(&monitor.stats()));
        Ok(())
    })
    .await;
}

async fn committed(client: &Client, group: &str) -> Result<Vec<(u64, String)>> {
    let offsets = client.admin().group_offsets(group).await?.into_iter();
    Ok(offsets.map(|one| (one.offset, one.metadata)).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_run_together_and_in_order_through_retries_and_dead_letters() -> Result<()> {
    let (_cluster, client) = start(1, &["orders"]).await?;
    send(&client, "orders", "a:1 b:2 c:3 a:4 b:5 c:bad a:7 b:8 c:9").await?;
    let (calls, together) = (Calls::default(), Arc::new(Barrier::new(3)));
    let done = Arc::clone(&calls);
    let handler = async move |(order, Json(id)): (Delivery, Json<u32>)| {
        match (id, order.attempt()) {
            (1..=3, _) => _ = together.wait().await,
            (4, 1) => panic!("as the test wants"),
            (4, 2) => std::future::pending().await,
            (5, _) => return Err("the bank is down".into()),
            _ => {}
        }
        done.lock().push((text(order.key.as_deref()), id));
        Ok(())
    };
    let runner = client.group("payment").topics(["orders"]).concurrency(4);
    let runner = runner
        .retry(PAUSE..=PAUSE)
        .attempt_timeout(Duration::from_secs(2))
        .dead_letters("dead");
    let monitor = runner.monitor();
    assert_eq!(monitor.ready().unwrap_err().kind, "not_running");
    let stop = until(&monitor, |stats| stats.lag == Some(0) && monitor.ready().is_ok());
    runner.run(stop, handler).await?;

    let mut calls = calls.lock().clone();
    calls.sort_by(|a, b| a.0.cmp(&b.0));
    assert!(
        calls.iter().map(|(_, id)| *id).eq([1, 4, 7, 2, 8, 3, 9]),
        "{calls:?}"
    );
    let stats = monitor.stats();
    assert_eq!((stats.finished, stats.failures, stats.dead_letters), (7, 8, 2));
    assert_eq!(committed(&client, "payment").await?, [(9, String::new())]);
    let mut dead = client
        .consumer()
        .topic("dead", OffsetAt::Earliest)
        .build()
        .await?;
    let mut letters = Vec::new();
    for _ in 0..2 {
        let letter = dead.recv().await?;
        let header = |name| text(letter.header(&format!("__dlq.errors.{name}")));
        letters.push((
            ["offset", "delivery.count", "group"].map(header),
            header("message"),
        ));
    }
    letters.sort();
    assert_eq!(
        letters[0],
        (["4", "5", "payment"].map(String::from), "the bank is down".into())
    );
    assert!(letters[1].0 == ["5", "1", "payment"] && letters[1].1.contains("JSON"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_record_blocks_its_key_until_the_program_chooses_otherwise() -> Result<()> {
    let (_cluster, client) = start(1, &["orders"]).await?;
    send(&client, "orders", "a:0 a:bad b:2 a:3 b:4").await?;
    let calls = Calls::default();
    let done = Arc::clone(&calls);
    let handler = async move |Json(id): Json<u32>| {
        done.lock().push(id);
        Ok(())
    };
    let runner = || client.group("payment").topics(["orders"]).concurrency(4);
    let blocking = runner();
    let (monitor, mut hindrance) = (blocking.monitor(), None);
    let stop = async {
        until(&monitor, |stats| {
            (stats.finished, stats.blocked, stats.lag) == (3, 1, Some(4))
        })
        .await;
        hindrance = monitor.ready().err().zip(monitor.stats().oldest);
    };
    blocking.run(stop, handler.clone()).await?;
    let (hindrance, oldest) = hindrance.unwrap();
    assert!(
        hindrance.message.contains("orders-0 at offset 1") && oldest.offset == 1,
        "{hindrance}"
    );
    assert_eq!(
        committed(&client, "payment").await?,
        [(1, "tidelog:1:1:0:1+1,1+1".into())]
    );

    let stopping = runner().give_up(GiveUp::Stop);
    let stopped = stopping.run(tokio::time::sleep(TIMEOUT), handler.clone()).await;
    assert_eq!(stopped.unwrap_err().kind(), ErrorKind::GaveUp);
    calls.lock().clear();
    let skipping = runner().give_up(GiveUp::Skip);
    let monitor = skipping.monitor();
    skipping
        .run(until(&monitor, |stats| stats.lag == Some(0)), handler)
        .await?;
    assert_eq!((calls.lock().clone(), monitor.stats().skipped), (vec![3], 1));
    assert_eq!(committed(&client, "payment").await?, [(5, String::new())]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_batch_gives_up_only_its_bad_record() -> Result<()> {
    let (_cluster, client) = start(1, &["orders"]).await?;
    send(&client, "orders", ":0 :1 :2 :bad :4 :5 :6").await?;
    let calls = Calls::default();
    let done = Arc::clone(&calls);
    let handler = async move |orders: Vec<Json<u32>>| {
        done.lock().push(orders.iter().map(|id| id.0).collect::<Vec<_>>());
        Ok(())
    };
    let group = || client.group("payment").topics(["orders"]);
    let by_key = group()
        .order(Order::Key)
        .run_batches(3, async {}, handler.clone())
        .await;
    assert_eq!(by_key.unwrap_err().kind(), ErrorKind::InvalidArgument);
    let runner = group().dead_letters("dead");
    let monitor = runner.monitor();
    runner
        .run_batches(3, until(&monitor, |stats| stats.lag == Some(0)), handler)
        .await?;
    assert_eq!(*calls.lock(), [&[0, 1, 2][..], &[4], &[5], &[6]]);
    becomes(&client, "dead", &["bad"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_commits_no_input_of_a_handler_that_it_cancels() -> Result<()> {
    let (_cluster, client) = start(1, &["orders", "invoices"]).await?;
    send(&client, "orders", "a:0 b:1 c:2 d:bad e:4").await?;
    let runner = || {
        client
            .group("billing")
            .topics(["orders"])
            .concurrency(16)
            .dead_letters("dead")
    };
    let bill = |hanging| {
        async move |Json(id): Json<u32>| {
            if id == hanging {
                std::future::pending::<()>().await;
            }
            Ok([Record::to("invoices").json(&id)?])
        }
    };
    let first = runner().stop_timeout(PAUSE);
    let monitor = first.monitor();
    let stop = until(&monitor, |stats| stats.finished == 3 && stats.lag == Some(3));
    let stopped = first.run_transactional("billing-1", stop, bill(2)).await;
    assert!(stopped.unwrap_err().message().contains("1 running handler"));
    assert_eq!(read(&client, "invoices").await?, ["0", "1"]);

    let stop = becomes(&client, "invoices", &["0", "1", "2", "4"]);
    runner().run_transactional("billing-1", stop, bill(9)).await?;
    assert_eq!(read(&client, "invoices").await?, ["0", "1", "2", "4"]);
    assert_eq!(read(&client, "dead").await?, ["bad"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactional_runner_creates_its_deleted_dead_letter_topic_again() -> Result<()> {
    let (_cluster, client) = start(1, &["orders", "invoices"]).await?;
    send(&client, "orders", "a:0").await?;
    let runner = client.group("billing").topics(["orders"]).dead_letters("dead");
    let mut seen = Ok(());
    let steps = async {
        becomes(&client, "invoices", &["0"]).await?;
        client.admin().delete_topic("dead").await?;
        send(&client, "orders", "a:bad a:2").await?;
        becomes(&client, "invoices", &["0", "2"]).await
    };
    let bill = async |Json(id): Json<u32>| Ok([Record::to("invoices").json(&id)?]);
    runner
        .run_transactional("billing-1", async { seen = steps.await }, bill)
        .await?;
    assert_eq!(read(&client, "dead").await?, ["bad"]);
    seen
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transaction_over_a_buffered_stream_commits_only_what_it_covers() -> Result<()> {
    let (_cluster, client) = start(1, &["orders", "invoices"]).await?;
    send(&client, "orders", ":0 :1 :2 :3").await?;
    let join = async || {
        let orders = client.group("billing").topics(["orders"]).build().await?;
        let billing = client.transactions("billing-1").consumer(&orders).build().await?;
        anyhow::Ok((
            orders.stream().map(std::future::ready).buffered(16),
            orders,
            billing,
        ))
    };
    let (mut stream, mut orders, mut billing) = join().await?;
    stream.next().await.unwrap()?;
    let refused = billing
        .send_all([record("invoices", "unnamed")])
        .await
        .unwrap_err();
    assert!(refused.message().contains("`covers`"), "{refused}");
    assert_eq!(orders.recv().await.unwrap_err().message(), refused.message());
    orders.close(TIMEOUT).await?;

    let (mut stream, _orders, mut billing) = join().await?;
    let mut next = async || stream.next().await.unwrap();
    let (first, second, third) = (next().await?, next().await?, next().await?);
    // The second record leaves a gap, and the third is stale after that rewind.
    for (order, words) in [(&first, ""), (&third, "not committed"), (&second, "rewound")] {
        let mut transaction = billing.begin().await?;
        transaction.covers(order);
        transaction.send(order.to_record("invoices")).await?;
        let error = transaction
            .commit()
            .await
            .err()
            .map_or_default(|error| error.to_string());
        assert!(
            error.contains(words) && error.is_empty() == words.is_empty(),
            "{error}"
        );
    }
    assert_eq!(committed(&client, "billing").await?, [(1, String::new())]);
    let mut current = Vec::new();
    while current.len() < 3 {
        current.extend(Some(next().await?).filter(tidelog_client::ConsumedRecord::is_current));
    }
    billing.skip(&current.remove(1));
    let mut transaction = billing.begin().await?;
    transaction.covers_all(&current);
    for order in &current {
        transaction.send(order.to_record("invoices")).await?;
    }
    transaction.commit().await?;
    assert_eq!(committed(&client, "billing").await?, [(4, String::new())]);
    becomes(&client, "invoices", &["0", "1", "3"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queue_handler_settles_each_message_also_after_the_stop() -> Result<()> {
    let (_cluster, client) = start(1, &[]).await?;
    let queue = NewQueue::with_own_topic("mail").dead_letters("dead");
    client.admin().create_queue(queue).await?;
    send(&client, "mail", ":fine :busy :bad :long").await?;
    let stopped = Arc::new(Notify::new());
    let late = Arc::clone(&stopped);
    let handler = async move |mail: Delivery| match (text(mail.value.as_deref()).as_str(), mail.attempt()) {
        ("busy", 1) => Err("the server is busy".into()),
        ("bad", _) => Err(Failure::permanent("no such address")),
        ("long", _) => {
            late.notified().await;
            Ok(())
        }
        _ => Ok(()),
    };
    let runner = client.queue("mail").concurrency(3);
    let monitor = runner.monitor();
    let stop = async {
        until(&monitor, |stats| {
            (stats.finished, stats.dead_letters, stats.running) == (2, 1, 1)
        })
        .await;
        stopped.notify_one();
    };
    runner.run(stop, handler).await?;
    assert_eq!((monitor.stats().finished, monitor.stats().failures), (3, 2));
    send(&client, "mail", ":last").await?;
    let worker = client.queue("mail").build().await?;
    assert_eq!(text(worker.recv().await?.value.as_deref()), "last");
    becomes(&client, "dead", &["bad"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn output_that_its_topic_refuses_fails_only_its_input() -> Result<()> {
    let (_cluster, client) = start(1, &["orders"]).await?;
    let small = NewTopic::new("invoices")
        .partitions(1)
        .config("max.message.bytes", "4096");
    client.admin().create_topic(small).await?;
    send(&client, "orders", "a:1 b:2 c:5000 d:3 e:6000 f:4").await?;
    let calls = Calls::default();
    let noted = calls.clone();
    let bill = async move |(order, Json(length)): (Delivery, Json<usize>)| {
        noted.lock().push(order.offset);
        Ok([record("invoices", &"x".repeat(length))])
    };
    let runner = client
        .group("billing")
        .topics(["orders"])
        .concurrency(4)
        .dead_letters("dead");
    let stop = becomes(&client, "invoices", &["x", "xx", "xxx", "xxxx"]);
    runner.run_transactional("billing-1", stop, bill.clone()).await?;
    assert_eq!(calls.lock().len(), 6, "no handler runs again");
    assert_eq!(read(&client, "invoices").await?.len(), 4);
    assert_eq!(read(&client, "dead").await?, ["5000", "6000"]);

    let blocking = client.group("blocking").topics(["orders"]).concurrency(4);
    let monitor = blocking.monitor();
    let stop = until(&monitor, |stats| stats.blocked == 1);
    blocking.run_transactional("billing-2", stop, bill).await?;
    assert_eq!(committed(&client, "blocking").await?, [(2, String::new())]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letter_without_room_for_its_headers_keeps_its_content() -> Result<()> {
    let (_cluster, client) = start(1, &["orders"]).await?;
    let small = NewTopic::new("dead")
        .partitions(1)
        .config("max.message.bytes", "1024");
    client.admin().create_topic(small).await?;
    let noise: Vec<u8> = (0..900).map(|_| rand::random()).collect();
    client
        .producer()
        .build()
        .await?
        .send(Record::to("orders").value(&noise))
        .await?;
    let runner = |group| client.group(group).topics(["orders"]).dead_letters("dead");
    let mut dead = client
        .consumer()
        .topic("dead", OffsetAt::Earliest)
        .build()
        .await?;
    let mut letters = Vec::new();
    let mut next = async || letters.push(tokio::time::timeout(TIMEOUT, dead.recv()).await);
    runner("plain").run(next(), async |_: Json<u32>| Ok(())).await?;
    let bill = async |_: Json<u32>| Ok(None::<Record>);
    runner("exact").run_transactional("exact-1", next(), bill).await?;
    for letter in letters {
        assert_eq!(letter??.value.as_deref(), Some(noise.as_slice()));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runner_is_not_ready_while_its_topic_is_missing() -> Result<()> {
    let (_cluster, client) = start(1, &[]).await?;
    let runner = client.group("payment").topics(["odrers"]).runner();
    let (monitor, mut result) = (runner.monitor(), None);
    let stop = async {
        let names_it = || monitor.ready().is_err_and(|why| why.message.contains("odrers"));
        until(&monitor, |_| names_it()).await;
        let was_named = names_it();
        let created = client.admin().create_topic(NewTopic::new("odrers")).await;
        until(&monitor, |_| monitor.ready().is_ok()).await;
        result = Some((was_named, created.is_ok(), monitor.ready()));
    };
    runner.run(stop, async |_: Delivery| Ok(())).await?;
    assert_eq!(result, Some((true, true, Ok(()))));
    Ok(())
}
