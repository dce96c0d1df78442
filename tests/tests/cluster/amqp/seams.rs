//! An operator's commands on the queues and topics of AMQP's clients.

use std::time::Duration;

use anyhow::{Result, ensure};
use tidelog_amqp::Value;
use tidelog_amqp::limits::MAX_BODY_BYTES;
use tidelog_client::admin::v1;
use tidelog_client::{NewQueue, NewTopic};
use tidelog_tests::amqp::client::{AmqpClient, Closure, Login};
use tidelog_tests::amqp::methods::Flag::{Durable, Exclusive};
use tidelog_tests::amqp::methods::{
    DEAD_LETTER_EXCHANGE, ack, bind, consume, declare, declare_with, delete, exchange, publish, reject,
};
use tidelog_tests::amqp::{LISTEN, address, connect, stored_bodies};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::disks::SlowDisks;
use tidelog_tests::steps::queues::{self, TIMEOUT};
use tidelog_tests::wait;
use tidelog_toolkit::admin::{AdminExt as _, dead_letters_to, queue_setting};

/// A new queue of the old name gets neither the bindings, the consumers nor the acks of the old.
pub(super) async fn recreated_queue(cluster: &Cluster) -> Result<()> {
    let (mut sender, mut worker) = (connect(cluster, 1).await?, connect(cluster, 1).await?);
    worker
        .call_all([
            declare("jobs", Durable),
            bind("amq.direct", "jobs", "job"),
            consume("jobs"),
        ])
        .await?;
    sender.put("amq.direct", "job", "old").await?;
    let old = worker.delivery().await?;
    sender
        .call_all([delete("jobs"), declare("jobs", Durable)])
        .await?;
    worker.listen().await?;
    ensure!(worker.inbox.is_cancelled, "{:?}", worker.inbox);

    ensure!(!sender.offer("amq.direct", "job", "unbound").await?);
    sender.put("", "jobs", "new").await?;
    // Both messages are at offset 0, and in their first delivery.
    assert_eq!(sender.take("jobs").await?.text(), "new");
    worker.call(ack(old.tag)).await?;
    sender.close().await?;
    assert_eq!(worker.counts("jobs").await?, (1, 0));
    Ok(())
}

/// No message goes to a new topic that only has the name of the queue's topic.
pub(super) async fn recreated_topic(cluster: &Cluster) -> Result<()> {
    let (mut sender, client) = (connect(cluster, 1).await?, queues::connect(cluster).await?);
    sender
        .call_all([declare("tasks", Durable), bind("amq.direct", "tasks", "task")])
        .await?;
    sender.put("amq.direct", "task", "old").await?;
    client.admin().delete_topic_at_once("tasks").await?;
    client
        .admin()
        .create_topic(NewTopic::new("tasks").partitions(1))
        .await?;
    ensure!(sender.offer("amq.direct", "task", "stray").await.is_err());
    assert_eq!(std::mem::take(&mut sender.inbox.nacks), 1);
    assert_eq!(sender.refusal(publish("", "tasks")).await?.code, 406);

    sender
        .call_all([delete("tasks"), declare("tasks", Durable)])
        .await?;
    sender.put("", "tasks", "new").await?;
    assert_eq!(sender.take("tasks").await?.text(), "new");
    // The queue has adopted this topic, and so leaves it.
    sender.call(delete("tasks")).await?;
    assert_eq!(stored_bodies(&client, "tasks").await?, ["new"]);
    Ok(())
}

/// A redriven message reaches no other queue of its exchange or of its topic.
pub(super) async fn redrive(cluster: &Cluster) -> Result<()> {
    let (mut worker, admin) = (
        connect(cluster, 1).await?,
        queues::connect(cluster).await?.admin(),
    );
    worker.call(exchange("sales", "fanout")).await?;
    for queue in ["payment", "mail"] {
        worker
            .call_all([declare(queue, Durable), bind("sales", queue, "")])
            .await?;
    }
    admin.create_queue(NewQueue::new("audit", ["payment"])).await?;
    admin
        .tools()
        .alter_queue("payment", dead_letters_to("payment-dead"))
        .await?;
    worker.put("sales", "ada", "12.50").await?;
    let first = worker.take("payment").await?;
    worker.call(reject(first.tag)).await?;
    wait::until("the dead letter", TIMEOUT, async || {
        let queue = admin.tools().queue_summary("payment").await?;
        ensure!(
            queue.dead_letters == Some(1) && queue.counts.is_some_and(|counts| counts.dead == 0),
            "{queue:?}"
        );
        Ok(())
    })
    .await?;

    assert_eq!(
        admin
            .tools()
            .dead_letters("payment")
            .redrive(&v1::RedriveRequest::default(), |_| ())
            .await?
            .changed,
        1
    );
    let again = worker.take("payment").await?;
    assert_eq!(
        [again.text(), again.exchange, again.routing_key],
        ["12.50", "sales", "ada"]
    );
    for (queue, ready) in [("payment", 0), ("payment-dead", 0), ("mail", 1), ("audit", 1)] {
        assert_eq!(worker.counts(queue).await?, (ready, 0), "{queue}");
    }
    Ok(())
}

/// A channel that deletes the queue of its own consumer gets `delete-ok` before `basic.cancel`.
pub(super) async fn own_deletion(cluster: &Cluster) -> Result<()> {
    for flag in [Durable, Exclusive] {
        let mut worker = connect(cluster, 1).await?;
        worker
            .call_all([declare("brief", flag), consume("brief"), delete("brief")])
            .await?;
        ensure!(!worker.inbox.is_cancelled, "{flag:?}");
        worker.listen().await?;
        ensure!(worker.inbox.is_cancelled, "{flag:?}");
    }
    Ok(())
}

/// The filter of one bound queue keeps no message from another queue of its topic.
pub(super) async fn filtered_queues(cluster: &Cluster) -> Result<()> {
    let (mut worker, admin) = (
        connect(cluster, 1).await?,
        queues::connect(cluster).await?.admin(),
    );
    admin.create_topic(NewTopic::new("paints").partitions(1)).await?;
    worker.call(exchange("paints", "fanout")).await?;
    for name in ["red", "blue"] {
        let queue = NewQueue::new(name, ["paints"]).config("share.filter.subjects", name);
        admin.create_queue(queue).await?;
        worker.call(bind("paints", name, "")).await?;
    }
    for name in ["red", "blue"] {
        worker.put("paints", name, name).await?;
        assert_eq!(worker.take(name).await?.text(), name);
    }
    Ok(())
}

/// A dead letter does not return to its queue by way of another queue of the same topic.
pub(super) async fn circle_by_a_topic(cluster: &Cluster) -> Result<()> {
    let (mut sender, client) = (connect(cluster, 1).await?, queues::connect(cluster).await?);
    let arguments = [
        ("x-message-ttl", Value::Integer(50)),
        (DEAD_LETTER_EXCHANGE, "circle".into()),
    ];
    sender
        .call_all([
            exchange("circle", "fanout"),
            declare_with("timer", Durable, &arguments),
            declare("witness", Durable),
        ])
        .await?;
    client
        .admin()
        .create_queue(NewQueue::new("twin", ["timer"]))
        .await?;
    sender
        .call_all([bind("circle", "twin", ""), bind("circle", "witness", "")])
        .await?;
    sender.put("", "timer", "first").await?;
    assert_eq!(sender.take("witness").await?.text(), "first");
    // A copy of the letter would precede this message.
    sender.put("", "timer", "second").await?;
    assert_eq!(stored_bodies(&client, "timer").await?, ["first", "second"]);
    Ok(())
}

/// An operator learns at once that an exclusive queue has the name.
pub(super) async fn claimed_name(cluster: &Cluster) -> Result<()> {
    let (mut owner, admin) = (
        connect(cluster, 1).await?,
        queues::connect(cluster).await?.admin(),
    );
    owner.call(declare("taken", Exclusive)).await?;
    let error = admin.create_queue(NewQueue::with_own_topic("taken")).await.err();
    ensure!(
        error
            .as_ref()
            .is_some_and(|error| error.to_string().contains("exclusive queue")),
        "{error:?}"
    );
    owner.close().await
}

/// A circle ends although dead-letter topics are part of it. A namesake in another vhost is not.
pub(super) async fn circle_by_letter_topics(cluster: &Cluster) -> Result<()> {
    let (mut sender, client) = (connect(cluster, 1).await?, queues::connect(cluster).await?);
    let mut witness =
        AmqpClient::open_in("far", &address(&cluster.brokers()[0])?, None, Login::GUEST).await?;
    witness.call(declare("lap-3", Durable)).await?;
    let ttl = ("x-message-ttl", Value::Integer(50));
    sender
        .call_all([
            exchange("laps", "fanout"),
            declare_with("lap-1", Durable, &[ttl]),
            declare_with("lap-2", Durable, &[ttl]),
            declare_with("lap-3", Durable, &[ttl, (DEAD_LETTER_EXCHANGE, "laps".into())]),
            bind("laps", "lap-1", ""),
            bind("laps", "far.lap-3", ""),
        ])
        .await?;
    for (queue, next) in [("lap-1", "lap-2"), ("lap-2", "lap-3")] {
        let change = queue_setting("errors.deadletterqueue.topic.name", next);
        client.admin().tools().alter_queue(queue, change).await?;
    }
    sender.put("", "lap-1", "first").await?;
    let letter = witness.take("lap-3").await?;
    let headers = letter.content.properties().headers.unwrap_or_default();
    assert_eq!(headers.get("__dlq.errors.group"), None);
    // A copy of the letter would precede this message.
    sender.put("", "lap-1", "second").await?;
    assert_eq!(stored_bodies(&client, "lap-1").await?, ["first", "second"]);
    Ok(())
}

/// A message without room for `x-death` is refused. One that was stored before shows as stuck,
/// holds up no other, and can be discarded.
pub(super) async fn oversized_letter(cluster: &Cluster) -> Result<()> {
    let (mut worker, admin) = (
        connect(cluster, 1).await?,
        queues::connect(cluster).await?.admin(),
    );
    worker
        .call_all([declare("bulk", Durable), declare("scrap", Durable)])
        .await?;
    let large = "x".repeat(MAX_BODY_BYTES - 300);
    let change = queue_setting("errors.deadletterqueue.exchange", "amq.default,key=scrap");
    worker.put("", "bulk", &large).await?;
    admin.tools().alter_queue("bulk", change).await?;
    worker.put("", "bulk", "small").await?;
    for _ in 0..2 {
        let message = worker.take("bulk").await?;
        worker.call(reject(message.tag)).await?;
    }
    ensure!(worker.take("scrap").await?.text() == "small");
    wait::until("the stuck letter", TIMEOUT, async || {
        let queue = admin.tools().queue_summary("bulk").await?;
        let has_advice = queue
            .hindrance
            .as_ref()
            .is_some_and(|why| why.message.contains("--discard"));
        ensure!(
            has_advice && queue.counts.is_some_and(|counts| counts.dead == 1),
            "{queue:?}"
        );
        Ok(())
    })
    .await?;
    let discard = v1::RedriveRequest {
        discard: true,
        ..v1::RedriveRequest::default()
    };
    assert_eq!(
        admin
            .tools()
            .dead_letters("bulk")
            .redrive(&discard, |_| ())
            .await?
            .changed,
        1
    );
    assert_eq!(Closure::of(worker.put("", "bulk", &large).await)?.code, 406);
    Ok(())
}

/// A consumer ends with its queue's topic, and a new one can begin once that is restored.
pub(super) async fn deleted_topic(cluster: &Cluster) -> Result<()> {
    let (mut worker, admin) = (
        connect(cluster, 1).await?,
        queues::connect(cluster).await?.admin(),
    );
    worker
        .call_all([
            declare("chores", Durable),
            bind("amq.direct", "chores", "chore"),
            consume("chores"),
        ])
        .await?;
    admin.delete_topic("chores").await?;
    worker.listen().await?;
    ensure!(worker.inbox.is_cancelled, "{:?}", worker.inbox);
    worker.flush().await?;
    assert_eq!(worker.refusal(consume("chores")).await?.code, 406);
    assert_eq!(worker.counts("chores").await?, (0, 0));
    let mut sender = connect(cluster, 1).await?;
    ensure!(sender.offer("amq.direct", "chore", "missed").await.is_err());
    assert_eq!(sender.inbox.nacks, 1);

    admin.restore_topic("chores", None).await?;
    worker.call(consume("chores")).await?;
    worker.put("", "chores", "again").await?;
    assert_eq!(worker.delivery().await?.text(), "again");
    Ok(())
}

/// The coordinator's metadata waits while its broker deletes the logs of another topic.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn altered_queue_drops_nothing_by_its_old_configs() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &LISTEN)?;
    let disks = SlowDisks::under(&mut cluster)?;
    let cluster = cluster.started().await?;
    let (mut worker, admin) = (
        connect(&cluster, 1).await?,
        queues::connect(&cluster).await?.admin(),
    );
    admin.create_topic(NewTopic::new("wide").partitions(40)).await?;
    worker
        .call_all([declare("jobs", Durable), declare("failed", Durable)])
        .await?;
    worker.put("", "jobs", "job").await?;
    let job = worker.take("jobs").await?;

    disks.slow_down(&cluster.brokers()[0], Duration::from_millis(50))?;
    admin.delete_topic_at_once("wide").await?;
    let change = queue_setting("errors.deadletterqueue.exchange", "amq.default,key=failed");
    admin.tools().alter_queue("jobs", change).await?;
    worker.call(reject(job.tag)).await?;
    assert_eq!(worker.take("failed").await?.text(), "job");
    Ok(())
}
