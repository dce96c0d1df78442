//! Clients of AMQP, SQS and HTTP that stay at healthy brokers while a third one is sick.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidelog_amqp::Method;
use tidelog_amqp::Value::Integer;
use tidelog_amqp::method::Consume;
use tidelog_client::NewQueue;

use super::queues;
use crate::amqp::client::AmqpClient;
use crate::amqp::methods::{Flag, ack, bind, cancel, consume, declare, declare_with, delete, table};
use crate::cluster::Cluster;
use crate::cluster::api::Api;
use crate::sqs::client::{SqsClient, url};
use crate::{amqp, sqs, wait};

/// The flags that the brokers need.
pub const LISTEN: [&str; 4] = [amqp::LISTEN[0], amqp::LISTEN[1], sqs::LISTEN[0], sqs::LISTEN[1]];
/// The exchange to which the victim's own client subscribes.
pub const BROADCASTS: &str = "amq.fanout";

enum Work {
    Messages(AmqpClient),
    Broadcasts(AmqpClient),
    Topology(AmqpClient),
    /// The second client is a consumer with a higher priority, at the victim.
    Standby(AmqpClient, Box<AmqpClient>),
    Sqs(SqsClient),
    Http(Api),
}

pub struct Bystander {
    pub name: &'static str,
    queue: String,
    work: Work,
}

/// Keeps the longest wait for a response.
#[derive(Default)]
struct Stopwatch(Duration);

impl Stopwatch {
    async fn time<T>(&mut self, call: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let result = call.await;
        self.0 = self.0.max(began.elapsed());
        result
    }
}

/// Returns a subscriber at the victim, and so many bystanders of each kind. Each has its own queue,
/// so that they meet different leaders and coordinators.
pub async fn prepare(cluster: &Cluster, victim: u32, count: u32) -> Result<(AmqpClient, Vec<Bystander>)> {
    let mut subscriber = amqp::connect(cluster, victim).await?;
    subscriber
        .call_all([
            declare("news", Flag::Exclusive),
            bind(BROADCASTS, "news", ""),
            consume("news"),
        ])
        .await?;
    let (admin, mut all) = (queues::connect(cluster).await?.admin(), Vec::new());
    for number in 0..count {
        let id = 1 + (victim + number % 2) % 3;
        let connect = || amqp::connect(cluster, id);
        for (name, mut work) in [
            ("AMQP: publish, consume", Work::Messages(connect().await?)),
            (
                "AMQP: publish to a subscriber at the victim",
                Work::Broadcasts(connect().await?),
            ),
            (
                "AMQP: declare, bind, consume, cancel, delete",
                Work::Topology(connect().await?),
            ),
            (
                "AMQP: stand by for a consumer at the victim",
                Work::Standby(connect().await?, Box::new(amqp::connect(cluster, victim).await?)),
            ),
            (
                "SQS: send, receive, delete",
                Work::Sqs(SqsClient::of(cluster)?.only_at(id)),
            ),
            (
                "HTTP: send, receive, accept",
                Work::Http(Api::of(&cluster.brokers()[id as usize - 1])),
            ),
        ] {
            let queue = format!("bystander-{}", all.len());
            match &mut work {
                Work::Messages(client) => {
                    client
                        .call_all([declare(&queue, Flag::Durable), consume(&queue)])
                        .await?;
                }
                Work::Standby(client, preferred) => stand_by(client, preferred, &queue).await?,
                Work::Sqs(client) => drop(client.call("CreateQueue", &json!({"QueueName": queue})).await?),
                Work::Http(_) => drop(admin.create_queue(NewQueue::with_own_topic(&queue)).await?),
                Work::Broadcasts(_) | Work::Topology(_) => {}
            }
            all.push(Bystander { name, queue, work });
        }
    }
    Ok((subscriber, all))
}

impl Bystander {
    /// Makes each of its calls once, and returns the longest wait. Only SQS's calls are retried.
    pub async fn round(&mut self) -> Result<Duration> {
        let (queue, mut watch) = (self.queue.as_str(), Stopwatch::default());
        match &mut self.work {
            Work::Messages(client) => {
                watch.time(client.put("", queue, "m")).await?;
                let tag = watch.time(client.delivery()).await?.tag;
                watch.time(client.call(ack(tag))).await?;
            }
            Work::Broadcasts(client) => drop(watch.time(client.offer(BROADCASTS, "", "m")).await?),
            Work::Topology(client) => {
                for method in [
                    declare(queue, Flag::Durable),
                    bind("amq.direct", queue, queue),
                    consume(queue),
                    cancel(queue),
                    delete(queue),
                ] {
                    watch.time(client.call(method)).await?;
                }
            }
            Work::Standby(client, _) => watch.time(take_over(client, queue)).await?,
            Work::Sqs(client) => by_sqs(client, &url(queue), &mut watch).await?,
            Work::Http(api) => by_http(api, queue, &mut watch).await?,
        }
        Ok(watch.0)
    }
}

async fn stand_by(client: &mut AmqpClient, preferred: &mut AmqpClient, queue: &str) -> Result<()> {
    let limits = [
        ("x-max-length", Integer(10_000)),
        ("x-overflow", "reject-publish".into()),
    ];
    client
        .call_all([declare_with(queue, Flag::Durable, &limits), consume(queue)])
        .await?;
    let first = Method::BasicConsume(Consume {
        queue: queue.to_owned(),
        arguments: table(&[("x-priority", Integer(1))]),
        ..Consume::default()
    });
    preferred.call(first).await.map(drop)
}

/// Publishes until a message arrives. The first may go to the victim, and stay locked there.
async fn take_over(client: &mut AmqpClient, queue: &str) -> Result<()> {
    wait::until("a message for the standby", queues::TIMEOUT, async || {
        client.put("", queue, "m").await?;
        ensure!(!std::mem::take(&mut client.inbox.deliveries).is_empty());
        Ok(())
    })
    .await
}

async fn by_sqs(client: &SqsClient, url: &str, watch: &mut Stopwatch) -> Result<()> {
    let mut call = async |action, mut body: Value| {
        body["QueueUrl"] = url.into();
        watch.time(client.call(action, &body)).await
    };
    call("SendMessage", json!({"MessageBody": "m"})).await?;
    let received = call("ReceiveMessage", json!({"WaitTimeSeconds": 20})).await?;
    call(
        "DeleteMessage",
        json!({"ReceiptHandle": received["Messages"][0]["ReceiptHandle"]}),
    )
    .await
    .map(drop)
}

async fn by_http(api: &Api, queue: &str, watch: &mut Stopwatch) -> Result<()> {
    let mut post = async |action: &str, body: Value| {
        let (api, path) = (api.clone(), format!("queues/{queue}/{action}"));
        watch
            .time(tokio::task::spawn_blocking(move || api.post(&path, &body)))
            .await?
    };
    post("messages", json!({"value": "m"})).await?;
    let received = post("receive", json!({"wait": "20s"})).await?;
    post(
        "ack",
        json!({"receipts": [received["messages"][0]["receipt"]], "outcome": "accept"}),
    )
    .await
    .map(drop)
}
