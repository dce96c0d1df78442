//! The life of a queue and its records, through the Rust client.

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use futures::future::{FutureExt, try_join_all};
use tidelog_client::admin::v1::{DescribeHistoryRequest, RecordState};
use tidelog_client::admin::{Route, v1};
use tidelog_client::queue::{Acknowledgement, Outcome, ReceiveOptions};
use tidelog_client::{Client, ErrorCode, NewQueue, NewTopic, Record};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::steps::queues::{HOUR, Queue, TIMEOUT, connect, release, run_all, within};
use tidelog_tests::wait;
use tidelog_toolkit::admin::{AdminExt as _, dead_letters_to, topic_settings};

const ATTEMPTS: &str = "share.delivery.count.limit";
const HOUR_MS: i64 = 3_600_000;

fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |time| time.as_millis() as i64)
}

fn code<T>(result: tidelog_client::Result<T>) -> Option<ErrorCode> {
    result.err()?.code()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_retried_delayed_and_put_aside() -> Result<()> {
    let cluster = Cluster::start_without_sick_marks(3).await?;
    let client = &connect(&cluster).await?;
    let stories = [
        ("life cycle", life_cycle(client).boxed_local()),
        ("tasks", tasks_share_a_worker(client).boxed_local()),
        ("renewal", renewal_and_close(client).boxed_local()),
        ("retries", retries_and_redrive_in_place(client).boxed_local()),
        ("dead letters", dead_letter_topic(client).boxed_local()),
        (
            "changed dead letters",
            dead_letters_after_changes(client).boxed_local(),
        ),
        ("times", times(client).boxed_local()),
        ("retention", retention_waits(client, &cluster).boxed_local()),
        ("lost topics", lost_topics(client).boxed_local()),
        ("history", history(client, &cluster).boxed_local()),
        ("bad input", bad_input(client).boxed_local()),
    ];
    run_all(stories).await
}

async fn life_cycle(client: &Client) -> Result<()> {
    let queue = Queue::create(client, "life", &[]).await?;
    let admin = &queue.admin;
    queue.send(&["a", "b", "c"]).await?;
    admin
        .create_queue(NewQueue::new("life-late", ["life"]).config("share.auto.offset.reset", "latest"))
        .await?;
    let from_start = NewQueue::new("life-early", ["life"]).config("share.auto.offset.reset", "earliest");
    admin.create_queue(from_start).await?;
    let message = queue
        .poll()
        .await?
        .pop()
        .context("a sent record is found at once")?;
    ensure!((message.delivery, message.record.value.as_deref()) == (1, Some(&b"a"[..])));
    for _ in 0..2 {
        queue.acknowledge(&message.receipt, Outcome::Accept).await?;
    }
    assert_eq!(queue.inspect(0).await?.state(), RecordState::Done);
    assert_eq!(queue.inspect(3).await?.state(), RecordState::NotWritten);
    wait::until("each queue's own backlog", TIMEOUT, async || {
        let listed = admin.tools().list_queues(Some("life")).await?;
        let backlogs = listed
            .iter()
            .map(|it| (it.name.as_str(), it.counts.map(|it| it.available)));
        let expected = [("life", Some(2)), ("life-early", Some(3)), ("life-late", Some(0))];
        ensure!(backlogs.eq(expected), "{listed:?}");
        Ok(())
    })
    .await?;

    let held = queue.next(HOUR).await?;
    assert_eq!(
        (
            admin.tools().preview_purge("life").await?,
            admin.tools().purge_queue("life").await?
        ),
        (2, 2)
    );
    assert_eq!(queue.poll().await?, []);
    let late = queue.acknowledge(&held.receipt, release("")).await;
    assert_eq!(code(late), Some(ErrorCode::InvalidRecordState));
    queue.send(&["d"]).await?;
    assert_eq!(queue.next(HOUR).await?.record.offset, 3);

    let worker = client.queue("life").build().await?;
    admin.delete_queue("life").await?;
    let ended = within("the worker's end", worker.recv()).await?;
    assert_eq!(code(ended), Some(ErrorCode::GroupIdNotFound));
    assert_eq!(
        code(admin.delete_queue("life").await),
        Some(ErrorCode::GroupIdNotFound)
    );
    let log = &admin.describe_topic("life").await?.partitions[0];
    assert_eq!((log.log_start, log.high_watermark), (Some(0), Some(4)));
    Ok(())
}

async fn tasks_share_a_worker(client: &Client) -> Result<()> {
    let queue = Queue::create(client, "tasks", &[]).await?;
    for number in 0..5000 {
        let record = Record::to("tasks").value(number.to_string());
        drop(queue.producer.enqueue(record).await?);
    }
    let worker = client.queue("tasks").prefetch(200).build().await?;
    let tasks = (0..50).map(|_| {
        let worker = worker.clone();
        tokio::spawn(async move {
            let mut offsets = Vec::new();
            for _ in 0..100 {
                let message = worker.recv().await?;
                ensure!(message.delivery() == 1, "{message:?}");
                offsets.push(message.offset);
                message.accept().await?;
            }
            Ok(offsets)
        })
    });
    let done = within("all accepts", try_join_all(tasks)).await??;
    let offsets = done.into_iter().collect::<Result<Vec<_>>>()?.concat();
    assert_eq!(BTreeSet::from_iter(offsets), (0..5000).collect());
    queue.until_counts([0; 4]).await
}

async fn renewal_and_close(client: &Client) -> Result<()> {
    let queue = Queue::create(client, "renewal", &[]).await?;
    queue.send(&["held", "prefetched"]).await?;
    let worker = client
        .queue("renewal")
        .prefetch(4)
        .name("ada")
        .lock(Duration::from_secs(3));
    let worker = worker.build().await?;
    let held = within("a message", worker.recv()).await??;
    queue.until_counts([0, 2, 0, 0]).await?;
    let first_end = queue.inspect(1).await?.time_ms;
    wait::until("a renewed lock", TIMEOUT, async || {
        let status = queue.inspect(1).await?;
        ensure!(status.time_ms > first_end && status.deliveries == 1, "{status:?}");
        ensure!(status.worker == "ada", "{status:?}");
        Ok(())
    })
    .await?;
    worker.close(TIMEOUT).await?;
    let unseen = queue.next(HOUR).await?;
    assert_eq!((unseen.record.offset, unseen.delivery), (1, 1));
    drop(held);
    let dropped = queue.next(HOUR).await?;
    assert_eq!((dropped.record.offset, dropped.delivery), (0, 2));
    assert_eq!(queue.inspect(0).await?.reason, "the worker dropped the message");
    Ok(())
}

async fn retries_and_redrive_in_place(client: &Client) -> Result<()> {
    let configs = [(ATTEMPTS, "3"), ("share.retry.backoff.ms", "200")];
    let queue = Queue::create(client, "retries", &configs).await?;
    queue.send(&["bad"]).await?;
    let (mut released, mut backoff) = (Instant::now(), Duration::ZERO);
    for delivery in 1..=3 {
        let message = queue.next(HOUR).await?;
        ensure!(
            message.delivery == delivery && released.elapsed() >= backoff,
            "{message:?}"
        );
        (released, backoff) = (Instant::now(), Duration::from_millis(100 << delivery));
        queue.acknowledge(&message.receipt, release("no funds")).await?;
    }
    queue.until_counts([0, 0, 0, 1]).await?;
    let dead = queue.admin.tools().dead_letters("retries").page(None).await?.0;
    ensure!(
        dead.len() == 1 && (dead[0].state(), dead[0].deliveries) == (RecordState::Dead, 3),
        "{dead:?}"
    );
    ensure!(dead[0].reason.contains("no funds"), "{dead:?}");

    for preview in [true, false] {
        assert_eq!(queue.poll().await?, []);
        let redrive = v1::RedriveRequest {
            preview,
            ..v1::RedriveRequest::default()
        };
        assert_eq!(
            queue
                .admin
                .tools()
                .dead_letters("retries")
                .redrive(&redrive, |_| ())
                .await?
                .changed,
            1
        );
    }
    let again = queue.next(HOUR).await?;
    assert_eq!(again.delivery, 1);
    queue
        .acknowledge(
            &again.receipt,
            Outcome::Reject {
                reason: String::new(),
            },
        )
        .await?;
    let discard = v1::RedriveRequest {
        only: vec![again.record.position().into()],
        discard: true,
        ..v1::RedriveRequest::default()
    };
    assert_eq!(
        queue
            .admin
            .tools()
            .dead_letters("retries")
            .redrive(&discard, |_| ())
            .await?
            .changed,
        1
    );
    assert_eq!(queue.inspect(0).await?.state(), RecordState::Discarded);
    queue.until_counts([0; 4]).await
}

async fn dead_letter_topic(client: &Client) -> Result<()> {
    let queue = Queue::create(client, "cards", &[]).await?;
    let admin = &queue.admin;
    admin
        .tools()
        .alter_queue("cards", dead_letters_to("cards-dead"))
        .await?;
    for value in ["trimmed", "kept"] {
        let record = Record::to("cards").key("ada").value(value).header("trace", "7");
        queue.producer.send(record).await?;
        let reason = "card expired".to_owned();
        queue
            .acknowledge(&queue.next(HOUR).await?.receipt, Outcome::Reject { reason })
            .await?;
    }
    wait::until("two copies", TIMEOUT, async || {
        for offset in 0..2 {
            let status = queue.inspect(offset).await?;
            ensure!(
                status.state() == RecordState::DeadLetter && status.dead_letter.is_some(),
                "{status:?}"
            );
        }
        Ok(())
    })
    .await?;
    let reader = client.queue("cards-dead").build().await?;
    let copy = within("a dead letter", reader.recv()).await??;
    let offset = if copy.value.as_deref() == Some(b"kept") {
        "1"
    } else {
        "0"
    };
    for (key, value) in [
        ("trace", "7"),
        ("__dlq.errors.topic", "cards"),
        ("__dlq.errors.partition", "0"),
        ("__dlq.errors.offset", offset),
        ("__dlq.errors.group", "cards"),
        ("__dlq.errors.delivery.count", "1"),
        ("__dlq.errors.message", "card expired"),
    ] {
        let found = String::from_utf8_lossy(copy.header(key).unwrap_or_default());
        ensure!(found.ends_with(value), "{key}: {copy:?}");
    }
    let held = v1::RedriveRequest {
        only: vec![v1::RecordPosition {
            topic: String::new(),
            partition: 0,
            offset: offset.parse()?,
        }],
        ..v1::RedriveRequest::default()
    };
    for preview in [true, false] {
        let counts = admin
            .tools()
            .dead_letters("cards")
            .redrive(
                &v1::RedriveRequest {
                    preview,
                    ..held.clone()
                },
                |_| (),
            )
            .await?;
        assert_eq!((counts.changed, counts.gone, counts.held), (0, 0, 1));
    }
    copy.release_unused().await?;
    reader.close(TIMEOUT).await?;

    admin
        .delete_records([(client.partitions("cards").await?.remove(0), 1)])
        .await?;
    let counts = admin
        .tools()
        .dead_letters("cards")
        .redrive(&v1::RedriveRequest::default(), |_| ())
        .await?;
    assert_eq!((counts.changed, counts.gone), (1, 1));
    let original = queue.next(HOUR).await?;
    assert_eq!((original.record.offset, original.delivery), (1, 1));
    let republish = v1::RedriveRequest {
        republish: true,
        ..v1::RedriveRequest::default()
    };
    assert_eq!(
        admin
            .tools()
            .dead_letters("cards")
            .redrive(&republish, |_| ())
            .await?
            .changed,
        1
    );
    let republished = queue.next(HOUR).await?.record;
    ensure!((republished.offset, republished.value.as_deref()) == (2, Some(&b"trimmed"[..])));
    assert_eq!(admin.tools().queue_summary("cards").await?.dead_letters, Some(0));
    Ok(())
}

async fn history(client: &Client, cluster: &Cluster) -> Result<()> {
    let queue = Queue::create(client, "chart", &[]).await?;
    queue.send(&["a", "b", "c"]).await?;
    queue.next(HOUR).await?;
    let query = DescribeHistoryRequest {
        groups: vec!["chart".to_owned()],
        ..DescribeHistoryRequest::default()
    };
    wait::until("a sample of the backlog", 2 * TIMEOUT, async || {
        let mut newest = Vec::new();
        for broker in cluster.bootstrap() {
            let history = queue.admin.call(Route::Broker(&broker), query.clone()).await?;
            newest.extend(history.groups[0].values.last().map(|count| *count as u64));
        }
        ensure!(newest.iter().sum::<u64>() == 3, "{newest:?}");
        Ok(())
    })
    .await
}

async fn dead_letters_after_changes(client: &Client) -> Result<()> {
    let queue = Queue::create(client, "changed", &[]).await?;
    let (admin, name) = (&queue.admin, queue.name);
    let letters_to = |topic| admin.tools().alter_queue(name, dead_letters_to(topic));
    letters_to("changed-dead").await?;
    queue.send(&["a"]).await?;
    let reject = Outcome::Reject {
        reason: String::new(),
    };
    queue
        .acknowledge(&queue.next(HOUR).await?.receipt, reject)
        .await?;
    queue.until_counts([0; 4]).await?;
    let copy_topic = async || {
        let copy = queue.inspect(0).await?.dead_letter.clone();
        anyhow::Ok(copy.map(|copy| copy.topic).filter(|topic| !topic.is_empty()))
    };
    ensure!(
        copy_topic()
            .await?
            .is_some_and(|topic| topic.as_str() == "changed-dead")
    );
    letters_to("changed-other").await?;
    assert_eq!(copy_topic().await?, None, "the new topic has no copy");

    admin.delete_queue(name).await?;
    admin
        .create_queue(
            NewQueue::new(name, [name])
                .config("share.auto.offset.reset", "latest")
                .dead_letters("changed-dead"),
        )
        .await?;
    let redrive = async |preview, republish| {
        let redrive = v1::RedriveRequest {
            preview,
            republish,
            ..v1::RedriveRequest::default()
        };
        let counts = admin.tools().dead_letters(name).redrive(&redrive, |_| {}).await?;
        anyhow::Ok((counts.changed, counts.gone))
    };
    assert_eq!(
        redrive(true, false).await?,
        (0, 1),
        "the original lies before the new queue's start"
    );
    assert_eq!(redrive(false, true).await?, (1, 0));
    assert_eq!(queue.next(HOUR).await?.record.offset, 1);
    Ok(())
}

async fn times(client: &Client) -> Result<()> {
    let configs = [
        ("share.delay.ms", "3600000"),
        ("share.message.ttl.ms", "10800000"),
    ];
    let queue = Queue::create(client, "times", &configs).await?;
    let (now, record) = (now_ms(), || Record::to("times").value("x"));
    for record in [
        record(),
        record().expires_at_ms(now + 300),
        record().timestamp_ms(now - 4 * HOUR_MS),
        record().deliver_at_ms(now + 1000),
        record().deliver_at_ms(now + 1000),
        record().timestamp_ms(now + 4 * HOUR_MS),
    ] {
        queue.producer.send(record).await?;
    }
    for _ in 0..2 {
        let due = queue.next(HOUR).await?;
        ensure!(due.record.offset >= 3 && now_ms() >= now + 1000, "{due:?}");
        let (delay, reason) = (Some(HOUR), String::new());
        queue
            .acknowledge(&due.receipt, Outcome::Release { delay, reason })
            .await?;
    }
    queue.until_counts([0, 0, 5, 1]).await?;
    // The producer's clock does not count, whether it is right, behind or ahead.
    for offset in [0, 2, 5] {
        let delayed = queue.inspect(offset).await?;
        let due_ms = delayed
            .time_ms
            .filter(|_| delayed.state() == RecordState::Delayed);
        let expected = now + HOUR_MS..now_ms() + HOUR_MS + 1000;
        ensure!(
            due_ms.is_some_and(|due_ms| expected.contains(&due_ms)),
            "{delayed:?}"
        );
    }
    assert_eq!(queue.inspect(1).await?.state(), RecordState::Dead);
    Ok(())
}

async fn retention_waits(client: &Client, cluster: &Cluster) -> Result<()> {
    let holding = Queue::create(client, "holding", &[]).await?;
    let loose = Queue::create(client, "loose", &[("share.retention.hold", "false")]).await?;
    let until_empty = async |queue: &Queue| {
        wait::until(&format!("retention in {}", queue.name), TIMEOUT, async || {
            let log = queue.admin.describe_topic(queue.name).await?.partitions.remove(0);
            ensure!(log.log_start == Some(1), "{log:?}");
            Ok(())
        })
        .await
    };
    for queue in [&holding, &loose] {
        let old = Record::to(queue.name).value("x").timestamp_ms(now_ms() - HOUR_MS);
        queue.producer.send(old).await?;
        let change = topic_settings([("retention.ms", "1000")]);
        queue
            .admin
            .tools()
            .alter_topic_configs(queue.name, change)
            .await?;
    }
    until_empty(&loose).await?;
    wait::until("a warning", TIMEOUT, async || {
        let health = Program::of(cluster).command(&["cluster", "health"])?;
        let health = tokio::process::Command::from(health).output().await?;
        let errors = stderr(&health);
        ensure!(
            health.status.success() && errors.contains("queue \"holding\" holds back retention"),
            "{errors}"
        );
        Ok(())
    })
    .await?;
    holding
        .acknowledge(&holding.next(HOUR).await?.receipt, Outcome::Accept)
        .await?;
    until_empty(&holding).await?;
    assert_eq!(loose.poll().await?, []);
    Ok(())
}

/// A queue that has lost its topic or its dead-letter queue says so, and does not look empty.
async fn lost_topics(client: &Client) -> Result<()> {
    let queue = Queue::create(client, "lost", &[]).await?;
    let admin = &queue.admin;
    admin
        .create_topic(NewTopic::new("lost-other").partitions(1))
        .await?;
    admin
        .create_queue(NewQueue::new("lost-name", ["lost-other"]))
        .await?;
    let clash = NewQueue::new("lost-clash", ["lost"]).dead_letters("lost-name");
    ensure!(code(admin.create_queue(clash).await) == Some(ErrorCode::InvalidConfig));
    admin
        .tools()
        .alter_queue("lost", dead_letters_to("lost-dead"))
        .await?;
    admin.delete_queue("lost-dead").await?;
    admin.delete_topic_at_once("lost").await?;
    wait::until("the queue to tell of its losses", TIMEOUT, async || {
        let listed = admin.tools().dead_letters("lost").page(None).await;
        ensure!(code(listed) == Some(ErrorCode::InvalidRequest));
        let polled = admin.receive("lost", &ReceiveOptions::default()).await?.hindrance;
        let described = admin.tools().queue_summary("lost").await?.hindrance;
        for hindrance in [polled, described] {
            ensure!(hindrance.is_some_and(|it| it.message.contains("deleted permanently")));
        }
        Ok(())
    })
    .await?;
    admin.create_topic(NewTopic::new("lost").partitions(2)).await?;
    let producer = client.producer().build().await?;
    producer.send(Record::to("lost").value("again")).await?;
    let worker = client.queue("lost").build().await?;
    let message = tokio::time::timeout(TIMEOUT, worker.recv()).await??;
    assert_eq!(message.value.as_deref(), Some(&b"again"[..]));
    let refused = admin.create_queue(NewQueue::new("lost-late", ["lost"])).await;
    ensure!(refused.is_err_and(|error| error.message().contains("already has records")));
    Ok(())
}

async fn bad_input(client: &Client) -> Result<()> {
    let queue = Queue::create(client, "input", &[]).await?;
    let (admin, year) = (&queue.admin, HOUR * 24 * 365);
    admin.create_topic(NewTopic::new("input-other")).await?;
    let new = |name| NewQueue::new(name, ["input-other"]);
    for (new, expected) in [
        (
            NewQueue::new("x", ["missing"]),
            ErrorCode::UnknownTopicOrPartition,
        ),
        (new("input"), ErrorCode::DuplicateResource),
        (new("x").config(ATTEMPTS, "0"), ErrorCode::InvalidConfig),
        (new("x").dead_letters("input-other"), ErrorCode::InvalidConfig),
    ] {
        assert_eq!(
            code(admin.create_queue(new.clone()).await),
            Some(expected),
            "{new:?}"
        );
    }
    assert_eq!(
        code(client.queue("x").build().await),
        Some(ErrorCode::GroupIdNotFound)
    );
    let for_a_year = ReceiveOptions {
        lock: Some(year),
        ..ReceiveOptions::default()
    };
    let invalid = Some(ErrorCode::InvalidRequest);
    assert_eq!(code(admin.receive("input", &for_a_year).await), invalid);
    assert_eq!(code(client.queue("input").lock(year).build().await), invalid);

    queue.send(&["a"]).await?;
    let stale = queue.next(Duration::from_millis(100)).await?.receipt;
    let good = queue.next(HOUR).await?.receipt;
    // The last characters of a receipt are its random grant.
    let mut forged = good.clone();
    let at = good.len() - 4;
    forged.replace_range(at..=at, if &good[at..=at] == "A" { "B" } else { "A" });
    let all = [
        (stale, Outcome::Accept),
        (forged, Outcome::Accept),
        ("nonsense".to_owned(), Outcome::Accept),
        (good.clone(), Outcome::Renew { lock: Some(year) }),
        (good, Outcome::Renew { lock: Some(HOUR) }),
    ];
    let all = all.map(|(receipt, outcome)| Acknowledgement { receipt, outcome });
    let codes: Vec<_> = admin
        .acknowledge(None, &all)
        .await?
        .into_iter()
        .map(code)
        .collect();
    let stale = Some(ErrorCode::InvalidRecordState);
    assert_eq!(codes, [stale, stale, invalid, invalid, None]);
    queue.until_counts([0, 1, 0, 0]).await
}
