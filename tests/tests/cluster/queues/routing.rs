//! Filters, order per key, priorities and fair shares.

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use tidelog_client::admin::v1;
use tidelog_client::admin::v1::RecordState;
use tidelog_client::queue::{Outcome, ReceiveOptions};
use tidelog_client::{Client, NewQueue, NewTopic, Record};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::steps::queues::{HOUR, Queue, TIMEOUT, connect};
use tidelog_tests::wait;
use tidelog_toolkit::admin::{AdminExt as _, dead_letters_to, queue_setting};

const SUBJECTS: &str = "share.filter.subjects";
const SUBJECT: &str = "tidelog.subject";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queues_pick_and_order_their_records() -> Result<()> {
    let cluster = Cluster::start_without_sick_marks(3).await?;
    let client = &connect(&cluster).await?;
    tokio::try_join!(
        async { subjects(client).await.context("subjects") },
        async { changed_filter(client).await.context("changed filter") },
        async {
            filtered_dead_letters(client)
                .await
                .context("filtered dead letters")
        },
        async { order_per_key(client).await.context("order per key") },
        async { overtaking(client).await.context("overtaking") },
    )?;
    Ok(())
}

/// Takes messages until there are `count`, and returns their values in ascending order.
async fn values(client: &Client, queue: &str, count: usize) -> Result<Vec<String>> {
    let options = ReceiveOptions {
        max_messages: 1000,
        lock: Some(HOUR),
        ..ReceiveOptions::default()
    };
    let mut values = Vec::new();
    wait::until(&format!("{count} messages of {queue}"), TIMEOUT, async || {
        for message in client.admin().receive(queue, &options).await?.messages {
            values.push(String::from_utf8(
                message.record.value.unwrap_or_default().into(),
            )?);
        }
        let counts = client.admin().tools().queue_summary(queue).await?.counts;
        ensure!(
            values.len() >= count && counts.is_some_and(|it| it.available == 0),
            "{values:?}"
        );
        Ok(())
    })
    .await?;
    values.sort();
    Ok(values)
}

async fn subjects(client: &Client) -> Result<()> {
    let admin = client.admin();
    admin.create_topic(NewTopic::new("events").partitions(2)).await?;
    let filters = [
        ("europe", "order.*.eu", "", vec!["order.new.eu", "order.paid.eu"]),
        (
            "paid",
            "",
            "type=paid",
            vec!["order.paid.eu", "order.paid.us", "refund.paid"],
        ),
        (
            "both",
            "refund.#,#.us",
            "type=paid",
            vec!["order.paid.us", "refund.paid"],
        ),
        ("nothing", "invoice.#", "", vec![]),
    ];
    for (name, subjects, headers, _) in &filters {
        let queue = NewQueue::new(*name, ["events"]).config(SUBJECTS, *subjects);
        admin
            .create_queue(queue.config("share.filter.headers", *headers))
            .await?;
    }
    let producer = client.producer().build().await?;
    for subject in [
        "order.new.eu",
        "order.paid.eu",
        "order.paid.us",
        "refund.paid",
        "refund",
        "order.eu",
    ] {
        let record = Record::to("events")
            .key(subject)
            .value(subject)
            .header(SUBJECT, subject);
        producer
            .send(record.header("type", subject.split('.').nth(1).unwrap_or_default()))
            .await?;
    }
    for (name, _, _, expected) in filters {
        assert_eq!(values(client, name, expected.len()).await?, expected, "{name}");
    }
    Ok(())
}

async fn changed_filter(client: &Client) -> Result<()> {
    let queue = Queue::create(client, "changing", &[(SUBJECTS, "old")]).await?;
    // An open transaction must not move the change before the records that follow it.
    let mut writer = client.transactions("changing").build().await?;
    let mut open = writer.begin().await?;
    open.send(Record::to(queue.name).value("aborted")).await?;
    for round in ["1", "2"] {
        for subject in ["old", "new"] {
            let record = Record::to(queue.name).value(format!("{subject} {round}"));
            queue.producer.send(record.header(SUBJECT, subject)).await?;
        }
        queue
            .admin
            .tools()
            .alter_queue(queue.name, queue_setting(SUBJECTS, "new"))
            .await?;
    }
    open.abort().await?;
    assert_eq!(values(client, queue.name, 2).await?, ["new 2", "old 1"]);
    assert_eq!(queue.inspect(3).await?.state(), RecordState::FilteredOut);
    Ok(())
}

/// No filter may make a dead letter vanish: neither that of its own queue, nor that of its source.
async fn filtered_dead_letters(client: &Client) -> Result<()> {
    let queue = Queue::create(client, "picky", &[]).await?;
    let (admin, letters) = (&queue.admin, "picky-dead");
    let filter = |subjects| queue_setting(SUBJECTS, subjects);
    admin
        .tools()
        .alter_queue(queue.name, dead_letters_to(letters))
        .await?;
    queue.send(&["copied", "stuck"]).await?;
    let (first, second) = (queue.next(HOUR).await?, queue.next(HOUR).await?);
    let reject = || Outcome::Reject {
        reason: String::new(),
    };
    queue.acknowledge(&first.receipt, reject()).await?;
    wait::until("the copy", TIMEOUT, async || {
        let counts = admin.tools().queue_summary(letters).await?.counts;
        ensure!(counts.is_some_and(|counts| counts.available == 1), "{counts:?}");
        Ok(())
    })
    .await?;
    admin.tools().alter_queue(letters, filter("other")).await?;
    queue.acknowledge(&second.receipt, reject()).await?;
    wait::until("the hindrance", TIMEOUT, async || {
        let found = format!("{:?}", admin.tools().queue_summary(queue.name).await?.hindrance);
        ensure!(found.contains("filter"), "{found}");
        Ok(())
    })
    .await?;

    admin.tools().alter_queue(queue.name, filter("other")).await?;
    admin.tools().purge_queue(queue.name).await?;
    let redrive = v1::RedriveRequest {
        republish: true,
        ..v1::RedriveRequest::default()
    };
    let counts = admin
        .tools()
        .dead_letters(queue.name)
        .redrive(&redrive, |_| {})
        .await?;
    assert_eq!((counts.changed, counts.gone), (0, 1));
    Ok(())
}

async fn order_per_key(client: &Client) -> Result<()> {
    let queue = Queue::create(client, "ordered", &[("share.order", "key")]).await?;
    let change = dead_letters_to("ordered-dead");
    queue.admin.tools().alter_queue(queue.name, change).await?;
    for key in ["ada", "ada", "bob"] {
        queue
            .producer
            .send(Record::to(queue.name).key(key).value(""))
            .await?;
    }
    let (first, other) = (queue.next(HOUR).await?, queue.next(HOUR).await?);
    assert_eq!((first.record.offset, other.record.offset), (0, 2));
    let waiting = queue.inspect(1).await?;
    assert_eq!(
        (waiting.state(), waiting.waits_for),
        (RecordState::BehindKey, Some(0))
    );
    queue
        .acknowledge(
            &first.receipt,
            Outcome::Reject {
                reason: String::new(),
            },
        )
        .await?;
    assert_eq!(queue.next(HOUR).await?.record.offset, 1);
    queue.until_counts([0, 2, 0, 0]).await?;
    wait::until("the redrive", TIMEOUT, async || {
        queue
            .admin
            .tools()
            .dead_letters(queue.name)
            .redrive(&v1::RedriveRequest::default(), |_| {})
            .await?;
        let redriven = queue.inspect(0).await?;
        ensure!(
            redriven.waits_for == Some(1),
            "a dead letter keeps its key: {redriven:?}"
        );
        Ok(())
    })
    .await
}

async fn overtaking(client: &Client) -> Result<()> {
    const FLOOD: u64 = 12_000;
    let configs = [("share.priority.max", "9"), ("share.fair", "header:tenant")];
    let queue = Queue::create(client, "ranked", &configs).await?;
    let record = || Record::to(queue.name).value("");
    try_join_all((0..FLOOD).map(|_| queue.producer.send(record()))).await?;
    assert_eq!(queue.next(HOUR).await?.record.offset, 0);
    queue.producer.send(record().header("tenant", "quiet")).await?;
    queue
        .producer
        .send(record().header("tidelog.priority", "1"))
        .await?;
    wait::until("the scan", TIMEOUT, async || {
        ensure!(queue.inspect(FLOOD + 1).await?.state() == RecordState::Available);
        Ok(())
    })
    .await?;
    for offset in [FLOOD + 1, FLOOD, 1] {
        assert_eq!(queue.next(HOUR).await?.record.offset, offset);
    }
    Ok(())
}
